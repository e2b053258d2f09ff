"""LeaveGroup (API key 13): removes members from a group.

Members leave by themselves, or an administrator removes them. v3 removes several members, static ones by their instance
id (KIP-345), v4 is flexible, v5 adds the reason (KIP-800).
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.groups import LeaveGroupRequest, LeaveGroupResponse, MemberIdentity

BATCH_MIN_VERSION = 3
PERMISSION = permission_of(ApiKey.LEAVE_GROUP, Resource.GROUP)


async def handle(services: Services, context: RequestContext, request: LeaveGroupRequest) -> LeaveGroupResponse:
    require(services, context, PERMISSION, request.group_id)
    if context.api_version >= BATCH_MIN_VERSION:
        return await services.groups.classic.leave(request)
    request.members = [MemberIdentity(member_id=request.member_id)]
    response = await services.groups.classic.leave(request)
    if response.members:
        response.error_code = response.members[0].error_code
        response.members = []
    return response
