"""`millstream.AsyncCluster`: `Cluster` for coroutines."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from functools import wraps
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from millstream.broker.tools.testing.cluster import Cluster

P = ParamSpec("P")
T = TypeVar("T")


def _awaited(
    method: Callable[Concatenate[Cluster, P], T],
) -> Callable[Concatenate[AsyncCluster, P], Coroutine[Any, Any, T]]:
    """Wrap a method of `Cluster` as a coroutine. A thread runs it."""

    @wraps(method)
    async def call(self: AsyncCluster, /, *arguments: P.args, **named: P.kwargs) -> T:
        return await asyncio.to_thread(method, self.cluster, *arguments, **named)

    return call


def _at_once(method: Callable[Concatenate[Cluster, P], T]) -> Callable[Concatenate[AsyncCluster, P], T]:
    """Wrap a method of `Cluster` that only reads and writes small files, and so needs no thread."""

    @wraps(method)
    def call(self: AsyncCluster, /, *arguments: P.args, **named: P.kwargs) -> T:
        return method(self.cluster, *arguments, **named)

    return call


class AsyncCluster:
    """A Kafka cluster on this machine, for a test that is a coroutine.

        async with millstream.AsyncCluster(nodes=3) as cluster:
            await cluster.create_topic("orders")

    It has the same methods as `Cluster`. Those that wait are coroutines. The `Cluster` itself is `self.cluster`.
    """

    def __init__(
        self,
        nodes: int = 1,
        *,
        settings: Mapping[str, object] | None = None,
        directory: str | Path | None = None,
        restore: str | PathLike[str] | None = None,
        setup: str | PathLike[str] | None = None,
    ) -> None:
        self.cluster = Cluster(nodes, settings=settings, directory=directory, restore=restore, setup=setup)

    @property
    def bootstrap(self) -> str:
        return self.cluster.bootstrap

    @property
    def nodes(self) -> list[int]:
        return self.cluster.nodes

    @property
    def directory(self) -> Path:
        return self.cluster.directory

    async def start(self, *nodes: int) -> Self:
        await asyncio.to_thread(self.cluster.start, *nodes)
        return self

    stop = _awaited(Cluster.stop)
    kill = _awaited(Cluster.kill)
    pause = _awaited(Cluster.pause)
    resume = _awaited(Cluster.resume)
    close = _awaited(Cluster.close)
    create_topic = _awaited(Cluster.create_topic)
    topics = _awaited(Cluster.topics)
    delete_topic = _awaited(Cluster.delete_topic)
    produce = _awaited(Cluster.produce)
    records = _awaited(Cluster.records)
    leader = _awaited(Cluster.leader)
    wait_until_in_sync = _awaited(Cluster.wait_until_in_sync)
    wait_for_group = _awaited(Cluster.wait_for_group)
    expire_session = _awaited(Cluster.expire_session)
    apply_retention = _awaited(Cluster.apply_retention)
    compact = _awaited(Cluster.compact)
    pass_queue_time = _awaited(Cluster.pass_queue_time)

    log_tail = _at_once(Cluster.log_tail)
    fail = _at_once(Cluster.fail)
    delay = _at_once(Cluster.delay)
    silence = _at_once(Cluster.silence)
    disconnect = _at_once(Cluster.disconnect)
    clear_faults = _at_once(Cluster.clear_faults)

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await asyncio.to_thread(self.cluster.__exit__, kind, error, trace)
