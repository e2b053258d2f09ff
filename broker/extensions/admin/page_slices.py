"""Runs the long computations of metrics and the console in short time slices, so that clients are served in between."""

from __future__ import annotations

import asyncio
import time
from typing import TypeVar

from millstream.broker.event_loop.slices import Slices, Steps

T = TypeVar("T")

# How long the work for a page may hold the event loop at a time. Kafka requests get longer slices, because they are
# more urgent. Pages that are built at the same time share the slices, so each of them takes longer.
SLICE_MS = 2


class PageSlices(Slices):
    def __init__(self) -> None:
        super().__init__(asyncio.get_running_loop(), now_ms=lambda: time.monotonic_ns() // 1_000_000, slice_ms=SLICE_MS)

    async def run(self, steps: Steps[T]) -> T:
        """Run the generator `steps` to its end. Then always yield to the event loop, even if the work was short."""
        result = await super().run(steps)
        await asyncio.sleep(0)
        return result
