"""One log's part of a checkpoint. checkpointing.py runs it for all logs that have changed.

| step | runs on | does |
|---|---|---|
| `prepare_checkpoint` | event loop | encodes producer state and writes large appends in advance, in small steps |
| `check_in_place` | event loop | fails the log if its files are gone, so that the journal keeps its entries |
| `LogCheckpoint(log)` | event loop | writes what is in memory and notes what must be synced; the log is then clean |
| `write_new_files` to `sync_names` | worker thread | makes these changes durable |
| `finish` | worker thread | raises the recovery point |
| `discard_files` | worker thread | renames the files of deleted segments |

If a step fails or never runs, `return_changes` leaves the changes to the next checkpoint.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.own_files import METADATA_FILE
from millstream.broker.log.files.partition_directory import DelayedDeletions
from millstream.broker.log.producers.producer_snapshots import LargeSnapshot
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.log_segments import ChangedFiles
from millstream.broker.log.segments.segment import DELETED_SUFFIX
from millstream.broker.platform.volume_budget import Work
from millstream.wal import StorageError, SyncFailed


@dataclass(slots=True)
class LogChanges:
    """Everything that a checkpoint must make durable for one log. Worker threads may read it."""

    end_offset: int
    log_start_offset: int
    empty_until: int  # the records below this offset leave no producer state, so loading it skips them; -1: unknown
    files: ChangedFiles
    new_files: tuple[str, ...]  # those of `files` whose names may not be durable yet, as in a new directory
    leader_epochs: bytes | None  # new content of the leader epoch file
    leader_epochs_crc: int | None
    producers: LargeSnapshot | None
    has_new_start: bool  # whether the log dropped all records and restarted since the previous checkpoint


class LogCheckpoint:
    """The checkpoint of one log. Created on the event loop, synced on a worker thread.

    The syncs have four steps. Each step runs for all logs before the next one begins: a sync between two renames would
    force a separate commit of the file system. Files that no longer exist were deleted and need no sync. The caller
    syncs the parent directory once for all logs."""

    __slots__ = ("_disk", "_new_epochs_path", "changes", "log")

    def __init__(self, log: PartitionLog) -> None:
        """Begins the checkpoint of `log`. Raises StorageError."""
        self.log = log
        self.changes = _take_changes(log)
        self._disk = BackgroundDisk(log.disk, Work.CHECKPOINT, 1)  # for one thread at a time; keeps no files open
        self._new_epochs_path = f"{log.leader_epochs_path}.tmp"

    def write_new_files(self) -> None:
        if self.changes.leader_epochs is not None:
            self._disk.write_new(self._new_epochs_path, [self.changes.leader_epochs])
        if self.changes.producers is not None:
            self.changes.producers.write(self._disk)

    def sync_files(self) -> None:
        for path in self.changes.files.files:
            self._disk.sync(path)
        try:
            if self.changes.leader_epochs is not None:
                self._disk.sync(self._new_epochs_path)
            if self.changes.producers is not None:
                self.changes.producers.sync(self._disk)
        except SyncFailed as error:
            # Turn SyncFailed into an error that can be retried: these temporary files are not in use yet, and the next
            # checkpoint writes them again.
            raise StorageError(str(error)) from error

    def rename_new_files(self) -> None:
        if self.changes.leader_epochs is not None:
            self._disk.rename(self._new_epochs_path, self.log.leader_epochs_path)
        if self.changes.producers is not None:
            self.changes.producers.publish(self._disk)

    def sync_names(self) -> None:
        changes = self.changes
        if changes.leader_epochs is not None or changes.producers is not None or changes.files.directory:
            self._disk.sync_directory(self.log.directory)

    def finish(self) -> int:
        """Raise the recovery point, unless the log was truncated in the meantime. The changes must be durable.

        Returns the log start offset to record."""
        changes = self.changes
        log_start_offset = self.log.recovery.checkpoint_ends(
            changes.end_offset, changes.log_start_offset, has_new_start=changes.has_new_start
        )
        self.log.new_files.became_durable(changes.new_files)
        return log_start_offset

    def discard_files(self, deletions: DelayedDeletions) -> None:
        for path in self.log.segments.without_used(self.changes.files.deleted):
            self._disk.rename_if_exists(path, path + DELETED_SUFFIX)
            deletions.add_delayed(path + DELETED_SUFFIX, delay_ms=self.log.config.file_delete_delay_ms)

    def return_changes(self) -> None:
        """Return the changes to the log, so that the next checkpoint includes them."""
        log, changes = self.log, self.changes
        log.segments.return_changes(changes.files)
        if changes.leader_epochs is not None:
            log.leader_epochs.dirty = True
        if changes.producers is not None:
            log.producer_snapshots.give_up_large_snapshot()
        log.mark_dirty()


def prepare_checkpoint(log: PartitionLog) -> Iterator[None]:
    """Encode producer state and write large appends, so that creating a `LogCheckpoint` does not take long.

    Works in small steps. Records may be appended between them."""
    yield from log.producer_snapshots.shrink()
    while log.appender.write_part():
        yield


def check_in_place(log: PartitionLog) -> None:
    """Fail the log if a start would not find the files to which it writes, although they may still be open."""
    if log.is_open and (problem := _misplaced_file(log)):
        log.fail(f"{problem}: put it back if possible", has_lost_files=True)


def _misplaced_file(log: PartitionLog) -> str:
    """Says which file was removed or replaced. Empty if none was.

    Synced bytes that a file has lost are reported as a damage instead, which a repair replaces."""
    files = [(f"{log.directory}/{METADATA_FILE}", 0, 0)]
    try:
        for segment in log.segments[log.segments.index_of(log.recovery_point) :]:
            files.append((segment.log_path, 0 if segment.damage else segment.size_bytes, segment.base_offset))
    except StorageError as error:
        return str(error)
    for path, size_bytes, base_offset in files:
        try:
            if log.disk.filesystem.size(path) < size_bytes:
                if log.recovery_point < log.written_end_offset:
                    return f"{path} was truncated or replaced while it was in use"
                log.suspect(base_offset)
        except (FileNotFoundError, NotADirectoryError):
            return f"{path} was removed while it was in use"
        except OSError:
            continue  # this may be temporary, and also fails the syncs of a checkpoint
    return ""


def _take_changes(log: PartitionLog) -> LogChanges:
    """Write everything in memory to the files and return what must be synced. Afterwards the log is clean."""
    assert log.is_open, log.refusal
    log.write_pending()
    snapshots = log.producer_snapshots
    snapshots.take_snapshot(log.segments, log.written_end_offset)
    producers = snapshots.begin_large_snapshot(log.segments, log.log_start_offset, log.written_end_offset)
    files = log.segments.take_changes()
    new_files = log.new_files.current()
    files.files = list(dict.fromkeys([*files.files, *new_files]))
    files.directory |= bool(new_files)
    leader_epochs = log.mark_clean()
    log.recovery.checkpoint_begins()
    return LogChanges(
        log.written_end_offset,
        log.log_start_offset,
        snapshots.empty_until,
        files,
        new_files,
        leader_epochs,
        log.leader_epochs_crc,
        producers,
        log.recovery.has_new_start,
    )
