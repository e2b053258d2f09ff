"""The topics to which the share groups of this node write dead letters (KIP-1191).

A user who may change the settings of a group chooses the topic, and the broker writes with its own permissions. So the
topic must allow it with `errors.deadletterqueue.group.enable`, and the cluster with
`errors.deadletterqueue.topic.name.prefix`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.config import BrokerConfig, topic_value
from millstream.broker.metadata import NO_LEADER, MetadataPublisher, TopicImage
from millstream.broker.network import ConnectionPool, PeerConnection, PeerUnreachable
from millstream.broker.partition import LargeBatches, PartitionTable
from millstream.broker.platform.clock import Clock
from millstream.broker.wire.requests import produce_request
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.records import BatchTooLarge

GROUP_ENABLE = "errors.deadletterqueue.group.enable"
# The settings of a dead letter queue that the broker creates.
NEW_TOPIC_CONFIGS = {GROUP_ENABLE: "true", "message.timestamp.type": "CreateTime"}
# How long the leader may wait for the in-sync replicas.
WRITE_TIMEOUT_MS = 30_000
# Added to WRITE_TIMEOUT_MS when waiting for the response, because a busy leader answers late.
RESPONSE_MARGIN_MS = 5_000
# The Produce version that dead letters are sent with. It is the last one that identifies topics by name.
PRODUCE_VERSION = 12
# How many share partitions may write dead letters at the same time. The others wait.
WRITES_AT_ONCE = 50
_TRANSIENT = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    }
)


class NotWritten(Exception):
    """Dead letters could not be written. `is_transient` is true if the cause usually goes away by itself."""

    def __init__(self, reason: str, *, is_transient: bool = False) -> None:
        super().__init__(reason)
        self.is_transient = is_transient


@dataclass(frozen=True, slots=True)
class Destination:
    """A partition for dead letters. `batch_bytes_max` is the largest batch that it accepts."""

    topic: str
    index: int
    batch_bytes_max: int


@dataclass(slots=True)
class DeadLetterCounts:
    """Counts of dead letters by group, since the node has started.

    `requests` are attempts to write, and `failures` those without success."""

    records: Counter[str] = field(default_factory=Counter)
    requests: Counter[str] = field(default_factory=Counter)
    failures: Counter[str] = field(default_factory=Counter)


class DeadLetterQueues:
    """Finds dead letter queues, and writes to them.

    `create(topic, settings)` creates a topic, which may exist already. It raises KafkaError.

    `connect(node id, client id)` opens a connection to another broker."""

    def __init__(
        self,
        *,
        node_id: int,
        config: Callable[[], BrokerConfig],
        publisher: MetadataPublisher,
        partitions: PartitionTable,
        large_batches: LargeBatches,
        create: Callable[[str, dict[str, str]], Awaitable[None]],
        connect: Callable[[int, str], PeerConnection],
        clock: Clock,
    ) -> None:
        self._node_id = node_id
        self._config = config
        self._publisher = publisher
        self._partitions = partitions
        self._large_batches = large_batches
        self._create = create
        self._connect = connect
        self._clock = clock
        self._pools: dict[int, ConnectionPool] = {}
        # Limits memory: a writer acquires it before it builds its batch, which can be as large as max.message.bytes.
        self.writing = asyncio.Semaphore(WRITES_AT_ONCE)
        self.counts = DeadLetterCounts()

    def close(self) -> None:
        for pool in self._pools.values():
            pool.close()

    def name_of(self, topic_id: bytes) -> str:
        """The name of the topic from which dead letters come. Empty if it was deleted."""
        topic = self._publisher.image.topics_by_id.get(topic_id)
        return "" if topic is None else topic.name

    async def find(self, name: str, source_index: int) -> Destination:
        """Where the dead letters of a partition go. Creates the topic if the cluster allows it. Raises NotWritten."""
        prefix = self._config().errors_deadletterqueue_topic_name_prefix
        if not name.startswith(prefix):
            raise NotWritten(
                f"the name of topic {name} does not start with {prefix} (errors.deadletterqueue.topic.name.prefix)"
            )
        topic = self._publisher.image.topics_by_name.get(name) or await self._created(name)
        configs = self._publisher.image.topic_configs(name)
        if not topic_value(self._config(), configs, GROUP_ENABLE):
            raise NotWritten(f"topic {name} does not allow dead letters: set its {GROUP_ENABLE} to true")
        bytes_max = topic_value(self._config(), configs, "max.message.bytes")
        assert isinstance(bytes_max, int)
        return Destination(name, source_index % len(topic.partitions), bytes_max)

    async def _created(self, name: str) -> TopicImage:
        if not self._config().errors_deadletterqueue_auto_create_topics_enable:
            raise NotWritten(f"topic {name} does not exist")
        try:
            await self._create(name, NEW_TOPIC_CONFIGS)
        except KafkaError as error:
            raise NotWritten(f"topic {name} cannot be created: {error}") from None
        topic = self._publisher.image.topics_by_name.get(name)
        if topic is None:
            raise NotWritten(f"topic {name} is being created", is_transient=True)
        return topic

    async def write(self, group_id: str, destination: Destination, batch: bytes, *, count: int) -> None:
        """Returns when all in-sync replicas have the dead letters. The caller holds `writing`. Raises NotWritten."""
        self.counts.requests[group_id] += 1
        try:
            await self._write(destination, batch)
        except (KafkaError, PeerUnreachable) as error:
            self.counts.failures[group_id] += 1
            is_transient = not isinstance(error, KafkaError) or error.code in _TRANSIENT
            where = f"{destination.topic}-{destination.index}"
            raise NotWritten(f"{where} does not accept them: {error}", is_transient=is_transient) from None
        self.counts.records[group_id] += count

    async def _write(self, destination: Destination, batch: bytes) -> None:
        image = self._publisher.image.partition(destination.topic, destination.index)
        leader = NO_LEADER if image is None else image.leader
        if leader == NO_LEADER:
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, "the partition has no leader")
        if leader == self._node_id:
            await self._append(destination, batch)
            return
        pool = self._pools.get(leader)
        if pool is None:
            pool = self._pools[leader] = ConnectionPool(partial(self._connect, leader, "dead-letters"))
        partition = destination.topic, destination.index
        response = await pool.send(
            produce_request({partition: batch}, acks=ACKS_ALL, timeout_ms=WRITE_TIMEOUT_MS),
            ProduceResponse,
            version=PRODUCE_VERSION,
            timeout_ms=WRITE_TIMEOUT_MS + RESPONSE_MARGIN_MS,
            waits_for=partition,
        )
        [result] = response.responses[0].partition_responses
        if result.error_code:
            raise KafkaError(ErrorCode(result.error_code), result.error_message or "")

    async def _append(self, destination: Destination, batch: bytes) -> None:
        """Write to a partition that this node leads."""
        partition = self._partitions.find(destination.topic, destination.index)
        if partition is None:
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "this node does not lead the partition any more")
        loop = asyncio.get_running_loop()
        end_offset = None
        if not partition.holds(ACKS_ALL):
            with suppress(BatchTooLarge):
                end_offset = partition.append(batch, now_ms=self._clock.now_ms()).last_offset + 1
        if end_offset is None:
            appended = loop.create_future()
            self._large_batches.append(
                partition,
                batch,
                required_acks=ACKS_ALL,
                is_large=True,
                on_appended=lambda outcome: None if appended.done() else appended.set_result(outcome),
            )
            outcome = await appended
            if isinstance(outcome, KafkaError):
                raise outcome from None
            end_offset = outcome.last_offset + 1
        committed: asyncio.Future[ErrorCode] = loop.create_future()
        partition.when_committed(
            end_offset,
            lambda code: None if committed.done() else committed.set_result(code),
            timeout_ms=WRITE_TIMEOUT_MS,
        )
        code = await committed
        if code is not ErrorCode.NONE:
            raise KafkaError(code)
