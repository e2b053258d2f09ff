"""The disk of a node, as all threads share it.

It makes their steps wait for `VolumeBudget`, counts them, and reports all operations to the `DiskEstimate`. It also
knows whether the segments may have lost records.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from millstream.broker.platform.disk_estimate import DiskEstimate
from millstream.broker.platform.volume_budget import VolumeBudget, Work

logger = logging.getLogger(__name__)

# A step begins after this wait in any case. One file that cannot be read then does not stop the work on all others.
STEP_WAIT_S_MAX = 1.0


@dataclass(slots=True)
class Usage:
    """The bytes that a class of work has passed to the disk or got from it, and how long it has waited for that."""

    size_bytes: int = 0
    waited_s: float = 0.0


class Volume:
    """The event loop reports commits, and reads `usage`. Only other threads may take steps.

    These threads change the budget and the estimate under the lock of `_changed`."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic, *, has_threads: bool = True) -> None:
        """A simulation has no threads, and the latency of its disk must not start any."""
        self.usage = {work: Usage() for work in Work}
        # The first failed sync of a log, or "". Until a restart, only the journal is sure to have all records.
        self.sync_failure = ""
        self._commits = self.usage[Work.COMMIT]
        self.now_s = monotonic_s
        self.estimate = DiskEstimate()
        self._budget = VolumeBudget(self.estimate)
        self._changed = threading.Condition()
        # The steps that wait, in the order of their arrival.
        self._waiting: dict[Work, deque[object]] = {work: deque() for work in Work}
        self.write_back_bytes_min = self._budget.write_back_bytes_min
        self.write_back_threads = self._budget.write_back_threads
        self.sync_threads_min: Callable[[], int] = self._budget.sync_threads_min if has_threads else lambda: 1

    def commit_began(self) -> None:
        self._budget.commit_began()
        self.estimate.commit_began()

    def commit_ended(self, size_bytes: int, took_s: float, frame_bytes: int = 0, is_plain: bool = False) -> None:
        """See `DiskEstimate.commit_ended`."""
        now_s = self.now_s()
        self._budget.commit_ended(now_s)
        self.estimate.commit_ended(size_bytes, frame_bytes, is_plain, took_s, now_s)
        self._commits.size_bytes += size_bytes
        self._commits.waited_s += took_s

    @property
    def committed_bytes(self) -> int:
        return self._commits.size_bytes

    def segment_synced(self, size_bytes: int) -> None:
        """A sync outside of any step has written this much. Any thread."""
        with self._changed:
            self.estimate.transferred(size_bytes, sync_count=1)

    def sync_threads_from_now(self) -> Callable[[], int]:
        """For a checkpoint that begins now. Any thread may call the result, see `VolumeBudget.sync_threads`."""
        began_bytes = self.committed_bytes
        return lambda: self._budget.sync_threads(self.committed_bytes - began_bytes, self.now_s())

    def sync_failed(self, error: BaseException) -> None:
        """Any thread. The cause is logged here, because nothing waits for some of these threads."""
        if not self.sync_failure:
            self.sync_failure = str(error) or type(error).__name__
            logger.error("a sync of the segments has failed: %s", self.sync_failure)

    @property
    def step_bytes(self) -> int:
        """The size that the next step should not exceed."""
        return self._budget.step_bytes(self.now_s())

    @contextmanager
    def step(self, work: Work, size_bytes: int) -> Iterator[None]:
        """Wait until `work` may read or write this much. The block must not take another step, nor wait for one.

        A step without bytes, such as the sync of a directory, never waits."""
        asked_s = self.now_s()
        self._begin(work, size_bytes)
        try:
            yield
        finally:
            ended_s, usage = self.now_s(), self.usage[work]
            with self._changed:
                self._budget.step_ended(work, size_bytes)
                usage.size_bytes += size_bytes
                usage.waited_s += ended_s - asked_s
                self._changed.notify_all()

    def read(self, work: Work, pread: Callable[[int, int], bytes], length: int, position: int) -> bytes:
        """Returns what `pread(length, position)` would, but reads it in steps."""
        parts = []
        while length > 0:
            size = min(length, self.step_bytes)
            with self.step(work, size):
                parts.append(pread(size, position))
            if len(parts[-1]) < size:
                break
            length, position = length - size, position + size
        return b"".join(parts)

    def _begin(self, work: Work, size_bytes: int) -> None:
        ticket, waiting = object(), self._waiting[work]

        def may_begin() -> bool:
            return not size_bytes or (waiting[0] is ticket and self._budget.may_begin(work, size_bytes, self.now_s()))

        with self._changed:
            waiting.append(ticket)
            self._changed.wait_for(may_begin, STEP_WAIT_S_MAX)
            waiting.remove(ticket)
            self._budget.step_began(work, size_bytes)
            if waiting:
                self._changed.notify_all()
