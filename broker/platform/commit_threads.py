"""The threads that commit the journal. A fast disk needs one. On a slow disk, more are started, and syncs overlap.

All threads do the same: they begin a commit, write it, end it, and try to begin the next one. A thread that may not
begin one goes to sleep. No entry is left behind, because the thread that ends the last running commit always may.

The threads share a lock, but do not hold it while they wait for the disk. The event loop never takes it.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from millstream.broker.platform.core_sharing import FollowingThread, new_follower
from millstream.broker.platform.platform import Platform, Worker
from millstream.broker.platform.sync_overlap import SPACING_S_MIN, SyncOverlap
from millstream.wal import RUNNING_COMMITS_MAX, Journal, StorageError

logger = logging.getLogger(__name__)

# The time of a larger commit shows the bandwidth of the disk, which overlapping syncs do not raise.
MEASURED_BYTES_MAX = 256 * 1024


@dataclass(frozen=True, slots=True)
class CommitActivity:
    # For how long commits have been running without one of them ending, and their size.
    waiting_ms: int = 0
    running_bytes: int = 0
    # Two counters that only grow.
    appended_bytes: int = 0
    ended_count: int = 0


class CommitThreads:
    """Call the public methods on the event loop. The callbacks run on the threads.

    `on_committed` gets the last sequence that may be acknowledged. `on_timed` gets the seconds that a commit took."""

    def __init__(
        self,
        journal: Journal,
        platform: Platform,
        *,
        loop: asyncio.AbstractEventLoop,
        on_committed: Callable[[int], object],
        on_failure: Callable[[StorageError], object],
        on_timed: Callable[[float], None] | None,
    ) -> None:
        self._journal = journal
        self._loop = loop
        self._now_s = platform.monotonic_s
        self._on_committed = on_committed
        self._on_failure = on_failure
        self._on_timed = on_timed
        self._new_worker = partial(new_follower, platform.new_worker, "journal-committer")
        first = self._new_worker()
        self._workers = [first]
        self._wake_here, self._wake_anywhere = first.wake, _wake_anywhere(first)
        self._timer: asyncio.TimerHandle | None = None
        self._has_ended = False
        # The newest entry for which a commit was requested while syncs overlap.
        self._wanted_sequence = 0
        # The bytes that the disk was given to sync since the start. The owner counts them.
        self.appended_bytes = 0

        # The threads change the rest, with the lock.
        self._lock = threading.Lock()
        self._overlap = SyncOverlap()
        # The indexes of the workers that are writing a commit, each with `appended_bytes` at its start.
        self.writing: dict[int, int] = {}
        self._committed_sequence = journal.durable_sequence
        self._committed_bytes = self._ended_count = 0
        self._last_began_s = self._waiting_since_s = 0.0

    def start(self) -> None:
        self._workers[0].start(partial(self._run, 0))

    def stop(self) -> None:
        """Commit the remaining entries, then end the threads. Blocks until the disk has answered."""
        self._has_ended = True
        for worker in self._workers:
            worker.stop()

    def activity(self) -> CommitActivity:
        writing = self.writing.copy()
        waiting_ms = int(1000 * (self._now_s() - self._waiting_since_s)) if writing else 0
        running_bytes = max(writing.values(), default=0) - self._committed_bytes
        return CommitActivity(max(waiting_ms, 0), max(running_bytes, 0), self.appended_bytes, self._ended_count)

    def wake(self, *, is_loop_busy: bool) -> None:
        """Commit the queued entries as soon as possible."""
        if self._has_ended:
            return  # nothing would take the wakes from the queue of the thread
        if self._overlap.running_max > 1 and self.writing:
            self._wanted_sequence = self._journal.next_sequence - 1
            self.wake_another()
        elif is_loop_busy:
            self._wake_anywhere()
        else:
            self._wake_here()

    def wake_another(self) -> None:
        """Begin a commit beside the running ones, if entries wait for it. Call it again when a commit has ended."""
        if self._wanted_sequence <= self._journal.begun_sequence or self._timer is not None or self._has_ended:
            return
        if not self._journal.can_overlap(self._overlap.running_max):
            return
        delay_s = self._last_began_s + self._overlap.spacing_s - self._now_s()
        if delay_s > 0:
            self._timer = self._loop.call_later(max(delay_s, SPACING_S_MIN), self._spacing_ended)
        elif (worker := self._idle_worker()) is not None:
            _wake_anywhere(worker)()

    def _spacing_ended(self) -> None:
        self._timer = None
        self.wake_another()

    def _idle_worker(self) -> Worker | None:
        for index, worker in enumerate(self._workers):
            if index not in self.writing:
                return worker
        if len(self._workers) == RUNNING_COMMITS_MAX:
            return None
        worker = self._new_worker()
        try:
            worker.start(partial(self._run, len(self._workers)))
        except RuntimeError:  # the system's limit of threads is reached
            return None
        self._workers.append(worker)
        return worker

    # --- on the threads ----------------------------------------------------------------------------------------

    def _run(self, index: int) -> bool:
        try:
            while self._commit(index):
                pass
            return True
        except StorageError as error:
            failure = error
        except Exception as error:  # whatever ends this thread must be reported to the waiting requests
            logger.exception("the journal's committer thread failed")
            failure = StorageError(f"the committer failed: {error!r}")
        self._has_ended = True
        self.writing.pop(index, None)
        self._on_failure(failure)
        return False

    def _commit(self, index: int) -> bool:
        """Make one commit if that is possible now. Returns whether to try another."""
        journal = self._journal
        with self._lock:
            began_s, is_alone = self._now_s(), not self.writing
            if not is_alone and not self._is_overlap_due(began_s):
                return False
            commit = journal.begin_commit(self._overlap.running_max)
            if commit is None:
                return False
            if is_alone:
                self._waiting_since_s = began_s
            self._last_began_s = began_s
            self.writing[index] = self.appended_bytes
        journal.write_commit(commit)
        with self._lock:
            # A commit that waits behind others shows no hanging disk, as long as those end.
            self._waiting_since_s = ended_s = self._now_s()
            self._ended_count += 1
            if (appended_bytes := self.writing.pop(index)) > self._committed_bytes:
                self._committed_bytes = appended_bytes
            if commit.is_plain and (commit.size_bytes < MEASURED_BYTES_MAX or not is_alone):
                self._overlap.sync_ended(ended_s - began_s, is_alone)
            if self._on_timed is not None:
                self._on_timed(ended_s - began_s)
            sequence = journal.end_commit(commit)
            if sequence > self._committed_sequence:
                self._committed_sequence = sequence
                self._on_committed(sequence)
        return journal.has_queued

    def _is_overlap_due(self, now_s: float) -> bool:
        is_wanted = self._wanted_sequence > self._journal.begun_sequence
        return is_wanted and now_s >= self._last_began_s + self._overlap.spacing_s


def _wake_anywhere(worker: Worker) -> Callable[[], None]:
    return worker.wake_on_any_core if isinstance(worker, FollowingThread) else worker.wake
