"""A timer for deadlines that are set thousands of times a second, and are rarely reached."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Alarm:
    """Has one deadline at a time. For a later one, it keeps its timer of the event loop until that one expires."""

    __slots__ = ("_callback", "_deadline_s", "_loop", "_timer", "_timer_s")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._callback: Callable[[], None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._deadline_s = self._timer_s = 0.0

    def set(self, delay_s: float, callback: Callable[[], None]) -> None:
        """Replace the deadline and the callback."""
        self._callback = callback
        self._deadline_s = self._loop.time() + delay_s
        if self._timer is None:
            self._start_timer()
        elif self._deadline_s < self._timer_s:
            self._timer.cancel()
            self._start_timer()

    @property
    def left_s(self) -> float:
        """The time until the deadline. Negative if it has passed."""
        return self._deadline_s - self._loop.time()

    def clear(self) -> None:
        """Remove the deadline. The timer stays for the next one, until `close`."""
        self._callback = None

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._callback = self._timer = None

    def _start_timer(self) -> None:
        self._timer_s = self._deadline_s
        self._timer = self._loop.call_at(self._timer_s, self._timer_expired)

    def _timer_expired(self) -> None:
        callback, self._timer = self._callback, None
        if callback is None:
            return
        if self._deadline_s > self._timer_s:
            self._start_timer()
        else:
            self._callback = None
            callback()
