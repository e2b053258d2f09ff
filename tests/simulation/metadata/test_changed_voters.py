"""Nodes with empty disks that have a majority in `controller.quorum.voters`, while another node has a cluster.

They must join the existing cluster, and not begin a second one.
"""

from __future__ import annotations

import logging

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.health.findings import ALL, HEALTH_TAG, Kind, findings_in
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.raft import NO_DIRECTORY
from simulation.clients import Connection
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.filesystem import SimulatedFilesystem
from simulation.machines.world import World
from simulation.replication.test_transaction_scenarios import run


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
@pytest.mark.parametrize("late_s", [0, 30])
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


def start_two_of_three() -> SimulatedCluster:
    cluster = SimulatedCluster(World(seed=1))
    cluster.brokers[2].start()
    cluster.brokers[3].start()
    cluster.world.run_for(30)
    assert not any(broker.has_joined for broker in cluster.running)
    return cluster


def test_first_start_waits_for_all_voters_and_names_the_missing_one(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    cluster = start_two_of_three()
    assert "needs all its voters, and still waits for node 1 (" in caplog.text

    cluster.brokers[1].start()

    cluster.world.run_until(cluster.is_ready, within_s=5)
    cluster.world.close()


def test_first_start_succeeds_when_the_missing_voter_is_taken_off_the_list() -> None:
    cluster = start_two_of_three()
    present = cluster.running

    for broker in present:
        broker.kill()
        voters = {"controller.quorum.voters": "2@node-2:9093,3@node-3:9093"}
        broker.config = BrokerConfig.from_properties({**broker.config.layers[ConfigSource.STATIC_BROKER], **voters})
        broker.start()

    cluster.world.run_until(lambda: all(broker.has_joined for broker in present), within_s=10)
    cluster.world.close()


def test_later_start_needs_only_a_majority_of_the_voters() -> None:
    cluster = SimulatedCluster(World(seed=1))
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    for broker in cluster.running:
        broker.kill()

    cluster.brokers[2].start()
    cluster.brokers[3].start()

    cluster.world.run_until(lambda: all(broker.has_joined for broker in cluster.running), within_s=20)
    cluster.world.close()


def test_empty_controllers_begin_no_cluster_when_the_one_with_the_log_is_down() -> None:
    cluster = SimulatedCluster(World(seed=1), nodes=1, controllers=3)
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    *emptied, _ = cluster.controllers.values()
    for controller in cluster.controllers.values():
        controller.kill()

    for controller in emptied:
        controller.machine.disk = SimulatedFilesystem(controller.node_id)
        controller.start()
    cluster.world.run_for(30)

    assert [controller.image.cluster_id for controller in emptied] == ["", ""]
    assert cluster.brokers[1].is_running
    cluster.world.close()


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


def findings_of(cluster: SimulatedCluster, kind: Kind) -> list:
    async def ask():
        connection = await Connection.open(cluster.bootstrap[1], "admin", 0)
        request = DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, ALL)])
        return await connection.call(request, version=0, within_s=10)

    return [each for each in findings_in(run(cluster, ask()).unknown_tagged_fields) if each.kind == kind]


@pytest.mark.parametrize("controllers", [0, 3])
def test_node_of_another_cluster_is_reported_as_such_and_logs_each_refusal_once(
    controllers: int, caplog: pytest.LogCaptureFixture
) -> None:
    other, cluster = (SimulatedCluster(World(seed), controllers=controllers) for seed in (2, 1))
    for each in (other, cluster):
        each.start()
        each.world.run_until(each.is_ready, within_s=10)
    other_id, stray = other.brokers[1].image.cluster_id, cluster.brokers[1]
    other.brokers[1].kill()
    other.world.close()
    stray.kill()
    cluster.world.run_for(2)
    own_disk, stray.machine.disk = stray.machine.disk, other.brokers[1].machine.disk

    stray.start()
    cluster.world.run_for(15)

    assert 0 < caplog.text.count("a controller refused this node") <= 3
    kinds = [Kind.NODE_UNAVAILABLE] if controllers else [Kind.NODE_UNAVAILABLE, Kind.CONTROLLER_BEHIND]
    for kind in kinds:
        [finding] = findings_of(cluster, kind)
        assert f"another cluster, {other_id}" in finding.advice and not finding.command
    stray.kill()
    stray.machine.disk = own_disk
    stray.start()
    cluster.world.run_until(cluster.is_ready, within_s=20)
    stray.kill()
    cluster.world.run_for(5)
    assert findings_of(cluster, Kind.NODE_UNAVAILABLE)[0].advice.startswith("Start it")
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
