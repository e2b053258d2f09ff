"""A cluster whose connections are lost, or lead to the wrong node."""

from contextlib import closing

import pytest

from simulation.test_cluster_scenarios import cluster_with_topic, controller_of, create_topic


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


def test_cluster_works_soon_after_two_swapped_names_are_right_again(cluster):
    world, (one, other) = cluster.world, cluster.links[0]
    world.network.names = {one: [other], other: [one]}
    for link in cluster.links:
        world.network.break_connections(*link)
    world.run_for(5)

    world.network.names = {}
    create_topic(cluster, "later")

    world.poll_until(cluster.is_quiet, within_s=3, what="all are in sync")
