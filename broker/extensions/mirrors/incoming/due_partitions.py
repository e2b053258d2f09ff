"""A queue of the mirrored partitions that may need work, for example after a state change or when a retry is due.

A mirror can have ten thousand partitions, too many to scan. So only the queued ones are examined, a few in each
event-loop iteration.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable
from heapq import heappop, heappush
from itertools import count, islice

from millstream.broker.event_loop.background import Drainer
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition

PARTITIONS_PER_STEP = 50


async def in_steps(mirrored_partitions: Iterable[MirroredPartition]) -> AsyncIterator[MirroredPartition]:
    """Iterate over mirrored partitions. Other clients are served after every PARTITIONS_PER_STEP of them."""
    for number, mirrored in enumerate(mirrored_partitions, 1):
        yield mirrored
        if number % PARTITIONS_PER_STEP == 0:
            await asyncio.sleep(0)


class Attention:
    """A queue of copies to examine. `examine` finds out what a copy needs, and begins it."""

    def __init__(self, name: str, examine: Callable[[MirroredPartition], None]) -> None:
        self._examine = examine
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[MirroredPartition, None] = {}
        self._examining = Drainer(f"mirror-{name}-examine", self._examine_all, loop=self._loop)
        # A heap of the copies to examine later: (time, counter, copy). The counter breaks ties between equal times.
        self._later: list[tuple[float, int, MirroredPartition]] = []
        self._numbers = count()
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopped = False

    def need(self, mirrored_partitions: Iterable[MirroredPartition]) -> None:
        """Examine these copies soon, because something has happened to them."""
        self._waiting.update(dict.fromkeys(mirrored_partitions))
        if self._waiting and not self._is_stopped:
            self._examining.begin()

    def need_at(self, mirrored: MirroredPartition, at_s: float) -> None:
        """Examine this copy again later. `at_s` is a time of the monotonic clock."""
        heappush(self._later, (at_s, next(self._numbers), mirrored))
        if self._later[0][2] is mirrored:
            self._set_timer()

    async def stop(self) -> None:
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
        await self._examining.cancel()

    async def _examine_all(self) -> None:
        while self._waiting:
            for mirrored in list(islice(self._waiting, PARTITIONS_PER_STEP)):
                del self._waiting[mirrored]
                self._examine(mirrored)
            await asyncio.sleep(0)

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._later and not self._is_stopped:
            self._timer = self._loop.call_later(max(0.0, self._later[0][0] - time.monotonic()), self._time_is_over)

    def _time_is_over(self) -> None:
        now_s, due = time.monotonic(), []
        while self._later and self._later[0][0] <= now_s:
            due.append(heappop(self._later)[2])
        self.need(due)
        self._set_timer()
