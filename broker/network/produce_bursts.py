"""Spreads a burst of produce requests over several iterations of the event loop.

The budget for requests limits their bytes, but not their work: compressed batches may unpack to a hundred times their
size. The queue is separate from that of `Slices`, so that other requests do not wait behind the burst.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

# While requests hold less memory than this, there is no burst, and no time is measured.
BURST_BYTES_MIN = 512 * 1024
# How long one iteration starts produce requests.
BURST_MS_MAX = 50


class ProduceBursts:
    """The connections whose produce requests wait for a later iteration, in order. Each is queued at most once."""

    def __init__(self, loop: asyncio.AbstractEventLoop, now_ms: Callable[[], int]) -> None:
        self._loop = loop
        self._now_ms = now_ms
        self._postponed: deque[Callable[[], None]] = deque()
        # None until this iteration starts a request.
        self._ends_at_ms: int | None = None

    def postpones(self, start: Callable[[], None]) -> bool:
        """Whether a connection must not start its requests now. `start` is then called later."""
        if not self._postponed and self._has_time():
            return False
        self._postponed.append(start)
        return True

    def _has_time(self) -> bool:
        if self._ends_at_ms is None:
            self._ends_at_ms = self._now_ms() + BURST_MS_MAX
            self._loop.call_soon(self._next_iteration)
            return True
        return self._now_ms() < self._ends_at_ms

    def _next_iteration(self) -> None:
        self._ends_at_ms = None
        while self._postponed and self._has_time():
            self._postponed.popleft()()
