"""Decides which requests are administrative changes, and writes them to the log of changes when they are answered.

`change_descriptions.py` says what the line of each API contains. Automatic creations of topics are logged by the
controller's `create_missing_topics`, and schemas by the registry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeVar

from millstream.broker.event_loop.slices import ELEMENTS_AT_ONCE_MAX, finish
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import Handle, call
from millstream.broker.handler_support.change_descriptions import DESCRIPTIONS, Exchange, was_logged
from millstream.broker.network.change_log import INTERRUPTED, Result
from millstream.broker.network.request import Deferred, RequestContext, Session
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.messages import RESPONSES
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest

# Mirrors copy the offsets of groups every few seconds, under this client id.
MIRROR_CLIENT_ID = "millstream-mirror"

T = TypeVar("T")


def with_change_log(key: int, handle: Handle) -> Handle:
    """`handle`, which also logs the changes if its API makes any."""
    if key not in DESCRIPTIONS:
        return handle

    def handle_and_log(services: Services, context: RequestContext, request: Any) -> Any:
        if not services.change_log.is_enabled or _is_of_a_node(services, context.session):
            return handle(services, context, request)
        return logged(services, context.session, request, partial(_response, handle, services, context, request))

    def handle_commit(services: Services, context: RequestContext, request: OffsetCommitRequest) -> Any:
        if request.generation_id_or_member_epoch < 0 and _is_reset(services, context.session, request):
            return handle_and_log(services, context, request)
        return handle(services, context, request)

    return handle_commit if key == ApiKey.OFFSET_COMMIT else handle_and_log


async def logged(services: Services, session: Session, request: Any, send: Callable[[], Awaitable[T]]) -> T:
    """Return the response of `send`, after logging what `request` has changed."""
    key = request.__schema__.api
    describe = DESCRIPTIONS.get(key)
    if describe is None or getattr(request, "validate_only", False) or not services.change_log.is_enabled:
        return await send()
    exchange = partial(Exchange, services.change_log, session, request)
    try:
        response = await send()
    except asyncio.CancelledError:
        finish(describe(exchange(RESPONSES[key](), INTERRUPTED)))
        raise
    except Exception as error:
        code = error.code if isinstance(error, KafkaError) else ErrorCode.UNKNOWN_SERVER_ERROR
        await services.slices.run(describe(exchange(RESPONSES[key](), Result.of(code))))
        raise
    await services.slices.run(describe(exchange(response, Result.of(getattr(response, "error_code", 0)))))
    return response


async def _response(handle: Handle, services: Services, context: RequestContext, request: Any) -> Any:
    response = await call(handle, services, context, request)
    if isinstance(response, Deferred):
        # The dispatcher does not get it, because it would abandon the request if the client left.
        delivered = asyncio.get_running_loop().create_future()
        response.deliver_to(lambda result: None if delivered.done() else delivered.set_result(result))
        return await delivered
    return response


def _is_of_a_node(services: Services, session: Session) -> bool:
    """Whether a node sends the request for a coordinator, or for a user whom it logs itself, as the console does.

    A node applies its set-up file as an ordinary client, with a listener's name."""
    return services.quotas.is_node(session) and (session.software.is_node or not session.listener_name)


def _is_reset(services: Services, session: Session, request: OffsetCommitRequest) -> bool:
    """Whether a commit without a member is an administrator's.

    A consumer that assigns its own partitions sends the same request. So at least two of these must hold: it has no
    leader epoch, which consumers take from their records; it moves an offset backwards; and the log has no commit of
    this connection for the group yet."""
    if session.client_id == MIRROR_CLIENT_ID:
        return False
    stored = services.groups.offsets.stored(request.group_id)
    lacks_epoch = moves_back = False
    elements_left = ELEMENTS_AT_ONCE_MAX
    for topic in request.topics:
        name = topic.name
        if not name and (known := services.metadata.image.topics_by_id.get(topic.topic_id)):
            name = known.name
        stored_offsets = stored.get(name, {})
        for commit in topic.partitions[:elements_left]:
            if commit.committed_leader_epoch < 0:
                lacks_epoch = True
            former = stored_offsets.get(commit.partition_index)
            if former is not None and commit.committed_offset < former.offset:
                moves_back = True
        elements_left -= 1 + len(topic.partitions)
        if elements_left <= 0:
            break
    is_first = not was_logged(session, request.group_id)
    return lacks_epoch + moves_back + is_first >= 2
