"""A fetch that waits until `min_bytes` have arrived, or until `max_wait_ms` has passed.

It continues when the high watermark moves, when a partition changes its role, or at its deadline. Nothing polls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from millstream.broker.event_loop.slices import Slices, Steps, finish
from millstream.broker.partition import Partition
from millstream.broker.request import Deferred

# After a partition's leader changes, a waiting fetch waits this long for more changes, to report them together.
LEADERS_GATHERED_S = 0.005


class FetchWait(Deferred):
    """A fetch that found less than `min_bytes`.

    It reads again when enough is committed, when a partition changes its role, or after `max_wait_ms`.
    """

    __slots__ = ("_answer", "_baselines", "_collected_bytes", "_loop", "_min_bytes", "_reading", "_slices", "_timer")

    def __init__(
        self,
        partitions: dict[Partition, int],
        *,
        available_bytes: int,
        min_bytes: int,
        max_wait_ms: int,
        answer: Callable[[], Steps[object]],
        loop: asyncio.AbstractEventLoop,
        slices: Slices | None = None,
    ) -> None:
        """Start to wait for more records.

        `partitions` maps each partition to its `committed_bytes` when the fetch first read it. `answer` reads the
        partitions again and builds the response. With `slices`, it pauses now and then so that other requests are
        served."""
        super().__init__()
        self._answer = answer
        self._slices = slices
        self._reading: asyncio.Future[object] | None = None
        self._min_bytes = min_bytes
        self._collected_bytes = available_bytes
        self._baselines = partitions
        for partition in partitions:
            partition.readers.subscribe(self._on_progress)
        self._loop = loop
        self._timer = loop.call_later(max_wait_ms / 1000, self._end)
        if slices is not None:
            # Check all partitions once: records may have been committed during the first read, which paused between
            # slices.
            for partition in partitions:
                if self._baselines:
                    self._on_progress(partition)

    def _on_progress(self, partition: Partition) -> None:
        committed_bytes = partition.committed_bytes
        self._collected_bytes += committed_bytes - self._baselines[partition]
        self._baselines[partition] = committed_bytes
        if self._collected_bytes >= self._min_bytes:
            self._end()
        elif not partition.has_role:
            # A metadata update often moves several partitions. Wait briefly, so that one response reports all new
            # leaders.
            self._timer.cancel()
            self._timer = self._loop.call_later(LEADERS_GATHERED_S, self._end)

    def _end(self) -> None:
        if not self.resolved:
            self._stop_waiting()
            if self._slices is None:
                self.resolve(finish(self._answer()))
            elif self._reading is None:
                self._reading = self._slices.start(self._answer())
                self._reading.add_done_callback(self._read)

    def _read(self, reading: asyncio.Future[object]) -> None:
        if not self.resolved:
            self.resolve(reading.result())

    def node_is_stopping(self) -> None:
        self._end()

    def abandon(self) -> None:
        """End the wait because the client disconnected.

        Nothing is read. The request is completed without a response."""
        if not self.resolved:
            self._stop_waiting()
            if self._reading is not None:
                self._reading.cancel()
            self.resolve(None)

    def _stop_waiting(self) -> None:
        self._timer.cancel()
        for partition in self._baselines:
            partition.readers.unsubscribe(self._on_progress)
        self._baselines = {}
