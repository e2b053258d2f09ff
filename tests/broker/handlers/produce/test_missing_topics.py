"""Produce creates a topic that never existed, but not one that was deleted."""

from __future__ import annotations

from functools import partial

import pytest
from support.log import batch
from support.processes.raw_client import produce_request

from millstream.broker.event_loop.slices import finish
from millstream.broker.metadata import (
    MetadataPublisher,
    RemoveTopicRecord,
    TopicRecord,
    decode_snapshot,
    encode_snapshot,
)
from millstream.broker.metadata.topics_delta import DELETED_NAMES_MAX
from millstream.broker.metadata_log import QuorumSettings
from millstream.protocol import ErrorCode


def produce_to(node, *topics):
    """Returns the errors of the topics."""
    request = produce_request(topics[0], batch(b"x"))
    request.topic_data += [produce_request(topic, batch(b"x")).topic_data[0] for topic in topics[1:]]
    return [topic.partition_responses[0].error_code for topic in node.call(request, 8).responses]


def create(node, name):
    return node.create(name, replicas=[1], min_isr=1)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
def test_only_the_topic_that_never_existed_is_created(scripted_node, monkeypatch, restarts, has_snapshot):
    settings = partial(QuorumSettings, snapshot_interval_bytes=1 if has_snapshot else 1 << 20)
    monkeypatch.setattr("millstream.broker.cluster.quorum_config.QuorumSettings", settings)
    node = scripted_node(peers=())
    create(node, "deleted").delete_topic()
    assert node.disk.exists("data/metadata/snapshot") is has_snapshot
    if restarts:
        node.restart()

    assert produce_to(node, "deleted", "new") == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NONE]
    assert list(node.image.topics_by_name) == ["new"]


def test_deleted_topic_accepts_records_when_another_request_has_created_it_again(node):
    create(node, "orders").delete_topic()
    create(node, "orders")

    assert produce_to(node, "orders") == [ErrorCode.NONE]
    assert not node.image.deleted_topic_names


def test_node_that_gets_a_snapshot_knows_the_newest_deleted_names_in_order():
    names = [f"topic-{number}" for number in range(DELETED_NAMES_MAX + 2)]
    controller, other = MetadataPublisher(), MetadataPublisher()
    finish(controller.apply([[TopicRecord(name, b"1" * 16), RemoveTopicRecord(b"1" * 16)] for name in names], 1))

    offset, records = decode_snapshot(encode_snapshot(controller.image))
    finish(other.replace(records, offset))

    assert list(other.image.deleted_topic_names) == names[2:]


def test_snapshot_has_the_ids_of_deleted_topics_unless_a_mirror_has_brought_them_back():
    gone, replaced, back = (bytes([number]) * 16 for number in (1, 2, 3))
    controller, other = MetadataPublisher(), MetadataPublisher()
    topics = {gone: "gone", replaced: "replaced", back: "back"}
    finish(controller.apply([[TopicRecord(name, each), RemoveTopicRecord(each)] for each, name in topics.items()], 1))
    finish(controller.apply([[TopicRecord("replaced", b"n" * 16), TopicRecord("back", back)]], 2))

    offset, records = decode_snapshot(encode_snapshot(controller.image))
    finish(other.replace(records, offset))

    assert other.image == controller.image
    assert list(other.image.deleted_topic_ids) == [gone, replaced]
