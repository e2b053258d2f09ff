"""The log of one replica.

The log consists of parts that own their state and files:

| part | owns |
|---|---|
| `LogAppender` | end offsets, batches that are not written yet |
| `LogSegments` | segments and their indexes |
| `ProducerSnapshots` | producers, transactions and their snapshots |
| `LeaderEpochs` | leader epochs |
| `CatchUpSource` | the leader from which a new replica of a compacted log catches up |
| `RecoveryPoint` | up to where the segments are synced |

The log itself owns the log start offset, and coordinates its parts: truncation, retention and checkpoints change
several of them.

Invariants (end offsets are exclusive):

- log_start_offset <= log_end_offset
- recovery_point <= written_end_offset

Everything runs on the event loop, except `finish_checkpoint` and the work on `LogChanges`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from millstream.broker.event_loop.slices import Steps
from millstream.broker.log import reading
from millstream.broker.log.appending import LogAppender
from millstream.broker.log.damage_reports import report_failed_read
from millstream.broker.log.disk import Buffer, Disk, LogDisk
from millstream.broker.log.idle_producers import ProducerLimit
from millstream.broker.log.indexes import AbortedTransaction
from millstream.broker.log.journal_entries import encode_append_header, encode_synced
from millstream.broker.log.leader_epochs import FILE_NAME as LEADER_EPOCHS_FILE
from millstream.broker.log.leader_epochs import LeaderEpochs, load_leader_epochs
from millstream.broker.log.log_config import LogConfig
from millstream.broker.log.log_segments import ChangedFiles, LogSegments
from millstream.broker.log.partition_directory import UNKNOWN_CREATION, CatchUpSource, LogIdentity, NewFiles
from millstream.broker.log.producer_entry import ActiveProducer
from millstream.broker.log.producer_snapshots import LargeSnapshot, ProducerSnapshots
from millstream.broker.log.producer_state import ProducerStates
from millstream.broker.log.reading import ReadResult, TimestampOffset
from millstream.broker.log.recovery_point import OffsetFiles, RecoveryPoint
from millstream.broker.log.retention import expired_segments, must_be_copied
from millstream.broker.log.segment import Segment
from millstream.broker.log.segment_check import has_damaged_header
from millstream.broker.log.stored_slices import NEVER_STORED
from millstream.broker.log.synced_entries import SegmentSync
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import peek_batch_header
from millstream.wal import CorruptionError, StorageError, SyncFailed

logger = logging.getLogger(__name__)


@dataclass(slots=True)
class LogChanges:
    """Everything that a checkpoint must make durable for one log. Worker threads may read it."""

    end_offset: int
    log_start_offset: int
    empty_until: int  # the log has no producer state below this offset; -1: not known
    files: ChangedFiles
    new_files: tuple[str, ...]  # a subset of `files`; not empty for a new directory
    leader_epochs: bytes | None  # new content of the leader epoch file
    producers: LargeSnapshot | None
    has_new_start: bool  # whether the log began again before this checkpoint


class PartitionLog:
    """An open log. Created by `open_log` and `create_log` in recovery.py."""

    __slots__ = (
        "_leader_epochs",
        "_producers",
        "_recovery_point",
        "_segment_sync",
        "appender",
        "catch_up_source",
        "compaction_count",
        "config",
        "creation_id",
        "directory",
        "disk",
        "is_dirty",
        "log_start_offset",
        "new_files",
        "on_damage",
        "on_dirty",
        "partition",
        "segments",
        "topic",
        "topic_id",
    )

    def __init__(
        self,
        disk: LogDisk,
        identity: LogIdentity,
        config: LogConfig,
        segments: LogSegments,
        producers: ProducerSnapshots,
        *,
        leader_epochs: LeaderEpochs | None = None,
        log_start_offset: int,
        log_end_offset: int,
        recovery_point: int,
        created_files: list[str],
        catch_up_leader_id: int | None = None,
    ) -> None:
        """`leader_epochs` are read when first needed, unless recovery restored them.

        `created_files` must be durable, with their names, before the first write is acknowledged.
        `catch_up_leader_id` is the leader from which a new replica copies this log, see partition_directory.py."""
        self.disk = disk
        self.directory = identity.directory
        self.topic = identity.topic
        self.topic_id = identity.topic_id
        self.partition = identity.partition
        self.creation_id = identity.creation_id
        self.config = config
        self.segments = segments
        self._producers = producers
        self.log_start_offset = log_start_offset
        self._recovery_point = RecoveryPoint(self, recovery_point)
        self.new_files = NewFiles(disk, identity.directory, created_files)
        self.catch_up_source = CatchUpSource(disk, identity.directory, self.new_files, catch_up_leader_id)
        # How often it was compacted since it was opened.
        self.compaction_count = 0
        self.is_dirty = False
        # Called at the first change after a checkpoint. The log manager sets it.
        self.on_dirty: Callable[[PartitionLog], None] | None = None
        # Called with an offset whose batch is damaged, or may be.
        self.on_damage: Callable[[PartitionLog, int], None] | None = None
        self._leader_epochs = leader_epochs
        self._segment_sync: SegmentSync | None = None
        # Callers append records through the appender.
        self.appender = LogAppender(self, config, segments, producers, self.new_files, log_end_offset=log_end_offset)

    def __repr__(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def is_closed(self) -> bool:
        """Whether the log gave up its directory, which may belong to another log now. Can be read from any thread."""
        return self.disk.is_closed

    @property
    def active(self) -> Segment:
        return self.segments.active

    @property
    def log_end_offset(self) -> int:
        return self.appender.log_end_offset

    @property
    def written_end_offset(self) -> int:
        """End offset of the records that can be read."""
        return self.appender.written_end_offset

    @property
    def journalled_end_offset(self) -> int:
        """End offset of the records that were passed to the journal.

        Followers may copy up to here, because the log no longer drops these records after a failed write."""
        return self.appender.journalled_end_offset

    @property
    def recovery_point(self) -> int:
        """The segments have all records below this offset on the disk."""
        return self._recovery_point.offset

    @property
    def has_pending(self) -> bool:
        """Whether records were appended since the last `write_out`."""
        return self.appender.has_pending

    @property
    def failure(self) -> str:
        """Why the log rejects all appends until this node is restarted. Empty if it accepts them."""
        return self.appender.failure

    @property
    def leader_epochs(self) -> LeaderEpochs:
        if self._leader_epochs is None:
            self._leader_epochs = load_leader_epochs(self.disk, self.directory, self.segments, self.written_end_offset)
        return self._leader_epochs

    @property
    def leader_epochs_path(self) -> str:
        return f"{self.directory}/{LEADER_EPOCHS_FILE}"

    @property
    def size_bytes(self) -> int:
        return self.segments.size_bytes

    def store_offsets_in(self, files: OffsetFiles) -> None:
        """Set the node's checkpoint files, in which truncations lower the offsets of this log."""
        self._recovery_point.files = files

    def update_config(self, config: LogConfig) -> None:
        self.config = config
        self.appender.update_config(config)

    def fail(self, reason: str) -> None:
        """Reject all appends until this node is restarted."""
        self.appender.fail(reason)

    def close(self, reason: str) -> None:
        """Stop using the directory and drop pending batches. Later calls neither read nor write files."""
        self.appender.close(reason)
        self.disk.close()

    # --- writing ---------------------------------------------------------------------------------------------------

    def write_out(self) -> list[Buffer]:
        """Write the appended batches, see `LogAppender.write_out`."""
        return self.appender.write_out()

    def write_out_entry(self) -> list[Buffer]:
        """Call `write_out` and return the parts of an APPEND entry, or an empty list if nothing was pending."""
        start_offset = self.appender.journalled_end_offset
        buffers = self.appender.write_out()
        if not buffers:
            return buffers
        header = encode_append_header(self.topic_id, self.partition, self.leader_epochs.latest, start_offset)
        return [header, *buffers]

    def synced_entry(self) -> tuple[bytes, Callable[[], None], bool] | None:
        """Returns a SYNCED entry for everything that is written, the sync that must come before it, and whether it is
        optional.

        None if the journal must have the records, see synced_entries.py."""
        sync, end_offset = self.begin_sync(), self.appender.written_end_offset
        if sync is None:
            return None
        is_optional = sync.enter(self.segments, end_offset)
        entry = encode_synced(self.topic_id, self.partition, end_offset, self.log_start_offset, self.creation_id)
        return entry, sync.run, is_optional

    def begin_sync(self) -> SegmentSync | None:
        """Returns the sync of everything that is written, for any thread.

        If it has run before `write_out`, the committer has nothing more to sync, and other appends do not wait for it.
        None if the journal must have the records."""
        point, files = self._recovery_point, self._recovery_point.files
        if self.creation_id == UNKNOWN_CREATION or point.has_new_start or files is None or files.sync_failure:
            return None
        sync = self._segment_sync
        if sync is None:
            sync = self._segment_sync = SegmentSync(self.disk, lambda: files.sync_failure, self.sync_failed)
        sync.add(self.segments, point.synced_end_offset, self.appender.written_end_offset)
        return sync

    def write_pending(self) -> None:
        """Write the appended batches. The next `write_out` still returns them for the journal."""
        self.appender.write_pending()

    def roll(self) -> None:
        """Seal the active segment, write a producer snapshot, and start the next segment."""
        self.appender.roll()

    # --- truncation ------------------------------------------------------------------------------------------------

    def truncation_offset(self, offset: int) -> int:
        """Returns the log end offset after `truncate_to(offset)`, for the TRUNCATE entry."""
        if offset >= self.log_end_offset or offset < self.segments[0].base_offset:
            return min(offset, self.log_end_offset)
        return self.segments.truncation_point(offset).offset

    def prepare_truncation(self, offset: int, disk: Disk) -> None:
        """Durably lower the recovery point and the log start offset. Can be called from any thread with its own disk.

        `truncate_to` does this again if a checkpoint raised them in the meantime."""
        self._recovery_point.prepare(offset, disk)

    def truncate_to(self, offset: int) -> None:
        """Drop records from `offset` on. The batch that contains `offset` is dropped completely. Nothing may be
        pending.

        If there is a journal, its TRUNCATE entry must be durable first. Otherwise replay would append the dropped
        records again, after the new ones."""
        path = self.truncate_unsynced(offset)
        if path is not None:
            self.disk.sync(path)

    def truncate_unsynced(self, offset: int) -> str | None:
        """Do `truncate_to` without its last sync. Returns the file that must be synced before the next append."""
        assert not self.has_pending, f"{self}: write_out before truncate_to"
        # Also if nothing is removed now: the replay of the TRUNCATE entry would remove later records.
        self._segment_sync = None
        return self._truncate(offset) if offset < self.log_end_offset else None

    def truncated_producers(self, end_offset: int) -> Callable[[Disk], ProducerStates] | None:
        """Returns a function that restores the producer state for a truncation to `end_offset`.

        None if that takes little time. Pass its result to `use_producers`."""
        if self._producers.is_slow_to_load and end_offset > self.segments[0].base_offset:
            return self.producers_below(end_offset)
        return None

    def use_producers(self, states: ProducerStates) -> None:
        self._producers.use(states)

    def remove_failed_write(self, end_offset: int) -> None:
        """Truncate the log to `end_offset`, also if a part of a batch was written after it. Raises StorageError."""
        path = self._truncate(end_offset)
        if path is not None:
            try:
                self.disk.sync(path)
            except SyncFailed as error:
                self.sync_failed(error)
                raise

    def sync_failed(self, error: BaseException) -> None:
        """Record that a sync of this log has failed.

        The system reports that only once, so later syncs prove nothing.

        Can be called from any thread."""
        if self._recovery_point.files is not None:
            self._recovery_point.files.sync_failed(error)

    def _truncate(self, offset: int) -> str | None:
        self._segment_sync = None
        if offset < self.segments[0].base_offset:
            self._restart_at(offset)
            return None
        point = self.segments.truncation_point(offset)
        self._recovery_point.lower(point.offset)
        self.mark_dirty()
        path = self.segments.truncate(point)
        self.appender.continue_at(point.offset)
        self.log_start_offset = min(self.log_start_offset, point.offset)
        self.leader_epochs.truncate_from_end(point.offset)
        self._producers.truncate_to(point.offset)
        return path

    def truncate_fully_and_start_at(self, offset: int) -> None:
        """Drop all records. The log is empty and continues at `offset`.

        If there is a journal, first make `new_files` durable, then the RESTARTED entry."""
        assert not self.has_pending, f"{self}: write_out before truncate_fully_and_start_at"
        self._restart_at(offset)

    def _restart_at(self, offset: int) -> None:
        self._segment_sync = None
        self.new_files.make_durable()
        self._recovery_point.lower(0)
        self.mark_dirty()
        self.segments.restart_at(offset)
        self.log_start_offset = offset
        self.appender.continue_at(offset)
        self.leader_epochs.clear()
        self._producers.restart_at(offset)
        self._recovery_point.restarted()

    def continue_after(self, leader_epochs: LeaderEpochs, producers: ProducerStates) -> None:
        """Let an empty log adopt the leader epochs and producers of the records before it, which it never had.

        Raises StorageError."""
        assert self.log_start_offset == self.log_end_offset, f"{self} has records"
        for epoch, start_offset in leader_epochs.entries:
            self.leader_epochs.assign(epoch, start_offset)
        self._producers.adopt(producers, self.segments, self.log_end_offset)

    def advance_log_start(self, offset: int) -> None:
        """Make records before `offset` unreadable (DeleteRecords). Retention later deletes the segments before it."""
        assert offset <= self.log_end_offset, f"{self}: the start cannot pass the end"
        if offset <= self.log_start_offset:
            return
        self.log_start_offset = offset
        self.leader_epochs.truncate_from_start(offset)
        self.mark_dirty()

    def apply_retention(self, now_ms: int, high_watermark: int, remote_end_offset: int | None = None) -> int:
        """Delete segments below the high watermark by time, size and log start offset. Returns their number.

        `remote_end_offset` is the end of the records in remote segments, or None if tiered storage is off."""
        if remote_end_offset is not None and must_be_copied(self.active, self.config, now_ms):
            self.roll()  # only closed segments become remote segments
        if now_ms > self.appender.roll_timestamp and self.active.size_bytes and self.active.max_timestamp < 0:
            self.roll()  # without timestamps, only the clock tells the segment's age
        expired = expired_segments(
            self.segments,
            config=self.config,
            now_ms=now_ms,
            high_watermark=high_watermark,
            log_start_offset=self.log_start_offset,
            written_end_offset=self.written_end_offset,
            has_pending=self.log_end_offset > self.written_end_offset,
            remote_end_offset=remote_end_offset,
        )
        if not expired:
            return 0
        if expired == len(self.segments):
            self.roll()
        self.mark_dirty()
        last = self.segments[expired - 1].base_offset
        logger.info("%s: retention deletes %d segments; the last one has base offset %d", self, expired, last)
        self.segments.delete_oldest(expired)
        first_offset = self.segments[0].base_offset
        self._producers.drop_below(first_offset)
        self.advance_log_start(max(self.log_start_offset, first_offset))
        return expired

    # --- checkpoints -----------------------------------------------------------------------------------------------

    def mark_dirty(self) -> None:
        """Record that the log changed since its last checkpoint."""
        if self.is_dirty:
            return
        self.is_dirty = True
        # Load the producer state now, while its snapshot is at the log's end. Later it would need a scan of newer
        # batches.
        _ = self.producer_states
        self.segments.active_changed()
        if self.on_dirty is not None:
            self.on_dirty(self)

    def prepare_checkpoint(self) -> Iterator[None]:
        """Do the longer work of `begin_checkpoint` in small steps. Records may be appended between them."""
        return self._producers.shrink()

    def prepare_close(self) -> None:
        """Prepare the last checkpoint of this log before the node stops."""
        self.write_pending()
        if self._producers.prepare_close():
            self.mark_dirty()

    def begin_checkpoint(self) -> LogChanges:
        """Write everything in memory to the files and return what must be synced. Afterwards the log is clean."""
        assert not self.failure, self.failure
        self.write_pending()
        _ = self.producer_states
        self._producers.take_snapshot(self.segments, self.written_end_offset)
        producers = self._producers.begin_large_snapshot(self.segments, self.written_end_offset)
        files = self.segments.take_changes()
        new_files = self.new_files.current()
        files.files = list(dict.fromkeys([*files.files, *new_files]))
        files.directory |= bool(new_files)
        epochs = self._leader_epochs
        encoded_epochs = None
        if epochs is not None and epochs.dirty:
            encoded_epochs, epochs.dirty = epochs.encode(), False
        self.is_dirty = False
        self._recovery_point.checkpoint_begins()
        return LogChanges(
            self.written_end_offset,
            self.log_start_offset,
            self._producers.empty_until,
            files,
            new_files,
            encoded_epochs,
            producers,
            self._recovery_point.has_new_start,
        )

    def finish_checkpoint(self, changes: LogChanges) -> int:
        """The changes are durable. Raise the recovery point, unless the log was truncated in the meantime. Returns the
        log start offset to record.

        Runs on the checkpoint's thread."""
        log_start_offset = self._recovery_point.checkpoint_ends(
            changes.end_offset, changes.log_start_offset, has_new_start=changes.has_new_start
        )
        self.new_files.became_durable(changes.new_files)
        return log_start_offset

    def return_changes(self, changes: LogChanges) -> None:
        """Take back the changes of a failed checkpoint, so that the next one includes them."""
        self.segments.return_changes(changes.files)
        if changes.leader_epochs is not None:
            self.leader_epochs.dirty = True
        if changes.producers is not None:
            self._producers.give_up_large_snapshot()
        self.mark_dirty()

    # --- reading ---------------------------------------------------------------------------------------------------

    def read(
        self,
        offset: int,
        *,
        max_bytes: int,
        max_offset: int,
        at_least_one_batch: bool = True,
        stored_bytes_min: int = NEVER_STORED,
    ) -> ReadResult:
        """Returns whole batches, starting with the one that contains `offset`.

        All of them end at or before `max_offset` (exclusive) and are written to the segment. A result of at least
        `stored_bytes_min` may be a stored slice, which the network layer sends directly from the file.

        Raises KafkaError: OFFSET_OUT_OF_RANGE, or KAFKA_STORAGE_ERROR or CORRUPT_MESSAGE if the file is damaged."""
        if offset < self.log_start_offset or offset > self.log_end_offset:
            raise KafkaError(
                ErrorCode.OFFSET_OUT_OF_RANGE,
                f"{self} has offsets {self.log_start_offset} to {self.log_end_offset}, not {offset}",
            )
        end_offset = min(max_offset, self.written_end_offset)
        if offset >= end_offset:
            return ReadResult(b"", offset)
        try:
            read = reading.read(self.segments, offset, max_bytes, end_offset, at_least_one_batch, stored_bytes_min)
        except StorageError as error:
            raise report_failed_read(self, offset, error) from error
        if read.end_offset <= offset and at_least_one_batch and end_offset == self.written_end_offset:
            self.suspect(offset)  # the next batch claims offsets that it cannot have
        return read

    def read_for_catch_up(
        self, offset: int, *, max_bytes: int, max_offset: int, at_least_one_batch: bool
    ) -> ReadResult:
        """Like `read`, for a replica that catches up. Also checks the fields that have no checksum."""
        read = self.read(offset, max_bytes=max_bytes, max_offset=max_offset, at_least_one_batch=at_least_one_batch)
        try:
            is_expected = at_least_one_batch and offset < min(max_offset, self.written_end_offset)
            if (read.records or is_expected) and has_damaged_header(self, offset, read):
                raise CorruptionError("a batch has a wrong base offset or leader epoch")
        except StorageError as error:
            raise report_failed_read(self, offset, error) from error
        return read

    def offset_for_timestamp(self, timestamp: int, *, max_offset: int) -> TimestampOffset | None:
        """Returns the first record below `max_offset` whose timestamp is at least `timestamp`."""
        return reading.offset_for_timestamp(
            self.segments, timestamp, start_offset=self.log_start_offset, max_offset=max_offset
        )

    def offset_of_max_timestamp(self, *, max_offset: int) -> TimestampOffset | None:
        """Returns the first record with the largest timestamp below `max_offset`."""
        return reading.offset_of_max_timestamp(self.segments, start_offset=self.log_start_offset, max_offset=max_offset)

    def timestamp_at(self, offset: int) -> int | None:
        """Returns the time of the batch that contains `offset`, or of the next one. None if there is none, or if it
        cannot be read."""
        if offset >= self.written_end_offset:
            return None
        try:
            return reading.timestamp_at(self.segments, max(offset, self.log_start_offset))
        except StorageError as error:
            logger.error("cannot read %s at offset %d: %s", self, offset, error)
            return None

    def segment_end_offset(self, index: int) -> int:
        """Returns the exclusive end offset of the written records in segment `index`."""
        return self.segments[index + 1].base_offset if index + 1 < len(self.segments) else self.written_end_offset

    def suspect(self, offset: int) -> None:
        """Have the segment with this offset checked soon."""
        if self.on_damage is not None:
            self.on_damage(self, offset)

    # --- producers and transactions ----------------------------------------------------------------------------------

    @property
    def producer_states(self) -> ProducerStates:
        states = self._producers.states
        return states if states is not None else self._producers.load(self.segments, self.written_end_offset)

    def producers_below(self, end_offset: int) -> Callable[[Disk], ProducerStates]:
        """Returns a function that restores the producer state below `end_offset`. See `ProducerSnapshots.restorer`."""
        return self._producers.restorer(self.segments, end_offset)

    def producers(self) -> Iterator[ActiveProducer]:
        return self.producer_states.active()

    def batch_refused(self, records: Buffer) -> None:
        """Record that a client's batch was not appended, so that its producer's later ones wait.

        See first_batches.py."""
        states = self._producers.states
        if states is not None:
            with suppress(KafkaError):  # not a batch
                states.batch_refused(peek_batch_header(records, 0))

    def begin_leading(self) -> None:
        states = self._producers.states
        if states is not None:
            states.first_batches.clear()

    def share_producer_limit(self, limit: ProducerLimit) -> None:
        self._producers.share(limit)

    def expire_producers(self, now_ms: int, expiration_ms: int) -> Steps[int]:
        """Remove producers that were idle for `expiration_ms`. Returns their number."""
        return self.producer_states.expire(now_ms, expiration_ms, self.log_end_offset)

    def last_stable_offset(self, high_watermark: int) -> int:
        """KIP-98: end offset for read_committed. A transaction is complete once its marker is below the high
        watermark."""
        unstable = self.producer_states.first_unstable_offset(high_watermark)
        if unstable is None:
            return high_watermark
        # DeleteRecords may have deleted the first records of an open transaction.
        return min(max(unstable, self.log_start_offset), high_watermark)

    def aborted_transactions(self, start_offset: int, end_offset: int) -> list[AbortedTransaction]:
        """Returns the aborted transactions with records in [start_offset, end_offset), which read_committed consumers
        skip."""
        return self.segments.aborted_transactions(start_offset, end_offset)
