"""Producers without idempotence that retry. They keep their own list of records, which may be large, or use acks=1."""

from __future__ import annotations

import asyncio
import itertools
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
    """Sends one record to each of `partitions`. `acknowledged` has the partition, offset and key of each.

    `may_repeat` has the keys that a retry may store twice: too few replicas remained, or `expects_outages` was set."""

    def __init__(
        self, name: str, context: ClientContext, partitions: Sequence[TopicPartition], *, acks: int, value_bytes: int
    ) -> None:
        super().__init__(name, context)
        self.acks = acks
        self.acknowledged: list[tuple[TopicPartition, int, bytes]] = []
        self.may_repeat: set[bytes] = set()
        self.expects_outages = False
        self._partitions = partitions
        self._value = b"v" * value_bytes
        # Behind a produce request, a request for metadata could time out, and end their connection.
        self._leader_connections = Client(name, context)

    def close(self) -> None:
        super().close()
        self._leader_connections.close()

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
            connection = await self._leader_connections.connection_to(self._addresses[leader])
            response = await connection.call(request, version=9, within_s=TIMEOUT_S)
        except Disconnected:
            self.forget_leader(partition)
            raise
        finally:
            if self.expects_outages:
                self.may_repeat.add(key)
        result = response.responses[0].partition_responses[0]
        if result.error_code == ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND:
            self.may_repeat.add(key)
        if result.error_code:
            self.forget_leader(partition)
            return ErrorCode(result.error_code).name
        self.acknowledged.append((partition, result.base_offset, key))
        return None


class SteadyProducer(BurstProducer):
    """Sends small records until it is stopped. Its partitions share the connections, so their requests overlap."""

    def __init__(
        self, name: str, context: ClientContext, partitions: Sequence[TopicPartition], *, acks: int, pause_s: float
    ) -> None:
        super().__init__(name, context, partitions, acks=acks, value_bytes=100)
        self._pause_s = pause_s
        self._numbers = itertools.count()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for partition in self._partitions:
                tasks.create_task(self._run_partition(partition), name=f"{self.name}-{partition[1]}")
        self.close()

    async def _run_partition(self, partition: TopicPartition) -> None:
        while not self.is_stopping:
            key = f"{self.name}/{next(self._numbers)}".encode()
            await self.retry("to write", partial(self._write, partition, key))
            await self.pause(self.rng.expovariate(1 / self._pause_s))
