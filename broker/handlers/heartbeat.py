"""Heartbeat (API key 12): keeps a group member alive and reports when a rebalance has started.

v3 adds static members (KIP-345), v4 is flexible.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import Deferred, RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.groups import HeartbeatRequest, HeartbeatResponse

PERMISSION = permission_of(ApiKey.HEARTBEAT, Resource.GROUP)


def handle(
    services: Services, context: RequestContext, request: HeartbeatRequest
) -> HeartbeatResponse | Deferred[HeartbeatResponse]:
    require(services, context, PERMISSION, request.group_id)
    return services.groups.classic.heartbeat(request)
