"""`millstream.AsyncCluster`: `Cluster` for coroutines."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Coroutine, Mapping
from functools import partial, wraps
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from millstream.broker.tools.testing.cluster import Cluster

P = ParamSpec("P")
T = TypeVar("T")


async def _in_thread(call: Callable[[], T]) -> T:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass  # anyio's plugin also runs each test on trio
    else:
        return await asyncio.to_thread(call)
    result: T = await sys.modules["trio"].to_thread.run_sync(call, abandon_on_cancel=True)
    return result


def _awaited(
    method: Callable[Concatenate[Cluster, P], T],
) -> Callable[Concatenate[AsyncCluster, P], Coroutine[Any, Any, T]]:
    """Wrap a method of `Cluster` as a coroutine. A thread runs it."""

    @wraps(method)
    async def call(self: AsyncCluster, /, *arguments: P.args, **named: P.kwargs) -> T:
        return await _in_thread(partial(method, self.cluster, *arguments, **named))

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
        port: int | None = None,
        secure: bool = False,
    ) -> None:
        self.cluster = Cluster(
            nodes, settings=settings, directory=directory, restore=restore, setup=setup, port=port, secure=secure
        )

    @property
    def bootstrap(self) -> str:
        return self.cluster.bootstrap

    @property
    def client_settings(self) -> dict[str, str]:
        return self.cluster.client_settings

    @property
    def command_config(self) -> Path | None:
        return self.cluster.command_config

    @property
    def nodes(self) -> list[int]:
        return self.cluster.nodes

    @property
    def directory(self) -> Path:
        return self.cluster.directory

    @property
    def schema_registry(self) -> str:
        return self.cluster.schema_registry

    @property
    def control_address(self) -> str:
        return self.cluster.control_address

    async def start(self, *nodes: int) -> Self:
        await _in_thread(partial(self.cluster.start, *nodes))
        return self

    stop = _awaited(Cluster.stop)
    kill = _awaited(Cluster.kill)
    pause = _awaited(Cluster.pause)
    resume = _awaited(Cluster.resume)
    reset = _awaited(Cluster.reset)
    close = _awaited(Cluster.close)
    create_topic = _awaited(Cluster.create_topic)
    topics = _awaited(Cluster.topics)
    delete_topic = _awaited(Cluster.delete_topic)
    produce = _awaited(Cluster.produce)
    records = _awaited(Cluster.records)
    wait_for_records = _awaited(Cluster.wait_for_records)
    wait_until_consumed = _awaited(Cluster.wait_until_consumed)
    leader = _awaited(Cluster.leader)
    wait_until_in_sync = _awaited(Cluster.wait_until_in_sync)
    wait_for_group = _awaited(Cluster.wait_for_group)
    expire_session = _awaited(Cluster.expire_session)
    apply_retention = _awaited(Cluster.apply_retention)
    compact = _awaited(Cluster.compact)
    pass_queue_time = _awaited(Cluster.pass_queue_time)

    client_settings_of = _at_once(Cluster.client_settings_of)
    log_tail = _at_once(Cluster.log_tail)
    fail = _at_once(Cluster.fail)
    delay = _at_once(Cluster.delay)
    silence = _at_once(Cluster.silence)
    disconnect = _at_once(Cluster.disconnect)
    clear_faults = _at_once(Cluster.clear_faults)

    async def __aenter__(self) -> Self:
        try:
            return await self.start()
        except BaseException:
            self.cluster.close()  # the thread of a cancelled task still starts the nodes
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await _in_thread(partial(self.cluster.__exit__, kind, error, trace))
        finally:
            self.cluster.close()  # after a timeout of anyio or trio, every `await` is cancelled before its thread runs
