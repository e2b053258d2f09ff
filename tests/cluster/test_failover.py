"""Failover under load: clients with acks=all retry, and no record is lost or duplicated."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from support.faults.cluster_scenario import PROGRESS_TIMEOUT_S, create_topic, loaded
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import leaders, wait_until_all_in_sync
from support.waiting import wait_until


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcess]:
    """One cluster for all tests. At the end of each test, all nodes run and are in sync."""
    settings = {"log.segment.bytes": "1048576"}
    with ClusterProcess(tmp_path_factory.mktemp("cluster"), settings=settings) as running:
        yield running


def test_no_acknowledged_record_is_lost_when_nodes_are_killed_one_after_the_other(cluster: ClusterProcess) -> None:
    with loaded(cluster.bootstrap, is_paced=False) as load:
        for node in cluster.nodes.values():
            node.kill()
            load.progress()
            node.start()
            load.progress()
            wait_until_all_in_sync(cluster, load.topic)


@pytest.mark.exhaustive
def test_no_acknowledged_record_is_lost_when_a_leader_is_paused_for_longer_than_its_session(
    cluster: ClusterProcess,
) -> None:
    with loaded(cluster.bootstrap) as load:
        victim = leaders(cluster, load.topic)[0][0]
        load.progress()
        with cluster.paused(victim):
            wait_until(lambda: victim not in others_leaders(cluster, load.topic, victim), "other nodes lead")
            load.progress(while_a_node_is_unresponsive=True)
        load.progress()
        wait_until_all_in_sync(cluster, load.topic)


@pytest.mark.exhaustive
def test_paused_controller_is_replaced_and_can_return(cluster: ClusterProcess, topic: str) -> None:
    create_topic(cluster.bootstrap, topic, 1)
    cluster.wait_until_applied()
    controller = AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics(timeout=PROGRESS_TIMEOUT_S)
    paused = controller.controller_id
    witness = cluster.client_ports[next(node_id for node_id in cluster.nodes if node_id != paused)]
    with cluster.paused(paused):
        wait_until(lambda: paused not in others_leaders(cluster, topic, paused), "other nodes lead")
        create_with_two_replicas(witness, f"{topic}-while-paused")
    create_with_two_replicas(cluster.client_ports[paused], f"{topic}-afterwards")
    cluster.wait_until_joined()
    wait_until_all_in_sync(cluster, topic)


def create_with_two_replicas(port: int, topic: str) -> None:
    client = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}"})
    client.create_topics([NewTopic(topic, 6, 2)])[topic].result(PROGRESS_TIMEOUT_S)


def others_leaders(cluster: ClusterProcess, topic: str, paused: int) -> set[int]:
    """The leaders according to a node that is not paused."""
    port = next(port for node_id, port in cluster.client_ports.items() if node_id != paused)
    client = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}", "log_level": 0})
    partitions = client.list_topics(topic, timeout=PROGRESS_TIMEOUT_S).topics[topic].partitions
    return {partition.leader for partition in partitions.values()}
