"""Clients of a scenario with an operator. They do little, because outages are long."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from simulation.clients import (
    Client,
    ClientContext,
    Consumer,
    IdempotentProducer,
    OffsetCommitter,
    ReplicaMover,
    TopicClient,
)
from simulation.invariants.history import History
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

TOPIC = "orders"
GROUP = "billing"
CHURNED_TOPICS = ("passing",)
PAUSE_S = 1.0
# The probability that a seed has these.
TOPIC_CHANGES_SHARE = 0.3
REPLICA_MOVES_SHARE = 0.3


def start_patient_clients(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    rng = Random(rng.getrandbits(64))
    partitions = [(TOPIC, index) for index in range(rng.choice((1, 2)))]
    replicas = rng.choice((3, 3, 2))

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = [
        IdempotentProducer("p", new_context(), partitions, pause_s=PAUSE_S),
        *(Consumer(f"c{index}", new_context(), (topic, index), pause_s=PAUSE_S) for topic, index in partitions),
        OffsetCommitter("committer", new_context(), GROUP, partitions[0], pause_s=PAUSE_S),
    ]
    if rng.random() < TOPIC_CHANGES_SHARE:
        clients.append(TopicClient("topics", new_context(), CHURNED_TOPICS, pause_s=PAUSE_S))
    if rng.random() < REPLICA_MOVES_SHARE:
        node_ids = sorted(cluster.brokers)
        clients.append(
            ReplicaMover(
                "mover", new_context(), partitions, node_ids=node_ids, replication_factor=replicas, pause_s=3 * PAUSE_S
            )
        )
    running = RunningClients(cluster, clients, TOPIC, partitions=len(partitions), replicas=replicas)
    running.start()
    return running
