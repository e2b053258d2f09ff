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
A running checkpoint refers to its logs, so the memory of a log that is deleted meanwhile is freed only afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.own_files import METADATA_FILE
from millstream.broker.log.files.partition_directory import DelayedDeletions
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.segment import DELETED_SUFFIX
from millstream.broker.platform.volume_budget import Work
from millstream.wal import StorageError, SyncFailed


class LogCheckpoint:
    """The checkpoint of one log. Created on the event loop, synced on a worker thread.

    The syncs have four steps. Each step runs for all logs before the next one begins: a sync between two renames would
    force a separate commit of the file system. Files that no longer exist were deleted and need no sync. The caller
    syncs the parent directory once for all logs."""

    def __init__(self, log: PartitionLog) -> None:
        """Write everything in memory and note what must be synced. Afterwards `log` is clean. Raises StorageError."""
        assert log.is_open, log.refusal
        log.write_pending()
        self.log = log
        self.log_start_offset, self.end_offset = log.log_start_offset, log.written_end_offset
        snapshots = log.producer_snapshots
        snapshots.take_snapshot(log.segments, self.end_offset)
        self._producers = snapshots.begin_large_snapshot(log.segments, self.log_start_offset, self.end_offset)
        # The records below this offset leave no producer state, so loading it skips them. -1: unknown.
        self.empty_until = snapshots.empty_until
        changed = self._changed = log.segments.take_changes()
        self.new_files = log.new_files.current()  # their names may not be durable yet, as in a new directory
        changed.files = list(dict.fromkeys([*changed.files, *self.new_files]))
        changed.directory |= bool(self.new_files)
        self._leader_epochs = log.mark_clean()  # new content of the leader epoch file
        log.recovery.checkpoint_begins()
        self.leader_epochs_crc = log.leader_epochs_crc
        self._has_new_start = log.recovery.has_new_start
        self._disk = BackgroundDisk(log.disk, Work.CHECKPOINT, 1)  # for one thread at a time; keeps no files open
        self._new_epochs_path = f"{log.leader_epochs_path}.tmp"

    def write_new_files(self) -> None:
        if self._leader_epochs is not None:
            self._disk.write_new(self._new_epochs_path, [self._leader_epochs])
        if self._producers is not None:
            self._producers.write(self._disk)

    def sync_files(self) -> None:
        for path in self._changed.files:
            self._disk.sync(path)
        try:
            if self._leader_epochs is not None:
                self._disk.sync(self._new_epochs_path)
            if self._producers is not None:
                self._producers.sync(self._disk)
        except SyncFailed as error:
            # Turn SyncFailed into an error that can be retried: these temporary files are not in use yet, and the next
            # checkpoint writes them again.
            raise StorageError(str(error)) from error

    def rename_new_files(self) -> None:
        if self._leader_epochs is not None:
            self._disk.rename(self._new_epochs_path, self.log.leader_epochs_path)
        if self._producers is not None:
            self._producers.publish(self._disk)

    def sync_names(self) -> None:
        if self._leader_epochs is not None or self._producers is not None or self._changed.directory:
            self._disk.sync_directory(self.log.directory)

    def finish(self) -> int:
        """Raise the recovery point, unless the log was truncated in the meantime. The changes must be durable.

        Returns the log start offset to record."""
        log_start_offset = self.log.recovery.checkpoint_ends(
            self.end_offset, self.log_start_offset, has_new_start=self._has_new_start
        )
        self.log.new_files.became_durable(self.new_files)
        return log_start_offset

    def discard_files(self, deletions: DelayedDeletions) -> None:
        for path in self.log.segments.without_used(self._changed.deleted):
            size_bytes, delay_ms = 0, self.log.config.file_delete_delay_ms
            with suppress(StorageError):  # an earlier checkpoint may have renamed it
                size_bytes = self._disk.size(path)
            self._disk.rename_if_exists(path, path + DELETED_SUFFIX)
            deletions.add_delayed(path + DELETED_SUFFIX, delay_ms=delay_ms, size_bytes=size_bytes)

    def return_changes(self) -> None:
        """Return the changes to the log, so that the next checkpoint includes them."""
        log = self.log
        log.segments.return_changes(self._changed)
        if self._leader_epochs is not None:
            log.leader_epochs.dirty = True
        if self._producers is not None:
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
