"""Notices that an object store hangs, minutes before its calls fail.

The time limits of calls allow for a slow link, and for retries. Health does not wait for them. A call is overdue when
no call of its kind has made progress for `ANSWER_S`, plus the time that it needs with its share of the slowest link.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf

from millstream.broker.extensions.tiering.cloud_options import (
    SLOWEST_LINK_BYTES_PER_S,
    UPLOAD_PART_BYTES,
    UPLOAD_PARTS_MAX,
)
from millstream.broker.extensions.tiering.object_store import ObjectStore
from millstream.broker.partition import StoreWork
from millstream.broker.platform.clock import Clock

ANSWER_S = 15.0
# The size of a listing is unknown until its end.
LISTING_S = 120.0
DELETION_S_PER_KEY = 0.5
NO_ANSWER = "the store does not answer"


@dataclass(slots=True, eq=False)
class _Call:
    work: StoreWork
    key: str
    # Since when the call has waited for the store. Infinite while an upload waits for its next part instead.
    since_s: float
    size_bytes: int
    extra_s: float


class WatchedStore:
    """An `ObjectStore` that passes all calls on. Its reads count as the work `reads`."""

    def __init__(self, store: ObjectStore, clock: Clock, *, reads: StoreWork) -> None:
        self._store = store
        self._clock = clock
        self._reads = reads
        self._calls: dict[_Call, None] = {}
        self._progress_s = dict.fromkeys(StoreWork, -inf)

    def overdue(self) -> dict[StoreWork, list[str]]:
        """The keys or prefixes of the overdue calls."""
        found: dict[StoreWork, list[str]] = {}
        waiting_bytes = Counter[StoreWork]()
        counts = Counter(call.work for call in self._calls)
        for call in self._calls:
            waiting_bytes[call.work] += call.size_bytes
        for call in self._calls:
            # Concurrent transfers share the link. A small one still ends soon, and so shows a hang early.
            shared_bytes = min(waiting_bytes[call.work], counts[call.work] * call.size_bytes)
            allowed_s = ANSWER_S + call.extra_s + shared_bytes / SLOWEST_LINK_BYTES_PER_S
            if self._now_s() - max(call.since_s, self._progress_s[call.work]) > allowed_s:
                found.setdefault(call.work, []).append(call.key)
        return found

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        with self._watching(StoreWork.WRITE, key) as call:
            await self._store.put(key, self._watched_parts(call, parts))

    async def _watched_parts(self, call: _Call, parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        size_bytes, call.since_s = 0, inf
        async for part in parts:
            size_bytes += len(part)
            call.since_s, call.size_bytes = self._now_s(), min(size_bytes, UPLOAD_PARTS_MAX * UPLOAD_PART_BYTES)
            if size_bytes > len(part):  # a store may take the first part before it sends anything
                self._progress_s[call.work] = call.since_s
            yield part
            call.since_s = inf
        call.since_s = self._now_s()

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        with self._watching(self._reads, key, size_bytes=end - start):
            return await self._store.get_range(key, start, end)

    async def head(self, key: str) -> int | None:
        with self._watching(self._reads, key):
            return await self._store.head(key)

    async def delete(self, keys: Sequence[str]) -> None:
        with self._watching(StoreWork.DELETE, keys[0] if keys else "", extra_s=len(keys) * DELETION_S_PER_KEY):
            await self._store.delete(keys)

    async def list(self, prefix: str) -> list[str]:
        with self._watching(StoreWork.LIST, prefix, extra_s=LISTING_S):
            return await self._store.list(prefix)

    @contextmanager
    def _watching(self, work: StoreWork, key: str, *, size_bytes: int = 0, extra_s: float = 0) -> Iterator[_Call]:
        call = _Call(work, key, self._now_s(), size_bytes, extra_s)
        self._calls[call] = None
        try:
            yield call
            self._progress_s[work] = self._now_s()
        finally:
            del self._calls[call]

    def _now_s(self) -> float:
        return self._clock.monotonic_ms() / 1000
