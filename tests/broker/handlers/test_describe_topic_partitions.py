"""DescribeTopicPartitions: topics sorted by name, in pages."""

from __future__ import annotations

import pytest

from millstream.broker.controller import NewTopic
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    TopicRequest,
)


def describe(node, *names: str, limit: int = 2000, cursor: Cursor | None = None) -> DescribeTopicPartitionsResponse:
    request = DescribeTopicPartitionsRequest(
        topics=[TopicRequest(name=name) for name in names], response_partition_limit=limit, cursor=cursor
    )
    return node.call(request, version=0)


def create(node, **partitions: int) -> None:
    topics = [NewTopic(name, count, 1) for name, count in partitions.items()]
    node.finish(node.services.controller.create_topics(topics))


def test_topic_is_described_with_its_partitions(node) -> None:
    create(node, a=2)
    (topic,) = describe(node, "a").topics
    assert (topic.error_code, topic.name, topic.is_internal) == (ErrorCode.NONE, "a", False)
    assert topic.topic_id == node.image.topics_by_name["a"].topic_id
    assert topic.topic_authorized_operations == 0b1101_1111_1000
    partitions = [
        (p.partition_index, p.leader_id, p.leader_epoch, p.replica_nodes, p.isr_nodes, p.offline_replicas)
        for p in topic.partitions
    ]
    assert partitions == [(0, 1, 0, [1], [1], []), (1, 1, 0, [1], [1], [])]


def test_all_topics_are_returned_in_order_when_none_is_named(node) -> None:
    create(node, b=1, c=1, a=1)
    assert [t.name for t in describe(node).topics] == ["a", "b", "c"]


@pytest.mark.parametrize("limit", range(1, 9))
def test_pages_of_any_size_contain_each_partition_exactly_once(node, limit: int) -> None:
    create(node, a=3, b=1, c=4)
    seen: list[tuple[str | None, int]] = []
    cursor: Cursor | None = None
    while True:
        page = describe(node, limit=limit, cursor=cursor)
        partitions = [(t.name, p.partition_index) for t in page.topics for p in t.partitions]
        assert 1 <= len(partitions) <= limit
        seen += partitions
        cursor = page.next_cursor
        if cursor is None:
            break
    assert seen == [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("c", 0), ("c", 1), ("c", 2), ("c", 3)]


@pytest.mark.parametrize("limit", [0, -1])
def test_page_has_one_partition_when_the_limit_is_below_one(node, limit: int) -> None:
    create(node, a=2)
    page = describe(node, limit=limit)
    assert len(page.topics[0].partitions) == 1
    assert page.next_cursor == Cursor(topic_name="a", partition_index=1)


def test_page_has_2000_partitions_when_the_limit_is_higher(node) -> None:
    node.create_elsewhere("a", 2001)
    page = describe(node, limit=100_000)
    assert len(page.topics[0].partitions) == 2000
    assert page.next_cursor == Cursor(topic_name="a", partition_index=2000)


def test_missing_topics_are_returned_with_an_error(node) -> None:
    codes = {t.name: t.error_code for t in describe(node, "missing", "b/ad").topics}
    assert codes == {
        "missing": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        "b/ad": ErrorCode.INVALID_TOPIC_EXCEPTION,
    }


@pytest.mark.parametrize("cursor", [("other", 0), ("a", -1)])
def test_request_is_invalid_when_the_cursor_does_not_belong_to_its_topics(node, cursor: tuple[str, int]) -> None:
    create(node, a=2)
    page = describe(node, "a", cursor=Cursor(topic_name=cursor[0], partition_index=cursor[1]))
    assert [t.error_code for t in page.topics] == [ErrorCode.INVALID_REQUEST]


def test_page_starts_at_the_next_topic_when_the_topic_of_the_cursor_was_deleted(node) -> None:
    create(node, a=1, c=1)
    page = describe(node, cursor=Cursor(topic_name="b", partition_index=3))
    assert [(t.name, len(t.partitions)) for t in page.topics] == [("c", 1)]
