"""A node whose storage is stalled still learns what the others commit."""

import pytest
from support.exhaustive import mostly_exhaustive
from support.raft.cluster import Cluster
from support.raft.scenario import DURATION_MS, Scenario
from support.raft.simulated_node import Faults

from millstream.raft import Outcome

STALL_MS = 60_000


def settled_cluster():
    cluster = Cluster(1, faults=Faults(bypasses_disk=True), append_bytes_max=1)
    cluster.run_until(lambda: set(cluster.applied().values()) == {1})
    return cluster


def test_stalled_leader_commits_and_then_follows_its_successor():
    cluster, outcomes = settled_cluster(), []
    stalled = cluster.nodes[cluster.leader()]
    stalled.stalled_until_ms = STALL_MS
    cluster.propose(stalled.id, b"x=old", outcomes.append)
    cluster.run_until(lambda: outcomes == [Outcome.OK], 1000)

    successor = stalled.id % 3 + 1
    cluster.operate(stalled.id, lambda raft: raft.transfer_leadership(successor))
    cluster.run_until(lambda: cluster.leader() == successor, 1000)
    for number in range(20):
        cluster.propose(successor, b"x=%d" % number, outcomes.append)

    cluster.run_until(lambda: stalled.machine.registers["x"] == "19", 1000)
    assert stalled.disk.durable.last_index() == 1
    assert stalled.raft.configuration_at(stalled.machine.applied) is None


def test_nothing_is_committed_when_a_majority_is_stalled():
    cluster, outcomes = settled_cluster(), []
    leader = cluster.leader()
    for node_id in cluster.nodes.keys() - {leader}:
        cluster.nodes[node_id].stalled_until_ms = cluster.now + 1000

    cluster.propose(leader, b"x=1", outcomes.append)
    cluster.run(900)

    assert (outcomes, cluster.leader()) == ([], leader)
    cluster.run_until(lambda: outcomes == [Outcome.OK], 1000)


def run_with_stalls(seed):
    scenario = Scenario(seed)
    cluster, random = scenario.cluster, scenario.random
    cluster.faults.bypasses_disk = True

    def stall():
        random.choice(list(cluster.nodes.values())).stalled_until_ms = cluster.now + random.uniform(20, 700)

    for _ in range(5):
        cluster.at(random.uniform(100, DURATION_MS), stall)
    scenario.run()


@pytest.mark.slow
@pytest.mark.parametrize("first", mostly_exhaustive(range(0, 100, 10)))
def test_invariants_hold_when_nodes_work_without_storage(first):
    for seed in range(first, first + 10):
        run_with_stalls(seed)
