"""Producers that keep their own list of acknowledged records, which may be large, or written with acks=1."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients.client import Client, ClientContext
from simulation.clients.connection import Disconnected

# The default of request.timeout.ms.
TIMEOUT_S = 30


class BurstProducer(Client):
    """Sends one record to each of `partitions`. `acknowledged` has the partition, offset and key of each."""

    def __init__(
        self, name: str, context: ClientContext, partitions: Sequence[TopicPartition], *, acks: int, value_bytes: int
    ) -> None:
        super().__init__(name, context)
        self.acks = acks
        self.acknowledged: list[tuple[TopicPartition, int, bytes]] = []
        self._partitions = partitions
        self._value = b"v" * value_bytes

    async def run(self) -> None:
        for number, partition in enumerate(self._partitions):
            await self.retry("to write", partial(self._write, partition, f"{self.name}/{number}".encode()))
        self.close()

    async def _write(self, partition: TopicPartition, key: bytes) -> str | None:
        leader, _ = await self.wait_for_leader(partition)
        batch = build_batch([Record(0, -1, key, self._value, [])])
        data = TopicProduceData(
            name=partition[0], partition_data=[PartitionProduceData(index=partition[1], records=batch)]
        )
        request = ProduceRequest(acks=self.acks, timeout_ms=TIMEOUT_S * 1000, topic_data=[data])
        try:
            connection = await self.connection_to_node(leader)
            response = await connection.call(request, version=9, within_s=TIMEOUT_S)
        except Disconnected:
            self.forget_leader(partition)
            raise
        result = response.responses[0].partition_responses[0]
        if result.error_code:
            self.forget_leader(partition)
            return ErrorCode(result.error_code).name
        self.acknowledged.append((partition, result.base_offset, key))
        return None


class SteadyProducer(BurstProducer):
    """Sends small records with acks=1 until it is stopped."""

    def __init__(self, name: str, context: ClientContext, partition: TopicPartition, *, pause_s: float) -> None:
        super().__init__(name, context, [partition], acks=1, value_bytes=100)
        self._pause_s = pause_s

    async def run(self) -> None:
        while not self.is_stopping:
            key = f"{self.name}/{len(self.acknowledged)}".encode()
            await self.retry("to write", partial(self._write, self._partitions[0], key))
            await self.pause(self.rng.expovariate(1 / self._pause_s))
        self.close()
