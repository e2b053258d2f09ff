"""JoinGroup (API key 11): joins the next generation of a group.

v1 adds a separate rebalance timeout (KIP-62), v4 assigns a member id before the first join (KIP-394), v5 adds static
members (KIP-345), v6 is flexible, v7 returns the protocol type and allows a null protocol (KIP-559), v8 adds the reason
for joining (KIP-800), v9 lets a returning static leader skip the assignment (KIP-814).
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.groups import JoinGroupRequest, JoinGroupResponse

REBALANCE_TIMEOUT_MIN_VERSION = 1
NULL_PROTOCOL_MIN_VERSION = 7
PERMISSION = permission_of(ApiKey.JOIN_GROUP, Resource.GROUP)


async def handle(services: Services, context: RequestContext, request: JoinGroupRequest) -> JoinGroupResponse:
    denied = check(services, context, PERMISSION, request.group_id)
    if context.api_version < REBALANCE_TIMEOUT_MIN_VERSION:
        request.rebalance_timeout_ms = request.session_timeout_ms
    if denied:
        response = JoinGroupResponse(error_code=denied, protocol_name=None)
    else:
        response = await services.groups.classic.join(context, request)
    if context.api_version < NULL_PROTOCOL_MIN_VERSION and response.protocol_name is None:
        response.protocol_name = ""
    return response
