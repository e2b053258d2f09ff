"""The threads that commit the journal. A fast disk needs one. On a slow disk, more are started, and syncs overlap.

The event loop begins and ends every commit, and a thread only writes it. So the threads need no lock, and they hardly
compete with the event loop for the GIL. No entry is left behind, because the end of a commit begins the next one.

A small commit that runs alone and is a single system call goes to the `NativeWriter` instead, if there is one.

A commit that lacks space is repeated until the stop. Its requests are refused meanwhile (`Cause.FULL_JOURNAL`).
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from millstream.broker.durability.sync_overlap import SPACING_S_MIN, SyncOverlap
from millstream.broker.platform.disk_estimate import REQUEST_BYTES
from millstream.broker.platform.free_space import SPACE_RETRY_S
from millstream.broker.platform.native_writer import NativeWriter
from millstream.broker.platform.platform import Platform, Worker
from millstream.broker.platform.volume import Volume
from millstream.wal import Commit, Journal, OutOfSpace, StorageError, is_out_of_space

logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CommitActivity:
    # For how long commits have been running without one of them ending, and their size.
    waiting_ms: int = 0
    running_bytes: int = 0
    # Two counters that only grow.
    appended_bytes: int = 0
    ended_count: int = 0
    lacks_space: bool = False


@dataclass(slots=True, eq=False)
class _Writer:
    """A thread, and its last commit."""

    worker: Worker
    # The event loop sets it, and the thread clears it when it takes the commit.
    commit: Commit | None = None
    is_writing: bool = False
    began_alone: bool = True
    # `CommitThreads.appended_bytes` when the commit began.
    appended_bytes: int = 0


class CommitThreads:
    """The public methods and the callbacks run on the event loop.

    `before_commit` may enqueue further entries. `on_committed` gets the last sequence that may be acknowledged.
    `on_timed` gets the seconds that a commit took."""

    def __init__(
        self,
        journal: Journal,
        platform: Platform,
        volume: Volume,
        *,
        loop: asyncio.AbstractEventLoop,
        before_commit: Callable[[], None],
        on_committed: Callable[[int], object],
        on_failure: Callable[[StorageError], object],
        on_out_of_space: Callable[[OutOfSpace], None],
        on_timed: Callable[[float], None] | None,
    ) -> None:
        self._journal = journal
        self._loop = loop
        self._now_s = platform.monotonic_s
        self._volume = volume
        self._before_commit = before_commit
        self._on_committed = on_committed
        self._on_failure = on_failure
        self._on_out_of_space = on_out_of_space
        self._on_timed = on_timed
        self._new_worker = partial(platform.new_worker, "journal-committer")
        self._writers = [_Writer(self._new_worker())]
        self._idle = self._writers.copy()
        self._has_real_threads = platform.has_threads
        self._native: NativeWriter | None = None
        # The commit that it is writing, and the writer in whose place it does so.
        self._delegated: tuple[_Writer, Commit] | None = None
        self._running_count = 0
        self._overlap = SyncOverlap()
        self._timer: asyncio.TimerHandle | None = None
        # Whether a commit was requested that could not begin yet.
        self._is_wanted = False
        self._has_ended = False
        # The bytes that the disk was given to sync since the start. The owner counts them.
        self.appended_bytes = 0
        self._committed_bytes = self._ended_count = 0
        self._last_began_s = 0.0
        # The threads write these two. `_written` has the commits that the loop must end, with the seconds they took.
        self._waiting_since_s = 0.0
        self._written: deque[tuple[_Writer, Commit, float]] = deque()

    def start(self) -> None:
        first = self._writers[0]
        first.worker.start(partial(self._write, first))
        if self._has_real_threads:
            self._native = NativeWriter.start(self._loop, self._native_write_ended)

    def stop(self) -> None:
        """End the threads, and commit the remaining entries without `on_committed`. Blocks."""
        self._has_ended = True
        native, self._native = self._native, None
        if native is not None:
            native.stop()
        for writer in self._writers:
            writer.worker.stop()
        self._end_written()
        try:
            while self._journal.lacks_space:
                self._journal.commit()
                self._running_count -= 1
            while self._journal.has_queued and not self._running_count:  # one is left only after a failure
                self._journal.commit()
        except Exception as error:  # noqa: BLE001 - see `_fail`
            self._fail(error)

    @property
    def in_flight_bytes(self) -> int:
        """The appended bytes that are not durable yet."""
        return self.appended_bytes - self._committed_bytes

    def activity(self) -> CommitActivity:
        """A commit counts only while it is being written, so that a busy event loop does not look like a slow disk."""
        writing = [writer.appended_bytes for writer in self._writing()]
        ended_count = self._ended_count + len(self._written)
        if self._delegated is not None and self._native is not None and not self._native.is_writing:
            ended_count += 1
        waiting_ms = int(1000 * (self._now_s() - self._waiting_since_s)) if writing else 0
        running_bytes = max(writing, default=0) - self._committed_bytes
        lacks_space = self._journal.lacks_space
        return CommitActivity(max(waiting_ms, 0), max(running_bytes, 0), self.appended_bytes, ended_count, lacks_space)

    def _writing(self) -> list[_Writer]:
        writing = [writer for writer in self._writers if writer.is_writing]
        if self._delegated is not None and self._native is not None and self._native.is_writing:
            writing.append(self._delegated[0])
        return writing

    def wake(self) -> None:
        """Commit the queued entries as soon as possible."""
        self._is_wanted = True
        if self._has_ended or (self._running_count and not self._prepare_overlap()):
            return
        try:
            self._before_commit()
            if (commit := self._journal.begin_commit(self._overlap.running_max)) is not None:
                self._begin_writing(commit)
        except Exception as error:  # noqa: BLE001 - see `_fail`
            self._fail(error)
        self._is_wanted = self._journal.has_queued

    def _begin_writing(self, commit: Commit) -> None:
        writer, native, is_alone = self._idle.pop(), self._native, not self._running_count
        writer.began_alone, writer.appended_bytes = is_alone, self.appended_bytes
        self._running_count += 1
        self._volume.commit_began()
        # The `NativeWriter` needs a copy of the frame, which costs more than it saves in a large commit.
        if native and is_alone and commit.size_bytes < REQUEST_BYTES and (write := self._journal.plan_write(commit)):
            native.begin(*write)
            self._delegated = writer, commit
            self._last_began_s = self._waiting_since_s = self._now_s()
        else:
            writer.commit, self._last_began_s = commit, self._now_s()
            if not is_alone and not self._writing():  # the event loop is late in ending the others
                self._waiting_since_s = self._last_began_s
            writer.worker.wake()

    def _prepare_overlap(self) -> bool:
        """Whether a commit can begin beside the running ones. If only time must pass for that, this sets the timer."""
        running_max = self._overlap.running_max
        if running_max == 1 or self._timer is not None or not self._journal.can_overlap(running_max):
            return False
        delay_s = self._last_began_s + self._overlap.spacing_s - self._now_s()
        if delay_s > 0:
            self._timer = self._loop.call_later(max(delay_s, SPACING_S_MIN), self._spacing_ended)
            return False
        if not self._idle:
            writer = _Writer(self._new_worker())
            try:
                writer.worker.start(partial(self._write, writer))
            except RuntimeError:  # the system's limit of threads is reached
                return False
            self._writers.append(writer)
            self._idle.append(writer)
        return True

    def _spacing_ended(self) -> None:
        self._timer = None
        if self._is_wanted:
            self.wake()

    def _write(self, writer: _Writer) -> bool:
        """Runs on the writer's thread. Returns False to end it."""
        commit = writer.commit
        if commit is None:
            return True
        began_s = self._now_s()
        if writer.began_alone or commit.lacks_space:  # a wait for space is no wait for the disk
            self._waiting_since_s = began_s
        writer.commit, writer.is_writing = None, True
        try:
            self._journal.write_commit(commit)
        except OutOfSpace as error:
            self._loop.call_soon_threadsafe(self._wait_for_space, writer, commit, error)
            return True
        except Exception as error:  # noqa: BLE001 - see `_fail`
            self._fail(error)
            return False
        finally:
            writer.is_writing = False
        # A commit that waits behind others shows no hanging disk, as long as those end.
        self._waiting_since_s = ended_s = self._now_s()
        self._written.append((writer, commit, ended_s - began_s))
        self._loop.call_soon_threadsafe(self._end_written)
        return True

    def _wait_for_space(self, writer: _Writer, commit: Commit, error: OutOfSpace) -> None:
        self._on_out_of_space(error)
        self._loop.call_later(SPACE_RETRY_S, self._repeat, writer, commit)

    def _repeat(self, writer: _Writer, commit: Commit) -> None:
        if not self._has_ended:
            writer.commit = commit
            writer.worker.wake()

    def _native_write_ended(self, error: OSError | None, is_whole: bool, took_s: float) -> None:
        assert self._delegated is not None
        (writer, commit), self._delegated = self._delegated, None
        if error is not None and not is_out_of_space(error):
            self._fail(self._journal.write_failed(error))
        elif is_whole and error is None:
            if self._running_count > 1:
                self._waiting_since_s = self._now_s()
            self._end(writer, commit, took_s)
        else:  # a signal or a full disk can cause that
            writer.commit, commit.planned_error = commit, error
            writer.worker.wake()

    def _end_written(self) -> None:
        while self._written:
            self._end(*self._written.popleft())

    def _end(self, writer: _Writer, commit: Commit, took_s: float) -> None:
        try:
            # On a disk with little latency, a large commit waits for bandwidth, which overlapping syncs do not raise.
            shows_latency = commit.size_bytes < REQUEST_BYTES or self._volume.estimate.concurrency > 1
            if commit.is_plain and (shows_latency or not writer.began_alone):
                self._overlap.sync_ended(took_s, writer.began_alone)
            if self._on_timed is not None:
                self._on_timed(took_s)
            sequence = self._journal.end_commit(commit)
        except Exception as error:  # noqa: BLE001 - see `_fail`
            self._fail(error)
            return
        self._idle.append(writer)
        self._running_count -= 1
        self._ended_count += 1
        new_bytes = max(writer.appended_bytes - self._committed_bytes, 0)
        self._committed_bytes += new_bytes
        self._volume.commit_ended(new_bytes, took_s, commit.size_bytes, commit.is_plain)
        if not self._has_ended:
            if self._is_wanted:
                self.wake()
            self._on_committed(sequence)

    def _fail(self, error: Exception) -> None:
        """Whatever ends the commits must be reported to the waiting requests. Any thread."""
        self._has_ended = True
        if not isinstance(error, StorageError):
            logger.error("the journal's committer thread failed", exc_info=error)
            error = StorageError(f"the committer failed: {error!r}")
        self._loop.call_soon_threadsafe(self._on_failure, error)
