"""Keeps the event loop from waiting for records and indexes that are not in the page cache.

A read of a log always runs on the event loop, which owns the segments. It is abandoned at the first bytes that are not
cached. A thread then reads these bytes and discards them, and the read begins again. So threads share no state with
the log, which may be truncated, compacted or deleted meanwhile.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import cache, partial
from typing import TypeVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.log.files.disk import Disk, NotCached
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.platform.page_cache import CachedRegions, begin_loading, load_without_copy
from millstream.broker.platform.volume import Volume
from millstream.broker.platform.volume_budget import Work
from millstream.wal import File, Filesystem

T = TypeVar("T")

# These threads do nothing else, so slow reads do not delay checkpoints or logins. Each reader queues one load at most.
THREADS_MAX = 8
# The first load of a read covers whole blocks of this size. The size doubles with each further load, so that a scan of
# a whole segment is repeated only a few times.
BLOCK_BYTES_MIN = 32 * 1024
BLOCK_BYTES_MAX = 256 * 1024 * 1024
# After this many loads, a read is completed on the event loop.
LOADS_MAX = 1000
CHUNK_BYTES = 1024 * 1024
# A load of this size avoids the copy, and includes further bytes, so that the next reads need no thread.
LONG_BYTES_MIN = 512 * 1024
AHEAD_BYTES = 2 * 1024 * 1024
# The limit of these bytes for all logs of a reader. A small cache would drop more before the reader returns for them.
READER_AHEAD_BYTES_MAX = 64 * 1024 * 1024

_REGIONS = CachedRegions()


class ColdRead:
    """The attempts of one read."""

    __slots__ = ("_cached", "_load_count", "_loads_of", "_missing")

    def __init__(self) -> None:
        # (start, end) by path. Loaded bytes are not checked again: file systems such as ZFS have a cache of their own.
        self._cached: dict[str, list[tuple[int, int]]] = {}
        self._missing: tuple[Filesystem, Volume, str, int, int] | None = None
        self._loads_of: dict[str, int] = {}
        self._load_count = 0

    def attempt(self, disk: Disk, read: Callable[[], T]) -> T:
        """Call `read`, which reads from `disk`. Raises NotCached: then wait for `load`, and make another attempt."""
        if self._load_count < LOADS_MAX:
            disk.before_read = partial(self._require_cached, disk)
        try:
            return read()
        finally:
            disk.before_read = None

    def load(self, log_count: int = 1) -> asyncio.Future[None]:
        """Bring the bytes into the cache that the last attempt has missed. The future never fails.

        `log_count` is the number of logs that the reader reads in turn."""
        assert self._missing is not None, "an attempt has raised NotCached"
        filesystem, volume, path, start, end = self._missing
        if end - start >= LONG_BYTES_MIN:
            end += min(AHEAD_BYTES, READER_AHEAD_BYTES_MAX // max(log_count, 1))
        loads = self._loads_of.get(path, 0)
        block_bytes = min(BLOCK_BYTES_MIN << loads, BLOCK_BYTES_MAX)
        start, end = start - start % BLOCK_BYTES_MIN, end + -end % block_bytes
        self._loads_of[path] = loads + 1
        self._load_count += 1
        loading = asyncio.get_running_loop().run_in_executor(_threads(), _load, filesystem, volume, path, start, end)
        loading.add_done_callback(lambda _: self._cached[path].append((start, end)))
        return loading

    def _require_cached(self, disk: Disk, path: str, length: int, position: int) -> None:
        end = position + length
        ranges = self._cached.setdefault(path, [])
        for cached_start, cached_end in ranges:
            if cached_start <= position and end <= cached_end:
                return
        descriptor = disk.descriptor(path)
        if descriptor is None or length <= 0:
            return
        if not _REGIONS.has((weakref.ref(disk), path), descriptor, disk.size(path), position, length):
            self._missing = disk.filesystem, disk.volume, path, position, end
            raise NotCached
        if not ranges:  # a fetch first announces all that it will read
            ranges.append((position, end))


def until_cached(attempt: Callable[[ColdRead], T]) -> Steps[T]:
    """Repeat `attempt` until it does not raise NotCached. State may change between the attempts."""
    read = ColdRead()
    while True:
        with suppress(NotCached):
            return attempt(read)
        yield read.load()


async def awaited(reading: Steps[T]) -> T:
    """The result of `until_cached`, for a coroutine."""
    try:
        while True:
            await next(reading)
    except StopIteration as end:
        result: T = end.value
        return result


@cache
def _threads() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(THREADS_MAX, "cold-read", initializer=run_on_any_core)


def _load(filesystem: Filesystem, volume: Volume, path: str, start: int, end: int) -> None:
    # The next attempt meets the same error and reports it, unless the log no longer has this file.
    with suppress(OSError), closing(filesystem.open(path)) as file:
        is_long, end = end - start >= LONG_BYTES_MIN, min(end, file.size())
        while (size_bytes := min(end - start, volume.step_bytes)) > 0:
            with volume.step(Work.READ, size_bytes):
                if volume.estimate.concurrency > 1 and (descriptor := file.descriptor()) is not None:
                    begin_loading(descriptor, start, size_bytes)
                _load_step(file, start, start + size_bytes, is_long)
            start += size_bytes


def _load_step(file: File, start: int, end: int, is_long: bool) -> None:
    if is_long and (descriptor := file.descriptor()) is not None:
        start += load_without_copy(descriptor, start, end - start)
    for position in range(start, end, CHUNK_BYTES):
        file.pread(min(CHUNK_BYTES, end - position), position)
