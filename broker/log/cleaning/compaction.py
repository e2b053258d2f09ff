"""Compaction of one log, as Kafka's log cleaner does it: sealed segments keep only the latest record of each key.

It has three steps, so that the event loop keeps serving clients. `LogCleaner.begin` (event loop) selects the segments
and copies the producer state. `Compaction.run` (worker thread) reads the sealed segments, and writes and syncs
`.cleaned` files. `Compaction.swap` (both in turn) puts them in place, unless the log was truncated or deleted in the
meantime. After a crash at any point, either the old or the new segments are complete; see compaction_swap.py.
Compacting a compacted log changes nothing.

compaction_trigger.py decides when a log is compacted and how far, and compaction_rules.py which records stay.

`run` reads the uncompacted records to map their keys, and then all segments to copy what stays. It can pause between
two reads, so that other logs get a turn.

A compaction stops early before the first batch whose keys may not fit into `log.cleaner.dedupe.buffer.size`. The rest
of that segment is copied unchanged, and the next compaction continues there. It never stops at its first offset, so
that every compaction makes progress.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from millstream.broker.event_loop.background import Interrupted, WorkerSteps, is_interrupted
from millstream.broker.log.cleaning.checked_batches import CheckedBatches
from millstream.broker.log.cleaning.compaction_rules import (
    CleanedTransactions,
    CleaningRules,
    clean_batches,
    map_batches,
)
from millstream.broker.log.cleaning.compaction_trigger import Cleanable
from millstream.broker.log.cleaning.retention import retention_period
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.log_config import LONG_MAX
from millstream.broker.log.segments.compaction_swap import (
    CLEANED_SUFFIX,
    complete_cleaned,
    remove_cleaned,
    swap_segment,
)
from millstream.broker.log.segments.segment import RELATIVE_OFFSET_MAX, IndexBuilder, Segment
from millstream.broker.log.segments.segment_check import ExpectedSegment
from millstream.broker.platform.clock import Dated
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import SECRET_BYTES, KeyTable
from millstream.wal import CorruptionError, StorageError

# Cleaned batches are written in chunks of this size.
WRITE_BYTES = 1024 * 1024

# Work that yields the size of each piece that it has read.
_Reads = Generator[int, None, None]


@dataclass(slots=True)
class _Group:
    """Neighbouring segments that are merged into one. `changed` is False if compaction would alter nothing."""

    segments: list[Segment]
    changed: bool = False


@dataclass(slots=True)
class CompactionResult:
    bytes_before: int = 0
    bytes_after: int = 0
    swapped: bool = False
    # The earliest delete horizon of the tombstones that stay.
    horizon_ms: int = LONG_MAX


class Compaction:
    """A compaction in progress; see the module docstring. Created by `LogCleaner.begin`."""

    def __init__(
        self, work: Cleanable, now_ms: int, expiry_ms: int, memory_bytes: int, is_replicated: bool, dated: Dated
    ) -> None:
        log = work.log
        self.log = log
        # The offset up to which this compaction cleans. `run` lowers `end_offset` if the keys do not fit in memory.
        self.end_offset = self.planned_end_offset = work.end_offset
        self.result = CompactionResult()
        self._first_dirty_offset = work.first_dirty_offset
        self.now_ms = now_ms
        self._expiry_ms = expiry_ms
        self._dated = dated
        self._known_horizon_ms = work.horizon_ms
        self._memory_bytes = memory_bytes
        self._is_replicated = is_replicated
        self._segments = [s for s in log.segments[:-1] if s.base_offset < work.end_offset]
        self._sources = [CheckedBatches(segment, ExpectedSegment.of(log, segment)) for segment in self._segments]
        self._truncations = log.segments.truncations
        self._config = log.config
        self._periods = [retention_period(segment, log.config) for segment in self._segments]
        self._aborted = log.aborted_transactions(log.segments[0].base_offset, work.end_offset)
        self._last_offsets = {
            producer_id: (entry.producer_epoch, entry.last_offset)
            for producer_id, entry in log.producer_states.entries.items()
        }
        self._idle_producers = log.producer_states.idle.blocks
        self._groups: list[_Group] = []
        self._disk = BackgroundDisk(log.disk, Work.COMPACTION, 8)
        self._reads: _Reads | None = None

    # --- worker thread ---------------------------------------------------------------------------------------------

    def run(self, read_bytes_max: int = LONG_MAX) -> bool:
        """Write the compacted segments as `.cleaned` files and sync them.

        Returns False if it has paused after `read_bytes_max`. Then call it again, or call `abandon`.
        Raises StorageError or Interrupted, after it has removed the incomplete files."""
        self._reads = self._reads or self._compact(self._disk)
        try:
            for size_bytes in self._reads:
                read_bytes_max -= size_bytes
                if read_bytes_max <= 0:
                    return False
        except (StorageError, KafkaError, Interrupted) as error:
            self.abandon()
            if isinstance(error, KafkaError):
                raise CorruptionError(f"{self.log} has a batch with unreadable records: {error.message}") from error
            raise
        finally:
            self._disk.close()
        return True

    def abandon(self) -> None:
        self._reads = None
        with suppress(StorageError):  # files that remain are removed by the next start or compaction
            self._discard(self._disk)

    def _compact(self, disk: Disk) -> _Reads:
        self._last_offsets |= {
            stored.producer_id: (stored.producer_epoch, stored.last_offset)
            for block in self._idle_producers
            for stored in block.stored()
        }
        rules = CleaningRules(
            KeyTable(self._memory_bytes, os.urandom(SECRET_BYTES), self._first_dirty_offset),
            self.now_ms,
            self._expiry_ms,
            self._config.delete_retention_ms,
            self._last_offsets,
            self.end_offset,
            self._is_replicated,
            self._dated,
        )
        yield from self._map_offsets(disk, rules)
        if rules.offsets.count or self._first_dirty_offset < self.end_offset:
            rules.kept_horizons.clear()
            transactions = CleanedTransactions(self._aborted)
            for sources in self._grouped():
                end_offset = sources[-1].expected.end_offset
                yield from self._clean(disk, sources, replace(rules, end_offset=end_offset), transactions)
            disk.sync_directory(self.log.directory)
        self.result.horizon_ms = min(rules.kept_horizons, default=LONG_MAX)

    def _map_offsets(self, disk: Disk, rules: CleaningRules) -> _Reads:
        """Fill `rules.offsets` with the latest record of each dirty key, as far as the memory allows.

        Expired tombstones of the compacted part come first, so that they are removed. That part is read only if it may
        have some. Those that do not fit stay until a later compaction."""
        first_dirty_offset, sources = self._first_dirty_offset, self._sources
        if self._known_horizon_ms is not None and not rules.is_past(self._known_horizon_ms):
            rules.kept_horizons.add(self._known_horizon_ms)
            sources = [each for each in sources if each.expected.end_offset > first_dirty_offset]
        transactions = CleanedTransactions(self._aborted)
        for batch in (piece for source in sources for piece in source.pieces(disk)):
            if not map_batches(batch, rules, transactions, first_dirty_offset):
                self.end_offset = batch.base_offset
                self._segments = [each for each in self._segments if each.base_offset < self.end_offset]
                return
            yield batch.end

    def _grouped(self) -> Iterator[list[CheckedBatches]]:
        """Yields neighbouring segments that fit into one segment by size and relative offset, and expire together."""
        group: list[CheckedBatches] = []
        size = 0
        for index, source in enumerate(self._sources[: len(self._segments)]):
            expected = source.expected
            if group and (
                size + expected.size_bytes > self._config.roll_bytes
                or self._periods[index] != self._periods[index - 1]
                or expected.end_offset - 1 - group[0].expected.base_offset > RELATIVE_OFFSET_MAX
            ):
                yield group
                group, size = [], 0
            group.append(source)
            size += expected.size_bytes
        if group:
            yield group

    def _clean(
        self, disk: Disk, sources: list[CheckedBatches], rules: CleaningRules, transactions: CleanedTransactions
    ) -> _Reads:
        group = _Group([source.segment for source in sources], changed=len(sources) > 1)
        self._groups.append(group)
        first = group.segments[0]
        cleaned_path = first.log_path + CLEANED_SUFFIX
        remove_cleaned(disk, first)
        disk.create(cleaned_path)
        indexes = IndexBuilder(first.base_offset, self._config.index_interval_bytes)
        gathered: list[bytes] = []
        size_bytes = written_bytes = 0
        for batch in (piece for source in sources for piece in source.pieces(disk)):
            kept, is_changed = clean_batches(batch, rules, transactions, self.end_offset, indexes, size_bytes)
            group.changed |= is_changed
            if kept:
                gathered.append(kept)
                size_bytes += len(kept)
            if size_bytes - written_bytes >= WRITE_BYTES:
                disk.append(cleaned_path, gathered)
                gathered, written_bytes = [], size_bytes
            self.result.bytes_before += batch.end
            yield batch.end
        self.result.bytes_after += size_bytes
        aborted = transactions.take_indexed()
        if not group.changed:
            remove_cleaned(disk, first)
            return
        if gathered:
            disk.append(cleaned_path, gathered)
        complete_cleaned(disk, group.segments, aborted, indexes.finish())

    # --- event loop ------------------------------------------------------------------------------------------------

    @property
    def is_outdated(self) -> bool:
        """Whether the log was truncated, or its segments were deleted or replaced, since this compaction began."""
        segments = self.log.segments
        return segments.truncations != self._truncations or segments[: len(self._segments)] != self._segments

    def swap(self) -> WorkerSteps[bool]:
        """Put the cleaned segments in place. Returns False without any change if the log changed in the meantime.

        An interruption ends it between two groups, also with False.
        Call it within `LogSegments.swapping`. Raises StorageError."""
        log = self.log
        if not log.is_open or self.is_outdated:
            yield partial(self._discard, Disk(log.disk.filesystem, 1))
            return False
        # The oldest group goes first, so that no crash keeps a record without the tombstone that deletes it.
        for group in self._groups:
            if is_interrupted():
                log.compaction_count += 1
                log.mark_dirty()
                yield partial(self._discard, Disk(log.disk.filesystem, 1))
                return False
            if group.changed:
                yield from swap_segment(log.segments, group.segments)
        self.result.swapped = True
        return True

    def _discard(self, disk: Disk) -> None:
        for group in self._groups:
            remove_cleaned(disk, group.segments[0])
