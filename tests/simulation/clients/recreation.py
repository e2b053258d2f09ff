"""Clients that delete and recreate a topic, or remove and add replicas, under load."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

from millstream.protocol import TopicPartition
from simulation.clients.admin import create_request, delete_request, reassignment_request
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Connection, Disconnected
from simulation.clients.consumer import Consumer
from simulation.clients.producer import NonIdempotentProducer
from simulation.invariants.history import partition_with_topic_id

# CreateTopics requests that are sent directly after the deletion. Some arrive before it and are rejected.
CREATIONS_MAX = 4
CREATION_PAUSE_S_MAX = 0.002
# The maximum number of batches in flight of one producer.
IN_FLIGHT_MAX = 20


class TopicRecreator(Client):
    """Deletes a topic and creates it again immediately, so that brokers apply both changes together."""

    def __init__(
        self, name: str, context: ClientContext, topic: str, *, replication_factor: int, pause_s: float
    ) -> None:
        super().__init__(name, context)
        self._context = context
        self._reads = 0
        self.topic = topic
        self.replication_factor = replication_factor
        self.pause_s = pause_s

    async def run(self) -> None:
        while not self.is_stopping:
            # After a failed attempt, the next one creates the topic.
            with contextlib.suppress(Disconnected):
                await self._read()
                await self._create_again()
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        self.close()

    async def _read(self) -> None:
        """Read and record the records of the topic, because they cannot be checked after its deletion."""
        self._reads += 1
        reader = Consumer(f"{self.name}-{self._reads}", self._context, (self.topic, 0))
        reader.version = 13
        try:
            await reader.refresh([self.topic])
            if reader.leader_of(reader.partition) is None:
                return
            reader.recorded_partition = partition_with_topic_id(reader.partition, reader.topic_ids[self.topic])
            end = self.history.acknowledged_end(reader.recorded_partition)
            while reader.position < end:
                before = reader.position
                if await reader.fetch() is not None or reader.position == before:
                    return
        finally:
            reader.close()

    async def _create_again(self) -> None:
        """Use two connections, because a broker handles the requests of one connection one after the other."""
        deleting = await self.connection_to(self.any_address())
        creating = await Connection.open(self.any_address(), self.name, self.history.new_connection())
        under_way = [deleting.send(delete_request(self.topic), version=6)]
        try:
            for _ in range(self.rng.randint(1, CREATIONS_MAX)):
                under_way.append(creating.send(create_request(self.topic, 1, self.replication_factor), version=7))
                await asyncio.sleep(self.rng.uniform(0, CREATION_PAUSE_S_MAX))
            for pending in under_way:
                await pending.answer(within_s=REQUEST_TIMEOUT_S)
        finally:
            creating.close()


class RecreatedTopicProducer(NonIdempotentProducer):
    """Writes to the current topic with this name by its topic id, so that the history contains the id."""

    def __init__(self, name: str, context: ClientContext, topic: str, *, pause_s: float) -> None:
        super().__init__(name, context, [(topic, 0)], pause_s=pause_s)
        self.version = 13

    async def run_partition(self, partition: TopicPartition) -> None:
        """Do not wait for responses, so that the leader has unwritten records at any time."""
        in_flight = asyncio.Semaphore(IN_FLIGHT_MAX)
        async with asyncio.TaskGroup() as sends:
            while not self.is_stopping:
                with contextlib.suppress(Disconnected):
                    if self.leader_of(partition) is None:
                        await self.refresh([partition[0]])
                if self.leader_of(partition) is not None:
                    await in_flight.acquire()
                    sends.create_task(self.send_once(partition)).add_done_callback(lambda _: in_flight.release())
                await self.pause(self.rng.expovariate(1 / self.pause_s))

    def recorded_partition(self, partition: TopicPartition) -> TopicPartition:
        return partition_with_topic_id(partition, self.topic_ids[partition[0]])


class ReplicaRemover(Client):
    """Removes a replica of a partition and adds it again immediately."""

    def __init__(
        self,
        name: str,
        context: ClientContext,
        partitions: Sequence[TopicPartition],
        *,
        node_ids: Sequence[int],
        pause_s: float,
    ) -> None:
        super().__init__(name, context)
        self.partitions = list(partitions)
        self.node_ids = list(node_ids)
        self.pause_s = pause_s

    async def run(self) -> None:
        while not self.is_stopping:
            with contextlib.suppress(Disconnected):
                await self._move_away_and_back(await self.connection_to(self.any_address()))
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        self.close()

    async def _move_away_and_back(self, connection: Connection) -> None:
        partition = self.rng.choice(self.partitions)
        replicas = self.rng.sample(self.node_ids, len(self.node_ids))
        requests = [
            reassignment_request(partition, replicas[:-1]),
            reassignment_request(partition, replicas),
        ]
        for pending in [connection.send(request, version=1) for request in requests]:
            await pending.answer(within_s=REQUEST_TIMEOUT_S)
