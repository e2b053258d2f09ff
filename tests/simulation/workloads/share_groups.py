"""Clients of a scenario with a share group (KIP-932), whose members read one partition."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from simulation.clients import (
    Client,
    ClientContext,
    DeadLetterReader,
    IdempotentProducer,
    JobProducer,
    Redriver,
    ShareMember,
    Worker,
)
from simulation.clients.job_queue import QUEUE
from simulation.invariants.history import History
from simulation.invariants.share_groups import LOCK_S
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

SHARE_SETTINGS = {
    "group.share.record.lock.duration.ms": str(round(LOCK_S * 1000)),
    # Records are released often, and none may be given up.
    "group.share.delivery.count.limit": "10000",
    "group.share.assignment.interval.ms": "0",
    "share.coordinator.state.topic.num.partitions": "2",
    "share.coordinator.snapshot.update.records.per.snapshot": "5",
    "share.coordinator.state.topic.prune.interval.ms": "1000",
}
TOPIC = "jobs"
GROUP = "workers"
MEMBERS = 3
PRODUCER_PAUSE_S = 0.2
MEMBER_PAUSE_S = 0.1


def start_workers(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    """A queue with delayed jobs and dead letters, which go back."""
    rng = Random(rng.getrandbits(64))

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = [
        JobProducer("producer", new_context(), [(TOPIC, 0)], pause_s=PRODUCER_PAUSE_S),
        DeadLetterReader("reader", new_context(), (QUEUE, 0)),
        Redriver("redriver", new_context(), GROUP),
        *(
            Worker(f"worker-{number}", new_context(), GROUP, (TOPIC, 0), pause_s=MEMBER_PAUSE_S)
            for number in range(MEMBERS)
        ),
    ]
    running = RunningClients(cluster, clients, TOPIC, partitions=1, replicas=len(cluster.brokers))
    running.start()
    return running


def start_share_members(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    rng = Random(rng.getrandbits(64))

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = [
        IdempotentProducer("producer", new_context(), [(TOPIC, 0)], pause_s=PRODUCER_PAUSE_S),
        *(
            ShareMember(f"member-{number}", new_context(), GROUP, (TOPIC, 0), pause_s=MEMBER_PAUSE_S)
            for number in range(MEMBERS)
        ),
    ]
    running = RunningClients(cluster, clients, TOPIC, partitions=1, replicas=len(cluster.brokers))
    running.start()
    return running
