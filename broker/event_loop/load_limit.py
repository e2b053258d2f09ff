"""Limits the work that runs at once, by its number or by its memory."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager


class LoadLimit:
    """Admits work in the order of its arrival, while the sum of its weights is at most `at_once_max`.

    `async with limit` has the weight 1. Work that exceeds the limit by itself runs alone."""

    def __init__(self, at_once_max: Callable[[], int]) -> None:
        self._at_once_max = at_once_max
        # Includes the work that was admitted and begins in the next event-loop iteration.
        self._running = 0
        self._waiting: deque[tuple[asyncio.Future[None], int]] = deque()

    async def __aenter__(self) -> None:
        await self._enter(1)

    async def __aexit__(self, *_: object) -> None:
        self._leave(1)

    @asynccontextmanager
    async def taking(self, weight: int) -> AsyncIterator[None]:
        await self._enter(weight)
        try:
            yield
        finally:
            self._leave(weight)

    async def _enter(self, weight: int) -> None:
        admitted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((admitted, weight))
        self._admit()
        try:
            await admitted
        except asyncio.CancelledError:
            self._leave(0 if admitted.cancelled() else weight)
            raise

    def _leave(self, weight: int) -> None:
        self._running -= weight
        self._admit()

    def _admit(self) -> None:
        while self._waiting:
            admitted, weight = self._waiting[0]
            if not admitted.done():
                if self._running and self._running + weight > self._at_once_max():
                    return
                self._running += weight
                admitted.set_result(None)
            self._waiting.popleft()
