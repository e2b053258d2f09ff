"""Timing of a run: the warm-up, the measured part, and the counts of each second."""

from __future__ import annotations

import math
import time

NS_PER_S = 1_000_000_000
# Consumers that measure latency continue for this time after the end, to receive the last records.
DRAIN_NS = NS_PER_S


class Window:
    """Start of the run, end of the warm-up and end of the run, in ns (CLOCK_MONOTONIC)."""

    __slots__ = ("end_ns", "measured_from_ns", "start_ns")

    def __init__(self, start_ns: int, warmup_s: float, duration_s: float) -> None:
        self.start_ns = start_ns
        self.measured_from_ns = start_ns + round(warmup_s * NS_PER_S)
        self.end_ns = self.measured_from_ns + round(duration_s * NS_PER_S)

    def end_now(self) -> None:
        """End the run early, at the next tick."""
        self.end_ns = min(self.end_ns, max(time.monotonic_ns(), self.measured_from_ns + 1))

    def next_boundary(self, now: int) -> int:
        """The time of the next tick: the end of the warm-up, each full second after it, and the end of the run."""
        if now < self.measured_from_ns:
            return self.measured_from_ns
        if now >= self.end_ns:
            return now + NS_PER_S
        second = (now - self.measured_from_ns) // NS_PER_S + 1
        return min(self.measured_from_ns + second * NS_PER_S, self.end_ns)


def overdue(next_due_ns: float, interval_ns: float, window: Window) -> int:
    """The number of requests that are due from `next_due_ns` to the end of the run, one every `interval_ns`."""
    return max(math.ceil((window.end_ns - next_due_ns) / interval_ns), 0)


class Tally:
    """A worker's requests, records, bytes and latencies in one reporting interval."""

    __slots__ = ("bytes", "done", "failed", "from_ns", "latencies_us", "phase", "records", "to_ns")

    def __init__(self, from_ns: int, window: Window) -> None:
        self.from_ns = from_ns
        self.to_ns = from_ns
        self.phase = "warmup" if from_ns < window.measured_from_ns else "run" if from_ns < window.end_ns else "drain"
        self.latencies_us: list[int] = []  # of successful requests
        self.failed = 0  # requests that failed for at least one partition
        self.done = 0  # successful requests
        self.records = 0
        self.bytes = 0  # sum of the values' sizes
