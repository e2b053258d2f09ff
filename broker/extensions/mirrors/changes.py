"""Asks the active controller to change a mirror."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import msgspec

from millstream.broker.cluster import ControllerChannel
from millstream.broker.controller.mirrors import Change, Refusals
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import MirrorChangeRequest, MirrorChangeResponse

CHANGE_VERSION = 0
CHANGE_TIMEOUT_MS = 30_000


async def request_change(
    channel: ControllerChannel, wait_applied: Callable[[int], Awaitable[None]], change: Change
) -> Refusals:
    """Send a change to the controller, and wait until this node's metadata have it. Returns the refused topics.

    Raises KafkaError."""
    request = MirrorChangeRequest(change=msgspec.msgpack.encode(change))
    answer = await channel.send(request, MirrorChangeResponse, version=CHANGE_VERSION, timeout_ms=CHANGE_TIMEOUT_MS)
    if answer.error_code:
        raise KafkaError(ErrorCode(answer.error_code), answer.error_message or "the controller refused it")
    await wait_applied(answer.metadata_offset)
    refusals: Refusals = msgspec.msgpack.decode(answer.refusals, type=dict[str, str])
    return refusals
