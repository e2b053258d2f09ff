"""The tagged field with which the fetches of a follower overlap. Kafka does not have it.

A follower offers it in the first Fetch request of a session. If the response has it, too, all later messages do. The
leader then continues each partition where its last response ended, and the follower acknowledges separately.

    request            float64  `sent_s` of the last response that the follower has received
                       the acknowledgements
    acknowledgement    uuid     topic id
                       int32    partition
                       int64    the end of the follower's durable records, or PAUSE
                       int64    its log start offset
                       bool     whether consumers wait at the follower
    response           int64    how many requests of the session the leader has received
                       float64  `sent_s`: the time by the leader's monotonic clock
                       the high watermarks
    high watermark     uuid     topic id
                       int32    partition
                       int64    the offset

A high watermark stands for a partition in which nothing else has changed.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import starmap
from struct import Struct

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse

TAG = 10_000
# Acknowledges nothing, and asks for no further records until the next fetch offset.
PAUSE = -1

Acknowledgement = tuple[bytes, int, int, int, bool]
HighWatermark = tuple[bytes, int, int]

_REQUEST = Struct(">d")
_ACKNOWLEDGEMENT = Struct(">16siqq?")
_RESPONSE = Struct(">qd")
_HIGH_WATERMARK = Struct(">16siq")


def offer(request: FetchRequest) -> None:
    request.unknown_tagged_fields = [(TAG, _REQUEST.pack(-math.inf))]


def add_to_request(request: FetchRequest, sent_s: float, acknowledgements: Iterable[Acknowledgement]) -> None:
    packed = b"".join(starmap(_ACKNOWLEDGEMENT.pack, acknowledgements))
    request.unknown_tagged_fields = [(TAG, _REQUEST.pack(sent_s) + packed)]


def read_request(request: FetchRequest) -> tuple[float, Iterable[Acknowledgement]] | None:
    """None if the request does not have the field. Raises KafkaError if it is malformed."""
    field = _field_of(request)
    if field is None:
        return None
    if len(field) % _ACKNOWLEDGEMENT.size != _REQUEST.size:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"a follower's acknowledgements cannot have {len(field)} bytes")
    return _REQUEST.unpack_from(field)[0], _ACKNOWLEDGEMENT.iter_unpack(field[_REQUEST.size :])


def add_to_response(
    response: FetchResponse, request_count: int, sent_s: float, high_watermarks: Sequence[HighWatermark] = ()
) -> None:
    packed = b"".join(starmap(_HIGH_WATERMARK.pack, high_watermarks)) if high_watermarks else b""
    response.unknown_tagged_fields = [(TAG, _RESPONSE.pack(request_count, sent_s) + packed)]


def read_response(response: FetchResponse) -> tuple[int, float, Iterable[HighWatermark]] | None:
    """None if the response does not have the field. Raises KafkaError if it is malformed."""
    field = _field_of(response)
    if field is None:
        return None
    if len(field) % _HIGH_WATERMARK.size != _RESPONSE.size:
        raise KafkaError(ErrorCode.CORRUPT_MESSAGE, f"a leader's tagged field cannot have {len(field)} bytes")
    (request_count, sent_s), packed = _RESPONSE.unpack_from(field), field[_RESPONSE.size :]
    return request_count, sent_s, _HIGH_WATERMARK.iter_unpack(packed) if packed else ()


def _field_of(message: FetchRequest | FetchResponse) -> bytes | None:
    for tag, field in message.unknown_tagged_fields or ():
        if tag == TAG:
            return field
    return None
