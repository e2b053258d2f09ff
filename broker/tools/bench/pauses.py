"""Pauses: periods in which the load waits for a partition, and gets no acknowledgement from it.

The load waits while a request is in flight. After a failed request or a lost connection, it waits until the next
acknowledgement. The time between two requests at a low rate is no pause. All times are in ns (CLOCK_MONOTONIC).
"""

from __future__ import annotations

from typing import NamedTuple

# Of shorter pauses, only the longest is recorded.
LONG_PAUSE_NS = 50_000_000
LONG_PAUSES_MAX = 1000


class Pause(NamedTuple):
    duration_ns: int
    start_ns: int
    partition: int | None  # None if the client has not reported it
    has_ended: bool


class Pauses:
    """The pauses of one worker after its warm-up."""

    def __init__(self) -> None:
        self._waits: dict[tuple[int | None, ...], Wait] = {}
        self.begin(0)

    def begin(self, measured_from_ns: int) -> None:
        self._measured_from_ns = measured_from_ns
        self._longest: Pause | None = None
        self._long: list[Pause] = []
        self.ignored_ns = 0  # a pause up to this length changes nothing

    def wait_for(self, *partitions: int | None) -> Wait:
        """The state that all requests for these partitions share."""
        if partitions not in self._waits:
            self._waits[partitions] = Wait(self, partitions[0])
        return self._waits[partitions]

    def add(self, wait: Wait, now: int, has_ended: bool = True) -> None:
        if now <= self._measured_from_ns:
            return
        start_ns = max(wait.since_ns, self._measured_from_ns)
        pause = Pause(now - start_ns, start_ns, wait.partition, has_ended)
        if pause.duration_ns > LONG_PAUSE_NS and len(self._long) < LONG_PAUSES_MAX:
            self._long.append(pause)
        if self._longest is None or pause.duration_ns > self._longest.duration_ns:
            self._longest = pause
            self.ignored_ns = min(pause.duration_ns, LONG_PAUSE_NS)

    def end(self, now: int) -> list[Pause]:
        """The longest pause and the first long ones. Those that still last count until `now`."""
        for wait in self._waits.values():
            if wait.is_waiting:
                self.add(wait, now, has_ended=False)
        return self._long if self._longest is None or self._longest in self._long else [*self._long, self._longest]


class Wait:
    """Since when the load waits for the partitions of a request. A pause is reported for `partition`."""

    __slots__ = ("_failed_since_ns", "_in_flight", "_pauses", "partition", "since_ns")

    def __init__(self, pauses: Pauses, partition: int | None) -> None:
        self._pauses = pauses
        self.partition = partition
        self.since_ns = 0
        self._in_flight = 0
        self._failed_since_ns = -1  # equals `since_ns` from a failure until the next acknowledgement

    @property
    def is_waiting(self) -> bool:
        return self._in_flight > 0 or self._failed_since_ns == self.since_ns

    def requested(self, due_ns: int) -> None:
        if due_ns > self.since_ns and not self.is_waiting:
            self.since_ns = due_ns
        self._in_flight += 1

    def acknowledged(self, now: int) -> None:
        if now - self.since_ns > self._pauses.ignored_ns:
            self._pauses.add(self, now)
        self.since_ns = now
        self._in_flight -= 1

    def failed(self, partition: int | None = None) -> None:
        """`partition` is the one that has failed, if the response says so."""
        self._failed_since_ns = self.since_ns
        self._in_flight -= 1
        if partition is not None:
            self.partition = partition

    def disconnected(self, now: int) -> None:
        self.requested(now)
        self.failed()
