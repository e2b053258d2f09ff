"""Shows that a compacted copy and its source have the same history, although their last batches differ.

Compaction rewrites batches, or removes them. But the newest record of each key stays as it was. So it is enough that

- the source knows the leader epoch of the last copied record, and has not lost the end of this epoch
- some record is the same on both sides: then everything before it was the same, too
- each later record that only one side has was replaced on the other side, by a newer one of its key

Each key then has the same newest record on both sides when copying resumes. The third condition fails if the source has
removed a deleted key together with its tombstone (`delete.retention.ms`), because no newer record is left.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import chain, islice
from typing import NamedTuple

from millstream.broker.client.comparing import Log
from millstream.broker.client.consumer import fetch_batch
from millstream.protocol.records import Record, read_batch_header

# How many offsets before the end of the copy are compared. The range grows from the minimum to the maximum until both
# sides have a record in common.
OFFSETS_MIN = 1_000
OFFSETS_MAX = 10_000
# How many of the source's records after the end of the copy are searched for newer values of a key.
NEWER_MAX = 100_000


class Seen(NamedTuple):
    """A record's offset, with hashes of its key and of its whole content. Whole records could need too much memory."""

    offset: int
    key: bytes
    content: bytes

    @classmethod
    def of(cls, record: Record) -> Seen:
        return cls(record.offset, _digest(record.key or b""), _digest(repr(record).encode()))


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=16).digest()


class Side(Log):
    """One side of the comparison: a partition of the source, or its copy."""

    def seen(self, start: int, end: int) -> Iterator[Seen]:
        return map(Seen.of, self.records(start, end))

    def last_epoch(self, end: int) -> int | None:
        """The leader epoch of the batch that ends at `end`. None if this batch cannot be read now."""
        data = fetch_batch(self.client, self.partition, end - 1)
        return read_batch_header(data.records).partition_leader_epoch if data.records and not data.error_code else None

    def has_epoch(self, epoch: int, end: int) -> bool:
        """Whether this leader epoch is known, and does not end before `end`."""
        data = fetch_batch(self.client, self.partition, end, last_epoch=epoch)
        return not data.error_code and data.diverging_epoch.epoch < 0


def have_same_history(source: Side, target: Side, end: int) -> bool:
    """Whether both sides provably have the same history up to `end`, the offset up to which the source was copied."""
    source_end, epoch = source.end(), target.last_epoch(end)
    if min(source_end, target.end()) < end or epoch is None or not source.has_epoch(epoch, end):
        return False
    start, count = max(source.start(), target.start()), OFFSETS_MIN
    if start >= end:
        return False  # nothing is left to compare
    while True:
        first = max(start, end - count)
        there, here = ({each.offset: each for each in side.seen(first, end)} for side in (source, target))
        shared = there.keys() & here.keys()
        if any(there[offset] != here[offset] for offset in shared):
            return False
        if shared or first == start:
            break
        if count >= OFFSETS_MAX:
            return False
        count *= 10
    last_shared = max(shared, default=-1)
    newer = islice(source.seen(end, source_end), NEWER_MAX)
    return _were_replaced(there.values(), last_shared, here.values()) and _were_replaced(
        here.values(), last_shared, chain(there.values(), newer)
    )


def _were_replaced(records: Iterable[Seen], last_shared: int, others: Iterable[Seen]) -> bool:
    """Whether `others` have a newer record for each key of the records after `last_shared`."""
    left = {record.key: record.offset for record in records if record.offset > last_shared}
    for other in others if left else ():
        if left.get(other.key, other.offset) < other.offset:
            del left[other.key]
            if not left:
                break
    return not left
