"""Appends to the end of a log.

A batch first gets its offsets and stays in memory. At the end of each event-loop iteration, `write_out` writes all
pending batches to the active segment and returns the same buffers for the journal. Readers only see what was written.

The appender owns three end offsets of its log. They are exclusive, and none is above the one before it:

| end offset | of the records that are |
|---|---|
| `pending.end_offset`, the log end offset | appended |
| `written_end_offset` | in the active segment |
| `journalled_end_offset` | passed to the journal |

The log does not know which records are durable. The journal reports that to the `Partition`.

Megabytes of pending batches go to the file in parts (`write_part`), which may take several iterations. They count as
written only with the last part. After a crash in between, recovery removes the torn end.

If a write fails, everything after `journalled_end_offset` is dropped.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol
from zlib import crc32

from millstream.broker.log.files.disk import Buffer
from millstream.broker.log.files.partition_directory import NewFiles
from millstream.broker.log.log_config import LONG_MAX, LogConfig
from millstream.broker.log.producers.producer_entry import ProducedBatch
from millstream.broker.log.producers.producer_snapshots import ProducerSnapshots
from millstream.broker.log.producers.producer_state import CheckFirst, ProducerStates
from millstream.broker.log.replica.pending_batches import PendingBatches
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import IndexedBatch, Segment
from millstream.broker.log.segments.validation import AppendOrigin, Validated, validate
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    COPIED_BYTES_MAX,
    LOG_OVERHEAD,
    BatchHeader,
    HeaderFields,
    read_batch_header,
    read_end_transaction_marker,
    stamp_prefix,
    verify_crc,
)
from millstream.wal import CorruptionError, StorageError

# The size of one write. While the kernel throttles writers of dirty pages, a write takes as long as the disk needs.
PART_BYTES = 1024 * 1024
# How often a log with a limit of its size reports growth while it fills one segment.
REPORTS_PER_SEGMENT = 8
# The position of `max_timestamp` in a batch.
_MAX_TIMESTAMP = slice(35, 43)


@dataclass(slots=True)
class AppendResult:
    """The offsets and timestamps of appended batches. `log_append_time_ms` is -1 for CreateTime."""

    base_offset: int
    last_offset: int
    record_count: int
    log_append_time_ms: int
    log_start_offset: int
    is_duplicate: bool
    max_timestamp: int


class AppendableLog(Protocol):
    """What an appender needs from its log. `PartitionLog` implements it."""

    log_start_offset: int
    is_dirty: bool

    @property
    def leader_epochs(self) -> LeaderEpochs: ...

    @property
    def producer_states(self) -> ProducerStates: ...

    def mark_dirty(self) -> None: ...

    def fail(self, reason: str) -> None: ...

    def is_active_too_old(self) -> bool: ...

    def report_growth(self, *, begins_segment: bool) -> None: ...

    def remove_failed_write(self, end_offset: int) -> None:
        """Truncate the log to `end_offset`, also if a part of a batch was written after it. Raises StorageError."""
        ...


class LogAppender:
    """Owns the end offsets, the pending batches, and the limits of the active segment."""

    # Slots, because access through an instance dict is slower on the produce path.
    __slots__ = (
        "_config",
        "_is_index_full",
        "_log",
        "_new_files",
        "_parts_bytes",
        "_producers",
        "_segments",
        "_write_error",
        "_written",
        "journalled_end_offset",
        "pending",
        "refusal",
        "written_end_offset",
    )

    def __init__(
        self,
        log: AppendableLog,
        config: LogConfig,
        segments: LogSegments,
        producers: ProducerSnapshots,
        new_files: NewFiles,
        *,
        log_end_offset: int,
    ) -> None:
        self._log = log
        self._segments = segments
        self._producers = producers
        self._new_files = new_files
        # Why the log has failed or is closed. Empty while it is open.
        self.refusal = ""
        # The error of a failed write. Appends are rejected until `write_out` has raised this error to its caller.
        self._write_error: StorageError | None = None
        self.pending = PendingBatches(producers, log_end_offset)
        self._parts_bytes = 0  # how much of `pending` is already in the file
        self._written: list[Buffer] = []  # batches that the journal does not have yet
        self.written_end_offset = self.journalled_end_offset = log_end_offset
        self.update_config(config)

    def update_config(self, config: LogConfig) -> None:
        self._config = config
        self._reset_segment_limits()

    def continue_at(self, offset: int) -> None:
        """Continue at `offset`, after the log was truncated there. This makes no record durable."""
        self.pending.end_offset = self.written_end_offset = self.journalled_end_offset = offset
        self._reset_segment_limits()

    # --- appending -------------------------------------------------------------------------------------------------

    def append_as_leader(
        self,
        records: Buffer,
        *,
        leader_epoch: int,
        now_ms: int,
        origin: AppendOrigin = AppendOrigin.CLIENT,
        validated: Validated | None = None,
        check_first: CheckFirst | None = None,
    ) -> AppendResult:
        """Validate a batch, unless `validated` is given, assign offsets, and keep it for `write_out`.

        For a duplicate batch of an idempotent producer, returns the old offsets and changes nothing.

        Raises KafkaError if the batch is invalid, BatchTooLarge if it must be validated on a worker thread, and
        StorageError if the disk fails.

        Hot path: runs for all produced batches that `PendingBatches.append_plain` declines."""
        if self.refusal or self._write_error is not None:
            raise self._append_error()
        batch, header, log_append_time_ms = validated or validate(records, self._config, origin, now_ms)
        _, length, _, _, _, _, last_offset_delta, _, max_timestamp, producer_id, _, _, record_count = header
        has_producer = producer_id >= 0
        if has_producer and (earlier := self._check_producer(batch, header, origin, check_first)) is not None:
            return AppendResult(
                earlier.first_offset,
                earlier.last_offset,
                record_count,
                -1 if log_append_time_ms == -1 else earlier.timestamp,
                self._log.log_start_offset,
                True,
                earlier.timestamp,
            )
        base_offset = self.pending.end_offset
        last_offset = base_offset + last_offset_delta
        size = LOG_OVERHEAD + length
        if not self.pending.fits(last_offset, size, max_timestamp):
            self._roll_if_full(last_offset, size, max_timestamp)
        if leader_epoch != self.pending.leader_epoch:
            self._log.leader_epochs.assign(leader_epoch, base_offset)
            self.pending.leader_epoch = leader_epoch
        prefix = stamp_prefix(header, base_offset, leader_epoch)
        self.pending.add(last_offset, size, max_timestamp, prefix, memoryview(batch)[16:])
        if has_producer:
            self._update_producers(batch, header, base_offset)
        return AppendResult(
            base_offset, last_offset, record_count, log_append_time_ms, self._log.log_start_offset, False, max_timestamp
        )

    def append_as_follower(self, records: Buffer) -> None:
        """Append batches with the offsets and epochs of the leader. Only their checksums are verified.

        Offsets may have gaps, because the leader's log may be compacted. If an offset is below the log end offset,
        raises CORRUPT_MESSAGE. Batches before an invalid one are kept."""
        if self.refusal or self._write_error is not None:
            raise self._append_error()
        view, position, pending = memoryview(records), 0, self.pending
        while (position := pending.append_run(view, position, self._log.leader_epochs.latest)) < len(view):
            header = read_batch_header(view, position)
            verify_crc(view, position, header)
            if header.base_offset < pending.end_offset:
                raise KafkaError(
                    ErrorCode.CORRUPT_MESSAGE,
                    f"{self._log}: the leader sent offset {header.base_offset}, "
                    f"but the log ends at {pending.end_offset}",
                )
            self.append_stored(view[position : position + header.size_bytes], header)
            position += header.size_bytes

    def append_stored(self, batch: memoryview, header: BatchHeader) -> None:
        """Append one batch that already has offsets, and update leader epochs and producer state."""
        size, last_offset, max_timestamp = header.size_bytes, header.last_offset, header.max_timestamp
        self._roll_if_full(last_offset, size, max_timestamp)
        self._log.leader_epochs.assign(header.partition_leader_epoch, header.base_offset)
        self.pending.add(last_offset, size, max_timestamp)
        self.pending.buffers.append(batch)
        if header.producer_id >= 0:
            self._update_producers(batch, header, header.base_offset)

    def _update_producers(self, batch: Buffer, header: HeaderFields, base_offset: int) -> None:
        """Record an appended batch. If the transaction index cannot be written, the append fails like any other."""
        try:
            self._producers.update(self._log.producer_states, batch, header, base_offset, self._segments)
        except StorageError as error:
            self._drop_unjournalled(error)
            raise

    def _check_producer(
        self, batch: Buffer, header: BatchHeader, origin: AppendOrigin, check_first: CheckFirst | None
    ) -> ProducedBatch | None:
        """Check a batch against the state of its producer.

        Returns the earlier batch if this one is a duplicate. Raises KafkaError as described in producer_state.py."""
        if header.is_control:
            marker = read_end_transaction_marker(batch, 0, header)
            self._log.producer_states.check_marker(header, marker.coordinator_epoch)
            return None
        if origin is AppendOrigin.COORDINATOR:
            self._log.producer_states.check_coordinator_batch(header)
            return None
        return self._log.producer_states.check(header, check_first)

    def _append_error(self) -> StorageError:
        if self.refusal:
            return StorageError(self.refusal)
        assert self._write_error is not None
        return StorageError(str(self._write_error))

    # --- writing ---------------------------------------------------------------------------------------------------

    def write_part(self) -> bool:
        """Write `PART_BYTES` of the pending batches, if more than that is left. Returns whether it did.

        If the disk fails, the next `write_out` raises the error."""
        end = self._parts_bytes + PART_BYTES
        if self.pending.size_bytes <= end:
            return False
        self._log.mark_dirty()
        try:
            if self._new_files.paths:
                self._new_files.make_durable()
            active = self._segments.active
            # All parts must fit. The removal of the first ones would otherwise look like room for the refused one.
            active.disk.require_room(active.log_path, self.pending.size_bytes - self._parts_bytes + PART_BYTES)
            active.append_part(_between(self.pending.buffers, self._parts_bytes, end))
        except StorageError as error:
            self._drop_unjournalled(error)
            return False
        self._parts_bytes = end
        return True

    def would_roll_slowly(self, batch: Buffer) -> bool:
        """Whether an unchecked batch may end the segment, so that its append would first write several parts."""
        if not self.pending.buffers:
            return False
        timestamp = int.from_bytes(batch[_MAX_TIMESTAMP], signed=True)
        rolls = not self.pending.fits(self.pending.end_offset, len(batch), timestamp)
        return rolls and self.pending.size_bytes > self._parts_bytes + PART_BYTES

    def write_out(self) -> list[Buffer]:
        """Write all pending batches to the active segment in one call. Returns the buffers for the journal.

        Raises StorageError if the disk fails. The log then drops everything since the last `write_out`, and the caller
        must fail the requests that wait for it."""
        try:
            if self._write_error is not None:
                raise self._write_error
            self.write_pending()
        finally:
            self._write_error = None  # the caller has the error now, and the next write may succeed
        written, self._written = self._written, []
        self.journalled_end_offset = self.written_end_offset
        return written

    def write_pending(self) -> None:
        """Write pending batches to the active segment. The next `write_out` still returns them for the journal."""
        pending, buffers = self.pending, self.pending.buffers
        if not buffers:
            return
        if not self._log.is_dirty:
            self._log.mark_dirty()
        # Join the buffers if they are small on average: one copy saves two gathering writes. Both averages count,
        # because a large batch has two buffers, and a follower keeps many batches in one.
        count = len(buffers) if len(buffers) < pending.count else pending.count
        if count > 1 and pending.size_bytes <= COPIED_BYTES_MAX * count:
            buffers = [b"".join(buffers)]
        rest = _between(buffers, self._parts_bytes, LONG_MAX) if self._parts_bytes else buffers
        active, newest, end_offset = self._segments.active, self._segments.newest_writes, pending.end_offset
        try:
            if self._new_files.paths:
                self._new_files.make_durable()
            size_bytes = active.append(rest, pending.to_index(), self._config.index_interval_bytes, self._parts_bytes)
        except StorageError as error:
            self._drop_unjournalled(error)
            raise
        if newest.wanted_bytes:
            newest.add(self.written_end_offset, end_offset, buffers, size_bytes)
        self._written += buffers
        self.written_end_offset, self._parts_bytes = end_offset, 0
        pending.clear(end_offset, active.bytes_since_entry)
        has_new_entry = active.bytes_since_entry <= size_bytes
        if has_new_entry and active.offset_index.size_bytes() + 8 > self._config.segment_index_bytes:
            self._is_index_full = True
            self.review_next_append()

    def _drop_unjournalled(self, error: StorageError) -> None:
        """After a failed write, drop all records that were not passed to the journal.

        If they stayed, the journal would have a gap before the next records, and its replay would fail."""
        self._clear_pending()
        self._write_error = error
        try:
            self._log.remove_failed_write(self.journalled_end_offset)
        except StorageError as second:
            self._log.fail(f"{error}; the partial write could not be removed: {second}")

    def refuse(self, reason: str) -> None:
        """Reject all appends. Only `PartitionLog.fail` calls it."""
        self.refusal = reason
        self.pending.stop_plain_appends()

    def close(self, reason: str) -> None:
        """Drop pending batches and reject all appends."""
        self.refusal = reason
        self._write_error = None
        self._clear_pending()
        self.journalled_end_offset = self.written_end_offset

    def refer_to(self, log: AppendableLog) -> None:
        """Replace the reference to the log by a weak one, when the log is closed."""
        self._log = log

    def _clear_pending(self) -> None:
        self._written, self._parts_bytes = [], 0
        self.pending.clear(self.written_end_offset)
        self.pending.stop_plain_appends()

    # --- rolling ---------------------------------------------------------------------------------------------------

    def _roll_if_full(self, last_offset: int, size: int, max_timestamp: int) -> None:
        """Calculate the limits of the active segment, and start a new segment if the next batch does not fit."""
        pending, config = self.pending, self._config
        if pending.fits(last_offset, size, max_timestamp):
            return
        self._set_segment_limits(max_timestamp)
        is_empty = not (self._segments.active.size_bytes or pending.buffers)
        if not is_empty and (not pending.fits(last_offset, size, max_timestamp) or self._log.is_active_too_old()):
            self.roll()
            self._set_segment_limits(max_timestamp)
            is_empty = True
        self._log.report_growth(begins_segment=is_empty)
        if config.disk_retention_bytes >= 0:
            unreported_bytes = size + config.roll_bytes // REPORTS_PER_SEGMENT
            pending.segment_bytes_left = min(pending.segment_bytes_left, unreported_bytes)

    def review_next_append(self) -> None:
        """Take the next batch off the fast path, so that it can end the active segment."""
        self.pending.segment_bytes_left = -1

    def _set_segment_limits(self, next_timestamp: int) -> None:
        active, pending, config = self._segments.active, self.pending, self._config
        left_bytes = 0 if self._is_index_full else config.roll_bytes - active.size_bytes - pending.size_bytes
        pending.segment_bytes_left = max(0, left_bytes)
        if pending.roll_timestamp == LONG_MAX:
            pending.roll_timestamp = _roll_timestamp(str(self._log), active, pending.to_index(), config, next_timestamp)

    def _reset_segment_limits(self) -> None:
        """Make the next append calculate the limits again, because the active segment or the config changed.

        By Kafka's rules, a segment is full in these cases:

        - the next batch would exceed `segment.bytes`
        - the next batch is newer than the first one by more than `segment.ms`, less a jitter
        - the next offset does not fit into the index's 32-bit relative offsets
        - the offset index is full

        Unlike in Kafka, it also ends at a quarter of the retention: see `LogConfig.roll_bytes` and `roll_age_ms`.

        Records without timestamps never exceed `segment.ms` at an append. The retention check rolls their segments by
        the clock, while Kafka does it at the next append."""
        self._is_index_full = False
        self.pending.reset_limits(self._config, self._segments.active.base_offset)

    def roll(self) -> None:
        """Seal the active segment, write a producer snapshot, and start the next segment."""
        self.write_pending()
        try:
            self._segments.seal_active()
            self._log.mark_dirty()
            self._producers.take_snapshot(self._segments, self.written_end_offset)
            self._segments.add_empty(self.written_end_offset)
        except StorageError as error:
            self._drop_unjournalled(error)
            raise
        self._reset_segment_limits()


def _between(buffers: Sequence[Buffer], start: int, end: int) -> list[Buffer]:
    """The bytes from `start` to `end` of the concatenated buffers, without a copy."""
    found: list[Buffer] = []
    for buffer in buffers:
        size = len(buffer)
        if start < size:
            found.append(buffer if start <= 0 and end >= size else memoryview(buffer)[max(0, start) : end])
        start, end = start - size, end - size
        if end <= 0:
            break
    return found


def _roll_timestamp(
    log_name: str, active: Segment, pending: Sequence[IndexedBatch], config: LogConfig, next_timestamp: int
) -> int:
    """Returns the largest timestamp that a batch in the active segment may have.

    `next_timestamp` is that of the next batch, which may be the first one of the segment."""
    if config.roll_ms == LONG_MAX:
        return LONG_MAX
    first = next_timestamp
    if active.size_bytes:
        with suppress(CorruptionError):  # a damaged header must not prevent appends
            first = next(active.scan())[1].max_timestamp
    elif pending:
        first = pending[0][2]
    if first < 0:
        # The first batch has no timestamp. Use the file's modification time, which for a new file is its creation.
        first = active.disk.modified_ms(active.log_path)
    return min(first + config.roll_ms - _jitter_ms(f"{log_name}:{active.base_offset}", config), LONG_MAX)


def _jitter_ms(segment_name: str, config: LogConfig) -> int:
    """Returns a jitter that spreads the rolls of partitions created together. A restart does not change it."""
    jitter_max_ms = min(config.segment_jitter_ms, config.roll_ms)
    return crc32(segment_name.encode()) % jitter_max_ms if jitter_max_ms > 0 else 0
