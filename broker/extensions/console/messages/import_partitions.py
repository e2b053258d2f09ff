"""Chooses the partitions for the records of an imported download.

A key must go where producers will write it next. Otherwise it loses its order, and compaction keeps an old value. A
download does not name its partitioner, so that is inferred from its keys. So is the partition count of its topic, if
the lines lack it.

The first row that fits decides:

| the download | its records |
|---|---|
| has a partition that the topic lacks | are partitioned again by key |
| has the topic's partition count, or its keys fit that count | keep their partitions |
| is of a topic here with the same count, or its partitioner is unknown | keep their partitions, with a warning |
| has keys that show another count | are partitioned again by key |
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from millstream.broker.client.new_records import NewRecord
from millstream.broker.client.partitioners import Partitioner

# How many partitions the source can have had above the highest one in the download.
UNSEEN_PARTITIONS_MAX = 16


def placed(
    records: Sequence[NewRecord],
    partition_count: int,
    warn: Callable[[str], None],
    *,
    may_move: bool,
    source_count: int | None = None,
    chosen: Partitioner | None = None,
) -> Sequence[NewRecord]:
    """The records with their partitions in a topic with `partition_count`. Warns if keys move, or may be split.

    A key that must move has no partition if its partitioner is neither `chosen` nor recognised."""
    seen_count = 1 + max(record.partition or 0 for record in records)
    is_same = (source_count or seen_count) == partition_count
    if seen_count <= partition_count and (is_same or _partitioner_of(records, [partition_count], chosen)):
        return records
    counts = [source_count] if source_count else range(seen_count, seen_count + UNSEEN_PARTITIONS_MAX + 1)
    partitioner = chosen or _partitioner_of(records, counts, None)
    if seen_count > partition_count:
        warn("the download has more partitions than this topic, so the keys have chosen the partitions")
    elif partitioner is not None and may_move:
        warn(
            "the download has another number of partitions than this topic, so the keys have chosen the partitions. "
            "The format JSON keeps the partition numbers"
        )
    else:
        warn("the messages have kept their partition numbers, but producers may write their keys to other partitions")
        return records
    return [_moved(record, partitioner, partition_count) for record in records]


def _partitioner_of(
    records: Sequence[NewRecord], partition_counts: Sequence[int], chosen: Partitioner | None
) -> Partitioner | None:
    """The one that gives all keys their partitions with one of these counts, if any. Earlier counts are preferred."""
    keys = {(record.key, record.partition) for record in records if record.key}
    for count in partition_counts:
        for each in [chosen] if chosen else Partitioner:
            if all(each.partition_of(key, count) == partition for key, partition in keys):
                return each
    return None


def _moved(record: NewRecord, partitioner: Partitioner | None, partition_count: int) -> NewRecord:
    if record.key is None:
        partition: int | None = (record.partition or 0) % partition_count
    else:
        partition = None if partitioner is None else partitioner.partition_of(record.key, partition_count)
    return NewRecord(record.number, record.key, record.value, record.headers, partition, record.timestamp)
