"""The tick that drives failover. It is the one place where a node discounts its own pauses.

A late tick counts as one period, however late it is. So time in which this process was paused, blocked or short of CPU
is never blamed on a disk, a link or another node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

TICK_MS_MAX = 250
TICKS_PER_SESSION_MIN = 8


def tick_ms_of(session_timeout_ms: int) -> int:
    return min(TICK_MS_MAX, session_timeout_ms // TICKS_PER_SESSION_MIN)


class Ticker:
    """Calls its subscribers every `period_ms`. It has no timer while there are none."""

    def __init__(self, loop: asyncio.AbstractEventLoop, period_ms: int = TICK_MS_MAX) -> None:
        self.period_ms = period_ms
        self._loop = loop
        self._subscribers: dict[Callable[[], None], None] = {}
        self._timer: asyncio.TimerHandle | None = None

    def subscribe(self, on_tick: Callable[[], None]) -> None:
        self._subscribers[on_tick] = None
        if self._timer is None:
            self._timer = self._loop.call_later(self.period_ms / 1000, self._tick)

    def unsubscribe(self, on_tick: Callable[[], None]) -> None:
        self._subscribers.pop(on_tick, None)
        if not self._subscribers and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _tick(self) -> None:
        self._timer = self._loop.call_later(self.period_ms / 1000, self._tick)
        for on_tick in list(self._subscribers):
            on_tick()
