"""Cleaning of one batch during a compaction: it is kept, rebuilt with fewer records, kept empty, or dropped.

| record | kept |
|---|---|
| without a key | no: no later record could replace it |
| with a newer record for its key | no |
| with a value | yes |
| tombstone (null value) | until its batch's delete horizon: `delete.retention.ms` after its first compaction |
| of an aborted transaction | no |
| transaction marker | until the transaction has no data left, and then until its delete horizon |
| marker of a producer without data in its epoch | until the producer expires: a new replica learns the epoch from it |

A batch without records is kept in two cases. If it is the last batch of its producer, it preserves the producer's
sequence number. If it is the last batch of its new segment, it preserves the segment's end offset: recovery detects a
missing segment by a gap between two segments.

A tombstone is only removed if it is in `CleaningRules.offsets`. So the same compaction removes all older records of its
key, whatever earlier compactions have left.

The base offset and last offset of a kept batch never change, so records keep their offsets.

Tombstones and markers also stay while a replica is not in sync. It may still have the deleted records, or those of
aborted transactions. Without tombstones and markers, these would come back when it leads again. Apache Kafka does not
check this.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from operator import itemgetter

from millstream.broker.log.log_config import LONG_MAX
from millstream.broker.log.segments.indexes import AbortedTransaction
from millstream.broker.log.segments.validation import DECOMPRESSED_BYTES_MAX
from millstream.broker.platform.clock import Dated
from millstream.protocol.records import (
    BatchHeader,
    ControlType,
    Outline,
    empty_batch,
    filter_batch,
    keep_latest,
    mapped_offset,
    read_control_type,
    read_outlines,
    read_record_block,
)

# About the peak memory for one key: 80 bytes for it or its digest, 32 for its offset, and the rest for the old and the
# new tables while the dict grows.
BYTES_PER_ENTRY = 232
MEMORY_BYTES_DEFAULT = 134_217_728

_has_value = itemgetter(3)  # whether a record's `Outline` says that its value is not null


@dataclass(frozen=True, slots=True)
class CleaningRules:
    """Parameters of one compaction.

    A delete horizon is the time from which a tombstone or marker may be removed. New horizons are counted from
    `now_ms`, and existing ones are compared with `expiry_ms`. `dated` corrects those of a clock that was behind.

    `offsets` maps each key in the uncompacted part of the log to its latest record. It also has the tombstones that are
    past their horizon. `map_keys` fills it, in offset order.

    `last_offsets` maps a producer id to its epoch and the last offset of its data, or -1. `end_offset` is the exclusive
    end of the new segment. `is_replicated`: whether all replicas are in sync."""

    offsets: dict[bytes, int]
    now_ms: int
    expiry_ms: int
    delete_retention_ms: int
    last_offsets: dict[int, tuple[int, int]]
    end_offset: int
    is_replicated: bool
    dated: Dated

    @property
    def new_horizon_ms(self) -> int | None:
        """The delete horizon for tombstones and markers that have none yet.

        None if `delete.retention.ms` is so long that a timestamp cannot hold its end."""
        horizon_ms = self.now_ms + self.delete_retention_ms
        return horizon_ms if horizon_ms < LONG_MAX else None

    def is_past_horizon(self, header: BatchHeader) -> bool:
        """Whether the tombstones or the marker of a batch may be removed."""
        if not (self.is_replicated and header.has_delete_horizon):
            return False
        return self.expiry_ms - self.dated(header.base_timestamp - self.delete_retention_ms) >= self.delete_retention_ms


def clean_batch(
    batch: memoryview, header: BatchHeader, rules: CleaningRules, transactions: CleanedTransactions
) -> bytes | memoryview | None:
    """Returns the cleaned batch, `batch` itself if nothing changes, or None if the batch is dropped."""
    if not header.record_count:
        # An earlier compaction removed the records. The empty batch stays if it is the last one of its producer or of
        # its new segment.
        return batch if _is_needed(header, rules) else None
    if header.is_control:
        return _clean_marker(batch, header, rules, transactions)
    if transactions.is_aborted(header):
        return _without_records(header, rules)
    block = read_record_block(batch, 0, header, DECOMPRESSED_BYTES_MAX)
    offsets = rules.offsets
    kept = keep_latest(read_outlines(block, header), offsets)
    if rules.is_past_horizon(header):
        kept = [outline for outline in kept if not _is_mapped_tombstone(outline, offsets)]
    if not kept:
        return _without_records(header, rules)
    old_horizon_ms = header.base_timestamp if header.has_delete_horizon else None
    horizon_ms = None
    if not all(map(_has_value, kept)):
        horizon_ms = rules.new_horizon_ms if old_horizon_ms is None else old_horizon_ms
    if len(kept) == header.record_count and horizon_ms == old_horizon_ms:
        return batch
    return filter_batch(header, block, kept, horizon_ms)


def _is_mapped_tombstone(outline: Outline, offsets: dict[bytes, int]) -> bool:
    offset, _, key, has_value, _, _ = outline
    return not has_value and key is not None and offset == mapped_offset(key, offsets)


def _clean_marker(
    batch: memoryview, header: BatchHeader, rules: CleaningRules, transactions: CleanedTransactions
) -> bytes | memoryview | None:
    if not transactions.is_marker_obsolete(header, read_control_type(batch, 0, header)):
        return batch
    if rules.is_past_horizon(header) and not _has_producer_state(header, rules):
        return _without_records(header, rules)
    if header.has_delete_horizon or rules.new_horizon_ms is None:
        return batch
    block = read_record_block(batch, 0, header, DECOMPRESSED_BYTES_MAX)
    return filter_batch(header, block, read_outlines(block, header), rules.new_horizon_ms)


def _without_records(header: BatchHeader, rules: CleaningRules) -> bytes | None:
    return empty_batch(header) if _is_needed(header, rules) else None


def _is_needed(header: BatchHeader, rules: CleaningRules) -> bool:
    return header.next_offset >= rules.end_offset or _has_producer_state(header, rules)


def _has_producer_state(header: BatchHeader, rules: CleaningRules) -> bool:
    if header.producer_id < 0:
        return False
    epoch, last_offset = rules.last_offsets.get(header.producer_id, (-1, -1))
    if last_offset >= 0:
        return header.last_offset == last_offset
    # The producer has no data in this epoch. Keep its markers, so that the log still shows the epoch.
    return header.is_control and header.producer_epoch == epoch


class CleanedTransactions:
    """Transactions during a compaction: which batches are aborted, and which markers are no longer needed.

    A marker must outlive its data: a consumer that reads a batch of the transaction needs its marker, and for an
    aborted transaction also the index entry. A marker may therefore only be dropped after a complete compaction that
    found none of its data.

    `aborted` has the entries of the transaction indexes. Call the methods in offset order. `is_aborted` depends only on
    the offsets of the entries, so it is also right for a caller that skips batches."""

    def __init__(self, aborted: Iterable[AbortedTransaction]) -> None:
        self._upcoming = deque(sorted(aborted, key=lambda entry: entry.first_offset))
        # By producer id: the latest aborted transaction that starts at or before the current batch. It may have ended
        # before that batch.
        self._aborted: dict[int, AbortedTransaction] = {}
        # Producers with transactional records since their last marker.
        self._with_data: set[int] = set()
        self._still_indexed: list[AbortedTransaction] = []

    def is_aborted(self, header: BatchHeader) -> bool:
        """Returns whether this data batch belongs to an aborted transaction and is dropped."""
        if not header.is_transactional:
            return False
        self._with_data.add(header.producer_id)
        return self._aborted_at(header) is not None

    def is_marker_obsolete(self, header: BatchHeader, control_type: ControlType) -> bool:
        """Returns whether this marker's transaction has no data left."""
        if control_type not in (ControlType.ABORT, ControlType.COMMIT):
            return False
        if header.producer_id not in self._with_data:
            return True
        self._with_data.remove(header.producer_id)
        self.keep_marker(header)
        return False

    def keep_marker(self, header: BatchHeader) -> None:
        """Record that this control batch is kept. If it aborts a transaction, the index entry is kept, too."""
        entry = self._aborted_at(header)
        if entry is not None and entry.last_offset == header.last_offset:
            self._still_indexed.append(entry)

    def take_indexed(self) -> list[AbortedTransaction]:
        """Returns the entries that the transaction index of the cleaned segments must keep, since the previous call."""
        taken, self._still_indexed = self._still_indexed, []
        return taken

    def _aborted_at(self, header: BatchHeader) -> AbortedTransaction | None:
        while self._upcoming and self._upcoming[0].first_offset <= header.last_offset:
            begun = self._upcoming.popleft()
            self._aborted[begun.producer_id] = begun
        entry = self._aborted.get(header.producer_id)
        return entry if entry is not None and header.base_offset <= entry.last_offset else None
