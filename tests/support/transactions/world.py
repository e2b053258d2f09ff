"""A transaction coordinator, requests to it, and the brokers that receive its markers."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import TransactionalProducer
from millstream.broker.event_loop.slices import Slices
from millstream.broker.metadata import TRANSACTION_VERSION, MetadataImage, MetadataPublisher
from millstream.broker.network import PeerUnreachable
from millstream.broker.transactions import V1, V2, Transaction, TransactionCoordinator
from millstream.broker.transactions.markers import Lane
from millstream.broker.transactions.records import TransactionRecord, encode_record
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.transactions import (
    InitProducerIdRequest,
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from millstream.protocol.records import Record, build_batch
from support.groups import START_MS, Asked, LoopClock, MemoryPartition, VirtualTimeLoop
from support.processes.images import TOPIC, cluster_of

TIMEOUT_MS = 60_000


class Leaders:
    """Brokers that write markers. A broker in `down` is unreachable. One in `silent` writes, but never responds.

    `errors` has the response for partitions that refuse their markers. Requests with a marker for a partition in
    `stuck` get no response until `release`. `write` is for partitions of the coordinator's own broker."""

    def __init__(self) -> None:
        self.down: set[int] = set()
        self.silent: set[int] = set()
        self.errors: dict[TopicPartition, ErrorCode] = {}
        self.stuck: set[TopicPartition] = set()
        self._released: list[asyncio.Future[None]] = []
        self._stuck_here: list[Callable[[], None]] = []
        self.requests = 0
        # For each partition: producer id, epoch, whether committed, and coordinator epoch of every marker.
        self.markers: dict[TopicPartition, list[tuple[int, int, bool, int]]] = {}

    def release(self) -> None:
        self.stuck.clear()
        for released in self._released:
            released.set_result(None)
        for write in self._stuck_here:
            write()

    async def send(self, node_id: int, lane: Lane, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
        self.requests += 1
        partitions = {
            (topic.name, index)
            for marker in request.markers
            for topic in marker.topics
            for index in topic.partition_indexes
        }
        if partitions & self.stuck:
            self._released.append(asyncio.get_running_loop().create_future())
            await self._released[-1]
        if node_id in self.down:
            raise PeerUnreachable(f"broker {node_id} is down")
        response = WriteTxnMarkersResponse()
        for marker in request.markers:
            result = WritableTxnMarkerResult(producer_id=marker.producer_id)
            for topic in marker.topics:
                results = [
                    WritableTxnMarkerPartitionResult(
                        partition_index=index, error_code=self._write(marker, (topic.name, index))
                    )
                    for index in topic.partition_indexes
                ]
                result.topics.append(WritableTxnMarkerTopicResult(name=topic.name, partitions=results))
            response.markers.append(result)
        if node_id in self.silent:
            raise PeerUnreachable(f"broker {node_id} did not respond")
        return response

    def write(
        self,
        marker: WritableTxnMarker,
        partitions: Iterable[TopicPartition],
        on_written: Callable[[TopicPartition, ErrorCode], None],
    ) -> None:
        for partition in partitions:
            if partition in self.stuck:
                self._stuck_here.append(partial(self._write_and_report, marker, partition, on_written))
            else:
                self._write_and_report(marker, partition, on_written)

    def _write_and_report(
        self,
        marker: WritableTxnMarker,
        partition: TopicPartition,
        on_written: Callable[[TopicPartition, ErrorCode], None],
    ) -> None:
        on_written(partition, self._write(marker, partition))

    def _write(self, marker: WritableTxnMarker, partition: TopicPartition) -> ErrorCode:
        code = self.errors.get(partition, ErrorCode.NONE)
        if code is ErrorCode.NONE:
            self.markers.setdefault(partition, []).append(
                (marker.producer_id, marker.producer_epoch, marker.transaction_result, marker.coordinator_epoch)
            )
        return code


class TransactionWorld:
    """`orders` has four partitions; brokers 1 and 2 lead two each. By default, the coordinator is on broker 3."""

    def __init__(self, settings: Mapping[str, str] | None = None) -> None:
        self.loop = VirtualTimeLoop()
        self.clock = LoopClock(self.loop, START_MS)
        self.settings = {"node.id": "3", **(settings or {})}
        self.partition = MemoryPartition(self.loop)
        self.leaders = Leaders()
        self.publisher = MetadataPublisher(self.image({0: 1, 1: 2, 2: 1, 3: 2}))
        self._producer_ids = itertools.count(4000)
        self.coordinator = self._new_coordinator(leader_epoch=0)

    @staticmethod
    def image(leaders: Mapping[int, int]) -> MetadataImage:
        """Metadata in which `leaders` maps the partitions of `orders` to brokers, with the levels of a new cluster."""
        image = cluster_of(2, partitions=[((1, 2), (1, 2), leader) for _, leader in sorted(leaders.items())])
        return replace(image, features={TRANSACTION_VERSION: 2})

    def _new_coordinator(self, leader_epoch: int) -> TransactionCoordinator:
        coordinator = TransactionCoordinator(
            BrokerConfig.from_properties(self.settings),
            clock=self.clock,
            loop=self.loop,
            slices=Slices(self.loop, now_ms=self.clock.monotonic_ms),
            partition_count_of=lambda topic: 1,
            next_producer_id=self._next_producer_id,
            publisher=self.publisher,
            send_markers=self.leaders.send,
            marker_writer=self.leaders,
        )
        coordinator.on_elected(self.partition, leader_epoch)
        self.loop.settle()
        return coordinator

    async def _next_producer_id(self) -> int:
        return next(self._producer_ids)

    def fail_over(self, leader_epoch: int) -> None:
        """Replace the coordinator by that of another broker, which loads the log."""
        self.coordinator.close()
        self.partition = MemoryPartition(self.loop, log=self.partition.log)
        self.coordinator = self._new_coordinator(leader_epoch)

    def store(self, transaction: Transaction, transactional_id: str = "payments") -> None:
        """Write the state of a transactional id to the log, and let another coordinator load it."""
        key, value = encode_record(TransactionRecord(transactional_id, transaction), V2)
        self.partition.log.put(build_batch([Record(0, START_MS, key, value)]))
        self.fail_over(leader_epoch=1)

    def close(self) -> None:
        self.coordinator.close()
        self.loop.settle()
        self.loop.close()

    def advance(self, duration_ms: int) -> None:
        self.loop.advance(duration_ms)

    # --- requests ----------------------------------------------------------------------------------------------

    def ask(self, coroutine: Coroutine[Any, Any, Any]) -> Asked:
        asked = Asked(self.loop.create_task(coroutine))
        self.loop.settle()
        return asked

    def submit(self, method, *arguments, **options) -> Asked:
        return self.ask(self.coordinator.reply_of(lambda reply: method(*arguments, reply, **options)))

    def init(
        self,
        transactional_id: str = "payments",
        *,
        expected: TransactionalProducer | None = None,
        timeout_ms: int = TIMEOUT_MS,
    ) -> Asked:
        producer_id, epoch = expected or (-1, -1)
        request = InitProducerIdRequest(
            transactional_id=transactional_id,
            transaction_timeout_ms=timeout_ms,
            producer_id=producer_id,
            producer_epoch=epoch,
        )
        return self.ask(self.coordinator.init_producer(request))

    def begin(self, partitions: Collection[int] = (0,), transactional_id: str = "payments") -> TransactionalProducer:
        """Initialize a producer and add partitions of `orders` to its transaction."""
        producer: TransactionalProducer = self.init(transactional_id).response
        self.add(producer, partitions, transactional_id).response  # noqa: B018
        return producer

    def add(
        self,
        producer: TransactionalProducer,
        partitions: Collection[int],
        transactional_id: str = "payments",
        *,
        may_wait: bool = True,
    ) -> Asked:
        added = [(TOPIC, index) for index in partitions]
        return self.submit(
            self.coordinator.add_partitions, transactional_id, producer, added, client_version=V1, may_wait=may_wait
        )

    def add_v2(self, producer: TransactionalProducer, partitions: Collection[int]) -> Asked:
        """The leader of the partitions adds them for a V2 client."""
        added = [(TOPIC, index) for index in partitions]
        return self.submit(self.coordinator.add_partitions, "payments", producer, added, client_version=V2)

    def end(
        self, producer: TransactionalProducer, transactional_id: str = "payments", *, committed: bool = True
    ) -> Asked:
        return self.submit(self.coordinator.end, transactional_id, producer, committed)

    def end_v2(
        self, producer: TransactionalProducer, transactional_id: str = "payments", *, committed: bool = True
    ) -> Asked:
        """EndTxn of a V2 client. The response is its producer for the next transaction."""
        return self.submit(self.coordinator.end_and_bump, transactional_id, producer, committed)

    def transaction(self, transactional_id: str = "payments") -> Transaction:
        transaction: Transaction = self.ask(self.coordinator.describe(transactional_id)).response.transaction
        return transaction

    def state(self, transactional_id: str = "payments") -> str:
        return self.transaction(transactional_id).state.name
