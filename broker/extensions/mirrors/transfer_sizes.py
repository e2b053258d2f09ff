"""How much a mirror transfers at once. It follows from the measured speed of the other cluster.

A slow link or a quota must not make one transfer so long that other partitions wait, or that a transaction expires.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from millstream.broker.platform.memory import UNLIMITED, MemoryShares

# The time that a transfer should take at most. The size doubles until a transfer exceeds this time, so a single one
# can take twice as long.
GOAL_S = 5.0
BYTES_MIN = 4 * 1024


class MirrorMemory:
    """Divides one share of the node's memory among the threads that copy records. Any thread may use it."""

    def __init__(self, memory: MemoryShares = UNLIMITED) -> None:
        self._memory = memory
        self._threads = 0
        self._lock = threading.Lock()

    def run(self, copy: Callable[[], None]) -> None:
        """The main function of such a thread."""
        with self._lock:
            self._threads += 1
        try:
            copy()
        finally:
            with self._lock:
                self._threads -= 1

    def limit(self, wanted_bytes: int, part: float) -> int:
        """The size of a buffer that gets this part of one thread's memory."""
        return max(1, self._memory.share(wanted_bytes, part / max(1, self._threads)))


class Portion:
    """The number of bytes to transfer at once, adapted to the measured speed. Not thread-safe.

    `size_bytes` doubles while transfers are fast, and shrinks at once after a slow one."""

    def __init__(self, first_bytes: int, bytes_max: int) -> None:
        self.size_bytes = min(first_bytes, bytes_max)
        self._bytes_max = bytes_max
        self._seconds_per_byte = 0.0

    def seconds_for(self, size_bytes: int) -> float:
        """How long a transfer would take at the last measured speed. 0 before the first one."""
        return size_bytes * self._seconds_per_byte

    def took(self, size_bytes: int, seconds: float) -> None:
        # Measure the speed only with large transfers, because the time of a small one is mostly latency.
        is_full = 4 * size_bytes >= self.size_bytes
        if is_full:
            self._seconds_per_byte = seconds / size_bytes
        if seconds > GOAL_S:
            self._shrink_to(int(size_bytes * GOAL_S / seconds) if is_full else self.size_bytes // 2)
        elif is_full:
            self.size_bytes = min(2 * self.size_bytes, self._bytes_max)

    def was_too_slow(self, size_bytes: int, seconds: float) -> None:
        """After a failed transfer, shrink the size to half of its `size_bytes`, or to less if it took very long."""
        self._shrink_to(int(size_bytes * GOAL_S / max(seconds, 2 * GOAL_S)))

    def was_throttled(self) -> None:
        """Halve the size, because the other cluster sent an empty response to enforce a quota."""
        self._shrink_to(self.size_bytes // 2)

    def _shrink_to(self, size_bytes: int) -> None:
        self.size_bytes = min(self.size_bytes, max(BYTES_MIN, size_bytes))
