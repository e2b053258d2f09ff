"""Group commit: all appends of an event-loop iteration are written together, and then wait for the disk together.

1. Partitions with new records call `schedule_write`. Requests that wait for the disk call `when_durable`.
2. At the end of the iteration, `write_out` writes to the segments and the journal, and wakes the committer.
3. When the journal is durable up to there, the requests resume.

Appends go into the journal one after the other. When the last of them is durable, all are. So each request needs one
wait and each iteration one callback, however many partitions are written.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Protocol

from millstream.broker.durability import Durability, resume_all
from millstream.broker.event_loop.loop_iteration import EndOfIteration

_Waiters = list[Callable[[], None]]


class Writable(Protocol):
    def write_out(self) -> None:
        """Write the appended records to the segment and the journal."""


class GroupCommit:
    """Writes the appends of each event-loop iteration together, and resumes the requests that wait for them.

    Each waiter runs once: when the appends of its iteration are durable, or when the journal has failed.

    The waiter does not learn which of the two happened. It checks the `Promise` of each partition."""

    __slots__ = ("_by_iteration", "_count", "_durability", "_end_of_iteration", "_to_write", "_waiters")

    def __init__(self, durability: Durability, end_of_iteration: EndOfIteration) -> None:
        self._durability = durability
        self._end_of_iteration = end_of_iteration
        # The partitions to write and the waiters of this iteration.
        self._to_write: list[Writable] = []
        self._waiters: _Waiters = []
        # The waiters of earlier event-loop iterations, by a running number. This is no queue, because with
        # `flush=interval` an iteration may be acknowledged before an older one.
        self._by_iteration: dict[int, _Waiters] = {}
        self._count = 0

    @property
    def waiter_count(self) -> int:
        return len(self._waiters) + sum(map(len, self._by_iteration.values()))

    def schedule_write(self, partition: Writable) -> None:
        """Call `partition.write_out` at the end of this iteration. Hot path."""
        if not self._to_write and not self._waiters:
            self._end_of_iteration.add(self.write_out)
        self._to_write.append(partition)

    def when_durable(self, waiter: Callable[[], None]) -> None:
        """Run `waiter` once everything appended so far is durable, or the journal has failed. Hot path."""
        if not self._to_write and not self._waiters:
            self._end_of_iteration.add(self.write_out)
        self._waiters.append(waiter)

    def write_out(self) -> None:
        """Write the appends of this iteration now, then wake the committer."""
        if not self._to_write and not self._waiters:
            # A fetcher has already called `write_out` in this iteration. Do not wake the committer again.
            return
        # What is appended from now on, for example after a failed write, belongs to the next iteration.
        partitions, self._to_write = self._to_write, []
        waiters, self._waiters = self._waiters, []
        for partition in partitions:
            partition.write_out()
        if waiters:
            self._count += 1
            self._by_iteration[self._count] = waiters
            self._durability.after_all(partial(self._resume, self._count))
        self._durability.wake()

    def end_all(self) -> None:
        """Resume every request whose appends are written, because the journal has failed."""
        for iteration in tuple(self._by_iteration):
            self._resume(iteration)

    def _resume(self, iteration: int) -> None:
        resume_all(self._by_iteration.pop(iteration, ()))
