"""Topics that are recreated, and replicas that are removed and added again, on slow brokers."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.clients import (
    Client,
    ClientContext,
    IdempotentProducer,
    RecreatedTopicProducer,
    ReplicaRemover,
    TopicRecreator,
    admin_create_topic,
)
from simulation.invariants.checker import Checker
from simulation.invariants.history import History
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World
from simulation.mutants.cluster import deleted_logs_still_write_by_name

TOPIC = "orders"
# In about a third of the seeds, the broker applies a deletion and the next creation in one slice. Which ones these are
# changes with the order of the broker's callbacks.
SEEDS = range(1, 13)


def run_load(
    cluster: SimulatedCluster,
    make_clients: Callable[[Callable[[], ClientContext]], list[Client]],
    *,
    cpu_slowness: float,
    seed: int = 1,
) -> None:
    """Run clients for three seconds while the brokers are slow in turn. Raises AssertionError for a violation."""
    world, rng = cluster.world, Random(seed)
    history = History(lambda: world.now_s)
    checker = Checker(cluster, history)
    checker.watch()
    clients = make_clients(lambda: ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64))))
    process = world.machine("clients").start_process()
    tasks = [process.spawn(client.run()) for client in clients]
    for number in range(6):
        slow = list(cluster.brokers.values())[number % len(cluster.brokers)]
        slow.machine.cpu_slowness = cpu_slowness
        world.run_for(0.5)
        slow.machine.cpu_slowness = 1
    for client in clients:
        client.stop()
    world.run_until(lambda: all(task.done() for task in tasks), within_s=30)
    for task in tasks:
        task.result()
    world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    checker.check_end()


def recreate_a_topic_under_load(seed: int) -> None:
    """One broker applies the deletion and creation together while it still has unwritten records of both topics."""
    factors = {"default.replication.factor": "1", "offsets.topic.replication.factor": "1", "min.insync.replicas": "1"}
    cluster = SimulatedCluster(World(seed), nodes=1, settings=factors)
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)

    def clients(context: Callable[[], ClientContext]) -> list[Client]:
        producers = [RecreatedTopicProducer(f"p{number}", context(), TOPIC, pause_s=0.01) for number in range(3)]
        return [TopicRecreator("recreator", context(), TOPIC, replication_factor=1, pause_s=0.1), *producers]

    try:
        run_load(cluster, clients, cpu_slowness=100)
    finally:
        cluster.world.close()


@pytest.mark.parametrize("seed", mostly_exhaustive(SEEDS))
def test_recreated_topic_contains_only_its_own_records(seed: int) -> None:
    recreate_a_topic_under_load(seed)


@pytest.mark.exhaustive
def test_simulation_detects_records_of_a_deleted_topic_in_the_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    deleted_logs_still_write_by_name(monkeypatch)
    for seed in SEEDS:
        try:
            recreate_a_topic_under_load(seed)
        except InvariantViolation as violation:
            if "every stored record was sent" in str(violation):
                return
    pytest.fail("no seed failed as expected")


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", mostly_exhaustive((8, 9)))
def test_replica_gets_in_sync_when_it_was_removed_and_added_again(seed: int) -> None:
    """The leader applies both changes together. It must not use the position of the removed replica for the new, empty
    one."""
    cluster = SimulatedCluster(World(seed=1), settings={"min.insync.replicas": "1"})
    world = cluster.world
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    created = world.machine("operator").start_process().spawn(admin_create_topic(cluster.bootstrap[0], TOPIC, 1, 3))
    world.run_until(created.done, within_s=10)

    def clients(context: Callable[[], ClientContext]) -> list[Client]:
        node_ids = list(cluster.brokers)
        return [
            ReplicaRemover("remover", context(), [(TOPIC, 0)], node_ids=node_ids, pause_s=0.1),
            IdempotentProducer("p", context(), [(TOPIC, 0)], pause_s=0.05),
        ]

    try:
        run_load(cluster, clients, cpu_slowness=50, seed=seed)
    finally:
        world.close()
