"""Forward (private API key 10002): a broker passes a client's admin request on to the active controller."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.calls import answer
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.security import CLUSTER_ACTION
from millstream.protocol import decode, encode
from millstream.protocol.errors import ErrorCode, ProtocolError
from millstream.protocol.messages.internal import ForwardRequest, ForwardResponse


async def handle(
    services: Services, context: RequestContext, request: ForwardRequest, *, apis: Mapping[int, Api]
) -> ForwardResponse:
    """Handle a forwarded request on the active controller. `apis` are the APIs that can be forwarded.

    The request is authorised with the principal and host of the original client. Because the sender states these, it
    must be a node with the permission CLUSTER_ACTION."""
    require(services, context, CLUSTER_ACTION)
    if not services.controller.is_active:
        return ForwardResponse(error_code=ErrorCode.NOT_CONTROLLER)
    api = apis.get(request.api_key)
    if api is None or not api.min_version <= request.api_version <= api.max_version:
        return ForwardResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    session = Session(
        context.session.listener_name,
        request.client_host,
        request.client_id,
        request.principal,
        is_internal=not request.principal,
    )
    forwarded = RequestContext(api.key, request.api_version, context.correlation_id, session)
    try:
        original: Any = decode(api.request, request.api_version, request.request_data)
    except ProtocolError:
        return ForwardResponse(error_code=ErrorCode.INVALID_REQUEST)
    response = await answer(api, services, forwarded, original)
    return ForwardResponse(
        metadata_offset=services.quorum.applied_index, response_data=encode(response, request.api_version)
    )
