"""Clients of a scenario with a consumer group (KIP-848), whose members come and go."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from simulation.clients import Client, ClientContext, GroupMember
from simulation.invariants.history import History
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

# Members get partitions with the heartbeat after a change, so that they change hands often.
GROUP_SETTINGS = {"group.consumer.assignment.interval.ms": "0"}
TOPIC = "shared"
GROUP = "members"
MEMBERS = 3
PARTITIONS = 4
# The mean pause between two heartbeats.
HEARTBEAT_PAUSE_S = 0.2


def start_group_members(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    rng = Random(rng.getrandbits(64))

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = [
        GroupMember(f"member-{number}", new_context(), GROUP, (TOPIC, 0), pause_s=HEARTBEAT_PAUSE_S)
        for number in range(MEMBERS)
    ]
    running = RunningClients(cluster, clients, TOPIC, partitions=PARTITIONS, replicas=len(cluster.brokers))
    running.start()
    return running
