"""A cluster whose connections are lost, or lead to the wrong node."""

from contextlib import closing

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster
from simulation.machines.proxies import Proxy
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import cluster_with_topic, controller_of, create_topic


@pytest.fixture
def cluster():
    cluster = cluster_with_topic()
    with closing(cluster.world):
        yield cluster


def test_cluster_works_soon_after_a_firewall_forgot_all_connections(cluster):
    for link in cluster.links:
        cluster.world.network.forget_connections(*link)
    cluster.world.run_for(3)

    create_topic(cluster, "later")

    cluster.world.poll_until(cluster.is_quiet, within_s=1, what="all are in sync")


def test_nothing_changes_when_connections_to_a_distant_node_are_reset(cluster):
    controller = controller_of(cluster)
    offset = controller.image.metadata_offset
    cluster.world.network.slowness = 100

    for link in cluster.links:
        cluster.world.network.break_connections(*link)
        cluster.world.run_for(2)

    assert controller_of(cluster) is controller and controller.image.metadata_offset == offset


@pytest.mark.parametrize("layout", mostly_exhaustive(["transparent", "sidecar", "shared"]))
@pytest.mark.parametrize("controllers", mostly_exhaustive([0, 1]))
def test_no_broker_is_fenced_when_proxies_refuse_connections_for_a_second(layout, controllers, caplog):
    with closing(World(seed=1)) as world:
        cluster = SimulatedCluster(world, controllers=controllers)
        names, ports = [node.machine.name for node in cluster.nodes.values()], (CLIENT_PORT, CONTROLLER_PORT)
        proxies = [
            Proxy(world, each, ports, sources=each * (layout == "sidecar"), is_transparent=layout == "transparent")
            for each in ([names] if layout == "shared" else [[name] for name in names])
        ]
        cluster.start()
        world.run_until(cluster.is_ready, within_s=10)

        for proxy in proxies:
            world.run_for(2)
            proxy.stop("close and refuse")
            world.run_for(1)
            proxy.start()
        world.run_for(2)

        assert "fencing" not in caplog.text and cluster.is_ready()


def test_no_broker_is_fenced_when_its_sidecar_restarts_soon_after_its_first_fetch(caplog):
    with closing(World(seed=1)) as world:
        cluster = SimulatedCluster(world, controllers=1)
        names = [[broker.machine.name] for broker in cluster.brokers.values()]
        proxies = [Proxy(world, each, (CLIENT_PORT, CONTROLLER_PORT), sources=each) for each in names]
        cluster.start()
        world.run_until(cluster.is_ready, within_s=10)
        world.run_for(0.1)

        for proxy in proxies:
            proxy.stop("close and refuse")
        world.run_for(1)

        assert "fencing" not in caplog.text


@pytest.mark.parametrize("is_controller", mostly_exhaustive([True, False]))
def test_killed_node_is_fenced_within_half_a_second(cluster, is_controller):
    controller = controller_of(cluster)
    killed = next(each for each in cluster.running if (each is controller) is is_controller)

    killed.kill()

    cluster.world.run_until(lambda: cluster.running[0].image.brokers[killed.node_id].fenced, within_s=0.5)


def test_cluster_works_soon_after_two_swapped_names_are_right_again(cluster):
    world, (one, other) = cluster.world, cluster.links[0]
    world.network.names = {one: [other], other: [one]}
    for link in cluster.links:
        world.network.break_connections(*link)
    world.run_for(5)

    world.network.names = {}
    create_topic(cluster, "later")

    world.poll_until(cluster.is_quiet, within_s=3, what="all are in sync")


@pytest.mark.parametrize("cut_s", mostly_exhaustive([6.5, 7.0, 7.5, 8.0]))
def test_cluster_works_at_once_and_fences_no_broker_when_all_links_are_back(cluster, cut_s, caplog):
    world = cluster.world
    world.network.backs_off = True
    for link in cluster.links:
        world.network.cut(*link)
    world.run_for(cut_s)

    world.network.restore_all()
    world.run_for(2)
    create_topic(cluster, "later")
    world.run_for(2)

    assert cluster.is_quiet() and "fencing" not in caplog.text


def test_raft_message_arrives_when_the_link_came_back_during_a_failing_attempt_to_connect(cluster):
    world, controller = cluster.world, controller_of(cluster)
    follower = next(broker for broker in cluster.brokers.values() if broker is not controller)
    link = follower.machine.name, controller.machine.name
    world.network.close_port(*link, CONTROLLER_PORT)
    world.network.break_connections(*link)
    world.run_for(1.2)  # the attempt has sent its last packet

    world.network.open_port(*link, CONTROLLER_PORT)
    read = follower.process.spawn(follower.quorum.barrier())

    world.run_until(read.done, within_s=1)
    assert read.exception() is None
