"""Clients of a topic whose old records are only in the object store, and the rules for its copies."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from millstream.protocol import TopicPartition
from simulation.clients import Client, ClientContext, Consumer, IdempotentProducer, ReplicaMover
from simulation.invariants.history import History
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

TOPIC = "archived"
PRODUCER_PAUSE_S = 0.02
CONSUMER_PAUSE_S = 0.1
TIERED_SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "rsm.config.url": "simulated:",
    "remote.log.manager.task.interval.ms": "200",
    "log.retention.check.interval.ms": "300",
    "log.flush.offset.checkpoint.interval.ms": "1000",
}
CONFIGS = {
    "remote.storage.enable": "true",
    "internal.segment.bytes": "4000",
    "local.retention.bytes": "3000",
    "retention.ms": "-1",
}


def start_tiered_clients(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    rng = Random(rng.getrandbits(64))
    partitions: list[TopicPartition] = [(TOPIC, index) for index in range(rng.choice((1, 2)))]
    replicas = rng.choice((3, 2))

    def context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = [
        IdempotentProducer(f"p{number}", context(), partitions, pause_s=PRODUCER_PAUSE_S) for number in (1, 2)
    ]
    clients += [
        Consumer(f"c{number}", context(), rng.choice(partitions), pause_s=CONSUMER_PAUSE_S) for number in (1, 2)
    ]
    if replicas == 2:
        nodes = sorted(cluster.brokers)
        clients.append(ReplicaMover("mover", context(), partitions, node_ids=nodes, replication_factor=2))
    running = RunningClients(cluster, clients, TOPIC, partitions=len(partitions), replicas=replicas, configs=CONFIGS)
    running.start()
    return running
