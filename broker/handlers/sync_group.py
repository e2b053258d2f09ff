"""SyncGroup (API key 14): the group leader sends the assignment, and every member receives its part.

v3 adds static members (KIP-345), v4 is flexible, v5 adds the protocol type and name (KIP-559).
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import SyncGroupRequest, SyncGroupResponse

PROTOCOL_REQUIRED_MIN_VERSION = 5
PERMISSION = permission_of(ApiKey.SYNC_GROUP, Resource.GROUP)


async def handle(services: Services, context: RequestContext, request: SyncGroupRequest) -> SyncGroupResponse:
    require(services, context, PERMISSION, request.group_id)
    missing = request.protocol_type is None or request.protocol_name is None
    if context.api_version >= PROTOCOL_REQUIRED_MIN_VERSION and missing:
        # KIP-559 makes these fields mandatory. They are only nullable for compatibility with old brokers.
        return SyncGroupResponse(error_code=ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    return await services.groups.classic.sync(request)
