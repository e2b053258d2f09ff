"""One timer for several deadlines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class EarliestTimer:
    """Runs `callback` once, at the earliest deadline that was set since its last run."""

    def __init__(self, loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
        self._loop = loop
        self._callback = callback
        self._handle: asyncio.TimerHandle | None = None
        self._due_s = 0.0

    def run_within(self, delay_ms: int) -> None:
        due_s = self._loop.time() + delay_ms / 1000
        if self._handle is None or due_s < self._due_s:
            self.cancel()
            self._handle, self._due_s = self._loop.call_later(delay_ms / 1000, self._run), due_s

    def cancel(self) -> None:
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None

    def _run(self) -> None:
        self._handle = None
        self._callback()
