"""DeleteGroups (API key 42): deletes groups without members and their committed offsets (KIP-229). v2 is flexible."""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import split
from millstream.broker.request import RequestContext
from millstream.broker.security import DELETE_GROUP
from millstream.protocol.messages.groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse


async def handle(services: Services, context: RequestContext, request: DeleteGroupsRequest) -> DeleteGroupsResponse:
    permitted, denied = await services.slices.run(split(services, context, DELETE_GROUP, request.groups_names, str))
    results = await services.groups.administration.delete_groups(permitted)
    results += [DeletableGroupResult(group_id=group_id, error_code=error.code) for group_id, error in denied]
    return DeleteGroupsResponse(results=results)
