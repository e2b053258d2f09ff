"""Forward (private API key 10002): a broker passes a client's admin request on to the active controller.

A transaction coordinator also passes the batches of a site's round on to their leaders (`write_round.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.calls import answer, call
from millstream.broker.handlers import produce
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.security import CLUSTER_ACTION
from millstream.protocol import ApiKey, decode, encode
from millstream.protocol.errors import ErrorCode, ProtocolError
from millstream.protocol.messages.internal import ForwardRequest, ForwardResponse
from millstream.protocol.messages.produce import ACKS_ALL, ProduceRequest, ProduceResponse

# The version of forwarded Produce requests: the last one that names its topics.
PRODUCE_VERSION = 12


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
    forwarded = RequestContext(api.key, request.api_version, context.correlation_id, _session_of(context, request))
    try:
        original: Any = decode(api.request, request.api_version, request.request_data)
    except ProtocolError:
        return ForwardResponse(error_code=ErrorCode.INVALID_REQUEST)
    response = await answer(api, services, forwarded, original)
    return ForwardResponse(
        metadata_offset=services.quorum.applied_index, response_data=encode(response, request.api_version)
    )


async def handle_at_leader(services: Services, context: RequestContext, request: ForwardRequest) -> ForwardResponse:
    """Handle a forwarded Produce request on a broker, with the permissions of the original client."""
    require(services, context, CLUSTER_ACTION)
    if (request.api_key, request.api_version) != (ApiKey.PRODUCE, PRODUCE_VERSION):
        return ForwardResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    try:
        original = decode(ProduceRequest, PRODUCE_VERSION, request.request_data)
    except ProtocolError:
        return ForwardResponse(error_code=ErrorCode.INVALID_REQUEST)
    if original.acks != ACKS_ALL:
        return ForwardResponse(error_code=ErrorCode.INVALID_REQUIRED_ACKS)
    response = await produce_for(services, _session_of(context, request), original)
    return ForwardResponse(response_data=encode(response, PRODUCE_VERSION))


async def produce_for(services: Services, session: Session, request: ProduceRequest) -> ProduceResponse:
    """Handle a request with acks=all as if the client of `session` had sent it. Its quota is not charged."""
    context = RequestContext(ApiKey.PRODUCE, PRODUCE_VERSION, 0, session)
    responses: asyncio.Queue[ProduceResponse] = asyncio.Queue()
    deferred = await call(produce.handle, services, context, request)
    deferred.deliver_to(responses.put_nowait)
    return await responses.get()


def _session_of(context: RequestContext, request: ForwardRequest) -> Session:
    return Session(
        context.session.listener_name,
        request.client_host,
        request.client_id,
        request.principal,
        is_internal=not request.principal,
    )
