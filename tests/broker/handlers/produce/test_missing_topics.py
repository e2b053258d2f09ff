"""Produce creates a topic that never existed, but not one that was deleted."""

from __future__ import annotations

import pytest
from support.log import batch
from support.processes.data_node import DataNode
from support.processes.metadata_node import MetadataNode
from support.processes.raw_client import produce_request

from millstream.broker.event_loop.slices import finish
from millstream.broker.handlers import produce
from millstream.broker.metadata import (
    MetadataPublisher,
    RemoveTopicRecord,
    TopicRecord,
    decode_snapshot,
    encode_snapshot,
)
from millstream.broker.metadata.topics_delta import DELETED_NAMES_MAX
from millstream.protocol import ErrorCode


def produce_to(node, *topics):
    """Returns the errors of the topics."""
    request = produce_request(topics[0], batch(b"x"))
    request.topic_data += [produce_request(topic, batch(b"x")).topic_data[0] for topic in topics[1:]]
    node.begin(produce.handle, request, version=8)
    node.committer.start()
    while not node.answers:  # a worker thread syncs the directory of a new topic first
        node.run_loop()
    node.committer.stop()
    return [topic.partition_responses[0].error_code for topic in node.answers.pop().responses]


def create_and_delete(metadata, name):
    topic = metadata.run(metadata.auto_create_topic(name))
    metadata.propose(RemoveTopicRecord(topic.topic_id))


@pytest.mark.parametrize("snapshot_interval_bytes", [1 << 20, 1], ids=["log", "snapshot"])
@pytest.mark.parametrize("restarts", [False, True])
def test_only_the_topic_that_never_existed_is_created(restarts, snapshot_interval_bytes):
    with MetadataNode(snapshot_interval_bytes=snapshot_interval_bytes) as metadata:
        create_and_delete(metadata, "deleted")
        if restarts:
            metadata.restart()

        errors = produce_to(DataNode(metadata), "deleted", "new")

        assert errors == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NONE]
        assert list(metadata.image.topics_by_name) == ["new"]


def test_deleted_topic_accepts_records_when_another_request_has_created_it_again():
    with MetadataNode() as metadata:
        node = DataNode(metadata)
        create_and_delete(metadata, "orders")
        node.create("orders")

        assert produce_to(node, "orders") == [ErrorCode.NONE]
        assert not metadata.image.deleted_topic_names


def test_node_that_gets_a_snapshot_knows_the_newest_deleted_names_in_order():
    names = [f"topic-{number}" for number in range(DELETED_NAMES_MAX + 2)]
    controller, other = MetadataPublisher(), MetadataPublisher()
    finish(controller.apply([[TopicRecord(name, b"1" * 16), RemoveTopicRecord(b"1" * 16)] for name in names], 1))

    offset, records = decode_snapshot(encode_snapshot(controller.image))
    finish(other.replace(records, offset))

    assert list(other.image.deleted_topic_names) == names[2:]
