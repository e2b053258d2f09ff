"""The coordinators of this node. There is one for each partition of an internal topic that the node leads."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from typing import Any, Generic, Protocol, TypeVar

from millstream.broker.coordination.decision import DataNeeded, Decision, Reply, TransactionalProducer
from millstream.broker.coordination.partition_runtime import CoordinatorPartition, PartitionRuntime, Shard, State
from millstream.broker.event_loop.slices import Slices
from millstream.broker.metadata import TopicImage
from millstream.broker.platform.clock import Clock
from millstream.broker.text.printing import java_string_hash
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import ControlType

logger = logging.getLogger(__name__)

# Minimum time between two loads of a partition. It doubles with every failed load in a row, so that an unreadable
# partition does not keep the node busy.
RELOAD_DELAY_MS = 500
RELOAD_DELAY_MAX_MS = 60_000
# The most times that `submit_with` runs a rule for one request. Three attempts are enough, unless the group keeps
# changing.
ATTEMPTS_MAX = 10

# How many results of `partition_for` are cached. Every request of a transactional producer needs its partition.
_CACHED_MAX = 256

R = TypeVar("R")
S = TypeVar("S", bound="Shard[Any]")
# The extra data that `submit_with` passes to a rule, such as a computed assignment.
D = TypeVar("D")
# The response of a rule.
T = TypeVar("T")


class CoordinatorRuntime(Generic[S, R]):
    """Routes requests to the coordinator of a partition. Call `elect` and `resign` when leadership changes.

    `make_shard(partition index, leader epoch)` creates the empty state of a partition."""

    def __init__(
        self,
        make_shard: Callable[[int, int], S],
        *,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        commit_timeout_ms: int,
    ) -> None:
        self._make_shard = make_shard
        self.clock = clock
        self._loop = loop
        self.slices = slices
        self._commit_timeout_ms = commit_timeout_ms
        self._runtimes: dict[int, PartitionRuntime[S, R]] = {}
        self._reloads: dict[int, asyncio.TimerHandle] = {}
        self._leader_epochs: dict[int, int] = {}
        self._failed_loads: dict[int, int] = {}

    # --- leadership --------------------------------------------------------------------------------------------

    def elect(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        """This node became the leader of `partition`: load it. A repeated call with the same epoch does nothing."""
        index = partition.index
        if self._leader_epochs.get(index) == leader_epoch:
            return
        self.resign(index)
        self._leader_epochs[index] = leader_epoch
        self._load(partition)

    def elect_or_continue(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        """Like `elect`, but a leader that only enters a new epoch keeps its state and its waiting requests.

        The state must not depend on the epoch, and only the coordinator may write to the partition."""
        runtime = self._runtimes.get(partition.index)
        if runtime is None or runtime.state is State.CLOSED:
            self.elect(partition, leader_epoch)

    def resign(self, index: int) -> None:
        self._leader_epochs.pop(index, None)
        self._failed_loads.pop(index, None)
        reload = self._reloads.pop(index, None)
        if reload is not None:
            reload.cancel()
        runtime = self._runtimes.pop(index, None)
        if runtime is not None:
            runtime.close(ErrorCode.NOT_COORDINATOR)

    def close(self) -> None:
        """Close all coordinators, because the node shuts down."""
        for index in tuple(self._leader_epochs):
            self.resign(index)

    def _load(self, partition: CoordinatorPartition) -> None:
        runtime: PartitionRuntime[S, R] = PartitionRuntime(
            partition,
            self._make_shard(partition.index, self._leader_epochs[partition.index]),
            clock=self.clock,
            loop=self._loop,
            slices=self.slices,
            commit_timeout_ms=self._commit_timeout_ms,
            on_failure=self._failed,
        )
        self._runtimes[partition.index] = runtime
        runtime.start()

    def _failed(self, runtime: PartitionRuntime[S, R], code: ErrorCode) -> None:
        index = runtime.partition.index
        if self._runtimes.get(index) is not runtime or code is ErrorCode.NOT_LEADER_OR_FOLLOWER:
            return  # `elect` is called if this node becomes the leader again
        failed = self._failed_loads[index] = 0 if runtime.was_loaded else self._failed_loads.get(index, 0) + 1
        apart_ms = min(RELOAD_DELAY_MS << min(failed, 16), RELOAD_DELAY_MAX_MS)
        delay_ms = max(0, runtime.started_ms + apart_ms - self.clock.monotonic_ms())
        name = f"{runtime.partition.topic}-{index}"
        logger.warning("the coordinator of %s is loaded again in %d ms (%s)", name, delay_ms, code.name)
        self._reloads[index] = self._loop.call_later(delay_ms / 1000, self._reload, runtime.partition)

    def _reload(self, partition: CoordinatorPartition) -> None:
        del self._reloads[partition.index]
        self._load(partition)

    # --- running rules -----------------------------------------------------------------------------------------

    def submit(self, index: int, rule: Callable[[S, Decision[R], Reply[T]], None], reply: Reply[T]) -> None:
        """Run `rule` now, and call `reply` with its response when everything that it depends on is committed.

        Otherwise `reply` gets a KafkaError: NOT_COORDINATOR if this node does not lead the partition,
        COORDINATOR_LOAD_IN_PROGRESS while the partition is loading, or the error of the rule."""
        try:
            runtime = self._active(index)
        except KafkaError as error:
            reply(error.copy())
        else:
            runtime.submit(rule, reply)

    def submit_with(
        self,
        index: int,
        data: D,
        rule: Callable[[D, S, Decision[R], Reply[T | DataNeeded]], None],
        obtain: Callable[[D, Any], Awaitable[D]],
        reply: Reply[T],
        attempt: int = 1,
    ) -> None:
        """Like `submit`, for a rule that may need data which it cannot get itself, such as data from another node.

        If the rule replies with `DataNeeded`, `obtain(data, needed)` gets the new data. The rule then runs again, with
        that data and the current state."""
        measure = self.slices.measure

        async def repeat(needed: DataNeeded) -> None:
            try:
                more = await obtain(data, needed)
                await self.slices.run_short(partial(self.submit_with, index, more, rule, obtain, reply, attempt + 1))
            except KafkaError as error:
                reply(error.copy())
            except Exception:
                logger.exception("a request to the coordinator of partition %d failed", index)
                reply(KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR))

        def replied(response: T | DataNeeded | KafkaError) -> None:
            if not isinstance(response, DataNeeded):
                reply(response)
            elif attempt < ATTEMPTS_MAX:
                self.slices.begin_task(repeat(response), measure)
            else:
                reply(KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "the state changes too often for this request"))

        self.submit(index, partial(rule, data), replied)

    async def reply_of(self, submit: Callable[[Reply[T]], None]) -> T:
        """Call `submit` when the event loop has time, and wait for the reply. Raises it if it is a KafkaError."""
        response = await (await self.slices.run_short(partial(self._future_of, submit)))
        if isinstance(response, KafkaError):
            raise response.copy()
        return response

    async def ask(self, index: int, rule: Callable[[S, Decision[R], Reply[T]], None]) -> T:
        """Like `submit`, but returns the response or raises the KafkaError."""
        return await self.reply_of(partial(self.submit, index, rule))

    def ask_nowait(
        self, index: int, rule: Callable[[S, Decision[R], Reply[T]], None]
    ) -> asyncio.Future[T | KafkaError]:
        """Like `submit`. The result of the future is the response, or the KafkaError as a value."""
        return self._future_of(partial(self.submit, index, rule))

    def _future_of(self, submit: Callable[[Reply[T]], None]) -> asyncio.Future[T | KafkaError]:
        future = self._loop.create_future()
        # The future is already done if the request was cancelled, for example because its client disconnected.
        submit(lambda response: None if future.done() else future.set_result(response))
        return future

    def end_transaction(
        self, index: int, producer: TransactionalProducer, control_type: ControlType, coordinator_epoch: int
    ) -> asyncio.Future[KafkaError | None]:
        """Append a transaction marker to a partition. The result is None when it is committed, or an error.

        Raises KafkaError as `ask`."""
        return self._future_of(partial(self._active(index).end_transaction, producer, control_type, coordinator_epoch))

    async def delete_records_before(self, index: int, offset: int, *, timeout_ms: int) -> None:
        """Delete records that are not needed to load a partition. Raises KafkaError."""
        await self._active(index).partition.delete_records_before(offset, timeout_ms=timeout_ms)

    def committed_shard(self, index: int) -> S | None:
        """The state of a partition, or None unless it is loaded and all its records are committed.

        Read it before the next `await`. Afterwards, other requests may have added uncommitted changes to it."""
        runtime = self._runtimes.get(index)
        return runtime.shard if runtime is not None and runtime.is_committed else None

    def loaded_shard(self, index: int) -> S | None:
        """Like `committed_shard`, but the state can have uncommitted changes."""
        try:
            return self._active(index).shard
        except KafkaError:
            return None

    def _active(self, index: int) -> PartitionRuntime[S, R]:
        runtime = self._runtimes.get(index)
        if runtime is not None and runtime.state is State.ACTIVE:
            return runtime
        if runtime is not None and runtime.state is State.LOADING:
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "the coordinator is loading this partition")
        if index in self._reloads:
            raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "the coordinator failed and will be loaded again")
        raise KafkaError(ErrorCode.NOT_COORDINATOR, f"this node is not the coordinator of partition {index}")

    def run_on_all(self, rule: Callable[[S, Decision[R]], None]) -> None:
        """Run `rule` on every partition: now, or as soon as the partition is loaded."""
        for runtime in tuple(self._runtimes.values()):
            runtime.run_when_loaded(rule)

    def run_on(self, index: int, rule: Callable[[S, Decision[R]], None]) -> None:
        """Run `rule` on a partition, unless this node is no longer its coordinator."""
        runtime = self._runtimes.get(index)
        if runtime is not None:
            runtime.run_when_loaded(rule)

    @property
    def is_loading(self) -> bool:
        return any(runtime.state is State.LOADING for runtime in self._runtimes.values())

    def indexes(self) -> Iterator[int]:
        """The partitions that this node coordinates, including those that are loading."""
        return iter(tuple(self._runtimes))

    def states(self) -> dict[int, str]:
        """The state of the coordinator of each partition, for diagnostics."""
        return {index: runtime.state.value for index, runtime in self._runtimes.items()}

    def shards(self) -> list[S]:
        """The state of all loaded partitions."""
        active = State.ACTIVE
        return [runtime.shard for runtime in self._runtimes.values() if runtime.state is active]


# --- all internal topics -------------------------------------------------------------------------------------------


class Coordinator(Protocol):
    """Coordinates groups or transactions. It has one state machine for each partition of its internal topic."""

    @property
    def topic(self) -> str:
        """The internal topic."""
        ...

    def on_elected(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        """Called when this node became the leader of a partition of `topic`. A repeated epoch has no effect."""
        ...

    def on_resigned(self, index: int) -> None: ...

    def on_topics_deleted(self, topics: Mapping[str, bytes]) -> None:
        """Forget what belongs to deleted topics. `topics` maps their names to their ids.

        Called on every node, and before `on_elected` for the same metadata change. A coordinator that is still loading
        may find records about a new topic with the same name. Use the ids to tell them apart."""
        ...

    def close(self) -> None:
        """Stop coordinating, because the node shuts down. Waiting requests get NOT_COORDINATOR."""
        ...


class LazyCoordinator:
    """A coordinator that is created when this node first leads a partition of its topic."""

    def __init__(self, topic: str, create: Callable[[], Coordinator]) -> None:
        self.topic = topic
        self._create = create
        self._created: Coordinator | None = None

    def on_elected(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        if self._created is None:
            self._created = self._create()
        self._created.on_elected(partition, leader_epoch)

    def on_resigned(self, index: int) -> None:
        if self._created is not None:
            self._created.on_resigned(index)

    def on_topics_deleted(self, topics: Mapping[str, bytes]) -> None:
        if self._created is not None:
            self._created.on_topics_deleted(topics)

    def close(self) -> None:
        if self._created is not None:
            self._created.close()


class CoordinatorRegistry:
    """Passes leadership changes and deleted topics on to the coordinators of this node."""

    def __init__(self, coordinators: Iterable[Coordinator]) -> None:
        self._by_topic = {coordinator.topic: coordinator for coordinator in coordinators}

    def leadership_changed(self, partition: CoordinatorPartition, leader_epoch: int | None) -> None:
        """Called when this node became the leader of a partition of any topic, or stopped (`leader_epoch=None`)."""
        coordinator = self._by_topic.get(partition.topic)
        if coordinator is None:
            return
        if leader_epoch is None:
            coordinator.on_resigned(partition.index)
        else:
            coordinator.on_elected(partition, leader_epoch)

    def topics_deleted(self, topics: Iterable[TopicImage]) -> None:
        ids = {topic.name: topic.topic_id for topic in topics}
        if ids:
            for coordinator in self._by_topic.values():
                coordinator.on_topics_deleted(ids)

    def close(self) -> None:
        for coordinator in self._by_topic.values():
            coordinator.close()


# --- which partition has a key -------------------------------------------------------------------------------------


@lru_cache(_CACHED_MAX)
def partition_for(key: str, partition_count: int) -> int:
    """The partition of an internal topic that stores a group or a transactional id, exactly as in Kafka.

    This mapping must never change, or stored groups and transactions would no longer be found."""
    value = java_string_hash(key)
    # The smallest int has no absolute value. Kafka uses 0.
    return 0 if value == -0x8000_0000 else abs(value) % partition_count
