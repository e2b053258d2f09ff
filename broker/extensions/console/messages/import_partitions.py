"""Chooses the partitions for the records of an imported download.

A key must go where producers will write it next. Otherwise it loses its order, and compaction keeps an old value. A
download contains neither the partition count of its topic nor the partitioner, so both are inferred from its keys.

The first row that fits decides:

| the download | its records |
|---|---|
| has a partition that the topic lacks | are partitioned again by key |
| has the topic's last partition, or its keys show the same count | keep their partitions |
| is of a topic here with the same count, or its partitioner is unknown | keep their partitions, with a warning |
| has keys that show another count | are partitioned again by key |

The default partitioners of Java and librdkafka are recognised. Java's is used if neither is.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Sequence

from millstream.broker.extensions.schemas.values.record_lines import InputRecord
from millstream.protocol.partitioner import partition_of

# How many partitions the source can have had above the highest one in the download.
UNSEEN_PARTITIONS_MAX = 16

KeyHash = Callable[[bytes], int]


def _java_hash(key: bytes) -> int:
    return partition_of(key, 2**31)


# The default partitioners of the Java client and of librdkafka take these hashes modulo the partition count.
_HASHES: Sequence[KeyHash] = (_java_hash, zlib.crc32)


def placed(
    records: Sequence[InputRecord], partition_count: int, warn: Callable[[str], None], *, may_move: bool
) -> Sequence[InputRecord]:
    """The records with their partitions in a topic with `partition_count`. Warns if keys move, or may be split."""
    seen_count = 1 + max(record.partition or 0 for record in records)
    if seen_count == partition_count or (seen_count < partition_count and _hash_of(records, [partition_count])):
        return records
    key_hash = _hash_of(records, range(seen_count, seen_count + UNSEEN_PARTITIONS_MAX + 1))
    if seen_count > partition_count:
        warn("the download has more partitions than this topic, so the keys have chosen the partitions")
    elif key_hash is not None and may_move:
        warn(
            "the download has fewer partitions than this topic, so the keys have chosen the partitions. "
            "The format JSON keeps the partition numbers"
        )
    else:
        warn("the messages have kept their partition numbers, but producers may write their keys to other partitions")
        return records
    return [_moved(record, key_hash or _java_hash, partition_count) for record in records]


def _hash_of(records: Sequence[InputRecord], partition_counts: Sequence[int]) -> KeyHash | None:
    """The hash that gives all keys their partitions with one of these counts, if any. Earlier counts are preferred."""
    keys = {(record.key, record.partition) for record in records if record.key}
    hashed = {each: [(each(key), partition) for key, partition in keys] for each in _HASHES}
    for count in partition_counts:
        for key_hash, numbers in hashed.items():
            if all(number % count == partition for number, partition in numbers):
                return key_hash
    return None


def _moved(record: InputRecord, key_hash: KeyHash, partition_count: int) -> InputRecord:
    number = (record.partition or 0) if record.key is None else key_hash(record.key)
    return InputRecord(record.key, record.value, record.headers, number % partition_count, record.timestamp)
