"""Metadata in all versions."""

from __future__ import annotations

from contextlib import closing

import pytest
from simulation.machines.cluster import SETTINGS, SimulatedCluster
from simulation.machines.world import World
from support.scripted.node import OUTSIDE, OUTSIDE_PORT
from support.scripted.wire import Client

from millstream.broker.handlers.metadata import _answer
from millstream.broker.metadata import NO_LEADER, PartitionChangeRecord
from millstream.broker.network.request import RequestContext, Session
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponseTopic,
)

ALL_VERSIONS = range(14)
NOT_REQUESTED = -0x8000_0000


def request_for(*names, create=True):
    return MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names], allow_auto_topic_creation=create)


def metadata(node, *names, version, create=True):
    return node.call(request_for(*names, create=create), version)


def topic_metadata(node, name: str, *, version: int, create: bool = True) -> MetadataResponseTopic:
    (topic,) = metadata(node, name, version=version, create=create).topics
    return topic


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_missing_topic_is_created_and_returned_with_its_leader(scripted_node, version: int) -> None:
    node = scripted_node({"num.partitions": "2"}, peers=())
    response = metadata(node, "orders", version=version)
    (topic,) = response.topics
    assert (topic.error_code, topic.name) == (ErrorCode.NONE, "orders")
    assert [(p.error_code, p.partition_index, p.leader_id) for p in topic.partitions] == [(0, 0, 1), (0, 1, 1)]
    assert [(p.replica_nodes, p.isr_nodes) for p in topic.partitions] == [([1], [1])] * 2
    assert [(b.node_id, b.host, b.port) for b in response.brokers] == [(1, "node-1", 9092)]
    if version >= 1:
        assert response.controller_id == 1
    if version >= 2:
        assert response.cluster_id == node.image.cluster_id
    if version >= 7:
        assert topic.partitions[0].leader_epoch == 0
    if version >= 10:
        assert topic.topic_id == node.image.topics_by_name["orders"].topic_id


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_all_topics_are_returned_when_the_list_is_null_or_empty_in_v0(node, version: int) -> None:
    metadata(node, "a", "b", version=4)
    request = MetadataRequest(topics=[] if version == 0 else None)
    assert [t.name for t in node.call(request, version=version).topics] == ["a", "b"]


@pytest.mark.parametrize("version", [v for v in ALL_VERSIONS if v > 0])
def test_no_topics_are_returned_when_the_list_is_empty(node, version: int) -> None:
    metadata(node, "a", version=4)
    response = metadata(node, version=version)
    assert not response.topics
    assert response.brokers


@pytest.mark.parametrize("version", [v for v in ALL_VERSIONS if v >= 4])
def test_missing_topic_is_not_created_when_the_client_disables_it(node, version: int) -> None:
    topic = topic_metadata(node, "orders", version=version, create=False)
    assert (topic.error_code, topic.name) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "orders")
    assert not node.image.topics_by_name


@pytest.mark.parametrize("version", ALL_VERSIONS)
def test_missing_topic_is_not_created_when_the_broker_disables_it(scripted_node, version: int) -> None:
    node = scripted_node({"auto.create.topics.enable": "false"}, peers=())
    assert topic_metadata(node, "orders", version=version).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.mark.parametrize("create", [True, False])
def test_invalid_topic_name_gets_an_error_and_valid_ones_are_returned(node, create: bool) -> None:
    metadata(node, "good", version=9)
    bad, good = metadata(node, "b/ad", "good", version=9, create=create).topics
    assert (bad.error_code, bad.name) == (ErrorCode.INVALID_TOPIC_EXCEPTION, "b/ad")
    assert good.error_code == ErrorCode.NONE


def test_topic_is_not_created_when_its_name_collides_with_another(node) -> None:
    metadata(node, "a.b", version=9)
    assert topic_metadata(node, "a_b", version=9).error_code == ErrorCode.INVALID_TOPIC_EXCEPTION


def test_topics_are_returned_once_and_in_the_order_of_the_request(node) -> None:
    metadata(node, "b", version=9)
    assert [t.name for t in metadata(node, "c", "b", "a", "b", version=9).topics] == ["c", "b", "a"]


def test_storage_error_is_returned_when_the_new_topic_cannot_be_written(scripted_node) -> None:
    node = scripted_node(peers=())
    node.disk.fail("datasync", 5, path_part="metadata")
    assert topic_metadata(node, "orders", version=9).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    assert topic_metadata(node, "orders", version=9, create=False).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


@pytest.mark.parametrize("version", [12, 13])
def test_topic_is_found_by_id(node, version: int) -> None:
    topic_id = topic_metadata(node, "a", version=12).topic_id
    request = MetadataRequest(topics=[MetadataRequestTopic(topic_id=topic_id, name=None)])
    (topic,) = node.call(request, version=version).topics
    assert (topic.error_code, topic.name, topic.topic_id) == (0, "a", topic_id)


@pytest.mark.parametrize("version", [12, 13])
def test_unknown_topic_id_gets_an_error_and_creates_no_topic(node, version: int) -> None:
    request = MetadataRequest(topics=[MetadataRequestTopic(topic_id=b"x" * 16, name=None)])
    (topic,) = node.call(request, version=version).topics
    assert (topic.error_code, topic.name, topic.topic_id) == (ErrorCode.UNKNOWN_TOPIC_ID, None, b"x" * 16)
    assert not node.image.topics_by_name


@pytest.mark.parametrize("version", [10, 11])
@pytest.mark.parametrize("topic", [MetadataRequestTopic(name=None), MetadataRequestTopic(name="a", topic_id=b"x" * 16)])
def test_request_is_invalid_when_its_version_does_not_support_topic_ids(
    node, version: int, topic: MetadataRequestTopic
) -> None:
    (answer,) = node.call(MetadataRequest(topics=[topic]), version=version).topics
    assert answer.error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize("version", [12, 13])
def test_request_is_invalid_when_a_topic_has_neither_name_nor_id(node, version: int) -> None:
    response = node.call(MetadataRequest(topics=[MetadataRequestTopic(name=None)]), version=version)
    assert response.topics[0].error_code == ErrorCode.INVALID_REQUEST
    if version >= 13:
        assert response.error_code == ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize("version", [v for v in ALL_VERSIONS if v >= 8])
def test_authorized_operations_are_returned_only_when_requested(node, version: int) -> None:
    without = metadata(node, "a", version=version)
    assert without.topics[0].topic_authorized_operations == NOT_REQUESTED
    cluster_requested = version <= 10
    request = MetadataRequest(
        topics=[MetadataRequestTopic(name="a")],
        include_topic_authorized_operations=True,
        include_cluster_authorized_operations=cluster_requested,
    )
    response = node.call(request, version=version)
    # READ 3, WRITE 4, CREATE 5, DELETE 6, ALTER 7, DESCRIBE 8, DESCRIBE_CONFIGS 10, ALTER_CONFIGS 11
    assert response.topics[0].topic_authorized_operations == 0b1101_1111_1000
    assert response.cluster_authorized_operations == (0b1_1111_1010_0000 if cluster_requested else NOT_REQUESTED)


def test_consumer_offsets_topic_is_internal(scripted_node) -> None:
    node = scripted_node({"offsets.topic.num.partitions": "3"}, peers=())
    topic = topic_metadata(node, "__consumer_offsets", version=9)
    assert topic.is_internal
    assert len(topic.partitions) == 3


# --- clusters with several brokers ------------------------------------------------------------------------------


def test_brokers_are_returned_with_their_racks(node) -> None:
    node.register(2, rack="r2")
    assert {b.node_id: b.rack for b in metadata(node, version=9).brokers} == {1: None, 2: "r2"}


def test_brokers_without_the_clients_listener_are_omitted(node) -> None:
    node.register(2, listener="INSIDE")
    assert [b.node_id for b in metadata(node, version=9).brokers] == [1]
    context = RequestContext(ApiKey.METADATA, 9, 1, Session("INSIDE", "10.0.0.1"))
    inside = node.finish(node.services.slices.run(_answer(node.services, context, request_for(), {})))
    assert [b.node_id for b in inside.brokers] == [2]
    assert inside.controller_id == 2, "clients send admin requests to a broker that they can reach"


def test_replicas_of_a_fenced_broker_are_offline(node) -> None:
    node.register(2)
    node.create("two", replicas=[1, 2])
    node.register(2, fenced=True)
    node.run(10)  # a broker that has just departed is still listed
    response = metadata(node, "two", version=9)
    assert [b.node_id for b in response.brokers] == [1]
    assert response.topics[0].partitions[0].offline_replicas == [2]
    assert response.topics[0].partitions[0].error_code == ErrorCode.NONE


def test_v0_omits_offline_replicas_and_returns_an_error(node) -> None:
    node.register(2)
    node.create("two", replicas=[1, 2])
    node.register(2, fenced=True)
    (partition,) = topic_metadata(node, "two", version=0).partitions
    assert (partition.error_code, partition.replica_nodes) == (ErrorCode.REPLICA_NOT_AVAILABLE, [1])


def test_retriable_error_is_returned_while_there_are_too_few_brokers_for_a_new_topic():
    with closing(World(seed=1)) as world:
        unset = dict.fromkeys(SETTINGS)
        cluster = SimulatedCluster(world, controllers=3, settings=unset)
        for controller in cluster.controllers.values():
            controller.start()
        clients = world.machine("clients").start_process()

        for node_ids, code in ((1, 2), ErrorCode.LEADER_NOT_AVAILABLE), ((3,), ErrorCode.NONE):
            for node_id in node_ids:
                cluster.brokers[node_id].start()
            world.run_until(lambda: all(each.has_joined for each in cluster.running), within_s=30)
            world.run_for(0.1)
            assert topic_metadata(Client(clients, cluster.bootstrap[0]), "early", version=9).error_code == code


def test_error_is_returned_when_a_partition_has_no_leader(node) -> None:
    topic_id = topic_metadata(node, "a", version=12).topic_id
    node.decide(PartitionChangeRecord(topic_id, 0, leader=NO_LEADER))
    (partition,) = topic_metadata(node, "a", version=9).partitions
    assert (partition.error_code, partition.leader_id) == (ErrorCode.LEADER_NOT_AVAILABLE, -1)
    assert partition.leader_epoch == 1


@pytest.mark.parametrize(("version", "code"), [(5, ErrorCode.LEADER_NOT_AVAILABLE), (6, ErrorCode.LISTENER_NOT_FOUND)])
def test_error_is_returned_when_the_leader_does_not_have_the_clients_listener(scripted_node, version, code):
    node = scripted_node(OUTSIDE)
    node.create("a", leader=2)
    (topic,) = node.call(request_for("a"), version, OUTSIDE_PORT).topics
    assert topic.partitions[0].error_code == code
