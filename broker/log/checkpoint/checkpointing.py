"""Checkpoints of all logs. They limit how much of the journal and the segments is read after a crash.

`LogManager.begin_checkpoint` collects what must be synced, on the event loop. `Checkpoint.run` syncs it and writes the
checkpoint files, on a worker thread. Afterwards the journal may be trimmed below `Checkpoint.sequence`.

The work of a checkpoint is forgotten only when `run` has succeeded. If it fails, is cancelled or never runs, the next
checkpoint takes its work over.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack

from millstream.broker.event_loop.slices import Steps
from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from millstream.broker.log.checkpoint.log_checkpoint import LogCheckpoint, check_in_place, prepare_checkpoint
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.partition_directory import DelayedDeletions, PartitionDirectories
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.wal import StorageError, SyncFailed

# The most logs that one thread syncs in a round. Before each round, the volume says how many threads there may be.
LOGS_PER_THREAD = 64


class Checkpoint:
    """A checkpoint in progress. `run` waits for many syncs and belongs on a worker thread."""

    def __init__(
        self,
        *,
        files: CheckpointFiles,
        disk: Disk,
        is_current: Callable[[PartitionLog], bool],
        deletions: DelayedDeletions,
    ) -> None:
        self.sequence = 0
        # The partitions whose entries the journal must keep all the same, see `Journal.trim`.
        self.kept_owners: frozenset[bytes] = frozenset()
        self.work: list[LogCheckpoint] = []
        self._files = files
        self._filesystem = disk.filesystem
        self._volume = disk.volume
        self._is_current = is_current
        self._deletions = deletions
        self.sync_root = False

    def run(self) -> None:
        """Sync all logs, then write the checkpoint files. Raises StorageError.

        After SyncFailed, this process must not checkpoint these files again: the kernel drops data that it could not
        write, so a second sync could succeed without it."""
        disk = Disk(self._filesystem, 4)
        try:
            self._sync_logs()
            if self.sync_root or any(work.new_files for work in self.work):
                disk.sync_directory(self._files.directory)
            if failure := self._volume.sync_failure:
                # Another sync has failed and may have lost records. The kernel reports that only once, so the success
                # of this checkpoint's syncs proves nothing.
                raise SyncFailed(f"{failure}; only the journal has all records")
            self._publish(disk)
            self.work, self.sync_root = [], False
        except SyncFailed as error:
            self._volume.sync_failed(error)
            raise
        finally:
            disk.close()

    def return_work(self) -> None:
        """Give the unfinished changes back to the logs, for the next checkpoint. Runs on the event loop."""
        for work in self.work:
            if self._is_current(work.log):
                work.return_changes()

    def _sync_logs(self) -> None:
        threads_max = self._volume.sync_threads_from_now()
        _run_step(LogCheckpoint.write_new_files, self.work)
        self._in_rounds(LogCheckpoint.sync_files, threads_max)
        _run_step(LogCheckpoint.rename_new_files, self.work)
        self._in_rounds(LogCheckpoint.sync_names, threads_max)

    def _in_rounds(self, step: Callable[[LogCheckpoint], None], threads_max: Callable[[], int]) -> None:
        """Run a `step` that waits for the disk for all logs."""
        done_count = 0
        while works := self.work[done_count : done_count + threads_max() * LOGS_PER_THREAD]:
            count = max(math.ceil(len(works) / LOGS_PER_THREAD), self._volume.sync_threads_min())
            _run_in_threads(step, works, min(count, len(works)))
            done_count += len(works)

    def _publish(self, disk: Disk) -> None:
        with self._files.lock:
            current = [work for work in self.work if self._is_current(work.log)]
            for work in current:
                self._files.record_synced(work)
            self._files.journal_caught_up()
            self._files.write(disk)
        _run_step(lambda work: work.discard_files(self._deletions), current)


def _run_in_threads(step: Callable[[LogCheckpoint], None], works: list[LogCheckpoint], count: int) -> None:
    if count == 1:
        _run_step(step, works)
        return
    failures: list[BaseException] = []

    def run_part(first: int) -> None:
        try:
            _run_step(step, works[first::count])
        except BaseException as error:  # noqa: BLE001 - raised below
            failures.append(error)

    with ExitStack() as running:
        for first in range(count):
            thread = threading.Thread(target=run_part, args=[first], name="checkpoint")
            try:
                thread.start()
            except RuntimeError:  # the system's limit of threads is reached
                run_part(first)
            else:
                running.callback(thread.join)
    if failures:
        # Raise a SyncFailed in preference to other errors: those can be retried, but a failed sync cannot.
        raise max(failures, key=lambda failure: isinstance(failure, SyncFailed))


def _run_step(step: Callable[[LogCheckpoint], None], works: list[LogCheckpoint]) -> None:
    """Run `step` for each log. Errors of a log that was deleted in the meantime do not matter."""
    for work in works:
        try:
            step(work)
        except StorageError as error:
            if work.log.is_closed:
                continue
            if isinstance(error, SyncFailed):
                work.log.disk.volume.sync_failed(error)  # at once, because the syncs of other threads may take long
            raise


class Checkpoints:
    """Begins the checkpoints of a node. Everything runs on the event loop, except `Checkpoint.run`."""

    def __init__(
        self,
        disk: Disk,
        files: CheckpointFiles,
        directories: PartitionDirectories,
        is_current: Callable[[PartitionLog], bool],
    ) -> None:
        """`is_current` returns whether a log is still in use: neither closed nor replaced."""
        self._disk = disk
        self._files = files
        self._directories = directories
        self._is_current = is_current
        # Logs that changed since their last checkpoint, in the order of their first change.
        self.dirty: dict[PartitionLog, None] = {}
        # The checkpoints that began since `take_back_work`. Those that have succeeded are empty.
        self._begun: list[Checkpoint] = []

    def take_back_work(self) -> None:
        """Make the logs of unfinished checkpoints dirty again. No checkpoint may be running."""
        while self._begun:
            self._directories.has_changed |= self._begun[-1].sync_root
            self._begun[-1].return_work()
            self._begun.pop()

    def begin(self, logs: Sequence[PartitionLog] | None = None) -> Steps[Checkpoint]:
        """Begin a checkpoint of `logs`, or of all logs that have changed."""
        if failure := self._disk.volume.sync_failure:
            raise SyncFailed(f"{failure}; a failed sync cannot be repeated: restart this node to recover")
        self.take_back_work()
        # Fix the list of logs now. A log that changes later can wait for the next checkpoint, because this one does not
        # trim the journal entries of that change.
        wanted = self.dirty if logs is None else set(logs)
        return (yield from self.begin_some([log for log in self.dirty if log in wanted]))

    def begin_some(self, logs: list[PartitionLog]) -> Steps[Checkpoint]:
        """Begin the checkpoint of these logs. Logs that failed or were deleted are skipped."""
        checkpoint = Checkpoint(
            files=self._files, disk=self._disk, is_current=self._is_current, deletions=self._directories.deletions
        )
        self._begun.append(checkpoint)
        for log in logs:
            if log.is_open:
                yield from prepare_checkpoint(log)
                check_in_place(log)
            if log.is_open:
                checkpoint.work.append(LogCheckpoint(log))
                self.dirty.pop(log, None)
            yield
        checkpoint.sync_root, self._directories.has_changed = self._directories.has_changed, False
        return checkpoint
