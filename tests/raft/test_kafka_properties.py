"""The seven properties of Kafka's RaftEventSimulationTest, checked in our simulator with several seeds.

Kafka's invariants are checked at every step, under these names: MonotonicHighWatermark (MonotonicCommit),
MonotonicEpoch (MonotonicTerm), MajorityReachedHighWatermark (CommittedIsDurable), SingleLeader (ElectionSafety),
SnapshotAtLogStart, LeaderNeverLoadSnapshot (LeaderNeverLoadsSnapshot).
"""

from __future__ import annotations

from random import Random

import pytest
from support.exhaustive import mostly_exhaustive
from support.raft.cluster import Cluster
from support.raft.simulated_node import Faults

from millstream.raft import Outcome

pytestmark = pytest.mark.slow

SEEDS = mostly_exhaustive(range(40), by_default=5)


def cluster_for(seed: int, smallest: int, largest: int) -> Cluster:
    """A cluster with `smallest` to `largest` voters, up to two observers and a client that writes continuously."""
    random = Random(f"kafka {seed}")
    voters = random.randint(smallest, largest)
    faults = Faults(snapshot_every=random.choice([0, 10]), delay_ms=(0.2, 5.0))
    cluster = Cluster(seed, voters, faults=faults, learners=random.randint(0, 2))
    acknowledged: list[Outcome] = []

    def write() -> None:
        leader = cluster.leader()
        if leader is not None:
            cluster.propose(leader, f"x={len(acknowledged)}".encode(), acknowledged.append)
        cluster.at(5, write)

    cluster.at(0, write)
    return cluster


def voters(cluster: Cluster) -> list[int]:
    return list(cluster.bootstrap.voters)


def majority_reaches(cluster: Cluster, index: int) -> None:
    """Run until there is a leader and a majority of voters has applied `index`."""
    needed = len(voters(cluster)) // 2 + 1

    def reached() -> bool:
        applied = cluster.applied()
        return (
            cluster.leader() is not None and sum(applied.get(voter, 0) >= index for voter in voters(cluster)) >= needed
        )

    cluster.run_until(reached)


def everyone_reaches(cluster: Cluster, index: int) -> None:
    cluster.run_until(lambda: min(cluster.applied().values()) >= index)


def highest(cluster: Cluster) -> int:
    return len(cluster.observer.history)


def leader_of(cluster: Cluster) -> int:
    leader = cluster.leader()
    assert leader is not None
    return leader


@pytest.mark.parametrize("seed", SEEDS)
def test_leader_is_elected_after_the_start(seed: int) -> None:
    cluster = cluster_for(seed, 1, 5)
    cluster.run_until(lambda: cluster.leader() is not None)
    everyone_reaches(cluster, 10)


@pytest.mark.parametrize("seed", SEEDS)
def test_new_leader_is_elected_when_the_leader_fails(seed: int) -> None:
    cluster = cluster_for(seed, 3, 5)
    everyone_reaches(cluster, 10)
    old = leader_of(cluster)
    reached = highest(cluster)
    cluster.crash(old)
    majority_reaches(cluster, reached + 10)
    assert leader_of(cluster) != old


@pytest.mark.parametrize("seed", SEEDS)
def test_cluster_recovers_when_all_nodes_were_killed(seed: int) -> None:
    cluster = cluster_for(seed, 1, 5)
    everyone_reaches(cluster, 10)
    reached = highest(cluster)
    for node_id in cluster.nodes:
        cluster.crash(node_id)
    order = list(cluster.nodes)
    cluster.random.shuffle(order)
    for node_id in order:
        cluster.start(node_id)
        cluster.run(cluster.random.uniform(0, 50))
    everyone_reaches(cluster, reached + 10)


@pytest.mark.parametrize("seed", SEEDS)
def test_partitioned_leader_becomes_follower_when_the_partition_heals(seed: int) -> None:
    cluster = cluster_for(seed, 3, 5)
    everyone_reaches(cluster, 10)
    old, reached = leader_of(cluster), highest(cluster)
    cluster.isolate(old)
    majority_reaches(cluster, reached + 10)
    assert leader_of(cluster) != old
    cluster.heal()
    everyone_reaches(cluster, reached + 20)


@pytest.mark.parametrize("seed", SEEDS)
def test_entries_are_committed_while_a_majority_is_reachable(seed: int) -> None:
    cluster = cluster_for(seed, 1, 5)
    everyone_reaches(cluster, 10)
    ids = voters(cluster)
    for _ in range(3):
        reached = highest(cluster)
        minority = cluster.random.sample(ids, (len(ids) - 1) // 2)
        cluster.isolate(*minority)
        majority_reaches(cluster, reached + 10)
        cluster.heal()
    everyone_reaches(cluster, highest(cluster) + 10)


@pytest.mark.parametrize("seed", SEEDS)
def test_entries_are_committed_after_consecutive_leader_failures(seed: int) -> None:
    cluster = cluster_for(seed, 3, 5)
    everyone_reaches(cluster, 5)
    for _ in range(5):
        failed, reached = leader_of(cluster), highest(cluster)
        cluster.crash(failed)
        majority_reaches(cluster, reached + 3)
        cluster.start(failed)
    everyone_reaches(cluster, highest(cluster) + 10)


@pytest.mark.parametrize("same_directory", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_cluster_continues_when_one_node_loses_its_data(seed: int, same_directory: bool) -> None:
    """Losing a learner's disk, or replacing a disk with a new directory id, is as safe as a crash.

    With the old directory id, as in Kafka's test, the node could vote twice. This is safe here because no election is
    in progress.
    """
    cluster = cluster_for(seed, 3, 5)
    everyone_reaches(cluster, 10)
    leader, reached = leader_of(cluster), highest(cluster)
    victim = cluster.random.choice([node_id for node_id in cluster.nodes if node_id != leader])
    directory_id = cluster.nodes[victim].directory_id
    cluster.replace_disk(victim, directory_id if same_directory else b"replaced".ljust(16))
    cluster.start(victim)
    everyone_reaches(cluster, reached + 10)
    assert leader_of(cluster) == leader
