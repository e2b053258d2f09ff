"""DeleteGroups (API key 42): deletes groups without members and their committed offsets (KIP-229). v2 is flexible."""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import split
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse

GROUP_PERMISSION = permission_of(ApiKey.DELETE_GROUPS, Resource.GROUP)


async def handle(services: Services, context: RequestContext, request: DeleteGroupsRequest) -> DeleteGroupsResponse:
    permitted, denied = await services.slices.run(split(services, context, GROUP_PERMISSION, request.groups_names, str))
    results = await services.groups.administration.delete_groups(permitted)
    results += [DeletableGroupResult(group_id=group_id, error_code=error.code) for group_id, error in denied]
    return DeleteGroupsResponse(results=results)
