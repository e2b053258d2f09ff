"""The clock that components get as an argument: wall time for timestamps, monotonic time for waits.

Expired data is deleted for good, on all replicas. So expiry uses a separate time, `expiry_ms`, which does not trust a
large forward jump of the wall clock. A clock set a month ahead would otherwise delete all records kept for a week.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Protocol


class Clock(Protocol):
    def now_ms(self) -> int:
        """Wall time, milliseconds since the epoch."""
        ...

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary start. Never goes backwards."""
        ...


# A jump of the wall clock up to this size is trusted at once. A virtual machine that was paused, or a wrong time zone,
# is no reason to wait.
JUMP_MS_MAX = 24 * 3600 * 1000
# A larger jump is trusted after this time, which is long enough for a person to notice the mistake.
CONFIRMED_AFTER_MS = 24 * 3600 * 1000


class ExpiryClock:
    """The clock of a node: a `Clock` that also knows what has expired.

    If the wall clock jumps ahead by more than a day, `expiry_ms` ignores the jump for one day, or until a restart.
    `uptime_ms` also counts while the machine sleeps."""

    def __init__(self, clock: Clock, uptime_ms: Callable[[], int]) -> None:
        # Hot path: bind the methods of `clock` directly, which saves a call through a wrapper.
        self.now_ms = clock.now_ms
        self.monotonic_ms = clock.monotonic_ms
        self._read_uptime_ms = uptime_ms
        self._wall_ms, self._uptime_ms = clock.now_ms(), uptime_ms()
        # The uptime at which a forward jump of the wall clock was noticed. None if there is no unconfirmed jump.
        self._jumped_at_ms: int | None = None

    def expiry_ms(self) -> int:
        """Wall time for deciding what has expired. Ignores a large forward jump at first. Store only `now_ms`."""
        wall_ms, uptime_ms = self.now_ms(), self._read_uptime_ms()
        expected_ms = self._wall_ms + uptime_ms - self._uptime_ms
        if wall_ms - expected_ms > JUMP_MS_MAX:
            if self._jumped_at_ms is None:
                self._jumped_at_ms = uptime_ms
            if uptime_ms - self._jumped_at_ms < CONFIRMED_AFTER_MS:
                return expected_ms
        self._jumped_at_ms = None
        self._wall_ms, self._uptime_ms = wall_ms, uptime_ms
        return wall_ms

    @property
    def has_jumped(self) -> bool:
        """Whether the wall clock is ahead, and not trusted yet."""
        self.expiry_ms()
        return self._jumped_at_ms is not None


def read_uptime_ms() -> int:
    """Milliseconds since an arbitrary start, including the time that the machine slept. Never goes backwards."""
    # Linux counts sleep only in CLOCK_BOOTTIME, and macOS in CLOCK_MONOTONIC.
    return time.clock_gettime_ns(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)) // 1_000_000


class SystemClock:
    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def monotonic_ms(self) -> int:
        return time.monotonic_ns() // 1_000_000
