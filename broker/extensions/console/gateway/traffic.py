"""What was written on this node in the last minutes.

Sampling begins with the first visit, and ends when nobody has looked for `IDLE_S`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.admin.appended import AppendCounts
from millstream.broker.extensions.admin.timings import Timings
from millstream.broker.handler_support import Services

INTERVAL_S = 5.0
SAMPLES_MAX = 120
IDLE_S = 900.0


@dataclass(frozen=True, slots=True)
class Traffic:
    """One sample of the write rates, measured since the sample before.

    `time_s` is from a monotonic clock. `sync_ms` is the median duration of recent group commits to disk, if any."""

    time_s: float
    records_per_second: float
    bytes_per_second: float
    sync_ms: float | None


class TrafficHistory:
    def __init__(self, services: Services, appended: AppendCounts, commits: Timings) -> None:
        self._services = services
        self._appended = appended
        self._commits = commits
        self._samples: deque[Traffic] = deque(maxlen=SAMPLES_MAX)
        self._last_visit = 0.0
        self._sampling: asyncio.Task[None] | None = None

    def visit(self) -> Sequence[Traffic]:
        """Return the samples so far, the oldest first. Starts the sampling, or keeps it running."""
        loop = asyncio.get_running_loop()
        self._last_visit = loop.time()
        if self._sampling is None or self._sampling.done():
            self._samples.clear()
            self._sampling = start_task(self._sample(), TaskKind.ROUTINE, loop=loop)
        return tuple(self._samples)

    def stop(self) -> None:
        if self._sampling is not None:
            self._sampling.cancel()

    async def _sample(self) -> None:
        clock = asyncio.get_running_loop().time
        records, size_bytes = await self._totals()
        measured_at = clock()
        while measured_at - self._last_visit < IDLE_S:
            await asyncio.sleep(INTERVAL_S)
            former = records, size_bytes, measured_at
            records, size_bytes = await self._totals()
            measured_at = clock()
            seconds = measured_at - former[2]
            self._samples.append(
                Traffic(
                    time_s=measured_at,
                    records_per_second=max(0, records - former[0]) / seconds,
                    bytes_per_second=max(0, size_bytes - former[1]) / seconds,
                    sync_ms=dict(self._commits.quantiles_ms()).get(0.5),
                )
            )

    async def _totals(self) -> tuple[int, int]:
        total = await self._services.slices.run(self._appended.total())
        return sum(total.records.values()), sum(total.bytes.values())
