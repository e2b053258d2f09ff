"""Many records of one log in a commit are written once: to the segment, but not to the journal.

The journal gets a SYNCED entry instead, after the segments were synced. It says that the log has all its records on the
disk, from its start to the given end. So it also replaces all earlier entries of the log, and replay begins with the
last one. Replaying a truncation before it would delete records that only the segments have.

`SegmentSync` makes the segments durable before the entry is written. `SyncedLogs` finds the entries at a start, before
the logs are opened: a log that ends before its last SYNCED entry is damaged, and no file of it may change.

A log gets no such entry

- if its directory has no creation id
- after it began again at another offset, until the next checkpoint: only the journal knows what came before
- after retention has deleted records that were not synced, until the next checkpoint: only the journal has their
  producers
- while a backup copies the files: the journal in the backup is newer than the segments
- after a failed sync, which may have dropped other records of the segments

The first entry after a start or a truncation must be in the journal before the records are acknowledged. Without the
next ones, a replay still finds the records in the segments, because nothing in the journal removes them. So their
producers do not wait for the journal. An exception is the first entry after retention has passed the previous one.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from millstream.broker.log.files.disk import Disk, LogDisk
from millstream.broker.log.files.journal_entries import (
    CONTINUED,
    REMOVED,
    RESTARTED,
    SYNCED,
    TRUNCATE,
    decode,
)
from millstream.broker.log.files.partition_directory import UNKNOWN_CREATION, LogIdentity
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.platform.disk_estimate import REQUEST_BYTES_MIN
from millstream.broker.platform.volume_budget import Work
from millstream.wal import Entry, StorageError, SyncFailed

# A SYNCED entry has the leader epochs since the last checkpoint, because no checksum covers those in the batches.
SYNCED_EPOCHS_MAX = 64


class SegmentSync:
    """Syncs what one log has written since its last SYNCED entry or checkpoint.

    Call `add` and `enter` on the event loop. The other methods may be called on any thread, and by several at once.
    A lock lets one sync wait for the other.
    """

    __slots__ = ("_disk", "_entry_end", "_named_segment", "_paths", "_running", "_synced_end")

    def __init__(self, disk: LogDisk) -> None:
        self._disk = Disk(disk.filesystem, 1)
        self._disk.volume = disk.volume
        self._paths: deque[tuple[str, bool]] = deque()  # (path, whether it is a directory)
        # The end offset in this log's last SYNCED entry. -1: the journal has none.
        self._entry_end = -1
        self._synced_end = 0
        self._named_segment = -1
        # Held during a sync: when `run` returns, the records of all earlier calls of `add` must be durable.
        self._running = threading.Lock()

    def add(self, segments: LogSegments, recovery_point: int, end_offset: int) -> None:
        """Queue files for the next `run`, which then makes all records below `end_offset` durable."""
        if end_offset == self._synced_end:
            return
        unsynced = segments[segments.index_of(max(recovery_point, self._synced_end)) :]
        for segment in unsynced:
            self._paths.append((segment.log_path, False))
        if segments.active.base_offset != self._named_segment:
            self._paths.append((segments.directory, True))
            self._named_segment = segments.active.base_offset
        self._synced_end = end_offset

    def enter(self, segments: LogSegments, end_offset: int) -> bool:
        """Record that the journal gets a SYNCED entry up to `end_offset`.

        Returns whether the entry is optional: producers need not wait for it, see the module docstring."""
        is_optional = segments[0].base_offset <= self._entry_end
        self._entry_end = end_offset
        return is_optional

    def run(self) -> None:
        """Sync the files that `add` has queued. Raises StorageError."""
        with self._running:
            self._sync()

    def run_in_steps(self, work: Work) -> None:
        """Like `run`, for records that no producer waits for."""
        for path, is_directory in dict.fromkeys(self._paths.copy()):
            if not is_directory:
                with self._reporting_failure():
                    self._disk.write_back(path, work, REQUEST_BYTES_MIN)
        self.run()

    def write_step(self, path: str, work: Work, bytes_min: int) -> int:
        """See `Disk.write_step`."""
        with self._reporting_failure():
            return self._disk.write_step(path, work, bytes_min)

    @contextmanager
    def _reporting_failure(self) -> Iterator[None]:
        try:
            yield
        except SyncFailed as error:
            self._disk.volume.sync_failed(error)  # from now on the journal gets all records, and keeps them
            raise

    def _sync(self) -> None:
        paths: dict[tuple[str, bool], None] = {}
        while self._paths:
            paths[self._paths.popleft()] = None
        try:
            for path, is_directory in paths:
                # A file that does not exist any more was deleted by retention, or with the log.
                if is_directory:
                    self._disk.sync_directory(path)
                else:
                    size_bytes = self._disk.unwritten_bytes(path)
                    self._disk.sync(path)
                    self._disk.volume.segment_synced(size_bytes)
        except BaseException as error:
            if isinstance(error, StorageError) and not isinstance(error, SyncFailed):
                # The error can be retried, for example because a file could not be opened. Queue the paths again, so
                # that the next `run` cannot succeed without syncing them.
                self._paths.extendleft(paths)
            else:
                # Records may be lost: the sync failed, or an unexpected error left its result unknown. Record the
                # failure, so that no later checkpoint declares these records durable, not even the one at shutdown.
                self._disk.volume.sync_failed(error)
            raise
        if failure := self._disk.volume.sync_failure:
            # Another sync has failed and may have lost records. The kernel reports that only once, so the success of
            # this sync proves nothing.
            raise SyncFailed(f"{failure}; no large record is acknowledged until this node is restarted")


@dataclass(slots=True)
class SyncedLog:
    """What the journal requires of a log's segments, see `SyncedLogs`.

    The segments must have all records from `start_offset` to `end_offset`. Retention may have deleted those before them
    without a sync. Entries with a lower `sequence` do not matter any more."""

    sequence: int = 0
    start_offset: int = 0
    end_offset: int = 0
    epochs: Sequence[tuple[int, int]] = ()  # the newest leader epochs, with their start offsets


class SyncedLogs:
    """For each partition directory, the last journal entry that makes all earlier ones obsolete.

    That is a SYNCED entry, or one that drops all records. The obsolete entries may also belong to a former directory of
    the same replica."""

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        # By topic id, partition and creation id of the directory.
        self._logs: dict[tuple[bytes, int, int], SyncedLog] = {}
        # By topic id and partition: the creation id of the directory to which the entries now being read belong.
        self._described: dict[tuple[bytes, int], int] = {}
        for entry in entries:
            if entry.kind in (SYNCED, TRUNCATE, RESTARTED, CONTINUED, REMOVED):
                self._add(entry)

    def _add(self, entry: Entry) -> None:
        decoded = decode(entry.kind, entry.payload)
        key = (decoded.topic_id, decoded.partition)
        if decoded.creation_id != UNKNOWN_CREATION or entry.kind == RESTARTED:
            self._described[key] = decoded.creation_id
        directory = (*key, self._described.get(key, UNKNOWN_CREATION))
        if entry.kind == SYNCED:
            self._logs[directory] = SyncedLog(entry.sequence, decoded.log_start_offset, decoded.offset, decoded.epochs)
        elif entry.kind != TRUNCATE:
            self._logs[directory] = SyncedLog(entry.sequence)
        elif (synced := self._logs.get(directory)) is not None:
            synced.end_offset = min(synced.end_offset, decoded.offset)
            synced.start_offset = min(synced.start_offset, decoded.offset)

    def find(self, identity: LogIdentity) -> SyncedLog | None:
        return self._logs.get((identity.topic_id, identity.partition, identity.creation_id))
