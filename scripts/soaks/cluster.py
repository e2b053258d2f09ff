"""Runs the cluster simulation with many more seeds than the tests.

    scripts/soak cluster --minutes 10                            run new seeds for 10 minutes
    scripts/soak cluster --first-seed 41207 --seeds 1 --verbose  repeat one seed, with the logs of its brokers
    scripts/soak cluster --transactions                          run transactional producers and their consumers
    scripts/soak cluster --users                                 revoke the permissions of users who write
    scripts/soak cluster --groups                                run the members of a consumer group
    scripts/soak cluster --sharing                               run the members of a share group
    scripts/soak cluster --queues                                run the workers of a queue with delays
    scripts/soak cluster --tiered                                move old segments to an object store
    scripts/soak cluster --expiring                              run transactions under retention and compaction
    scripts/soak cluster --mirrors                               copy a topic from another cluster, and take it over
    scripts/soak cluster --operator                              lose, restore and exchange files of stopped nodes
    scripts/soak cluster --availability                          require writes while one node stays sick
    scripts/soak cluster --clocks                                set the clock of one node far off, while data expires
    scripts/soak cluster --layouts                               draw roles and settings, and start nodes at once
    scripts/soak cluster --large                                 write most appends only to the segments, as large ones
    scripts/soak cluster --scarcity                              overload a cluster in which nothing fails
    scripts/soak cluster --maintenance                           stop nodes, move leaders and restart proxies
    scripts/soak cluster --failovers                             kill and move leaders under careless clients
    scripts/soak cluster --repairs                               damage replicas, and leave the repair to the nodes
    scripts/soak cluster --blackouts                             cut the power of all nodes, with unsynced records
    scripts/soak cluster --plain                                 draw no flush mode, free space or delays, as most tests

Without a switch, the seeds take turns between general faults, --failovers and --repairs.

Each seed simulates a cluster of three brokers in one process (tests/simulation/scenarios/scenario.py). The production
code runs with a simulated clock, network and disks. Faults are injected, and a checker compares the clients' histories
with Kafka's guarantees. A failing seed is printed and ends the run with exit code 1. Add a test that reproduces it to
tests/simulation/replication/test_cluster_scenarios.py.
"""

from __future__ import annotations

import logging
from functools import partial

from simulation.scenarios.availability import run_availability_seed
from simulation.scenarios.blackout import BlackoutScenario
from simulation.scenarios.layout import run_layout_seed
from simulation.scenarios.maintenance import run_maintenance_seed
from simulation.scenarios.operator import run_operator_seed
from simulation.scenarios.repair import RepairScenario
from simulation.scenarios.scarcity import run_scarcity_seed
from simulation.scenarios.scenario import Scenario
from simulation.scenarios.soak import soak
from simulation.scenarios.varied import FailoverScenario, VariedScenario
from simulation.scenarios.wrong_clocks import run_clock_seed
from simulation.workloads.consumer_groups import GROUP_SETTINGS, start_group_members
from simulation.workloads.expiring_topics import EXPIRING_SETTINGS, start_expiring_clients
from simulation.workloads.mirrored_topics import start_mirror_clients
from simulation.workloads.share_groups import SHARE_SETTINGS, start_share_members, start_workers
from simulation.workloads.tiered_topics import TIERED_SETTINGS, start_tiered_clients
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.users import SECURE_SETTINGS, start_users

from millstream.broker.durability import copy_or_sync

IN_TURN = (VariedScenario, FailoverScenario, RepairScenario)


def run_seed(
    seed: int,
    *,
    faults_max: int,
    transactions: bool,
    users: bool,
    groups: bool,
    sharing: bool,
    queues: bool,
    tiered: bool,
    expiring: bool,
    mirrors: bool,
    operator: bool,
    availability: bool,
    clocks: bool,
    layouts: bool,
    scarcity: bool,
    maintenance: bool,
    failovers: bool,
    repairs: bool,
    blackouts: bool,
    plain: bool,
    large: bool,
    verbose: bool,
) -> int:
    if large:
        copy_or_sync.SEGMENT_ONLY_BYTES_MIN = 300  # the clients of the simulation write small records
    if operator:
        return run_operator_seed(seed, verbose=verbose).faults
    if availability:
        return run_availability_seed(seed, verbose=verbose).faults
    if clocks:
        return run_clock_seed(seed, faults_max=faults_max, verbose=verbose).faults
    if layouts:
        return run_layout_seed(seed, faults_max=faults_max, verbose=verbose).faults
    if scarcity:
        return run_scarcity_seed(seed, verbose=verbose).faults
    if maintenance:
        return run_maintenance_seed(seed, verbose=verbose).faults
    kind = Scenario if plain else VariedScenario
    if failovers:
        new = partial(FailoverScenario)
    elif repairs:
        new = partial(RepairScenario)
    elif blackouts:
        new = partial(BlackoutScenario)
    elif users:
        new = partial(kind, start_clients=start_users, settings=SECURE_SETTINGS)
    elif groups:
        new = partial(kind, start_clients=start_group_members, settings=GROUP_SETTINGS)
    elif sharing:
        new = partial(kind, start_clients=start_share_members, settings=SHARE_SETTINGS)
    elif queues:
        new = partial(kind, start_clients=start_workers, settings=SHARE_SETTINGS)
    elif tiered:
        new = partial(kind, start_clients=start_tiered_clients, settings=TIERED_SETTINGS)
    elif expiring:
        new = partial(kind, start_clients=start_expiring_clients, settings=EXPIRING_SETTINGS)
    elif mirrors:
        new = partial(kind, start_clients=start_mirror_clients)
    elif transactions:
        new = partial(kind, start_clients=start_transactional_clients)
    else:
        new = partial(Scenario if plain else IN_TURN[seed % len(IN_TURN)])
    scenario = new(seed, faults_max=faults_max)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run().faults


if __name__ == "__main__":
    kinds = ("transactions", "users", "groups", "sharing", "queues", "tiered", "mirrors", "operator", "availability")
    more_kinds = ("expiring", "clocks", "layouts", "scarcity", "maintenance", "failovers", "repairs", "blackouts")
    switches = dict.fromkeys((*kinds, *more_kinds, "plain", "large", "verbose"), False)
    soak(run_seed, about=__doc__, amounts={"faults_max": 8, **switches})
