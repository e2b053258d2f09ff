"""The clients of one cluster scenario.

clients = start_clients(cluster, history, rng)
...; clients.stop(); world.run_until(lambda: clients.are_done, within_s=150)
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from random import Random
from typing import TYPE_CHECKING

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from simulation.clients import (
    Client,
    ClientContext,
    Consumer,
    IdempotentProducer,
    NonIdempotentProducer,
    OffsetCommitter,
    OffsetReader,
    RecreatedTopicProducer,
    ReplicaMover,
    ReplicaRemover,
    TopicClient,
    TopicRecreator,
    admin_create_topic,
)
from simulation.invariants.history import History

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

TOPIC = "orders"
GROUP = "billing"
RECREATED_TOPIC = "again"
CHURNED_TOPICS = ("passing-a", "passing-b")
MACHINES = 2
KILLED_PRODUCER_MACHINE = "client-0"
# The mean pause between two bursts. A few hundred records are enough, and keep seeds short.
PRODUCER_PAUSE_S = 0.2
CONSUMER_PAUSE_S = 0.15
OFFSETS_PAUSE_S = 0.3
# The probability that a seed has these clients.
RECREATION_SHARE = 0.2
REPLICA_REMOVAL_SHARE = 0.2
RECREATION_PAUSE_S = 0.3
RECREATED_TOPIC_PRODUCERS = 2
RECREATED_TOPIC_PRODUCER_PAUSE_S = 0.05


class RunningClients:
    """Runs clients on some machines. The topic is created first. `are_done` raises the error of a failed client."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        clients: Sequence[Client],
        topic: str,
        *,
        partitions: int,
        replicas: int,
        configs: Mapping[str, str] | None = None,
    ) -> None:
        self._cluster = cluster
        self._clients = clients
        self._topic = topic
        self._partitions = partitions
        self._replicas = replicas
        self._configs = configs
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, machine_prefix: str = "client") -> None:
        processes = [
            self._cluster.world.machine(f"{machine_prefix}-{number}").start_process()
            for number in range(1, MACHINES + 1)
        ]
        for number, client in enumerate(self._clients):
            self._tasks.append(processes[number % MACHINES].spawn(self.run(client), name=client.name))

    async def run(self, client: Client) -> None:
        await client.retry(f"to create {self._topic}", lambda: self._create_topic(client))
        await client.run()

    async def _create_topic(self, client: Client) -> str | None:
        error = await admin_create_topic(
            client.any_address(), self._topic, self._partitions, self._replicas, self._configs
        )
        return None if error in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS) else error.name

    def stop(self) -> None:
        for client in self._clients:
            client.stop()

    @property
    def are_done(self) -> bool:
        for task in self._tasks:
            if task.done():
                task.result()
        return all(task.done() for task in self._tasks)


class Workload:
    """Producers, consumers, groups and operators."""

    def __init__(self, cluster: SimulatedCluster, history: History, rng: Random) -> None:
        self._cluster = cluster
        self._history = history
        self._rng = Random(rng.getrandbits(64))
        # With a replication factor of 2, replicas can move to another broker.
        self.replication_factor = min(self._rng.choice((3, 3, 2)), len(cluster.brokers))
        self.partitions: list[TopicPartition] = [(TOPIC, index) for index in range(self._rng.choice((1, 1, 2, 3)))]
        self.clients = self._clients()
        # A producer that is killed at a random time.
        self._killed_producer = IdempotentProducer(
            "killed", self._new_context(), self.partitions, pause_s=PRODUCER_PAUSE_S
        )
        self._kill_after_s = self._rng.uniform(0.2, 5) if self._rng.random() < 0.4 else None
        # These use the random numbers last, so that seeds without them did not change when they were added.
        self.clients += self._recreators()

    def _clients(self) -> list[Client]:
        rng, partitions = self._rng, self.partitions
        clients: list[Client] = [
            IdempotentProducer(f"p{number}", self._new_context(), partitions, pause_s=PRODUCER_PAUSE_S)
            for number in range(1, rng.choice((1, 2)) + 1)
        ]
        if rng.random() < 0.6:
            clients.append(NonIdempotentProducer("no-retry", self._new_context(), partitions, pause_s=PRODUCER_PAUSE_S))
        for number in range(1, rng.choice((1, 2)) + 1):
            partition = rng.choice(partitions)
            clients.append(Consumer(f"c{number}", self._new_context(), partition, pause_s=CONSUMER_PAUSE_S))
        for group_client in (OffsetCommitter, OffsetReader):
            clients.append(
                group_client(group_client.__name__, self._new_context(), GROUP, partitions[0], pause_s=OFFSETS_PAUSE_S)
            )
        return clients + self._operators()

    def _operators(self) -> list[Client]:
        rng, operators = self._rng, list[Client]()
        if rng.random() < 0.4:
            operators.append(
                TopicClient("operator", self._new_context(), CHURNED_TOPICS, replication_factor=self.replication_factor)
            )
        if self.replication_factor == 2 or rng.random() < 0.6:
            operators.append(
                ReplicaMover(
                    "mover",
                    self._new_context(),
                    self.partitions,
                    node_ids=sorted(self._cluster.brokers),
                    replication_factor=self.replication_factor,
                )
            )
        return operators

    def _recreators(self) -> list[Client]:
        rng, recreators = self._rng, list[Client]()
        if rng.random() < RECREATION_SHARE:
            recreators.append(
                TopicRecreator(
                    "recreator",
                    self._new_context(),
                    RECREATED_TOPIC,
                    replication_factor=self.replication_factor,
                    pause_s=RECREATION_PAUSE_S,
                )
            )
            for number in range(1, RECREATED_TOPIC_PRODUCERS + 1):
                recreators.append(
                    RecreatedTopicProducer(
                        f"again-{number}",
                        self._new_context(),
                        RECREATED_TOPIC,
                        pause_s=RECREATED_TOPIC_PRODUCER_PAUSE_S,
                    )
                )
        if rng.random() < REPLICA_REMOVAL_SHARE:
            recreators.append(
                ReplicaRemover(
                    "remover",
                    self._new_context(),
                    self.partitions,
                    node_ids=sorted(self._cluster.brokers),
                    pause_s=RECREATION_PAUSE_S,
                )
            )
        return recreators

    def _new_context(self) -> ClientContext:
        return ClientContext(self._cluster.bootstrap, self._history, Random(self._rng.getrandbits(64)))

    # --- running ---

    def start(self) -> None:
        self._running = RunningClients(
            self._cluster, self.clients, TOPIC, partitions=len(self.partitions), replicas=self.replication_factor
        )
        self._running.start()
        if self._kill_after_s is not None:
            world = self._cluster.world
            world.machine(KILLED_PRODUCER_MACHINE).start_process().spawn(
                self._running.run(self._killed_producer), name="killed"
            )
            world.after(self._kill_after_s, self._kill_producer)

    def _kill_producer(self) -> None:
        machine = self._cluster.world.machine(KILLED_PRODUCER_MACHINE)
        if machine.process is not None and not machine.process.is_dead:
            machine.kill()

    def stop(self) -> None:
        self._kill_producer()
        self._running.stop()

    @property
    def are_done(self) -> bool:
        return self._running.are_done


def start_clients(cluster: SimulatedCluster, history: History, rng: Random) -> Workload:
    workload = Workload(cluster, history, rng)
    workload.start()
    return workload
