"""Nodes with empty disks that have a majority in `controller.quorum.voters`, while another node has a cluster.

They must join the existing cluster, and not begin a second one.
"""

from __future__ import annotations

import pytest

from millstream.broker.metadata_log.election_policy import WAIT_S
from millstream.raft import NO_DIRECTORY
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.filesystem import SimulatedFilesystem
from simulation.machines.world import World


def start_first_node(seed: int = 1) -> tuple[SimulatedCluster, str]:
    """Start node 1 as a cluster of its own. The configuration of the others names all three nodes.

    Returns the cluster id, too."""
    world = World(seed)
    cluster = SimulatedCluster(world)
    first = cluster.brokers[1]
    first.config = SimulatedCluster(World(seed), nodes=1).brokers[1].config
    first.start()
    world.run_until(lambda: first.has_joined, within_s=10)
    return cluster, first.image.cluster_id


def cluster_ids(cluster: SimulatedCluster) -> set[str]:
    return {broker.image.cluster_id for broker in cluster.brokers.values()}


# With these seeds, one of the new nodes starts the first election.
@pytest.mark.parametrize("seed", [2, 4, 8])
@pytest.mark.parametrize("late_s", [0, 3])
def test_new_nodes_join_when_all_nodes_are_restarted_with_changed_voters(seed: int, late_s: float) -> None:
    cluster, cluster_id = start_first_node(seed)
    first, second, third = cluster.brokers.values()
    first.kill()
    first.config = SimulatedCluster(World(seed)).brokers[1].config
    second.start()
    third.start()
    cluster.world.run_for(late_s)
    first.start()

    cluster.world.run_until(cluster.is_ready, within_s=20)
    assert cluster_ids(cluster) == {cluster_id}
    assert first.quorum is not None and set(first.quorum.configuration.voters) == {1, 2, 3}
    cluster.world.close()


def test_new_nodes_join_without_a_vote_when_the_voters_were_only_changed_for_them(
    caplog: pytest.LogCaptureFixture,
) -> None:
    cluster, cluster_id = start_first_node()
    cluster.brokers[2].start()
    cluster.brokers[3].start()

    cluster.world.run_until(cluster.is_ready, within_s=20)
    cluster.world.run_until(lambda: "`millstream quorum add 2` gives it one" in caplog.text, within_s=20)
    assert cluster_ids(cluster) == {cluster_id}
    cluster.world.close()


def test_two_of_three_new_nodes_begin_a_cluster_as_soon_as_they_have_waited_for_the_third() -> None:
    world = World(seed=1)
    present = [broker for broker in SimulatedCluster(world).brokers.values() if broker.node_id != 1]
    for broker in present:
        broker.start()
    world.run_for(WAIT_S - 0.1)
    assert not any(broker.has_joined for broker in present)

    world.run_until(lambda: all(broker.has_joined for broker in present), within_s=1)
    world.close()


def test_single_new_node_does_not_report_a_new_cluster_when_it_has_no_majority(
    caplog: pytest.LogCaptureFixture,
) -> None:
    world = World(seed=1)
    SimulatedCluster(world).brokers[2].start()

    world.run_for(2 * WAIT_S)

    assert "beginning a new cluster" not in caplog.text
    world.close()


def test_nodes_with_replaced_disks_begin_no_cluster_when_another_node_has_the_data() -> None:
    world = World(seed=1)
    cluster = SimulatedCluster(world)
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    cluster_id = cluster.brokers[1].image.cluster_id
    for broker in (cluster.brokers[2], cluster.brokers[3]):
        broker.kill()
        broker.machine.disk = SimulatedFilesystem(broker.node_id)
        broker.start()
    world.run_for(20)
    assert cluster_ids(cluster) <= {cluster_id, ""}
    world.close()


def test_nodes_report_two_clusters_when_the_old_node_was_down_for_too_long(caplog: pytest.LogCaptureFixture) -> None:
    cluster, cluster_id = start_first_node()
    first, second, third = cluster.brokers.values()
    first.kill()
    second.start()
    third.start()
    cluster.world.run_until(lambda: second.has_joined and third.has_joined, within_s=20)
    assert "controllers 1 do not answer: beginning a new cluster without them" in caplog.text
    first.start()
    cluster.world.run_until(
        lambda: f"node 1 belongs to cluster {cluster_id}, and this node to" in caplog.text, within_s=60
    )
    cluster.world.close()


def test_voter_with_a_new_disk_gets_its_vote_back_when_it_was_killed_before_it_had_one() -> None:
    world = World(seed=1)
    cluster = SimulatedCluster(world)
    for broker in cluster.brokers.values():
        broker.start()
    world.run_until(cluster.is_ready, within_s=20)
    replaced, other, _ = cluster.brokers.values()

    def has_vote() -> bool:
        return other.quorum is not None and replaced.node_id in other.quorum.configuration.voters

    replaced.kill()
    replaced.machine.disk.remove_directory("data")
    replaced.start()
    world.run_until(lambda: not has_vote(), within_s=20)
    replaced.kill()
    replaced.start()

    world.run_until(has_vote, within_s=20)
    world.close()


def test_controller_that_loses_its_vote_right_after_the_start_does_not_take_it_back() -> None:
    world = World(seed=1)
    cluster = SimulatedCluster(world)
    cluster.start()
    leader = None

    def all_have_votes() -> bool:
        nonlocal leader
        leader = next((each for each in cluster.brokers.values() if each.quorum and each.quorum.is_leader), None)
        return leader is not None and NO_DIRECTORY not in leader.quorum.configuration.voters.values()

    world.run_until(all_have_votes, within_s=20)
    removed = next(node_id for node_id in cluster.brokers if node_id != leader.node_id)
    directory_id = leader.quorum.configuration.voters[removed]
    done = leader.process.spawn(leader.node._metadata_services.voters.remove(removed, directory_id))
    world.run_until(done.done, within_s=10)
    world.run_for(10)
    assert removed not in leader.quorum.configuration.voters
    world.close()


def remove_voter_before_it_reports_its_directory(cluster: SimulatedCluster) -> tuple[SimulatedBroker, SimulatedBroker]:
    """Start the cluster. Returns the active controller and the removed node, ten seconds after the removal."""
    world, brokers = cluster.world, cluster.brokers.values()
    cluster.start()

    def active() -> list[SimulatedBroker]:
        leaders = [each for each in brokers if each.quorum and each.quorum.is_leader]
        return [each for each in leaders if each.node._metadata_services.controller.is_active]

    world.run_until(active, within_s=20)
    [leader] = active()
    removed = [each for each in brokers if each is not leader][-1]
    assert leader.quorum.configuration.voters[removed.node_id] == NO_DIRECTORY
    done = leader.process.spawn(leader.node._metadata_services.voters.remove(removed.node_id, NO_DIRECTORY))
    world.run_until(done.done, within_s=10)
    done.result()
    world.run_for(10)
    return leader, removed


# With seed 1, the node's join request waits behind the removal. With seed 12, it arrives after it.
@pytest.mark.parametrize("seed", [1, 12])
def test_controller_does_not_take_back_a_vote_that_it_lost_before_it_reported_its_directory(seed: int) -> None:
    cluster = SimulatedCluster(World(seed))

    leader, removed = remove_voter_before_it_reports_its_directory(cluster)

    assert removed.node_id not in leader.quorum.configuration.voters
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [1, 12])
def test_controller_that_was_removed_at_the_start_gets_its_vote_with_a_new_disk(seed: int) -> None:
    cluster = SimulatedCluster(World(seed))
    leader, removed = remove_voter_before_it_reports_its_directory(cluster)

    removed.kill()
    removed.machine.disk.remove_directory("data")
    removed.start()

    cluster.world.run_until(lambda: removed.node_id in leader.quorum.configuration.voters, within_s=20)
    cluster.world.close()
