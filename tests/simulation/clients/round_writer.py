"""A producer with acks=all that writes one record to each of its partitions in turn."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from millstream.protocol import TopicPartition
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients.client import Client, ClientContext
from simulation.clients.connection import Disconnected

PAUSE_S = 1.0
# As in real clients.
TIMEOUT_S = 30


class Written(NamedTuple):
    partition: TopicPartition
    offset: int
    key: bytes
    answered_s: float


class RoundWriter(Client):
    """It has one request in flight, so a partition that waits holds up all others, as in a busy real producer."""

    def __init__(
        self,
        context: ClientContext,
        partitions: Sequence[TopicPartition],
        written: list[Written],
        now_s: Callable[[], float],
    ) -> None:
        super().__init__("round-writer", context)
        self._partitions = partitions
        self._written = written
        self._now_s = now_s

    async def run(self) -> None:
        while not self.is_stopping:
            for partition in self._partitions:
                with suppress(Disconnected):
                    if await self._write(partition):
                        continue
                self.forget_leader(partition)
            await self.pause(PAUSE_S)
        self.close()

    async def _write(self, partition: TopicPartition) -> bool:
        if self.leader_of(partition) is None:
            await self.refresh([partition[0]])
        if (leader := self.leader_of(partition)) is None:
            return False
        key, connection = self.rng.randbytes(8), await self.connection_to_node(leader[0])
        response = await connection.call(produce_request(partition, key), version=9, within_s=TIMEOUT_S + 1)
        [result] = response.responses[0].partition_responses
        if not result.error_code:
            self._written.append(Written(partition, result.base_offset, key, self._now_s()))
        return not result.error_code


def produce_request(partition: TopicPartition, key: bytes, *, acks: int = -1) -> ProduceRequest:
    """The first record of its batch has the `key`. The second gives compaction something to remove."""
    batch = build_batch([Record(0, -1, key, b"value", []), Record(1, -1, b"same", b"value", [])])
    data = TopicProduceData(name=partition[0], partition_data=[PartitionProduceData(index=partition[1], records=batch)])
    return ProduceRequest(acks=acks, timeout_ms=1000 * TIMEOUT_S, topic_data=[data])
