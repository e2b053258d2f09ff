"""A producer with a quota. While a node throttles it, it sends nothing to that node, as Kafka's clients do."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    EntityData,
    OpData,
)
from millstream.protocol.records import Record, build_batch
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Disconnected, NeverSent
from simulation.clients.producer import TIMESTAMP_MS
from simulation.invariants.history import LimitedWrite, Outcome

PADDING = b"." * 500
PAUSE_S = 0.05


class LimitedProducer(Client):
    """Sets its own quota of `rate` bytes per second first."""

    def __init__(self, name: str, context: ClientContext, partitions: Sequence[TopicPartition], *, rate: float) -> None:
        super().__init__(name, context)
        self._partitions = list(partitions)
        self._rate = rate
        self._throttled_until_s: dict[int, float] = {}

    async def run(self) -> None:
        await self.retry("to set a quota", self._set_quota)
        number = 0
        while not self.is_stopping:
            partition = self.rng.choice(self._partitions)
            leader, _ = await self.wait_for_leader(partition)
            if self._throttled_until_s.get(leader, 0.0) <= asyncio.get_running_loop().time():
                await self._write(leader, partition, f"{self.name} {number} ".encode() + PADDING)
                number += 1
            await self.pause(self.rng.expovariate(1 / PAUSE_S))
        self.close()

    async def _set_quota(self) -> str | None:
        quota = AlterClientQuotasRequestEntryData(
            entity=[EntityData(entity_type="client-id", entity_name=self.name)],
            ops=[OpData(key="producer_byte_rate", value=self._rate)],
        )
        connection = await self.connection_to(self.any_address())
        request = AlterClientQuotasRequest(entries=[quota])
        response = await connection.call(request, version=1, within_s=REQUEST_TIMEOUT_S)
        code = ErrorCode(response.entries[0].error_code)
        return None if code is ErrorCode.NONE else code.name

    async def _write(self, leader: int, partition: TopicPartition, value: bytes) -> None:
        data = PartitionProduceData(index=partition[1], records=build_batch([Record(0, TIMESTAMP_MS, None, value, [])]))
        topic = TopicProduceData(name=partition[0], partition_data=[data])
        request = ProduceRequest(transactional_id=None, acks=-1, timeout_ms=2000, topic_data=[topic])
        send = self.history.begin_send(self.name, partition, (value,), is_idempotent=False)
        outcome = Outcome.UNKNOWN
        try:
            connection = await self.connection_to_node(leader)
            response = await connection.call(request, version=9, within_s=REQUEST_TIMEOUT_S)
        except NeverSent:
            self.history.end_send(send, Outcome.FAILED)
            self.forget_leader(partition)
            return
        except Disconnected:
            self.forget_leader(partition)
        else:
            until_s = asyncio.get_running_loop().time() + response.throttle_time_ms / 1000
            self._throttled_until_s[leader] = until_s
            if response.responses[0].partition_responses[0].error_code == ErrorCode.NONE:
                outcome = Outcome.ACKNOWLEDGED
            else:
                self.forget_leader(partition)
        self.history.end_send(send, outcome)
        assert send.ended is not None
        is_answered = outcome is Outcome.ACKNOWLEDGED
        self.history.limited_writes.append(
            LimitedWrite(leader, self.name, len(value), send.began.at_s, send.ended.at_s, is_answered)
        )
