"""Reads common Produce requests, and encodes their responses, without creating message objects.

Creating the objects takes longer than processing the records. The results are the same as with the messages of
`protocol.messages.produce`; tests compare both for each version. `read_produce` returns None for requests that are
malformed or have a transactional id, null records, tagged fields, a topic name of 127 bytes or more, or zstd in a
version that forbids it. The caller then uses the general decoder.

    v3–v8     transactional id int16+bytes · acks int16 · timeout int32 · topics int32 · for each: name int16+bytes ·
              partitions int32 · for each: index int32 · records int32+bytes
    v9–v12    the same with compact lengths, and tagged fields after each partition, each topic and the request
    v13       the topic's 16-byte id instead of its name

A response repeats all that stands between the records of its request: counts, names, indexes and empty tagged fields.
So these bytes, the *heading* of a batch, are copied.

This module is compiled if possible, with the types in produce_bytes.pxd.
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct

from millstream.protocol.messages.produce import TOPIC_ID_MIN_VERSION

MIN_VERSION = 3
# The maximum number of partitions per topic. The general path serves more in slices.
PARTITIONS_MAX = 512
_LOG_START_SINCE = 5
_ZSTD_SINCE = 7
_RECORD_ERRORS_SINCE = 8
_FLEXIBLE_SINCE = 9
_TOPIC_IDS_SINCE = TOPIC_ID_MIN_VERSION

_pack_header = Struct(">ii").pack  # size, correlation id
_pack_result = Struct(">2xqqq").pack  # no error, base offset, log append time, log start offset
_RESULT_BYTES_WITHOUT_LOG_START = 18
# What follows a result: no record errors and a null message. What ends a response: the throttle time and tagged fields.
_NO_ERRORS, _END = b"\0\0\0\0\xff\xff", bytes(4)
_FLEXIBLE_NO_ERRORS, _FLEXIBLE_END = b"\1\0", bytes(7)
# Functions that pack a whole response for one batch, and its size. By version and length of the heading.
_ONE_BATCH: dict[int, tuple[Callable[..., bytes], int]] = {}

# (topic name or, from v13 on, topic id; partition index; start and end of the records; heading)
BatchSpan = tuple[bytes, int, int, int, bytes]
# (acks, timeout in ms, batches). Plain tuples, because a named one takes as long to create as reading one partition.
ProduceSpans = tuple[int, int, list[BatchSpan]]
# (heading, base offset, log append time, log start offset)
BatchResult = tuple[bytes, int, int, int]


def read_produce(data: bytes, position: int, end: int, version: int) -> ProduceSpans | None:
    """Read the request in `data` from `position` to `end`. Returns None if the general decoder must read it."""
    if version < MIN_VERSION:
        return None
    try:
        if version >= _FLEXIBLE_SINCE:
            return _read_flexible(data, position, end, version)
        return _read_fixed(data, position, end, version)
    except IndexError:
        return None


def _read_fixed(data: bytes, position: int, end: int, version: int) -> ProduceSpans | None:
    """Read a request of v3 to v8. `data` may continue after the request, so parsing must finish exactly at `end`."""
    acks, timeout_ms, topic_count = _int16(data, position + 2), _int32(data, position + 4), _int32(data, position + 8)
    if _int16(data, position) != -1 or topic_count <= 0:
        return None
    heading_at, at = position + 8, position + 12
    spans: list[BatchSpan] = []
    while topic_count:
        topic_count -= 1
        name_size = _int16(data, at)
        end_of_name = at + 2 + name_size
        partition_count = _int32(data, end_of_name)
        if name_size < 0 or not 0 < partition_count <= PARTITIONS_MAX or end_of_name > end:
            return None
        topic = data[at + 2 : end_of_name]
        at = end_of_name + 4
        # Hot path: once per partition of every request.
        while partition_count:
            partition_count -= 1
            index, size = _int32(data, at), _int32(data, at + 4)
            start = at + 8
            at = start + size
            if size <= 0 or (version < _ZSTD_SINCE and _is_zstd(data, start, at)):
                return None
            spans.append((topic, index, start, at, data[heading_at : start - 4]))
            heading_at = at
        if at > end:
            return None
    return (acks, timeout_ms, spans) if at == end else None


def _read_flexible(data: bytes, position: int, end: int, version: int) -> ProduceSpans | None:
    acks, timeout_ms, topic_count = _int16(data, position + 1), _int32(data, position + 3), data[position + 7]
    # Hot path: the usual short numbers are read in place, and only the others by `_compact_length`.
    if topic_count < 128:
        topic_count, at = topic_count - 1, position + 8
    else:
        topic_count, at = _compact_length(data, position + 7)
    if data[position] or topic_count <= 0:
        return None
    heading_at = position + 7
    spans: list[BatchSpan] = []
    while topic_count:
        topic_count -= 1
        name_size = 16
        if version < _TOPIC_IDS_SINCE:
            name_size = data[at] - 1
            at += 1
        if not 0 <= name_size < 127:
            return None
        topic = data[at : at + name_size]
        at += name_size
        if data[at] < 128:
            partition_count, at = data[at] - 1, at + 1
        else:
            partition_count, at = _compact_length(data, at)
        if not 0 < partition_count <= PARTITIONS_MAX or at > end:
            return None
        while partition_count:
            partition_count -= 1
            index = _int32(data, at)
            low, high = data[at + 4], data[at + 5]
            if low > 127 and high < 128:
                size, start = low + (high << 7) - 129, at + 6
            else:
                size, start = _compact_length(data, at + 4)
            if size <= 0:
                return None
            spans.append((topic, index, start, start + size, data[heading_at : at + 4]))
            heading_at = start + size
            if data[heading_at]:
                return None
            at = heading_at + 1
        if at >= end or data[at]:
            return None
        at += 1
    return (acks, timeout_ms, spans) if at + 1 == end and not data[at] else None


def _int16(data: bytes, at: int) -> int:
    return ((data[at] ^ 128) - 128) * 256 + data[at + 1]


def _int32(data: bytes, at: int) -> int:
    return ((((data[at] ^ 128) - 128) * 256 + data[at + 1]) * 256 + data[at + 2]) * 256 + data[at + 3]


def _compact_length(data: bytes, position: int) -> tuple[int, int]:
    """Read a compact length (an unsigned varint of length + 1). Returns the length and the next position.

    The length is -1 for null, or if the varint has more than five bytes.
    """
    length = shift = 0
    for at in range(position, position + 5):
        byte = data[at]
        length |= (byte & 127) << shift
        if byte < 128:
            return length - 1, at + 1
        shift += 7
    return -1, position


def _is_zstd(data: bytes, start: int, end: int) -> bool:
    """Whether the attributes of the batch in `data[start:end]` name zstd as its codec."""
    return start + 22 < end and data[start + 22] & 7 == 4


def produce_response(version: int, correlation_id: int, results: list[BatchResult]) -> bytes:
    """The response for successful appends of all batches, as a complete frame with size and header. Hot path."""
    if version >= _FLEXIBLE_SINCE:
        tags, no_errors, end = b"\0", _FLEXIBLE_NO_ERRORS, _FLEXIBLE_END
    else:
        tags, no_errors, end = b"", _NO_ERRORS if version >= _RECORD_ERRORS_SINCE else b"", _END
    if len(results) == 1 and version >= _LOG_START_SINCE:
        heading, base_offset, log_append_time_ms, log_start_offset = results[0]
        key = len(heading) * 256 + version
        if key not in _ONE_BATCH:
            layout = Struct(f">ii{len(tags)}x{len(heading)}s2xqqq{len(no_errors)}s{len(end)}x")
            _ONE_BATCH[key] = layout.pack, layout.size - 4
        pack, size = _ONE_BATCH[key]
        return pack(size, correlation_id, heading, base_offset, log_append_time_ms, log_start_offset, no_errors)
    parts = [tags]
    for heading, base_offset, log_append_time_ms, log_start_offset in results:
        result = _pack_result(base_offset, log_append_time_ms, log_start_offset)
        parts.append(heading)
        parts.append(result if version >= _LOG_START_SINCE else result[:_RESULT_BYTES_WITHOUT_LOG_START])
        parts.append(no_errors)
    parts.append(end)
    body = b"".join(parts)
    return _pack_header(len(body) + 4, correlation_id) + body
