"""Compaction of one log, as Kafka's log cleaner does it: sealed segments keep only the latest record of each key.

It has three steps, so that the event loop keeps serving clients. `LogCleaner.begin` (event loop) selects the segments
and copies the producer state. `Compaction.run` (worker thread) reads the sealed segments, and writes and syncs
`.cleaned` files. `Compaction.swap` (both in turn) puts them in place, unless the log was truncated or deleted in the
meantime. After a crash at any point, either the old or the new segments are complete; see compaction_swap.py.
Compacting a compacted log changes nothing.

compaction_trigger.py decides when a log is compacted and how far, and compaction_rules.py which records stay.

A compaction stops early before the first batch whose keys may not fit into `log.cleaner.dedupe.buffer.size`. The rest
of that segment is copied unchanged, and the next compaction continues there. The first dirty batch is always taken, so
that every compaction makes progress.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from millstream.broker.event_loop.background import Interrupted, WorkerSteps, end_if_interrupted, is_interrupted
from millstream.broker.log.cleaning.compaction_rules import (
    BYTES_PER_ENTRY,
    CleanedTransactions,
    CleaningRules,
    clean_batch,
)
from millstream.broker.log.cleaning.compaction_trigger import Cleanable
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.disk import Buffer, Disk
from millstream.broker.log.segments.batch_files import scan_headers, verified_batches
from millstream.broker.log.segments.compaction_swap import (
    CLEANED_SUFFIX,
    complete_cleaned,
    remove_cleaned,
    swap_segment,
)
from millstream.broker.log.segments.segment import RELATIVE_OFFSET_MAX, Segment
from millstream.broker.log.segments.segment_check import DamageFound, ExpectedSegment, SegmentCheck
from millstream.broker.log.segments.validation import stored_outlines
from millstream.broker.platform.clock import Dated
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import BatchHeader, map_keys
from millstream.wal import CorruptionError, StorageError

logger = logging.getLogger(__name__)

# Cleaned batches are written in chunks of this size.
WRITE_BYTES = 1024 * 1024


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
        self._now_ms = now_ms
        self._expiry_ms = expiry_ms
        self._dated = dated
        self._keys_max = max(1, memory_bytes // BYTES_PER_ENTRY)
        self._is_replicated = is_replicated
        self._segments = [s for s in log.segments[:-1] if s.base_offset < work.end_offset]
        self._segment_ends = [log.segment_end_offset(index) for index in range(len(self._segments))]
        self._expected = [ExpectedSegment.of(log, segment) for segment in self._segments]
        self._truncations = log.segments.truncations
        self._config = log.config
        self._aborted = log.aborted_transactions(log.segments[0].base_offset, work.end_offset)
        self._last_offsets = {
            producer_id: (entry.producer_epoch, entry.last_offset)
            for producer_id, entry in log.producer_states.entries.items()
        }
        self._idle_producers = log.producer_states.idle.blocks
        self._groups: list[_Group] = []

    # --- worker thread ---------------------------------------------------------------------------------------------

    def run(self) -> None:
        """Write the compacted segments as `.cleaned` files and sync them.

        Raises StorageError or Interrupted, after it has removed the incomplete files."""
        disk = BackgroundDisk(self.log.disk, Work.COMPACTION, 8)
        try:
            # Check the segments for damage first. Batch checksums do not cover the base offset, and with a wrong one,
            # an old record could replace a newer one.
            for segment, expected in zip(self._segments, self._expected, strict=True):
                if damage := SegmentCheck(expected).run(disk):
                    raise DamageFound(segment, damage)
            self._last_offsets |= {
                stored.producer_id: (stored.producer_epoch, stored.last_offset)
                for block in self._idle_producers
                for stored in block.stored()
            }
            rules = CleaningRules(
                {},
                self._now_ms,
                self._expiry_ms,
                self._config.delete_retention_ms,
                self._last_offsets,
                self.end_offset,
                self._is_replicated,
                self._dated,
            )
            self._map_offsets(disk, rules)
            transactions = CleanedTransactions(self._aborted)
            for segments, end_offset in self._grouped():
                group = _Group(segments)
                self._groups.append(group)
                self._clean(disk, group, replace(rules, end_offset=end_offset), transactions)
            disk.sync_directory(self.log.directory)
        except (StorageError, KafkaError, Interrupted) as error:
            with suppress(StorageError):  # files that remain are removed by the next start or compaction
                self._discard(disk)
            if isinstance(error, KafkaError):
                raise CorruptionError(f"{self.log} has a batch with unreadable records: {error.message}") from error
            raise
        finally:
            disk.close()

    def _map_offsets(self, disk: Disk, rules: CleaningRules) -> None:
        """Fill `rules.offsets` with the latest record of each dirty key, as far as the memory allows."""
        offsets = rules.offsets
        transactions = CleanedTransactions(self._aborted)
        has_progress = False
        for segment in self._segments:
            dirty_position = self._map_expired_tombstones(disk, segment, rules, transactions)
            for batch, header in _batches(disk, segment, dirty_position, segment.size_bytes):
                if header.is_control or not header.record_count or transactions.is_aborted(header):
                    continue
                if has_progress and len(offsets) + header.record_count > self._keys_max:
                    self.end_offset = header.base_offset
                    self._segments = [each for each in self._segments if each.base_offset < self.end_offset]
                    return
                has_progress = True
                map_keys(stored_outlines(batch, header), offsets)

    def _map_expired_tombstones(
        self, disk: Disk, segment: Segment, rules: CleaningRules, transactions: CleanedTransactions
    ) -> int:
        """Add the expired tombstones in the already compacted part of `segment` to `rules.offsets`, so that they are
        removed. Returns the file position at which that part ends.

        These tombstones may fill half of the key map. Those that do not fit stay until a later compaction."""
        offsets = rules.offsets
        for position, header in scan_headers(disk, segment.log_path, 0, segment.size_bytes):
            if header.next_offset > self._first_dirty_offset:
                return position
            is_wanted = rules.is_past_horizon(header) and header.record_count and not header.is_control
            if is_wanted and len(offsets) * 2 < self._keys_max and not transactions.is_aborted(header):
                [(batch, _)] = _batches(disk, segment, position, position + header.size_bytes)
                map_keys([outline for outline in stored_outlines(batch, header) if not outline[3]], offsets)
        return segment.size_bytes

    def _grouped(self) -> Iterator[tuple[list[Segment], int]]:
        """Yields neighbouring segments that fit into one segment by size and relative offset, with their end offset."""
        group: list[Segment] = []
        size = 0
        for segment, end in zip(self._segments, self._segment_ends, strict=False):
            fits = (
                size + segment.size_bytes <= self._config.segment_bytes
                and group
                and end - 1 - group[0].base_offset <= RELATIVE_OFFSET_MAX
            )
            if group and not fits:
                yield group, segment.base_offset
                group, size = [], 0
            group.append(segment)
            size += segment.size_bytes
        if group:
            yield group, self._segment_ends[len(self._segments) - 1]

    def _clean(self, disk: Disk, group: _Group, rules: CleaningRules, transactions: CleanedTransactions) -> None:
        cleaned_path = group.segments[0].log_path + CLEANED_SUFFIX
        remove_cleaned(disk, group.segments[0])
        disk.create(cleaned_path)
        gathered: list[Buffer] = []
        size = 0
        group.changed = len(group.segments) > 1
        for segment in group.segments:
            self.result.bytes_before += segment.size_bytes
            for batch, header in _batches(disk, segment, 0, segment.size_bytes):
                cleaned: Buffer | None = batch
                if header.base_offset < self.end_offset:
                    cleaned = clean_batch(batch, header, rules, transactions)
                elif header.is_control:
                    transactions.keep_marker(header)
                group.changed |= cleaned is not batch
                if cleaned is not None:
                    # Copied, because the next read replaces the chunk.
                    gathered.append(bytes(cleaned))
                    size += len(cleaned)
                    self.result.bytes_after += len(cleaned)
                if size >= WRITE_BYTES:
                    disk.append(cleaned_path, gathered)
                    gathered, size = [], 0
        if gathered:
            disk.append(cleaned_path, gathered)
        aborted = transactions.take_indexed()
        if group.changed:
            complete_cleaned(disk, group.segments, aborted, self._config.index_interval_bytes)
        else:
            remove_cleaned(disk, group.segments[0])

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
        logger.info(
            "%s: compacted up to offset %d, %d bytes to %d",
            log,
            self.end_offset,
            self.result.bytes_before,
            self.result.bytes_after,
        )
        return True

    def _discard(self, disk: Disk) -> None:
        for group in self._groups:
            remove_cleaned(disk, group.segments[0])


def _batches(disk: Disk, segment: Segment, start: int, end: int) -> Iterator[tuple[memoryview, BatchHeader]]:
    """Yields the batches between two positions of a sealed segment, with verified checksums. Raises CorruptionError at
    damage, so that compaction never drops damaged records."""
    reached = start
    for position, batch, header in verified_batches(disk, segment.log_path, start, end):
        end_if_interrupted()  # one read can have many compressed batches
        reached = position + header.size_bytes
        yield batch, header
    if reached != end:
        raise CorruptionError(f"{segment.log_path} is damaged at byte {reached}, so the log is not compacted")
