"""The cache of what was read from object storage, and the limit of requests at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import pytest
from support.groups.loop import VirtualTimeLoop

from millstream.broker.event_loop.load_limit import LoadLimit
from millstream.broker.extensions.tiering.loading_cache import LoadingCache


class Source:
    """Each load ends when the test lets it."""

    def __init__(self) -> None:
        self.loads: list[tuple[str, asyncio.Future[bytes]]] = []

    async def load(self, key: str) -> bytes:
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self.loads.append((key, future))
        return await future

    @property
    def keys(self) -> list[str]:
        return [key for key, _ in self.loads]


def run(scenario: Callable[[Source, LoadingCache[str, bytes]], Awaitable[None]]) -> None:
    async def with_cache() -> None:
        source = Source()
        await scenario(source, LoadingCache(source.load, size_of=len, bytes_max=lambda: 10))

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        runner.run(with_cache())


async def begin(*reads: Coroutine[Any, Any, bytes]) -> list[asyncio.Task[bytes]]:
    begun = [asyncio.create_task(read) for read in reads]
    await iterate()
    return begun


async def iterate() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


def test_readers_of_one_value_share_its_load() -> None:
    async def scenario(source: Source, cache: LoadingCache[str, bytes]) -> None:
        readers = await begin(cache.get("a"), cache.get("a"))
        source.loads[0][1].set_result(b"value")
        assert await asyncio.gather(*readers, cache.get("a")) == [b"value"] * 3
        assert source.keys == ["a"]

    run(scenario)


def test_load_continues_when_its_reader_has_stopped_waiting() -> None:
    async def scenario(source: Source, cache: LoadingCache[str, bytes]) -> None:
        [reader] = await begin(cache.get("a"))
        reader.cancel()
        await iterate()
        source.loads[0][1].set_result(b"value")
        await iterate()
        assert await cache.get("a") == b"value"
        assert source.keys == ["a"]

    run(scenario)


def test_failed_load_is_repeated_by_the_next_reader() -> None:
    async def scenario(source: Source, cache: LoadingCache[str, bytes]) -> None:
        [reader] = await begin(cache.get("a"))
        source.loads[0][1].set_exception(OSError("no route to host"))
        with pytest.raises(OSError, match="no route"):
            await reader
        [reader] = await begin(cache.get("a"))
        source.loads[1][1].set_result(b"value")
        assert await reader == b"value"

    run(scenario)


def test_least_recently_used_values_are_dropped_above_the_limit() -> None:
    async def scenario(source: Source, cache: LoadingCache[str, bytes]) -> None:
        for key in "abc":
            [reader] = await begin(cache.get(key))
            source.loads[-1][1].set_result(bytes(4))
            await reader
            if "a" in cache:
                await cache.get("a")
        await iterate()
        assert [key for key in "abc" if key in cache] == ["a", "c"]
        assert cache.size_bytes == 8

    run(scenario)


def test_waiting_load_starts_when_another_one_ends_or_is_cancelled() -> None:
    async def scenario(source: Source, _: LoadingCache[str, bytes]) -> None:
        limit = LoadLimit(lambda: 1)

        async def limited(key: str) -> bytes:
            async with limit:
                return await source.load(key)

        first, second, third = await begin(limited("1"), limited("2"), limited("3"))
        assert source.keys == ["1"]
        first.cancel()
        second.cancel()
        await iterate()
        assert source.keys == ["1", "3"]
        source.loads[1][1].set_result(b"")
        assert await third == b""

    run(scenario)


def test_task_that_loads_again_and_again_takes_turns_with_others() -> None:
    async def scenario(source: Source, _: LoadingCache[str, bytes]) -> None:
        limit, order = LoadLimit(lambda: 1), list[str]()

        async def load_all(name: str) -> None:
            for _ in range(3):
                async with limit:
                    order.append(name)
                    await iterate()

        await asyncio.gather(load_all("a"), load_all("b"))
        assert order == ["a", "b"] * 3

    run(scenario)


def test_waiting_loads_start_when_the_limit_is_raised() -> None:
    async def scenario(source: Source, _: LoadingCache[str, bytes]) -> None:
        at_once_max = 1
        limit = LoadLimit(lambda: at_once_max)

        async def limited(key: str) -> bytes:
            async with limit:
                return await source.load(key)

        await begin(limited("1"), limited("2"))
        at_once_max = 3
        await begin(limited("3"))
        assert sorted(source.keys) == ["1", "2", "3"]

    run(scenario)
