"""A cache that loads each missing value once, however many readers wait for it."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from typing import Generic, TypeVar

from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.tasks import TaskKind, start_task

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class LoadingCache(Generic[Key, Value]):
    """An LRU cache of at most `bytes_max` bytes, which calls `load` for a missing value.

    If a caller of `get` is cancelled, the load continues, so that a retry finds the value. Errors are not cached."""

    def __init__(
        self,
        load: Callable[[Key], Awaitable[Value]],
        *,
        size_of: Callable[[Value], int],
        bytes_max: Callable[[], int],
    ) -> None:
        self._load = load
        self._size_of = size_of
        self._bytes_max = bytes_max
        self._values: OrderedDict[Key, Value] = OrderedDict()
        self._loads: dict[Key, asyncio.Task[Value]] = {}
        self.size_bytes = 0

    def __contains__(self, key: Key) -> bool:
        """Whether the value is here or on its way."""
        return key in self._values or key in self._loads

    async def get(self, key: Key) -> Value:
        """Returns the value, and loads it if necessary. Raises what `load` raises."""
        value = self._values.get(key)
        if value is not None:
            self._values.move_to_end(key)
            return value
        return await shared(self._begin(key))

    async def close(self) -> None:
        loads = list(self._loads.values())
        for load in loads:
            load.cancel()
        await asyncio.gather(*loads, return_exceptions=True)
        self._values.clear()
        self.size_bytes = 0

    def _begin(self, key: Key) -> asyncio.Task[Value]:
        task = self._loads.get(key)
        if task is None:
            task = self._loads[key] = start_task(self._run(key), TaskKind.AWAITED)
            task.add_done_callback(partial(self._loaded, key))
        return task

    async def _run(self, key: Key) -> Value:
        return await self._load(key)

    def _loaded(self, key: Key, task: asyncio.Task[Value]) -> None:
        del self._loads[key]
        if task.cancelled() or task.exception() is not None:
            return  # a failed load is not cached; the callers that await it get its error
        value = task.result()
        self._values[key] = value
        self.size_bytes += self._size_of(value)
        while self.size_bytes > self._bytes_max() and self._values:
            _, dropped = self._values.popitem(last=False)
            self.size_bytes -= self._size_of(dropped)
