"""DescribeClients: each way to write, to read and to fail reaches the row of its client."""

import re

import pytest
from support.processes.raw_client import produce_request

from millstream.broker.network.client_table import KEPT_MS
from millstream.protocol import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.internal import DescribeClientsRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.records import Record, build_batch

ALONE = {"replicas": (1,), "min_isr": 1}


@pytest.fixture
def node(scripted_node):
    return scripted_node()


def described(node):
    [row] = [each for each in node.call(DescribeClientsRequest(), 0).clients if each.client_id == "test"]
    return row


def produce(node, partition, size, acks, version):
    request = produce_request(partition.topic, build_batch([Record(0, 1, None, bytes(size))]), acks=acks)
    request.topic_data[0].topic_id = partition.topic_id
    node.send(request, version)


def fetch_request(partition, offset=0, **fields):
    wanted = [FetchPartition(fetch_offset=offset, partition_max_bytes=1 << 20)]
    topic = FetchTopic(topic=partition.topic, topic_id=partition.topic_id, partitions=wanted)
    return FetchRequest(**{"max_wait_ms": 0, "min_bytes": 1, "topics": [topic], **fields})


@pytest.mark.parametrize(("acks", "version"), [(1, 8), (-1, 13), (0, 8), (0, 13)])
def test_producer_has_its_topic_its_bytes_and_its_error(node, acks, version):
    orders = node.create("orders", configs={"max.message.bytes": 6000}, **ALONE)
    produce(node, orders, 5000, acks, version)
    row = described(node)
    assert (row.writes, row.reads, row.bytes_in // 1000, row.failure) == (["orders"], [], 5, "")

    produce(node, orders, 7000, acks, version)
    produce(node, node.create("moved", leader=2), 1, acks, version)
    row = described(node)
    assert re.fullmatch(r"MESSAGE_TOO_LARGE in Produce: the batch has 70\d\d bytes, .*bytes=6000", row.failure)
    assert (row.failed_name, row.writes) == ("orders", ["orders"])


@pytest.mark.parametrize(("acks", "version"), [(1, 8), (0, 8)])
def test_producer_does_not_write_a_topic_that_refuses_all_its_batches(node, acks, version):
    produce(node, node.create("orders", configs={"max.message.bytes": 6000}, **ALONE), 7000, acks, version)

    assert described(node).writes == []


@pytest.mark.parametrize("version", [4, 12, 17])
def test_consumer_has_its_topic_its_bytes_and_its_error(node, version):
    orders = node.create("orders", **ALONE)
    produce(node, orders, 50_000, 1, 8)
    node.call(fetch_request(orders), version)
    row = described(node)
    assert (row.reads, row.bytes_out // 1000, row.failure) == (["orders"], 50, "")

    node.call(fetch_request(orders, 9), version)
    row = described(node)
    assert (row.failure, row.failed_name) == ("OFFSET_OUT_OF_RANGE in Fetch", "orders")


@pytest.mark.exhaustive
def test_quiet_topic_of_a_fetch_session_stays_and_an_unused_one_goes(node):
    quiet, once = node.create("quiet", **ALONE), node.create("once", **ALONE)
    produce(node, once, 100_000, 1, 8)
    consumer = node.connect()
    session_id = consumer.call(fetch_request(quiet, session_epoch=0), 17).session_id
    for epoch in range(1, KEPT_MS // 60_000 + 2):
        request = fetch_request(quiet, topics=[], session_id=session_id, session_epoch=epoch, max_wait_ms=60_000)
        assert consumer.call(request, 17).error_code == ErrorCode.NONE

    row = described(node)
    assert (row.writes, row.reads, row.bytes_in < 1000) == ([], ["quiet"], True)


def test_unknown_topic_in_metadata_is_named(node):
    node.call(MetadataRequest(topics=[MetadataRequestTopic(name="ordres")], allow_auto_topic_creation=False), 12)

    row = described(node)
    assert (row.failure, row.failed_name) == ("UNKNOWN_TOPIC_OR_PARTITION in Metadata", "ordres")
