"""Clients with habits of real ones, which the careful clients of the other modules do not have."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FetchRequest, PartitionData
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from simulation.clients.client import REQUEST_TIMEOUT_S, ClientContext
from simulation.clients.connection import Disconnected
from simulation.clients.consumer import MAX_WAIT_MS, Consumer
from simulation.clients.copier import Copier
from simulation.clients.producer import BROKER_TIMEOUT_S
from simulation.invariants.history import Moment, Reset, Transaction

# Only leaders answer version 10. From version 11 on, followers do so too (KIP-392).
FETCH_VERSIONS = (10, 11, 11, 11)
NO_EPOCH = -1
LATEST = -1


class CarelessConsumer(Consumer):
    """Like aiokafka, it sends no leader epoch, and keeps fetching from a node until that returns an error.

    After OFFSET_OUT_OF_RANGE, it continues at the end of the partition (`auto.offset.reset=latest`)."""

    def __init__(self, name: str, context: ClientContext, partition: TopicPartition, *, pause_s: float) -> None:
        super().__init__(name, context, partition, pause_s=pause_s)
        self.version = self.rng.choice(FETCH_VERSIONS)
        self._bytes_max = 1 << 20
        self._reset_by: int | None = None

    async def fetch(self) -> str | None:
        return await (super().fetch() if self._reset_by is None else self._reset(self._reset_by))

    def _request(self, epoch: int) -> FetchRequest:
        request = super()._request(NO_EPOCH)
        request.max_wait_ms, request.isolation_level = MAX_WAIT_MS, 0
        request.topics[0].partitions[0].last_fetched_epoch = NO_EPOCH
        return request

    def _learn(self, answer: PartitionData, node_id: int, epoch: int, began: Moment) -> str | None:
        if answer.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._reset_by = node_id
            return ErrorCode.OFFSET_OUT_OF_RANGE.name
        try:
            return super()._learn(answer, node_id, NO_EPOCH, began)
        except KafkaError as error:
            return str(error)  # a corrupt batch that the node has not noticed yet

    async def _reset(self, reset_by: int) -> str | None:
        topic, index = self.partition
        self.forget_leader(self.partition)
        node_id, _ = await self.wait_for_leader(self.partition)
        asked = ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(partition_index=index, timestamp=LATEST)])
        connection = await self.connection_to_node(node_id)
        request = ListOffsetsRequest(replica_id=-1, topics=[asked])
        [answer] = (await connection.call(request, version=3, within_s=REQUEST_TIMEOUT_S)).topics[0].partitions
        if answer.error_code != ErrorCode.NONE:
            return ErrorCode(answer.error_code).name
        self.history.resets.append(
            Reset(self.name, reset_by, self.partition, self.position, answer.offset, self.history.moment())
        )
        self.position, self._reset_by = answer.offset, None
        return None


class BatchingCopier(Copier):
    """Like Java's producer, it sends the batches for all partitions of a leader in one request.

    It refreshes its metadata often, so it can know of a new leader before that node does."""

    async def _write_batches(self, transaction: Transaction, by_partition, *, is_interrupted: bool) -> None:
        waiting = {each: self._new_batch(transaction, each, numbers) for each, numbers in by_partition.items()}
        fatal: list[ErrorCode] = []

        async def attempt() -> str | None:
            await self.refresh([self.partitions[0][0]])
            by_leader: dict[int, list[TopicPartition]] = {}
            for partition in waiting:
                if leader := self.leader_of(partition):
                    by_leader.setdefault(leader[0], []).append(partition)
            await asyncio.gather(*(self._write_to_node(*each, waiting, fatal) for each in by_leader.items()))
            return f"{list(waiting)} took no records" if waiting and not fatal else None

        await self.retry(f"to write {transaction.label}", attempt)
        if fatal:
            self._fail("Produce", fatal[0])

    async def _write_to_node(self, node_id: int, partitions: Sequence[TopicPartition], waiting, fatal) -> None:
        """Removes the batches from `waiting` that need no further attempt."""
        topic = partitions[0][0]
        data = [PartitionProduceData(index=each[1], records=waiting[each][0]) for each in partitions]
        request = ProduceRequest(
            transactional_id=self.transactional_id,
            acks=-1,
            timeout_ms=int(BROKER_TIMEOUT_S * 1000),
            topic_data=[TopicProduceData(name=topic, topic_id=self.topic_ids[topic], partition_data=data)],
        )
        try:
            connection = await self.connection_to_node(node_id)
            response = await connection.call(request, version=self.version, within_s=REQUEST_TIMEOUT_S)
        except Disconnected:
            return
        for answer in response.responses[0].partition_responses:
            if self._learn(answer, waiting[topic, answer.index][1], fatal) is None:
                del waiting[topic, answer.index]
