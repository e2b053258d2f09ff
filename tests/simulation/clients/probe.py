"""A client that finds out which partitions one node accepts writes for. It ignores metadata."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients.client import Client, ClientContext
from simulation.clients.connection import Address, Disconnected

# For each topic, its replication factor and `min.insync.replicas`. Each one can do without any one follower.
PROBED_TOPICS = {"three-replicas": (3, 2), "two-replicas": (2, 1), "one-replica": (1, 1)}
PROBED_PARTITIONS = 3
PAUSE_S = 0.5
BROKER_TIMEOUT_MS = 1000
ANSWER_TIMEOUT_S = 1.5


@dataclass(frozen=True, slots=True)
class Acknowledgement:
    node_id: int
    partition: TopicPartition
    acks: int
    sent_s: float


class Probe(Client):
    """Writes to all probed partitions, again and again, and adds its successes to `acknowledgements`."""

    def __init__(
        self,
        context: ClientContext,
        node: tuple[int, Address],
        acks: int,
        now_s: Callable[[], float],
        acknowledgements: list[Acknowledgement],
    ) -> None:
        self._node_id, self._address = node
        super().__init__(f"probe-{self._node_id}", context)
        self._now_s = now_s
        self._acknowledgements = acknowledgements
        batch = build_batch([Record(0, -1, None, b"probe", [])])
        data = [PartitionProduceData(index=index, records=batch) for index in range(PROBED_PARTITIONS)]
        topics = [TopicProduceData(name=name, partition_data=data) for name in PROBED_TOPICS]
        self._request = ProduceRequest(acks=acks, timeout_ms=BROKER_TIMEOUT_MS, topic_data=topics)

    async def run(self) -> None:
        while not self.is_stopping:
            with contextlib.suppress(Disconnected):
                await self._write()
            await self.pause(PAUSE_S)
        self.close()

    async def _write(self) -> None:
        connection = await self.connection_to(self._address)
        sent_s = self._now_s()
        response = await connection.call(self._request, version=9, within_s=ANSWER_TIMEOUT_S)
        self._acknowledgements += [
            Acknowledgement(self._node_id, (topic.name, partition.index), self._request.acks, sent_s)
            for topic in response.responses
            for partition in topic.partition_responses
            if partition.error_code == ErrorCode.NONE
        ]
