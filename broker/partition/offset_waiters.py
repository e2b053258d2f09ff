"""Callbacks that wait until the log reaches an offset.

This module is compiled if possible, with the types in offset_waiters.pxd.
"""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import Callable
from operator import itemgetter

from millstream.protocol.errors import NO_ERROR, ErrorCode

Waiter = Callable[[ErrorCode], None]

NO_DEADLINE = 2**63 - 1


class OffsetWaiters:
    """Callbacks that wait until `progress` reaches their offset.

    `progress` never decreases. Each waiter runs once: with NONE when its offset is reached, or with an error."""

    __slots__ = ("_queue", "progress")

    def __init__(self, progress: int) -> None:
        self.progress = progress
        self._queue: deque[tuple[int, Waiter, int]] = deque()

    def wait_for(self, end_offset: int, waiter: Waiter, deadline_ms: int = NO_DEADLINE) -> None:
        """Run `waiter` when `progress` reaches `end_offset`; immediately, if it already has.

        `expire` ends the wait after `deadline_ms` (monotonic).
        """
        if end_offset <= self.progress:
            waiter(NO_ERROR)
            return
        queue = self._queue
        if queue and queue[-1][0] > end_offset:
            # A retried batch, or one with acks=1 that has first waited for the disk. Later records may never commit.
            insort(queue, (end_offset, waiter, deadline_ms), key=itemgetter(0))
        else:
            queue.append((end_offset, waiter, deadline_ms))

    def advance(self, end_offset: int) -> bool:
        """Set `progress` to `end_offset` (exclusive) and resume the waiters up to it. Returns False if it did not
        increase."""
        if end_offset <= self.progress:
            return False
        self.progress = end_offset
        queue = self._queue
        while queue and queue[0][0] <= end_offset:
            queue.popleft()[1](NO_ERROR)
        return True

    def expire(self, now_ms: int) -> None:
        """End expired waits with REQUEST_TIMED_OUT. Their records are appended, and may still be committed later."""
        if not [entry for entry in self._queue if entry[2] <= now_ms]:
            return
        queue, self._queue = self._queue, deque()
        expired: list[Waiter] = []
        for entry in queue:
            if entry[2] <= now_ms:
                expired.append(entry[1])
            else:
                self._queue.append(entry)
        for waiter in expired:
            waiter(ErrorCode.REQUEST_TIMED_OUT)

    def fail(self, error: ErrorCode) -> None:
        """End every wait with `error`."""
        queue, self._queue = self._queue, deque()
        for _, waiter, _ in queue:
            waiter(error)

    def __len__(self) -> int:
        return len(self._queue)
