"""`Cluster`, `ClusterClient` and the broker of `millstream.open` for coroutines."""

from __future__ import annotations

import sys
from collections.abc import Callable, Coroutine, Generator, Mapping
from functools import partial, wraps
from os import PathLike
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import ClusterClient
from millstream.broker.tools.testing.embedded import Broker, open_broker

P = ParamSpec("P")
T = TypeVar("T")
C = TypeVar("C", bound=ClusterClient)


async def _in_thread(call: Callable[[], T]) -> T:
    import asyncio  # late, because it would slow down the start of a program without coroutines

    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass  # anyio's plugin also runs each test on trio
    else:
        return await asyncio.to_thread(call)
    result: T = await sys.modules["trio"].to_thread.run_sync(call, abandon_on_cancel=True)
    return result


def _awaited(
    method: Callable[Concatenate[C, P], T],
) -> Callable[Concatenate[AsyncClusterClient[Any], P], Coroutine[Any, Any, T]]:
    """Wrap a method of `self.cluster` as a coroutine. A thread runs it. Subclasses may override it."""

    @wraps(method)
    async def call(self: AsyncClusterClient[Any], /, *arguments: P.args, **named: P.kwargs) -> T:
        bound: Callable[P, T] = getattr(self.cluster, method.__name__)
        return await _in_thread(partial(bound, *arguments, **named))

    return call


def _at_once(method: Callable[Concatenate[Cluster, P], T]) -> Callable[Concatenate[AsyncCluster, P], T]:
    """Wrap a method of `Cluster` that only reads and writes small files, and so needs no thread."""

    @wraps(method)
    def call(self: AsyncCluster, /, *arguments: P.args, **named: P.kwargs) -> T:
        return method(self.cluster, *arguments, **named)

    return call


class AsyncClusterClient(Generic[C]):
    """The methods of `cluster` for topics, records and groups, as coroutines."""

    def __init__(self, cluster: C) -> None:
        self.cluster = cluster

    @property
    def bootstrap(self) -> str:
        return self.cluster.bootstrap

    @property
    def client_settings(self) -> dict[str, str]:
        return self.cluster.client_settings

    @property
    def schema_registry(self) -> str:
        return self.cluster.schema_registry

    reset = _awaited(ClusterClient.reset)
    create_topic = _awaited(ClusterClient.create_topic)
    topics = _awaited(ClusterClient.topics)
    delete_topic = _awaited(ClusterClient.delete_topic)
    produce = _awaited(ClusterClient.produce)
    records = _awaited(ClusterClient.records)
    wait_for_records = _awaited(ClusterClient.wait_for_records)
    wait_until_consumed = _awaited(ClusterClient.wait_until_consumed)
    leader = _awaited(ClusterClient.leader)
    wait_until_in_sync = _awaited(ClusterClient.wait_until_in_sync)
    wait_for_group = _awaited(ClusterClient.wait_for_group)
    expire_session = _awaited(ClusterClient.expire_session)


class AsyncCluster(AsyncClusterClient[Cluster]):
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
        cluster = Cluster(
            nodes, settings=settings, directory=directory, restore=restore, setup=setup, port=port, secure=secure
        )
        super().__init__(cluster)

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
    def control_address(self) -> str:
        return self.cluster.control_address

    async def start(self, *nodes: int) -> Self:
        await _in_thread(partial(self.cluster.start, *nodes))
        return self

    stop = _awaited(Cluster.stop)
    kill = _awaited(Cluster.kill)
    pause = _awaited(Cluster.pause)
    resume = _awaited(Cluster.resume)
    close = _awaited(Cluster.close)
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


def with_coroutines(cluster: ClusterClient) -> AsyncClusterClient[Any]:
    """The methods of an existing cluster as coroutines. For a `Cluster`, the result is an `AsyncCluster`."""
    if not isinstance(cluster, Cluster):
        return AsyncClusterClient(cluster)
    wrapper = AsyncCluster()
    wrapper.cluster = cluster
    return wrapper


class AsyncBroker(AsyncClusterClient[Broker]):
    """The result of `millstream.open_async`. It has the methods of `Broker`, as coroutines."""

    @property
    def console(self) -> str:
        return self.cluster.console

    @property
    def directory(self) -> Path:
        return self.cluster.directory

    close = _awaited(Broker.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await _in_thread(self.cluster.__exit__)

    def __repr__(self) -> str:
        return repr(self.cluster)

    def _repr_html_(self) -> str:
        return self.cluster._repr_html_()


class _Opening:
    """Opens a broker when it is awaited, or in `async with`."""

    def __init__(self, open_it: Callable[[], Broker]) -> None:
        self._open_it = open_it

    def __await__(self) -> Generator[Any, None, AsyncBroker]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> AsyncBroker:
        self._broker = AsyncBroker(await _in_thread(self._open_it))
        return self._broker

    async def __aexit__(self, *exception: object) -> None:
        await self._broker.__aexit__()


def open_async(
    path: str | PathLike[str] | None = None,
    *,
    settings: Mapping[str, object] | None = None,
    setup: str | PathLike[str] | None = None,
    port: int | None = None,
) -> _Opening:
    """`millstream.open` for coroutines: `broker = await millstream.open_async("data/kafka")`, or `async with`."""
    return _Opening(partial(open_broker, path, settings=settings, setup=setup, port=port))
