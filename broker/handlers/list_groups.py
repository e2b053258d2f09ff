"""ListGroups (API key 16): the groups that this broker coordinates.

v3 is flexible, v4 adds states and a filter for them (KIP-518), v5 does the same for types (KIP-848).
"""

from __future__ import annotations

from operator import attrgetter

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import visible
from millstream.broker.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource
from millstream.protocol.messages.groups import ListGroupsRequest, ListGroupsResponse

LIST_GROUP = Permission(Resource.GROUP, Operation.DESCRIBE, or_on_cluster=Operation.DESCRIBE)


async def handle(services: Services, context: RequestContext, request: ListGroupsRequest) -> ListGroupsResponse:
    response = await services.groups.administration.list_groups(request)
    groups = visible(services, context, LIST_GROUP, response.groups, attrgetter("group_id"))
    response.groups = list(await services.slices.run(groups))
    return response
