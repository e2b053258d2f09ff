"""Brings old records into the page cache for a follower that catches up.

A follower's fetch does not wait for the disk, because producers wait for its other partitions. A partition leaves the
queue of its session until its records are cached.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Generic, TypeVar

from millstream.broker.log import ColdRead

T = TypeVar("T")

# The loads of one session at the same time. The other threads stay free for consumers.
LOADS_AT_ONCE = 2


class ReplicaLoads(Generic[T]):
    def __init__(self, on_loaded: Callable[[T], None]) -> None:
        self._on_loaded = on_loaded
        self._queued: dict[T, ColdRead] = {}
        # The partitions whose load is queued or running.
        self._pending: set[T] = set()
        self._running_count = 0

    def add(self, target: T, read: ColdRead) -> None:
        if target not in self._pending:
            self._pending.add(target)
            self._queued[target] = read
            self._start_next()

    def forget(self, target: T) -> None:
        self._pending.discard(target)
        self._queued.pop(target, None)

    def _start_next(self) -> None:
        if self._queued and self._running_count < LOADS_AT_ONCE:
            target = next(iter(self._queued))
            self._queued.pop(target).load(len(self._pending)).add_done_callback(partial(self._loaded, target))
            self._running_count += 1

    def _loaded(self, target: T, _: asyncio.Future[None]) -> None:
        self._running_count -= 1
        self._start_next()
        if target in self._pending:
            self._pending.remove(target)
            self._on_loaded(target)
