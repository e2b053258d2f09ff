"""Fast reading of common Produce requests. It does not create message objects.

Creating the objects takes longer than processing the records. The results are the same as with the messages of
`protocol.messages.produce`; tests compare both for each version. `read_produce` returns None for requests that are
malformed or have a transactional id, null records, tagged fields, a topic name of 127 bytes or more, or zstd in a
version that forbids it. The caller then uses the general decoder.

    v3–v8     transactional id int16+bytes · acks int16 · timeout int32 · topics int32 · for each: name int16+bytes ·
              partitions int32 · for each: index int32 · records int32+bytes
    v9–v12    the same with compact lengths, and tagged fields after each partition, each topic and the request
    v13       the topic's 16-byte id instead of its name

This module is compiled if possible, with the types in produce_bytes.pxd.
"""

from __future__ import annotations

from struct import Struct, error

MIN_VERSION = 3
# The maximum number of partitions per topic. It limits the size of the cached response layouts.
PARTITIONS_MAX = 512
_ZSTD_SINCE = 7
_FLEXIBLE_SINCE = 9
_TOPIC_IDS_SINCE = 13

_HEAD = Struct(">hhiih")  # length of the transactional id, acks, timeout, topic count, length of the first name
_FLEXIBLE_HEAD = Struct(">Bhi")  # length of the transactional id + 1, acks, timeout
_PARTITION = Struct(">ii")  # index, size of the records
_NAME_SIZE = Struct(">h")
_COUNT = Struct(">i")
_unpack_partition = _PARTITION.unpack_from
_unpack_index = _COUNT.unpack_from
_unpack_head = _HEAD.unpack_from
_unpack_one_partition = Struct(">iii").unpack_from  # partition count, index, size of the records
_unpack_flexible_head = Struct(">BhiBB").unpack_from  # `_FLEXIBLE_HEAD`, topic count + 1, length of the name + 1
_unpack_flexible_partition = Struct(">BiBB").unpack_from  # partition count + 1, index, records size + 1 (varint)
_NO_TAGGED_FIELDS = bytes(3)  # after the partition, the topic and the request

# (index, start of the records, end of the records)
PartitionSpan = tuple[int, int, int]
# (topic name or, from v13 on, topic id; partitions in the request's order)
TopicSpans = tuple[bytes, list[PartitionSpan]]
# (acks, timeout in ms, topics). Plain tuples, because a named one takes as long to create as reading one partition.
ProduceSpans = tuple[int, int, list[TopicSpans]]
# (acks, timeout in ms, topic name or id, partition index, start of the records, end of the records)
OneBatch = tuple[int, int, bytes, int, int, int]


def read_produce(data: bytes, position: int, end: int, version: int) -> ProduceSpans | None:
    """Read the request in `data` from `position` to `end`. Returns None if the general decoder must read it."""
    if version < MIN_VERSION:
        return None
    try:
        if version >= _FLEXIBLE_SINCE:
            return _read_flexible(data, position, end, version)
        return _read_fixed(data, position, end, version)
    except (error, IndexError):
        return None


def _read_fixed(data: bytes, position: int, end: int, version: int) -> ProduceSpans | None:
    """Read a request of v3 to v8. `data` may continue after the request, so parsing must finish exactly at `end`."""
    no_transactional_id, acks, timeout_ms, topic_count, name_size = _HEAD.unpack_from(data, position)
    if no_transactional_id != -1 or topic_count <= 0:
        return None
    at = position + 12
    topics: list[TopicSpans] = []
    for _ in range(topic_count):
        if topics:
            (name_size,) = _NAME_SIZE.unpack_from(data, at)
        end_of_name = at + 2 + name_size
        (partition_count,) = _COUNT.unpack_from(data, end_of_name)
        if name_size < 0 or not 0 < partition_count <= PARTITIONS_MAX or end_of_name > end:
            return None
        topic = data[at + 2 : end_of_name]
        at = end_of_name + 4
        spans: list[PartitionSpan] = []
        # Hot path: once per partition of every request.
        for _ in range(partition_count):
            index, size = _unpack_partition(data, at)
            start = at + 8
            at = start + size
            if size <= 0 or (version < _ZSTD_SINCE and _is_zstd(data, start, at)):
                return None
            spans.append((index, start, at))
        topics.append((topic, spans))
        if at > end:
            return None
    return (acks, timeout_ms, topics) if at == end else None


def _read_flexible(data: bytes, position: int, end: int, version: int) -> ProduceSpans | None:
    no_transactional_id, acks, timeout_ms = _FLEXIBLE_HEAD.unpack_from(data, position)
    topic_count, at = _compact_length(data, position + 7)
    if no_transactional_id or topic_count <= 0:
        return None
    topics: list[TopicSpans] = []
    for _ in range(topic_count):
        name_size = 16
        if version < _TOPIC_IDS_SINCE:
            name_size = data[at] - 1
            at += 1
        if not 0 <= name_size < 127:
            return None
        topic = data[at : at + name_size]
        partition_count, at = _compact_length(data, at + name_size)
        if not 0 < partition_count <= PARTITIONS_MAX or at > end:
            return None
        spans: list[PartitionSpan] = []
        # Hot path: once per partition. The size of a small batch is usually a two-byte varint, which is decoded inline.
        for _ in range(partition_count):
            (index,) = _unpack_index(data, at)
            low, high = data[at + 4], data[at + 5]
            if low > 127 and high < 128:
                size, start = low + (high << 7) - 129, at + 6
            else:
                size, start = _compact_length(data, at + 4)
            if size <= 0:
                return None
            at = start + size
            if data[at]:
                return None
            spans.append((index, start, at))
            at += 1
        topics.append((topic, spans))
        if at >= end or data[at]:
            return None
        at += 1
    return (acks, timeout_ms, topics) if at + 1 == end and not data[at] else None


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


def read_one_batch(data: bytes, position: int, end: int, version: int) -> OneBatch | None:
    """Like `read_produce`, for a request with one partition. Returns None for all others.

    From v9 on, it also returns None for records of 16,383 bytes or more. Hot path."""
    try:
        if version >= _FLEXIBLE_SINCE:
            no_transactional_id, acks, timeout_ms, topic_count, name_size = _unpack_flexible_head(data, position)
            if no_transactional_id or topic_count != 2:
                return None
            if version >= _TOPIC_IDS_SINCE:
                name_at, at = position + 8, position + 24
            elif 0 < name_size < 128:
                name_at, at = position + 9, position + 8 + name_size
            else:
                return None
            partition_count, index, low, high = _unpack_flexible_partition(data, at)
            if low > 127 and high < 128:
                start, records_end = at + 7, at + low + (high << 7) - 122
            elif low < 128:
                start, records_end = at + 6, at + low + 5
            else:
                return None
            if partition_count != 2 or records_end <= start or data[records_end:end] != _NO_TAGGED_FIELDS:
                return None
            return acks, timeout_ms, data[name_at:at], index, start, records_end
        no_transactional_id, acks, timeout_ms, topic_count, name_size = _unpack_head(data, position)
        if topic_count != 1 or no_transactional_id != -1 or name_size < 0 or version < MIN_VERSION:
            return None
        name_at = position + 14
        at = name_at + name_size
        partition_count, index, size = _unpack_one_partition(data, at)
        if partition_count != 1 or size <= 0 or at + 12 + size != end:
            return None
        if version < _ZSTD_SINCE and _is_zstd(data, end - size, end):
            return None
        return acks, timeout_ms, data[name_at:at], index, end - size, end
    except (error, IndexError):
        return None
