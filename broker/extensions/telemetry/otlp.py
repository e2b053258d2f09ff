"""The few fields of OTLP's messages that a node reads or writes.

Clients send OTLP's `MetricsData` without their own names. A `MetricsData` has the same bytes as the request of the
OTLP/HTTP protocol. Protocol Buffers merge a field that appears twice. So a second `Resource` at the end of each
`ResourceMetrics` adds attributes, and nothing else has to be decoded:

    MetricsData      1: ResourceMetrics, repeated
    ResourceMetrics  1: Resource, …
    Resource         1: KeyValue, repeated
    KeyValue         1: key, 2: AnyValue
    AnyValue         1: string

The collector's response:

    ExportMetricsServiceResponse  1: ExportMetricsPartialSuccess
    ExportMetricsPartialSuccess   1: the number of rejected data points, 2: the reason
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

_FIELD_1, _FIELD_2 = b"\x0a", b"\x12"
_NUMBER_1 = 0x08
_VARINT, _LENGTH_DELIMITED = 0, 2
_MALFORMED = "these are not metrics in the format of OTLP"


def with_attributes(metrics: bytes, attributes: Iterable[tuple[str, str]]) -> bytes:
    """Add `attributes`, which identify the client, to each resource in the metrics that it sent.

    Raises ValueError if `metrics` is not an OTLP `MetricsData` message."""
    resource = b"".join(
        _field(_FIELD_1, _field(_FIELD_1, name.encode()) + _field(_FIELD_2, _field(_FIELD_1, value.encode())))
        for name, value in attributes
    )
    addition = _field(_FIELD_1, resource)
    parts = []
    for tag, content in _fields(metrics):
        if isinstance(content, int):
            raise ValueError(_MALFORMED)
        if tag == _FIELD_1[0]:
            parts.append(_field(_FIELD_1, content + addition))
    return b"".join(parts)


def rejection_in(response: bytes) -> tuple[int, str]:
    """How many data points the collector has rejected, and why. Raises ValueError if `response` is malformed."""
    partial = dict(_fields(response)).get(_FIELD_1[0], b"")
    assert isinstance(partial, bytes), "a tag contains the type of its field"
    fields = dict(_fields(partial))
    count, reason = fields.get(_NUMBER_1, 0), fields.get(_FIELD_2[0], b"")
    assert isinstance(count, int)
    assert isinstance(reason, bytes)
    return count, reason.decode(errors="replace")


def _fields(message: bytes) -> Iterator[tuple[int, bytes | int]]:
    """The tag and the value of each field. Raises ValueError."""
    position = 0
    while position < len(message):
        tag, position = _varint(message, position)
        number, position = _varint(message, position)
        if tag & 7 == _VARINT:
            yield tag, number
        elif tag & 7 == _LENGTH_DELIMITED and position + number <= len(message):
            yield tag, message[position : position + number]
            position += number
        else:
            raise ValueError(_MALFORMED)


def _field(tag: bytes, content: bytes) -> bytes:
    size, length = len(content), bytearray()
    while size > 127:
        length.append(size & 127 | 128)
        size >>= 7
    length.append(size)
    return tag + bytes(length) + content


def _varint(data: bytes, position: int) -> tuple[int, int]:
    """Returns the number, and the position behind it."""
    value = shift = 0
    while True:
        if position >= len(data) or shift > 63:
            raise ValueError(_MALFORMED)
        byte = data[position]
        value |= (byte & 127) << shift
        position, shift = position + 1, shift + 7
        if byte < 128:
            return value, position
