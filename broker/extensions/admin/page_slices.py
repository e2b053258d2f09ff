"""Slices for pages of the admin port: metrics and the console."""

from __future__ import annotations

import asyncio
import time
from typing import TypeVar

from millstream.broker.event_loop.slices import Slices, Steps

T = TypeVar("T")

# Shorter than the slices of requests: a page is never urgent. Two pages at once take twice as long.
SLICE_MS = 2


class PageSlices(Slices):
    def __init__(self) -> None:
        super().__init__(asyncio.get_running_loop(), now_ms=lambda: time.monotonic_ns() // 1_000_000, slice_ms=SLICE_MS)

    async def run(self, steps: Steps[T]) -> T:
        """Run `steps`, and then let the event loop serve clients, also if they took less than a slice."""
        result = await super().run(steps)
        await asyncio.sleep(0)
        return result
