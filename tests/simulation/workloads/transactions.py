"""Clients of a scenario with transactions: copiers that fence each other, and consumers of committed records."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from millstream.broker.transactions import transaction
from simulation.clients import (
    Client,
    ClientContext,
    Consumer,
    Copier,
    IdempotentProducer,
    Operator,
    ReplicaMover,
    change_transaction_version,
    compact_logs_of,
)
from simulation.invariants.history import History
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster
    from simulation.machines.world import World

TOPIC = "copies"
APPLICATIONS = ("app-a", "app-b", "app-c")
# The mean pauses: between two transactions, before a failed copier is started again, and between two fetches.
TRANSACTION_PAUSE_S = 0.1
RESTART_PAUSE_S = 1.0
CONSUMER_PAUSE_S = 0.15
PRODUCER_PAUSE_S = 0.3
COMPACTION_PAUSE_S = 0.5
VERSION_CHANGE_PAUSE_S = 0.5
# The probability that a seed has these.
COMPACTION_SHARE = 0.25
VERSION_CHANGE_SHARE = 0.3
FEW_EPOCHS_SHARE = 0.3
# Markers expire while brokers are down, unless the others keep them.
COMPACTED = {"cleanup.policy": "compact", "delete.retention.ms": "500"}


def start_transactional_clients(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    rng = Random(rng.getrandbits(64))
    partitions = [(TOPIC, index) for index in range(rng.choice((1, 2, 3)))]
    replicas = min(rng.choice((3, 3, 2)), len(cluster.brokers))

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = []
    for application in APPLICATIONS[: rng.choice((1, 2, 3))]:
        # A second copier is a zombie, or fences the first one and makes it a zombie.
        clients += [
            Copier(
                f"{application}-{number}",
                new_context(),
                partitions,
                application=application,
                pause_s=TRANSACTION_PAUSE_S,
                restart_s=RESTART_PAUSE_S,
            )
            for number in range(1, rng.choice((1, 1, 2)) + 1)
        ]
    clients += [
        Consumer(f"reader-{index}", new_context(), (topic, index), pause_s=CONSUMER_PAUSE_S, only_committed=True)
        for topic, index in partitions
    ]
    if rng.random() < 0.5:
        clients.append(IdempotentProducer("plain", new_context(), partitions, pause_s=PRODUCER_PAUSE_S))
    if replicas == 2 or rng.random() < 0.3:
        node_ids = sorted(cluster.brokers)
        clients.append(ReplicaMover("mover", new_context(), partitions, node_ids=node_ids, replication_factor=replicas))
    is_compacted = rng.random() < COMPACTION_SHARE
    if is_compacted:
        clients.append(Operator("cleaner", new_context(), compact_logs_of(cluster), pause_s=COMPACTION_PAUSE_S))
    if rng.random() < VERSION_CHANGE_SHARE:
        clients.append(Operator("upgrader", new_context(), change_transaction_version, pause_s=VERSION_CHANGE_PAUSE_S))
    if rng.random() < FEW_EPOCHS_SHARE:
        use_few_epochs(cluster.world, rng.choice((2, 4, 8)))
    running = RunningClients(
        cluster,
        clients,
        TOPIC,
        partitions=len(partitions),
        replicas=replicas,
        configs=COMPACTED if is_compacted else None,
    )
    running.start()
    return running


def use_few_epochs(world: World, epoch_max: int) -> None:
    """Until the world is closed, the epochs of a producer id are used up after a few transactions."""
    before = transaction.PRODUCER_EPOCH_MAX
    transaction.PRODUCER_EPOCH_MAX = epoch_max
    world.closing.append(lambda: setattr(transaction, "PRODUCER_EPOCH_MAX", before))
