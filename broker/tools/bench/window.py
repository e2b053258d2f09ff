"""Timing of a run: the warm-up, the measured part, and the counts of each second."""

from __future__ import annotations

import math
import time
from array import array
from typing import Final, Protocol

NS_PER_S = 1_000_000_000
# Consumers that measure latency continue for this time after the end, to receive the last records.
DRAIN_NS = NS_PER_S
PROGRESS_INTERVAL_NS = 4_000_000
LATENCY_TYPE: Final = "Q"  # an array appends unsigned numbers faster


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

    __slots__ = ("_taken", "bytes", "done", "failed", "from_ns", "latencies_us", "phase", "records", "to_ns")

    def __init__(self, from_ns: int, window: Window) -> None:
        self.from_ns = from_ns
        self.to_ns = from_ns
        self.phase = "warmup" if from_ns < window.measured_from_ns else "run" if from_ns < window.end_ns else "drain"
        self.latencies_us = array(LATENCY_TYPE)  # of successful requests
        self._taken = 0
        self.failed = 0  # requests that failed for at least one partition
        self.done = 0  # successful requests
        self.records = 0
        self.bytes = 0  # sum of the values' sizes, or of the batches' sizes if a consumer samples them

    @property
    def latency_count(self) -> int:
        """Includes the latencies that `take_latencies` has removed."""
        return self._taken + len(self.latencies_us)

    def take_latencies(self) -> array[int]:
        taken, self.latencies_us = self.latencies_us, array(LATENCY_TYPE)
        self._taken += len(taken)
        return taken


class Reporter(Protocol):
    """Receives the counts of an I/O loop, which waits meanwhile."""

    def on_progress(self, tally: Tally) -> None:
        """The interval continues. Called at most every PROGRESS_INTERVAL_NS."""

    def on_tick(self, tally: Tally) -> None:
        """The interval has ended."""


class RequestCounter:
    """A `Reporter` that only counts the successful requests."""

    def __init__(self) -> None:
        self.requests = 0

    def on_progress(self, tally: Tally) -> None:
        tally.take_latencies()

    def on_tick(self, tally: Tally) -> None:
        self.requests += tally.done


class Ticker:
    """Owns the tally of the current interval. An I/O loop calls `advance` whenever `due_ns` has passed."""

    def __init__(self, window: Window, reporter: Reporter) -> None:
        self._window = window
        self._reporter = reporter
        self._begin(window.start_ns)

    def advance(self, now: int) -> bool:
        """Returns whether an interval has ended."""
        if now >= self._boundary:
            self.tick(now)
            return True
        self._reporter.on_progress(self.tally)
        self.due_ns = min(now + PROGRESS_INTERVAL_NS, self._boundary)
        return False

    def tick(self, now: int) -> None:
        """End the interval."""
        self.tally.to_ns = now
        self._reporter.on_tick(self.tally)
        self._begin(now)

    def _begin(self, now: int) -> None:
        self.tally = Tally(now, self._window)
        self._boundary = self._window.next_boundary(now)
        self.due_ns = now
