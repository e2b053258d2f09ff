"""ListGroups (API key 16): the groups that this broker coordinates.

v3 is flexible, v4 adds states and a filter for them (KIP-518), v5 does the same for types (KIP-848).
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.network.request import RequestContext
from millstream.protocol.messages.groups import ListGroupsRequest, ListGroupsResponse


async def handle(services: Services, context: RequestContext, request: ListGroupsRequest) -> ListGroupsResponse:
    response = await services.groups.administration.list_groups(request)
    return await services.slices.run(remove_hidden(services, context, response))
