"""The tagged field with which the fetches of a follower overlap. Kafka does not have it.

A follower offers it in the first Fetch request of a session. If the response has it, too, all later messages do. The
leader then continues each partition where its last response ended, and the follower acknowledges separately. Nodes of
0.5.0 and earlier ignore the field.

    request            float64  `sent_s` of the last response that the follower has received
                       the acknowledgements
    acknowledgement    uuid     topic id
                       int32    partition
                       int64    the end of the follower's durable records, or PAUSE
                       int64    its log start offset
                       bool     whether consumers wait at the follower
    response           int64    how many requests of the session the leader has received
                       float64  `sent_s`: the time by the leader's monotonic clock
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import starmap
from struct import Struct

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse

TAG = 10_000
# Acknowledges nothing, and asks for no further records until the next fetch offset.
PAUSE = -1

Acknowledgement = tuple[bytes, int, int, int, bool]

_REQUEST = Struct(">d")
_ACKNOWLEDGEMENT = Struct(">16siqq?")
_RESPONSE = Struct(">qd")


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


def add_to_response(response: FetchResponse, request_count: int, sent_s: float) -> None:
    response.unknown_tagged_fields = [(TAG, _RESPONSE.pack(request_count, sent_s))]


def read_response(response: FetchResponse) -> tuple[int, float] | None:
    """None if the response does not have the field. Raises KafkaError if it is malformed."""
    field = _field_of(response)
    if field is None:
        return None
    if len(field) != _RESPONSE.size:
        raise KafkaError(ErrorCode.CORRUPT_MESSAGE, f"a leader's tagged field cannot have {len(field)} bytes")
    return _RESPONSE.unpack(field)


def _field_of(message: FetchRequest | FetchResponse) -> bytes | None:
    for tag, field in message.unknown_tagged_fields or ():
        if tag == TAG:
            return field
    return None
