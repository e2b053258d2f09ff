"""Careless clients on quiet and busy partitions, for seeds with failovers and for seeds with repairs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random

from simulation.clients import (
    BatchingCopier,
    CarelessConsumer,
    Client,
    ClientContext,
    Disconnected,
    IdempotentProducer,
    NonIdempotentProducer,
    ReplicaMover,
)
from simulation.invariants.history import History
from simulation.machines.cluster import SimulatedCluster
from simulation.workloads.workload import TOPIC, RunningClients

# The mean pauses of producers.
BUSY_PAUSE_S = 0.5
QUIET_PAUSES_S = (1.5, 3.0)
TRANSACTION_PAUSE_S = 0.05
UNTIMELY_WITHIN_S = 0.3
METADATA_AGE_S = 0.2
# A real consumer fetches again at once, and so meets the short states of a replica.
CONSUMER_PAUSE_S = 0.002
# Together about 300 KB for each partition, so that a second copy needs more than the margin of a disk.
LARGE_BATCHES = 10
LARGE_VALUE_BYTES = 15_000


class LargeProducer(NonIdempotentProducer):
    def new_values(self) -> tuple[bytes, ...]:
        return tuple(value.ljust(LARGE_VALUE_BYTES, b".") for value in super().new_values())


class UntimelyProducer(NonIdempotentProducer):
    """Writes only just after a link is cut or a node begins to follow. At other times, it would meet few races."""

    def __init__(self, context: ClientContext, partitions, cluster: SimulatedCluster) -> None:
        super().__init__("untimely", context, partitions, pause_s=0.01)
        self._cluster = cluster

    async def run(self) -> None:
        cluster, before = self._cluster, set()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_refreshing())
            while not self.is_stopping:
                now = {link for link in cluster.links if cluster.world.network.is_cut(*link)}
                now |= {
                    broker.process for broker in cluster.running if any(each.following for each in broker.table or ())
                }
                if now - before:
                    for partition in self.partitions:
                        tasks.create_task(self._send_soon(partition))
                before = now
                await self.pause(self.pause_s)
        self.close()

    async def _keep_refreshing(self) -> None:
        """A search for the leader would take longer than the race lasts."""
        while not self.is_stopping:
            with suppress(Disconnected):
                await self.refresh([self.partitions[0][0]])
            await self.pause(METADATA_AGE_S)

    async def _send_soon(self, partition) -> None:
        await self.pause(self.rng.uniform(0, UNTIMELY_WITHIN_S))
        await self.wait_for_leader(partition)
        await self.send_once(partition)


class CarelessWorkload:
    """The clients of several topics."""

    def __init__(self, cluster: SimulatedCluster, history: History, rng: Random) -> None:
        self._cluster = cluster
        self._history = history
        self._rng = Random(rng.getrandbits(64))
        self._topics: list[RunningClients] = []

    def add_quiet_topic(self) -> None:
        """Its producer does not retry, so a new leader does not receive the former leader's uncommitted records."""
        partitions = [("quiet", index) for index in range(self._rng.choice((12, 24)))]
        producer = UntimelyProducer(self._context(), partitions, self._cluster)
        self._start([producer, *self._consumers(partitions[:2])], partitions, replicas=3)

    def add_transactional_topic(self) -> None:
        """Its leaders keep moving."""
        partitions, replicas = [("copies", index) for index in range(4)], self._rng.choice((2, 3))
        copiers = [
            BatchingCopier(
                name, self._context(), partitions, application=name, pause_s=TRANSACTION_PAUSE_S, restart_s=1
            )
            for name in ("app-a", "app-b")
        ]
        node_ids = sorted(self._cluster.brokers)
        mover = ReplicaMover(
            "mover", self._context(), partitions, node_ids=node_ids, replication_factor=replicas, pause_s=0.1
        )
        self._start([*copiers, mover, *self._consumers(partitions[:2])], partitions, replicas=replicas)

    def add_large_topic(self) -> None:
        partitions = [(TOPIC, index) for index in range(2)]
        producers = [LargeProducer("large", self._context(), partitions, pause_s=0.1, batches_max=LARGE_BATCHES)] + [
            IdempotentProducer(
                f"p{each[1]}", self._context(), [each], pause_s=self._rng.choice((BUSY_PAUSE_S, *QUIET_PAUSES_S))
            )
            for each in partitions
        ]
        self._start([*producers, *self._consumers(partitions)], partitions, replicas=self._rng.choice((2, 3)))

    def add_unreplicated_topic(self) -> None:
        """Each node has the only replica of a partition, which matters when it decides whether to exit."""
        partitions = [("single", index) for index in range(len(self._cluster.brokers))]
        self._start([IdempotentProducer("once", self._context(), partitions, batches_max=1)], partitions, replicas=1)

    def stop(self) -> None:
        for topic in self._topics:
            topic.stop()

    @property
    def are_done(self) -> bool:
        return sum(topic.are_done for topic in self._topics) == len(self._topics)  # each can raise an error

    def _consumers(self, partitions) -> list[Client]:
        return [CarelessConsumer("careless", self._context(), each, pause_s=CONSUMER_PAUSE_S) for each in partitions]

    def _context(self) -> ClientContext:
        return ClientContext(self._cluster.bootstrap, self._history, Random(self._rng.getrandbits(64)))

    def _start(self, clients: list[Client], partitions, *, replicas: int) -> None:
        topic = partitions[0][0]
        self._topics.append(
            RunningClients(self._cluster, clients, topic, partitions=len(partitions), replicas=replicas)
        )
        self._topics[-1].start(f"{topic}-client")


def start_quiet_clients(cluster: SimulatedCluster, history: History, rng: Random) -> CarelessWorkload:
    workload = CarelessWorkload(cluster, history, rng)
    workload.add_quiet_topic()
    return workload


def start_busy_clients(cluster: SimulatedCluster, history: History, rng: Random) -> CarelessWorkload:
    workload = CarelessWorkload(cluster, history, rng)
    workload.add_transactional_topic()
    return workload


def start_repair_clients(cluster: SimulatedCluster, history: History, rng: Random) -> CarelessWorkload:
    workload = CarelessWorkload(cluster, history, rng)
    workload.add_large_topic()
    if rng.random() < 0.6:
        workload.add_unreplicated_topic()
    return workload
