"""A cache of byte ranges of objects. It downloads only the bytes that it lacks, however many readers wait for them."""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from operator import attrgetter

from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.tasks import TaskKind, start_task

# The memory of a chunk besides its content.
CHUNK_OVERHEAD_BYTES = 400

_START, _END = attrgetter("start"), attrgetter("end")


@dataclass(slots=True, eq=False)
class Chunk:
    """The bytes of an object from `start` to `end`, or their download."""

    path: str
    start: int
    end: int
    content: bytes | asyncio.Task[bytes]
    holders: int = 0

    @property
    def memory_bytes(self) -> int:
        return self.end - self.start + CHUNK_OVERHEAD_BYTES


class RangeCache:
    """Above `bytes_max`, it drops the least recently used chunks that nobody holds. Callers limit `held_bytes`.

    A download has about `chunk_bytes` at most, and continues if its reader is cancelled. Errors are not cached."""

    def __init__(
        self, download: Callable[[str, int, int], Coroutine[None, None, bytes]], *, bytes_max: int, chunk_bytes: int
    ) -> None:
        self._download = download
        self.bytes_max = bytes_max
        self.chunk_bytes = chunk_bytes
        # The chunks of each object, in order and without overlaps.
        self._chunks: dict[str, list[Chunk]] = {}
        self._downloads: dict[Chunk, asyncio.Task[bytes]] = {}
        self._droppable: OrderedDict[Chunk, None] = OrderedDict()
        self._droppable_bytes = 0
        self.held_bytes = 0

    @property
    def download_count(self) -> int:
        return len(self._downloads)

    async def close(self) -> None:
        downloads = list(self._downloads.values())
        for download in downloads:
            download.cancel()
        await asyncio.gather(*downloads, return_exceptions=True)

    async def read(self, path: str, start: int, end: int) -> memoryview:
        """Raises the errors of `download`."""
        self.request(path, start, end)
        parts = []
        for chunk in self._overlapping(path, start, end):
            if chunk in self._droppable:
                self._droppable.move_to_end(chunk)
            content = chunk.content if isinstance(chunk.content, bytes) else await shared(chunk.content)
            parts.append(memoryview(content)[max(start - chunk.start, 0) : end - chunk.start])
        return parts[0] if len(parts) == 1 else memoryview(b"".join(parts))

    def request(self, path: str, start: int, end: int) -> None:
        """Begin to download what is missing in this range."""
        for chunk in self._overlapping(path, start, end):
            self._begin(path, start, chunk.start)
            start = chunk.end
        self._begin(path, start, end)

    def first_missing(self, path: str, start: int, end: int) -> int:
        """The first position in this range that is neither cached nor on its way, or `end`."""
        for chunk in self._overlapping(path, start, end):
            if chunk.start > start:
                break
            start = chunk.end
        return min(start, end)

    def exchange(self, held: Sequence[Chunk], path: str, start: int, end: int) -> list[Chunk]:
        """Release the chunks `held`. Hold and return those in this range instead."""
        for chunk in held:
            chunk.holders -= 1
            if not chunk.holders:
                self.held_bytes -= chunk.memory_bytes
                self._allow_dropping(chunk)
        chunks = [self._narrowed(chunk, start, end) for chunk in self._overlapping(path, start, end)]
        for chunk in chunks:
            if not chunk.holders:
                self.held_bytes += chunk.memory_bytes
                self._forbid_dropping(chunk)
            chunk.holders += 1
        self._shrink()
        return chunks

    def discard(self, path: str) -> None:
        """Drop the chunks of an object that nobody holds, so that they are downloaded again."""
        for chunk in [each for each in self._chunks.get(path, []) if each in self._droppable]:
            self._remove(chunk)

    def _overlapping(self, path: str, start: int, end: int) -> list[Chunk]:
        chunks = self._chunks.get(path, []) if start < end else []
        return chunks[bisect_right(chunks, start, key=_END) : bisect_left(chunks, end, key=_START)]

    def _begin(self, path: str, start: int, end: int) -> None:
        if start >= end:
            return
        count = max(1, round((end - start) / self.chunk_bytes))
        for first, last in pairwise(start + (end - start) * number // count for number in range(count + 1)):
            download = start_task(self._download(path, first, last), TaskKind.AWAITED)
            chunk = Chunk(path, first, last, download)
            self._add(chunk)
            self._downloads[chunk] = download
            download.add_done_callback(partial(self._downloaded, chunk))

    def _downloaded(self, chunk: Chunk, download: asyncio.Task[bytes]) -> None:
        del self._downloads[chunk]
        if download.cancelled() or download.exception() is not None:
            self._remove(chunk)
            return
        self._shrink()  # first, so that its reader can still hold the new chunk
        chunk.content = download.result()
        self._allow_dropping(chunk)

    def _narrowed(self, chunk: Chunk, start: int, end: int) -> Chunk:
        """Split a chunk of which less than half is in this range, so that the rest can be dropped."""
        start, end, content = max(start, chunk.start), min(end, chunk.end), chunk.content
        if chunk.holders or not isinstance(content, bytes) or 2 * (end - start + CHUNK_OVERHEAD_BYTES) > len(content):
            return chunk
        self._remove(chunk)
        parts = [
            Chunk(chunk.path, first, last, content[first - chunk.start : last - chunk.start])
            for first, last in pairwise((chunk.start, start, end, chunk.end))
        ]
        for part in parts:
            if part.content:
                self._add(part)
        return parts[1]

    def _add(self, chunk: Chunk) -> None:
        insort(self._chunks.setdefault(chunk.path, []), chunk, key=_START)
        self._allow_dropping(chunk)

    def _remove(self, chunk: Chunk) -> None:
        self._forbid_dropping(chunk)
        chunks = self._chunks[chunk.path]
        del chunks[bisect_left(chunks, chunk.start, key=_START)]
        if not chunks:
            del self._chunks[chunk.path]

    def _allow_dropping(self, chunk: Chunk) -> None:
        if not chunk.holders and isinstance(chunk.content, bytes):
            self._droppable[chunk] = None
            self._droppable_bytes += chunk.memory_bytes

    def _forbid_dropping(self, chunk: Chunk) -> None:
        if chunk in self._droppable:
            del self._droppable[chunk]
            self._droppable_bytes -= chunk.memory_bytes

    def _shrink(self) -> None:
        while self._droppable and self.held_bytes + self._droppable_bytes > self.bytes_max:
            self._remove(next(iter(self._droppable)))
