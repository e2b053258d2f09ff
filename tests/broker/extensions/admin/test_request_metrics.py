"""Request metrics count what Apache Kafka counts for the same requests."""

from __future__ import annotations

import re
import urllib.request
from collections import Counter

import pytest
from support.faults.wire import Wire, produce_request
from support.log import batch
from support.waiting import wait_until

import millstream
from millstream.broker.wire.requests import delete_records_request, list_offsets_request
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from millstream.protocol.messages.configs import DescribeConfigsRequest, DescribeConfigsResource
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.groups import DeleteGroupsRequest, HeartbeatRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest, DeleteTopicsRequest

pytestmark = pytest.mark.slow

# What `mixed_workload` adds to the JMX metrics of Apache Kafka 4.4, for the series that Millstream has.
# Topic changes count once here. A Kafka node with both roles counts them in each role.
# Kafka repeats all fetches as `Fetch`, and has their errors there. That series would change users' sums of requests.
OF_KAFKA = {
    "bytesin": 576,
    "bytesin t": 576,
    "bytesout": 576,
    "bytesout t": 576,
    "errors CreateTopics TOPIC_ALREADY_EXISTS": 1,
    "errors DeleteGroups GROUP_ID_NOT_FOUND": 2,
    "errors DeleteRecords OFFSET_OUT_OF_RANGE": 1,
    "errors DeleteTopics UNKNOWN_TOPIC_OR_PARTITION": 1,
    "errors DescribeConfigs UNKNOWN_TOPIC_OR_PARTITION": 1,
    "errors FetchConsumer OFFSET_OUT_OF_RANGE": 1,
    "errors FetchConsumer UNKNOWN_TOPIC_OR_PARTITION": 1,
    "errors Heartbeat UNKNOWN_MEMBER_ID": 1,
    "errors ListOffsets UNKNOWN_TOPIC_OR_PARTITION": 2,
    "errors Metadata UNKNOWN_TOPIC_OR_PARTITION": 1,
    "errors OffsetCommit GROUP_ID_NOT_FOUND": 2,
    "errors OffsetCommit ILLEGAL_GENERATION": 2,
    "errors OffsetCommit UNKNOWN_MEMBER_ID": 2,
    "errors Produce INVALID_RECORD": 1,
    "errors Produce MESSAGE_TOO_LARGE": 1,
    "errors Produce OUT_OF_ORDER_SEQUENCE_NUMBER": 1,
    "errors Produce UNKNOWN_TOPIC_OR_PARTITION": 1,
    "failedproducerequests": 2,
    "messagesin": 11,
    "messagesin t": 11,
    "requests CreateTopics 7": 1,
    "requests DeleteGroups 2": 1,
    "requests DeleteRecords 2": 1,
    "requests DeleteTopics 5": 1,
    "requests DescribeConfigs 4": 1,
    "requests FetchConsumer 12": 4,
    "requests Heartbeat 4": 1,
    "requests ListOffsets 7": 1,
    "requests Metadata 9": 1,
    "requests OffsetCommit 8": 2,
    "requests OffsetCommit 9": 1,
    "requests Produce 7": 1,
    "requests Produce 9": 8,
    "totalfetchrequests": 4,
    "totalproducerequests": 11,
}


def commit(group, **member):
    partitions = [OffsetCommitRequestPartition(partition_index=index) for index in range(2)]
    return OffsetCommitRequest(
        group_id=group, topics=[OffsetCommitRequestTopic(name="t", partitions=partitions)], **member
    )


def prepare(wire):
    wire.create_topic("t", 2, max_message_bytes="1000")
    wire.create_topic("compacted", cleanup_policy="compact")
    wait_until(lambda: not wire.call(FindCoordinatorRequest(key="g"), 3).error_code)
    wait_until(lambda: not wire.call(commit("g"), 8).topics[0].partitions[0].error_code)


def mixed_workload(wire):
    for version in (7, 9, 9):
        wire.call(produce_request("t", {0: batch(b"a", b"b"), 1: batch(b"c")}), version)
    wire.send(produce_request("t", {0: batch(b"a")}, acks=0), 9)
    wire.produce("t", batch(bytes(2000)))
    wire.produce("missing", batch(b"a"))
    wire.produce("compacted", batch(b"without a key"))
    for sequence in (0, 5):
        wire.produce("t", batch(b"a", producer_id=7, producer_epoch=0, base_sequence=sequence))
    partitions = [FetchPartition(partition=index, partition_max_bytes=10_000) for index in range(2)]
    wire.call(FetchRequest(topics=[FetchTopic(topic="t", partitions=partitions)]), 12)
    wire.fetch("compacted", max_wait_ms=1, min_bytes=1)
    wire.fetch("t", 1000)
    wire.fetch("missing")
    for request, version in (
        (commit("g", member_id="gone", generation_id_or_member_epoch=5), 8),
        (commit("other", member_id="gone", generation_id_or_member_epoch=5), 8),
        (commit("other", member_id="gone", generation_id_or_member_epoch=5), 9),
        (HeartbeatRequest(group_id="g", member_id="gone"), 4),
        (DeleteGroupsRequest(groups_names=["one", "two"]), 2),
        (list_offsets_request([("t", 0), ("t", 5), ("missing", 0)], -1, 0), 7),
        (delete_records_request({("t", 0): 1000}, timeout_ms=1000), 2),
        (MetadataRequest(topics=[MetadataRequestTopic(name="missing")], allow_auto_topic_creation=False), 9),
        (CreateTopicsRequest(topics=[CreatableTopic(name="t", num_partitions=1, replication_factor=1)]), 7),
        (DeleteTopicsRequest(topic_names=["missing"], timeout_ms=30_000), 5),
        (DescribeConfigsRequest(resources=[DescribeConfigsResource(resource_type=2, resource_name="missing")]), 4),
    ):
        wire.call(request, version)


def scrape(cluster):
    """The counters of requests and topics, by their short name and the values of their labels."""
    (address,) = re.findall(r"health and metrics are at (\S+)", (cluster.directory / "node-1" / "node.log").read_text())
    with urllib.request.urlopen(f"{address}/metrics") as response:
        found = re.findall(
            r"^\w+_(?:request|brokertopic)metrics_(\w+)_total(\S*) (\d+)", response.read().decode(), re.M
        )
    return Counter({" ".join([name, *re.findall('"(.*?)"', labels)]): int(value) for name, labels, value in found})


def test_mixed_workload_is_counted_as_in_kafka():
    settings = {"admin.port": 0, "auto.create.topics.enable": "false", "offsets.topic.num.partitions": 1}
    with millstream.Cluster(settings=settings) as cluster, Wire(cluster.bootstrap) as wire:
        prepare(wire)
        before = scrape(cluster)
        mixed_workload(wire)
        counted = scrape(cluster) - before

    assert counted == OF_KAFKA
