"""Decides how much to download for sequential readers, so that hardly a byte is downloaded twice or in vain.

A reader is recognised by its offset: it continues where a read has ended. Its cursor holds the bytes that were
downloaded for it in the cache, so other readers cannot displace them.

- Readers share half of the cache equally for their read-ahead. Each gets at most a quarter of what it has read.
- A download of the size of a fetch ends within a batch. If the cache has no space to hold that part, large batches are
  downloaded one by one.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass, field

from millstream.broker.extensions.tiering.range_cache import Chunk, RangeCache

AHEAD_BYTES_MIN = 16 * 1024
CHUNKS_AHEAD_MAX = 4
# No read-ahead begins while this many downloads run or wait.
DOWNLOADS_MAX = 16
# Without space in the cache, a download may waste one in this many bytes.
WASTE_DIVISOR = 6
# A cursor holds nothing after this long without a read.
IDLE_S = 30.0
CURSORS_MAX = 10_000


@dataclass(slots=True, eq=False)
class Cursor:
    """A reader that continues with `offset`, at `position` in the object `path`, which has `size_bytes`."""

    path: str
    size_bytes: int
    offset: int
    position: int
    # The size of the batch at `position`. 0 if it is unknown.
    batch_bytes: int = 0
    # The size of the largest recent batch. It fades while the cursor advances.
    largest_bytes: int = 0
    read_bytes: int = 0
    used_s: float = 0.0
    # Whether the reader came back only after `IDLE_S`, so that holding bytes for it is useless.
    is_slow: bool = False
    held: list[Chunk] = field(default_factory=list)

    def found_batch(self, size_bytes: int) -> None:
        self.batch_bytes = size_bytes
        self.largest_bytes = max(self.largest_bytes, size_bytes)

    def advance(self, offset: int, size_bytes: int) -> None:
        self.offset, self.batch_bytes = offset, 0
        self.position += size_bytes
        self.read_bytes += size_bytes
        self.largest_bytes -= size_bytes // WASTE_DIVISOR

    def after(self, length: int) -> int:
        return min(self.position + length, self.size_bytes)


class ReadAhead:
    """Keeps the cursors between their reads. A read takes its cursor out, and puts it back or drops it."""

    def __init__(self, cache: RangeCache) -> None:
        self._cache = cache
        self._ahead_bytes_max = CHUNKS_AHEAD_MAX * cache.chunk_bytes
        # Both by path and offset, the least recently used first.
        self._active: OrderedDict[tuple[str, int], Cursor] = OrderedDict()
        self._idle: OrderedDict[tuple[str, int], Cursor] = OrderedDict()

    def take(self, path: str, offset: int, now_s: float) -> Cursor | None:
        while self._active:
            key, oldest = next(iter(self._active.items()))
            if now_s - oldest.used_s < IDLE_S and len(self._active) < CURSORS_MAX:
                break
            self.drop(oldest)
            oldest.read_bytes = 0
            self._idle[key] = self._active.pop(key)
        while len(self._active) + len(self._idle) > CURSORS_MAX:
            self._idle.popitem(last=False)
        cursor = self._active.pop((path, offset), None) or self._idle.pop((path, offset), None)
        if cursor is not None:
            cursor.is_slow = now_s - cursor.used_s >= IDLE_S
        return cursor

    def put_back(self, cursor: Cursor, now_s: float, awaited_bytes: int = 0) -> None:
        """`awaited_bytes` is the length of an interrupted read, which must complete even if it exceeds the cache."""
        if (other := self._active.pop((cursor.path, cursor.offset), None)) is not None:
            cursor.read_bytes = max(cursor.read_bytes, other.read_bytes)
            cursor.held += other.held
        cursor.used_s = now_s
        self._active[cursor.path, cursor.offset] = cursor
        # Concurrent reads have planned with the same free space, so more than half of the cache may be held.
        free_bytes = self._cache.bytes_max * 3 // 4 - self._held_by_others(cursor)
        wanted_bytes = max(cursor.batch_bytes + AHEAD_BYTES_MIN, self._earned_bytes(cursor))
        length = max(awaited_bytes, min(wanted_bytes, free_bytes)) if free_bytes > 0 else 0
        cursor.held = self._cache.exchange(cursor.held, cursor.path, cursor.position, cursor.after(length))

    def drop(self, cursor: Cursor) -> None:
        cursor.held = self._cache.exchange(cursor.held, cursor.path, 0, 0)

    def length_to_read(self, cursor: Cursor, max_bytes: int) -> int:
        """How many of `max_bytes` a read should take. 0 if it must learn the size of its first batch before."""
        share_bytes = self._share_bytes(cursor)
        if max_bytes <= share_bytes or cursor.after(max_bytes) == cursor.size_bytes:
            return max_bytes
        if not cursor.batch_bytes:
            return 0
        if cursor.largest_bytes <= max(share_bytes, max_bytes // WASTE_DIVISOR):
            return max_bytes
        return min(max_bytes, cursor.batch_bytes + max(share_bytes, cursor.largest_bytes // WASTE_DIVISOR))

    async def read(self, cursor: Cursor, length: int) -> memoryview:
        """The next bytes of a cursor. If they need a download, it includes the read-ahead."""
        cache, end = self._cache, cursor.after(length)
        if cache.first_missing(cursor.path, cursor.position, end) < end:
            cache.request(cursor.path, cursor.position, max(end, cursor.after(self._ahead_bytes(cursor))))
        return await cache.read(cursor.path, cursor.position, end)

    def prefetch(self, cursor: Cursor, next_read_bytes: int) -> None:
        """Begin the download for the next reads. A download of less than one read would only add a request."""
        cache, length = self._cache, self._ahead_bytes(cursor)
        if next_read_bytes <= min(cursor.batch_bytes + AHEAD_BYTES_MIN, self._free_bytes(cursor)):
            length = max(length, next_read_bytes)  # a fetch of single batches would wait for each of them
        needed, end = cursor.after(min(next_read_bytes, self._ahead_bytes_max)), cursor.after(length)
        if end < needed or cache.download_count >= DOWNLOADS_MAX:
            return
        missing = cache.first_missing(cursor.path, cursor.position, end)
        if missing < needed or end - missing >= min(length // 2, cache.chunk_bytes):
            cache.request(cursor.path, missing, end)

    def _ahead_bytes(self, cursor: Cursor) -> int:
        return min(self._earned_bytes(cursor), self._share_bytes(cursor))

    def _earned_bytes(self, cursor: Cursor) -> int:
        return min(max(AHEAD_BYTES_MIN, cursor.read_bytes // 4), self._ahead_bytes_max)

    def _share_bytes(self, cursor: Cursor) -> int:
        return min(self._cache.bytes_max // 2 // (len(self._active) + 1), self._free_bytes(cursor))

    def _free_bytes(self, cursor: Cursor) -> int:
        return 0 if cursor.is_slow else max(0, self._cache.bytes_max // 2 - self._held_by_others(cursor))

    def _held_by_others(self, cursor: Cursor) -> int:
        return self._cache.held_bytes - sum([chunk.memory_bytes for chunk in cursor.held if chunk.holders == 1])
