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

This module is compiled if possible, with the types in compaction_rules.pxd.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from millstream.broker.event_loop.background import end_if_interrupted
from millstream.broker.log.log_config import LONG_MAX
from millstream.broker.log.segments.indexes import AbortedTransaction
from millstream.broker.log.segments.segment import IndexBuilder
from millstream.broker.platform.clock import Dated
from millstream.protocol.records import ControlType, empty_batch, read_control_type
from millstream.protocol.records.filtering import BatchCursor
from millstream.protocol.records.key_table import KeyTable

MEMORY_BYTES_DEFAULT = 134_217_728


@dataclass(frozen=True, slots=True)
class CleaningRules:
    """Parameters of one compaction.

    A delete horizon is the time from which a tombstone or marker may be removed. New horizons are counted from
    `now_ms`, and existing ones are compared with `expiry_ms`. `dated` corrects those of a clock that was behind.

    `offsets` maps each key in the uncompacted part of the log to its latest record. It also has the tombstones that are
    past their horizon. It is filled in offset order.

    `last_offsets` maps a producer id to its epoch and the last offset of its data, or -1. `end_offset` is the exclusive
    end of the new segment. `is_replicated`: whether all replicas are in sync.

    `kept_horizons` collects the horizons of the tombstones that stay."""

    offsets: KeyTable
    now_ms: int
    expiry_ms: int
    delete_retention_ms: int
    last_offsets: dict[int, tuple[int, int]]
    end_offset: int
    is_replicated: bool
    dated: Dated
    kept_horizons: set[int] = field(default_factory=set)

    @property
    def new_horizon_ms(self) -> int | None:
        """The delete horizon for tombstones and markers that have none yet.

        None if `delete.retention.ms` is so long that a timestamp cannot hold its end."""
        horizon_ms = self.now_ms + self.delete_retention_ms
        return horizon_ms if horizon_ms < LONG_MAX else None

    def is_past(self, horizon_ms: int) -> bool:
        """Whether the tombstones or the marker of a batch with this horizon may be removed."""
        age_ms = self.expiry_ms - self.dated(horizon_ms - self.delete_retention_ms)
        return self.is_replicated and age_ms >= self.delete_retention_ms


def map_batches(
    batch: BatchCursor, rules: CleaningRules, transactions: CleanedTransactions, first_dirty_offset: int
) -> bool:
    """Add the keys of the cursor's remaining batches to `rules.offsets`. Returns False at one that may not fit.

    Before `first_dirty_offset`, it adds only expired tombstones, until the table is half full."""
    offsets = rules.offsets
    while batch.advance():
        if batch.is_compressed:
            end_if_interrupted()  # one read can have many records
        if batch.is_control or not batch.record_count or (batch.is_transactional and transactions.is_aborted(batch)):
            continue
        if batch.next_offset > first_dirty_offset:
            if offsets.count + batch.record_count > offsets.keys_max and batch.base_offset > first_dirty_offset:
                return False
            batch.map_keys(offsets, False)
        elif batch.has_delete_horizon:
            rules.kept_horizons.add(batch.base_timestamp)
            if rules.is_past(batch.base_timestamp) and offsets.count * 2 < offsets.keys_max:
                batch.map_keys(offsets, True)
    return True


def clean_batches(
    batch: BatchCursor,
    rules: CleaningRules,
    transactions: CleanedTransactions,
    end_offset: int,
    indexes: IndexBuilder,
    position: int,
) -> tuple[bytes, bool]:
    """Returns what stays of the cursor's remaining batches, and whether that differs from them.

    Batches from `end_offset` on do not change. `position` is that of the result in its segment, for `indexes`."""
    kept, is_changed = [], False
    while batch.advance():
        if batch.is_compressed:
            end_if_interrupted()
        cleaned = None
        if batch.base_offset < end_offset:
            cleaned = _clean_batch(batch, rules, transactions)
        elif batch.is_control:
            transactions.keep_marker(batch)
        is_changed |= cleaned is not None
        if cleaned is None:
            cleaned = batch.unchanged()
        if cleaned:
            kept.append(cleaned)
            indexes.add(position, batch.last_offset, batch.max_timestamp)
            position += len(cleaned)
    return b"".join(kept), is_changed


def _clean_batch(batch: BatchCursor, rules: CleaningRules, transactions: CleanedTransactions) -> bytes | None:
    """Returns the cleaned batch, no bytes if it is dropped, or None if it does not change."""
    if not batch.record_count:
        # An earlier compaction removed the records. The empty batch stays if it is the last one of its producer or of
        # its new segment.
        return None if _is_needed(batch, rules) else b""
    if batch.is_control:
        return _clean_marker(batch, rules, transactions)
    if batch.is_transactional and transactions.is_aborted(batch):
        return _without_records(batch, rules)
    old_horizon_ms = batch.base_timestamp if batch.has_delete_horizon else None
    kept_count = batch.select_latest(rules.offsets, old_horizon_ms is not None and rules.is_past(old_horizon_ms))
    if not kept_count:
        return _without_records(batch, rules)
    horizon_ms = None
    if batch.has_tombstones:
        horizon_ms = rules.new_horizon_ms if old_horizon_ms is None else old_horizon_ms
        if horizon_ms is not None:
            rules.kept_horizons.add(horizon_ms)
    if kept_count == batch.record_count and horizon_ms == old_horizon_ms:
        return None
    return batch.filtered(horizon_ms)


def _clean_marker(batch: BatchCursor, rules: CleaningRules, transactions: CleanedTransactions) -> bytes | None:
    if not transactions.is_marker_obsolete(batch, read_control_type(batch.unchanged(), 0, batch.header())):
        return None
    if batch.has_delete_horizon and rules.is_past(batch.base_timestamp) and not _has_producer_state(batch, rules):
        return _without_records(batch, rules)
    if batch.has_delete_horizon or rules.new_horizon_ms is None:
        return None
    batch.select_all()
    return batch.filtered(rules.new_horizon_ms)


def _without_records(batch: BatchCursor, rules: CleaningRules) -> bytes:
    return empty_batch(batch.header()) if _is_needed(batch, rules) else b""


def _is_needed(batch: BatchCursor, rules: CleaningRules) -> bool:
    return batch.next_offset >= rules.end_offset or (batch.producer_id >= 0 and _has_producer_state(batch, rules))


def _has_producer_state(batch: BatchCursor, rules: CleaningRules) -> bool:
    epoch, last_offset = rules.last_offsets.get(batch.producer_id, (-1, -1))
    if last_offset >= 0:
        return batch.last_offset == last_offset
    # The producer has no data in this epoch. Keep its markers, so that the log still shows the epoch.
    return batch.is_control and batch.producer_id >= 0 and batch.producer_epoch == epoch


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

    def is_aborted(self, batch: BatchCursor) -> bool:
        """Returns whether this transactional data batch belongs to an aborted transaction and is dropped."""
        self._with_data.add(batch.producer_id)
        return self._aborted_at(batch) is not None

    def is_marker_obsolete(self, batch: BatchCursor, control_type: ControlType) -> bool:
        """Returns whether this marker's transaction has no data left."""
        if control_type not in (ControlType.ABORT, ControlType.COMMIT):
            return False
        if batch.producer_id not in self._with_data:
            return True
        self._with_data.remove(batch.producer_id)
        self.keep_marker(batch)
        return False

    def keep_marker(self, batch: BatchCursor) -> None:
        """Record that this control batch is kept. If it aborts a transaction, the index entry is kept, too."""
        entry = self._aborted_at(batch)
        if entry is not None and entry.last_offset == batch.last_offset:
            self._still_indexed.append(entry)

    def take_indexed(self) -> list[AbortedTransaction]:
        """Returns the entries that the transaction index of the cleaned segments must keep, since the previous call."""
        taken, self._still_indexed = self._still_indexed, []
        return taken

    def _aborted_at(self, batch: BatchCursor) -> AbortedTransaction | None:
        while self._upcoming and self._upcoming[0].first_offset <= batch.last_offset:
            begun = self._upcoming.popleft()
            self._aborted[begun.producer_id] = begun
        entry = self._aborted.get(batch.producer_id)
        return entry if entry is not None and batch.base_offset <= entry.last_offset else None
