"""Cluster metadata of three processes: the same on each node, and available after the loss of any one."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest
from support.processes.cluster_process import ClusterProcess
from support.waiting import pause

from millstream.broker.client.connection import Connection
from millstream.protocol import ErrorCode
from millstream.protocol.messages.cluster import DescribeClusterRequest, DescribeClusterResponse
from millstream.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseTopic,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest, CreateTopicsResponse
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse

# Much longer than needed, for busy machines. The test only fails if something never happens.
PATIENCE_S = 60.0


@pytest.fixture(scope="module")
def running_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcess]:
    with ClusterProcess(tmp_path_factory.mktemp("cluster")) as running:
        yield running


@pytest.fixture
def cluster(running_cluster: ClusterProcess) -> ClusterProcess:
    """The cluster of this module. All nodes run and know each other. Each test uses its own topics."""
    running_cluster.start_stopped_nodes()
    return running_cluster


def connect(cluster: ClusterProcess, node_id: int) -> Connection:
    return Connection("127.0.0.1", cluster.client_ports[node_id], timeout_s=PATIENCE_S)


def create(connection: Connection, name: str, *, replicas: int = 3) -> ErrorCode:
    topic = CreatableTopic(name=name, num_partitions=6, replication_factor=replicas)
    answer = connection.send(CreateTopicsRequest(topics=[topic], timeout_ms=30_000), CreateTopicsResponse)
    return ErrorCode(answer.topics[0].error_code)


def describe(connection: Connection, name: str) -> MetadataResponseTopic:
    request = MetadataRequest(topics=[MetadataRequestTopic(name=name)], allow_auto_topic_creation=False)
    return connection.send(request, MetadataResponse).topics[0]


def controller_of(cluster: ClusterProcess, asked: int) -> int:
    return connect(cluster, asked).send(MetadataRequest(topics=[]), MetadataResponse).controller_id


def wait_until_led_without(connection: Connection, topic: str, gone: int) -> MetadataResponseTopic:
    deadline = time.monotonic() + PATIENCE_S
    while True:
        found = describe(connection, topic)
        if all(partition.leader_id not in (-1, gone) for partition in found.partitions):
            return found
        assert time.monotonic() < deadline, f"node {gone} still leads: {found}"
        pause()


def test_topic_is_visible_at_once_on_the_node_that_created_it(cluster: ClusterProcess) -> None:
    for node_id in cluster.nodes:
        connection = connect(cluster, node_id)
        assert create(connection, f"topic-{node_id}") is ErrorCode.NONE
        partitions = describe(connection, f"topic-{node_id}").partitions
        assert [sorted(partition.isr_nodes) for partition in partitions] == [[1, 2, 3]] * 6
        assert {partition.leader_id for partition in partitions} == {1, 2, 3}
        assert create(connection, f"topic-{node_id}") is ErrorCode.TOPIC_ALREADY_EXISTS


def test_nodes_share_a_cluster_id_and_assign_distinct_producer_ids(cluster: ClusterProcess) -> None:
    connections = [connect(cluster, node_id) for node_id in cluster.nodes]
    answers = [connection.send(DescribeClusterRequest(), DescribeClusterResponse) for connection in connections]
    assert len({answer.cluster_id for answer in answers}) == 1
    assert [sorted(broker.broker_id for broker in answer.brokers) for answer in answers] == [[1, 2, 3]] * 3
    producer_ids = [
        connection.send(InitProducerIdRequest(transactional_id=None), InitProducerIdResponse).producer_id
        for connection in connections
        for _ in range(5)
    ]
    assert len(set(producer_ids)) == 15


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_controller", [True, False], ids=["controller", "another broker"])
def test_other_nodes_lead_when_a_node_is_killed_and_it_can_return(
    cluster: ClusterProcess, topic: str, is_controller: bool
) -> None:
    controller = controller_of(cluster, 1)
    victim = controller if is_controller else next(n for n in cluster.nodes if n != controller)
    witness = connect(cluster, next(n for n in cluster.nodes if n not in (controller, victim)))
    assert create(witness, topic) is ErrorCode.NONE

    cluster.nodes[victim].kill()

    found = wait_until_led_without(witness, topic, victim)
    assert all(victim not in partition.isr_nodes for partition in found.partitions)
    assert create(witness, f"{topic}-while-away", replicas=2) is ErrorCode.NONE
    cluster.nodes[victim].start()
    assert describe(connect(cluster, victim), f"{topic}-while-away").error_code == ErrorCode.NONE


def test_node_moves_its_leadership_before_it_stops(cluster: ClusterProcess, topic: str) -> None:
    controller = controller_of(cluster, 1)
    witness = connect(cluster, next(n for n in cluster.nodes if n != controller))
    assert create(witness, topic) is ErrorCode.NONE
    assert cluster.nodes[controller].stop() == 0
    assert "the controller did not move this broker's leadership" not in cluster.nodes[controller].log_text()
    wait_until_led_without(witness, topic, controller)


@pytest.mark.exhaustive
def test_all_topics_exist_after_all_nodes_were_killed_at_once(cluster: ClusterProcess, topic: str) -> None:
    names = [f"{topic}-{i}" for i in range(20)]
    assert [create(connect(cluster, 1 + i % 3), name) for i, name in enumerate(names)] == [ErrorCode.NONE] * 20
    for node in cluster.nodes.values():
        node.kill()
    cluster.start()
    assert [describe(connect(cluster, 2), name).error_code for name in names] == [ErrorCode.NONE] * 20
