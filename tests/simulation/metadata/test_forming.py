"""How a cluster forms and heals: first voters, nodes at new addresses, and the replicas of internal topics."""

from __future__ import annotations

import base64

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.cluster import parse_first_controllers
from millstream.broker.config import BrokerConfig
from millstream.broker.health.findings import Kind
from millstream.broker.metadata import (
    CONSUMER_OFFSETS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    FeatureLevelRecord,
    encode_records,
    finalized,
)
from millstream.protocol.errors import ErrorCode
from millstream.wal import make_directory_durably, write_atomically
from simulation.clients import admin_move_replicas
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster
from simulation.machines.filesystem import SimulatedFilesystem
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC, create_topic
from simulation.replication.test_stalled_followers import findings_of

pytestmark = pytest.mark.slow

DIRECTORIES = {1: "AAAAAAAAAAAAAAAAAAABAQ", 2: "AAAAAAAAAAAAAAAAAAACAg", 3: "AAAAAAAAAAAAAAAAAAADAw"}
INTERNAL = (CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE)


@pytest.fixture
def world():
    world = World(seed=1)
    yield world
    assert not world.faults
    world.close()


def configure(node, hosts, voters, *, is_static, **more):
    """Write the settings of a node. `hosts` are where it believes the nodes to be."""
    host, roles = hosts[node.node_id], node.config.process_roles
    listeners = {"broker": f"PLAINTEXT://{host}:{CLIENT_PORT}", "controller": f"CONTROLLER://{host}:{CONTROLLER_PORT}"}
    entries = [f"{f'{each}@' if is_static else ''}{hosts[each]}:{CONTROLLER_PORT}" for each in voters]
    settings = {
        "node.id": str(node.node_id),
        "log.dirs": "data",
        "process.roles": ",".join(roles),
        "listeners": ",".join(listeners[role] for role in roles),
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters" if is_static else "controller.quorum.bootstrap.servers": ",".join(entries),
        "offsets.topic.num.partitions": "3",
        "transaction.state.log.num.partitions": "1",
        "share.coordinator.state.topic.num.partitions": "1",
    }
    node.config = BrokerConfig.from_properties(settings | {key.replace("_", "."): each for key, each in more.items()})


def format_storage(node, voters):
    text = ",".join(f"{each}@node-{each}:{CONTROLLER_PORT}:{DIRECTORIES.get(each, '')}".rstrip(":") for each in voters)
    assert parse_first_controllers("the test", text)
    make_directory_durably(node.machine.disk, "data")
    write_atomically(node.machine.disk, "data/first-controllers", text.encode())


def new_cluster(world, *, is_static=True, nodes=3, controllers=0, **more):
    cluster = SimulatedCluster(world, nodes=nodes, controllers=controllers)
    voters = list(cluster.controllers or cluster.brokers)
    for node in cluster.nodes.values():
        configure(node, hosts_of(cluster), voters, is_static=is_static, **(more if node.config.is_broker else {}))
        if not is_static and node.node_id in voters:
            format_storage(node, voters)
    return cluster


def hosts_of(cluster):
    return {node_id: node.machine.name for node_id, node in cluster.nodes.items()}


def start_with_topic(cluster):
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    create_topic(cluster, TOPIC, replicas=len(cluster.brokers))
    settle(cluster)


def settle(cluster):
    cluster.world.poll_until(cluster.is_quiet, within_s=20, what="all replicas are in sync")


def active_controller(cluster):
    return next((each for each in cluster.running_nodes if each.quorum and each.quorum.is_leader), None)


def run(node, work):
    task = node.process.spawn(work)
    node.world.run_until(task.done, within_s=20)
    return task.result()


# --- first voters ---


def test_initial_controllers_form_one_cluster_with_their_directory_ids(world):
    cluster = new_cluster(world, is_static=False)

    start_with_topic(cluster)

    voters = {node_id: base64.urlsafe_b64decode(text + "==") for node_id, text in DIRECTORIES.items()}
    world.poll_until(lambda: active_controller(cluster).quorum.configuration.voters == voters, within_s=5, what="votes")
    assert len({node.image.cluster_id for node in cluster.running}) == 1


@pytest.mark.exhaustive
def test_standalone_controller_begins_a_cluster_that_others_join_and_keeps_it_after_a_restart(world):
    cluster = SimulatedCluster(world)
    for node in cluster.nodes.values():
        configure(node, hosts_of(cluster), [1, 2, 3], is_static=False)
    first = cluster.brokers[1]
    format_storage(first, [1])
    start_with_topic(cluster)
    first.kill()
    first.start()
    settle(cluster)
    assert list(first.quorum.configuration.voters) == [1]

    for node_id in (2, 3):
        run(first, first.node._metadata_services.voters.add(node_id, cluster.brokers[node_id].directory_id, []))
    first.kill()

    world.run_until(lambda: active_controller(cluster), within_s=5)
    first.start()
    settle(cluster)
    assert set(first.quorum.configuration.voters) == {1, 2, 3}


@pytest.mark.exhaustive
def test_initial_controller_catches_up_when_its_new_disk_is_formatted_as_the_first_was(world):
    cluster = new_cluster(world, is_static=False)
    start_with_topic(cluster)
    node = next(each for each in cluster.running if each is not active_controller(cluster))
    node.kill()
    node.machine.disk = SimulatedFilesystem(node.node_id)
    format_storage(node, [1, 2, 3])

    node.start()

    settle(cluster)


def test_cluster_begins_with_the_feature_levels_that_were_chosen(world):
    [node] = new_cluster(world, is_static=False, nodes=1).brokers.values()
    levels = {"group.version": 0, "transaction.version": 1}
    records = [FeatureLevelRecord(*each) for each in levels.items()]
    write_atomically(node.machine.disk, "data/first-users", encode_records(records))

    node.start()

    world.run_until(lambda: node.has_joined, within_s=10)
    assert finalized(node.image).items() >= (levels | {"streams.version": 1}).items()


# --- addresses ---


def move(cluster, node, *, is_static, is_silent):
    """Only the node's own settings get its new address."""
    former, world = node.machine, cluster.world
    node.power_loss() if is_silent else node.kill()
    for other in cluster.nodes.values() if is_silent else ():
        for port in (CLIENT_PORT, CONTROLLER_PORT):
            world.network.close_port(other.machine.name, former.name, port)
    node.machine = world.machine(f"new-{node.node_id}")
    node.machine.disk = former.disk
    configure(node, hosts_of(cluster), list(cluster.controllers or cluster.brokers), is_static=is_static)
    node.start()


@pytest.mark.parametrize(
    ("is_static", "controllers", "is_leader", "is_silent"),
    mostly_exhaustive(
        [
            (True, 0, False, False),
            (True, 0, True, True),
            (False, 0, True, True),
            (True, 3, True, False),
            (False, 3, False, False),
        ]
    ),
)
def test_controller_at_a_new_address_is_reached_also_after_the_others_restart(
    world, is_static, controllers, is_leader, is_silent
):
    cluster = new_cluster(world, is_static=is_static, nodes=1 if controllers else 3, controllers=controllers)
    start_with_topic(cluster)
    voters = list((cluster.controllers or cluster.brokers).values())
    moved = next(each for each in voters if (each is active_controller(cluster)) == is_leader)

    move(cluster, moved, is_static=is_static, is_silent=is_silent)

    settle(cluster)
    for other in cluster.nodes.values():
        if other is not moved:
            other.kill()
            other.start()
            world.run_for(1)
            settle(cluster)
    world.run_until(lambda: active_controller(cluster), within_s=5)
    world.run_for(1)
    leader = active_controller(cluster)
    leader.process.loop.call_soon(leader.quorum._node.transfer_leadership, moved.node_id)
    world.run_until(lambda: active_controller(cluster) is moved, within_s=5)
    create_topic(cluster, "later", replicas=1)
    settle(cluster)
    assert {each.image.members[moved.node_id] for each in cluster.running} == {(moved.machine.name, CONTROLLER_PORT)}


@pytest.mark.exhaustive
def test_broker_at_a_new_address_is_reached(world):
    cluster = new_cluster(world, nodes=2, controllers=1)
    start_with_topic(cluster)

    move(cluster, cluster.brokers[1], is_static=True, is_silent=True)

    settle(cluster)


# --- internal topics ---


def start_first_broker(world, **settings):
    cluster = new_cluster(world, controllers=1, **settings)
    first = cluster.brokers[1]
    for node in (cluster.controllers[4], first):
        node.start()
    world.run_until(lambda: first.has_joined, within_s=10)
    for name in INTERNAL:
        run(first, first.node._metadata_services.controller.ensure_internal_topic(name))
    return cluster, first


def start_others(cluster):
    for node_id in (2, 3):
        cluster.brokers[node_id].start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    cluster.world.run_for(2)
    settle(cluster)


def replica_counts(node, name):
    return {len(each.isr) for each in node.image.topics_by_name[name].partitions}


def lacking(cluster):
    found = [
        each for node in cluster.running for each in findings_of(cluster, node, Kind.INTERNAL_TOPICS_LACK_REPLICAS)
    ]
    return [name for each in found for name in each.partitions]


def test_internal_topics_get_their_replicas_when_further_brokers_start(world):
    cluster, first = start_first_broker(world)
    assert not lacking(cluster)

    start_others(cluster)

    for name in INTERNAL:
        assert replica_counts(first, name) == {3}
        assert first.image.topic_configs(name)["min.insync.replicas"] == "2"
    assert not lacking(cluster)


@pytest.mark.exhaustive
def test_internal_topic_keeps_the_replicas_that_a_setting_of_the_brokers_chose(world):
    cluster, first = start_first_broker(world, offsets_topic_replication_factor="1", transaction_state_log_min_isr="1")

    start_others(cluster)

    assert [replica_counts(first, name) for name in INTERNAL] == [{1}, {3}, {3}]
    assert first.image.topic_configs(TRANSACTION_STATE)["min.insync.replicas"] == "1"
    assert not lacking(cluster)


@pytest.mark.exhaustive
def test_removed_replica_of_an_internal_topic_is_a_finding_and_returns_only_when_a_node_starts(world):
    cluster, first = start_first_broker(world)
    start_others(cluster)

    assert run(first, admin_move_replicas(cluster.bootstrap[0], (CONSUMER_OFFSETS, 1), [1, 2])) is ErrorCode.NONE

    world.run_for(10)
    assert lacking(cluster) == [f"{CONSUMER_OFFSETS}-1"]
    first.kill()
    first.start()
    world.poll_until(lambda: replica_counts(cluster.brokers[2], CONSUMER_OFFSETS) == {3}, within_s=10, what="replicas")
    assert not lacking(cluster)
