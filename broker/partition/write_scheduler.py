"""Schedules the writes of partitions: all appends of an event-loop iteration are written together.

1. Partitions with new records call `schedule_write`. Requests that wait for the disk call `when_durable`.
2. At the end of the iteration, `write_some` writes to the segments and the journal, and wakes the committer.
3. When the group commit of `durability/committer.py` has made the journal durable up to there, the requests resume.

Appends go into the journal one after the other. When the last of them is durable, all are. So each request needs one
wait and each iteration one callback, however many partitions are written.

Step 2 pauses after `WRITE_MS_MAX`, and continues in the next iteration. So a node keeps answering while it writes a
burst, or while the kernel throttles its writes. Appends and requests that arrive meanwhile form the next group.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Protocol

from millstream.broker.durability import Durability, resume_all
from millstream.broker.event_loop.loop_iteration import EndOfIteration

WRITE_MS_MAX = 50

_Waiters = list[Callable[[], None]]


class Writable(Protocol):
    @property
    def following(self) -> object:
        """None unless the records come from a leader, which has gathered them already."""

    @property
    def write_part(self) -> Callable[[], bool]:
        """Writes a part of the appended records, if they are too many for one write. Returns whether it did."""

    def write_and_journal(self) -> None:
        """Write the appended records to the segment and the journal."""


class WriteScheduler:
    """Writes the appends of each event-loop iteration together, and resumes the requests that wait for them.

    Each waiter runs once: when the appends of its iteration are durable, or when the journal has failed.

    The waiter does not learn which of the two happened. It checks the `IsrState` of each partition."""

    __slots__ = (
        "_by_iteration",
        "_count",
        "_durability",
        "_end_of_iteration",
        "_now_ms",
        "_paused",
        "_to_write",
        "_waiters",
    )

    def __init__(self, durability: Durability, end_of_iteration: EndOfIteration, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._durability = durability
        self._end_of_iteration = end_of_iteration
        # The partitions to write and the waiters of this iteration.
        self._to_write: list[Writable] = []
        self._waiters: _Waiters = []
        # The rest of a group whose writing continues in the next iteration.
        self._paused: tuple[list[Writable], _Waiters] | None = None
        # The waiters of earlier event-loop iterations, by a running number. This is no queue, because
        # `end_all` resumes them before their callbacks have run.
        self._by_iteration: dict[int, _Waiters] = {}
        self._count = 0

    @property
    def waiter_count(self) -> int:
        paused_count = len(self._paused[1]) if self._paused else 0
        return len(self._waiters) + paused_count + sum(map(len, self._by_iteration.values()))

    def schedule_write(self, partition: Writable) -> None:
        """Call `partition.write_and_journal` at the end of this iteration. Hot path."""
        if not self._to_write and not self._waiters:
            self._end_of_iteration.add(self.write_some)
            if partition.following is None:
                self._end_of_iteration.mark_busy()
        self._to_write.append(partition)

    def when_durable(self, waiter: Callable[[], None]) -> None:
        """Run `waiter` once everything appended so far is durable, or the journal has failed. Hot path."""
        if not self._to_write and not self._waiters:
            self._end_of_iteration.add(self.write_some)
        self._waiters.append(waiter)

    def write_some(self) -> None:
        """Begin to write the appends of this iteration now, unless an earlier group is unfinished."""
        # If a fetcher has already called this in the iteration, do not wake the committer again.
        if (self._to_write or self._waiters) and self._paused is None:
            self._write_group(self._now_ms() + WRITE_MS_MAX)

    def write_all(self) -> None:
        """Write all appends now, however long it takes."""
        if self._paused is not None:
            self._write_group(math.inf)
        if self._to_write or self._waiters:
            self._write_group(math.inf)

    def _continue(self) -> None:
        if self._paused is not None:
            self._write_group(self._now_ms() + WRITE_MS_MAX)
            self._end_of_iteration.add(self.write_some)

    def _write_group(self, pause_at_ms: float) -> None:
        """Write the paused group or else the next one, then wake the committer."""
        if self._paused is None:
            # What is appended from now on, for example after a failed write, belongs to the next group.
            partitions, self._to_write = self._to_write, []
            waiters, self._waiters = self._waiters, []
            partitions.reverse()
        else:
            (partitions, waiters), self._paused = self._paused, None
        while partitions:
            if not partitions[-1].write_part():
                partitions.pop().write_and_journal()
            if partitions and self._now_ms() >= pause_at_ms:
                self._paused = partitions, waiters
                self._end_of_iteration.add_to_next(self._continue)
                self._durability.wake()
                return
        if waiters:
            iteration = self._count = self._count + 1
            self._by_iteration[iteration] = waiters
            self._durability.after_all(lambda: self._became_durable(iteration))
        self._durability.wake(len(waiters))

    def end_all(self) -> None:
        """Resume every request whose appends are written, because the journal has failed."""
        for iteration in tuple(self._by_iteration):
            self._resume(iteration)

    def _became_durable(self, iteration: int) -> None:
        """The fetches that these records have woken are answered first, unless a write or a poll would intervene."""
        if self._end_of_iteration.has_work and not self._to_write and not self._end_of_iteration.is_ending:
            self._end_of_iteration.add(lambda: self._resume(iteration))
        else:
            self._resume(iteration)

    def _resume(self, iteration: int) -> None:
        resume_all(self._by_iteration.pop(iteration, ()))
