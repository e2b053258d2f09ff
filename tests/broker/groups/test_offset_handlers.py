"""The handlers of OffsetCommit, OffsetFetch and OffsetDelete, in every version."""

from __future__ import annotations

from typing import Any

import pytest
from support.groups.requests import NO_SUCH_ID, ORDERS_ID, commit_request

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.committed_offsets import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from millstream.protocol.messages.groups import ListGroupsRequest


def committed(node):
    _, offsets = fetched(9, node.call(fetch_request(9, everything=True), 9))
    return {(name, index): offset for name, _, index, offset in offsets}


def move_coordinator(node):
    node.register(2)
    node.offsets.change(replicas=[1, 2], isr=[1, 2], leader=2)


def call_as(software, node, request, version):
    client, (name, software_version) = node.connect(), software
    client.call(ApiVersionsRequest(client_software_name=name, client_software_version=software_version), 3)
    return client.call(request, version)


@pytest.mark.parametrize("version", range(1, 11))
def test_commit_returns_an_error_for_each_unknown_partition(node, version: int) -> None:
    response = node.call(commit_request(7, 0, 2, 1, -1), version)
    (answered,) = response.topics
    assert (answered.name, answered.topic_id) == (("orders", bytes(16)) if version < 10 else ("", ORDERS_ID))
    assert [(p.partition_index, p.error_code) for p in answered.partitions] == [
        (0, ErrorCode.NONE),
        (2, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (1, ErrorCode.NONE),
        (-1, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
    ]
    assert committed(node) == {("orders", 0): 7, ("orders", 1): 7}


@pytest.mark.parametrize("version", range(1, 11))
def test_commit_returns_an_error_for_an_unknown_topic(node, version: int) -> None:
    response = node.call(commit_request(7, 0, topic_id=NO_SUCH_ID), version)
    code = ErrorCode.UNKNOWN_TOPIC_ID if version >= 10 else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert response.topics[0].partitions[0].error_code == code
    assert not node.call(ListGroupsRequest(), 4).groups


def fetch_request(version: int, *partitions: int, everything: bool = False) -> OffsetFetchRequest:
    if version < 8:
        old = [OffsetFetchRequestTopic(name="orders", partition_indexes=list(partitions))]
        return OffsetFetchRequest(group_id="g", topics=None if everything else old)
    asked = OffsetFetchRequestTopics(partition_indexes=list(partitions))
    if version >= 10:
        asked.topic_id = ORDERS_ID
    else:
        asked.name = "orders"
    return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=None if everything else [asked])])


def fetched(version: int, response: Any) -> tuple[int, list[tuple[str, bytes, int, int]]]:
    answered = response if version < 8 else response.groups[0]
    return answered.error_code, [
        (topic.name, topic.topic_id if version >= 8 else bytes(16), p.partition_index, p.committed_offset)
        for topic in answered.topics
        for p in topic.partitions
    ]


@pytest.mark.parametrize("version", range(1, 11))
def test_offset_fetch_works_in_every_version(node, version: int) -> None:
    node.call(commit_request(7, 1), 9)
    name, topic_id = ("", ORDERS_ID) if version >= 10 else ("orders", bytes(16))
    response = node.call(fetch_request(version, 0, 1), version)
    assert fetched(version, response) == (0, [(name, topic_id, 0, -1), (name, topic_id, 1, 7)])
    if version >= 2:
        response = node.call(fetch_request(version, everything=True), version)
        assert fetched(version, response) == (0, [(name, topic_id, 1, 7)])


@pytest.mark.parametrize("version", range(1, 11))
def test_failed_fetch_has_its_error_where_the_version_expects_it(node, version: int) -> None:
    move_coordinator(node)
    response = node.call(fetch_request(version, 0), version)
    if version in (1, 3):
        (partition,) = response.topics[0].partitions
        assert (partition.error_code, partition.committed_offset) == (ErrorCode.NOT_COORDINATOR, -1)
        assert version == 1 or response.error_code == ErrorCode.NOT_COORDINATOR
    else:
        assert fetched(version, response) == (ErrorCode.NOT_COORDINATOR, [])


LIBRDKAFKA, JAVA = ("librdkafka", "2.0.2"), ("apache-kafka-java", "4.3.1")


@pytest.mark.parametrize("version", range(7, 11))
@pytest.mark.parametrize(
    "software",
    [
        LIBRDKAFKA,
        ("confluent-kafka-go", "2.3.0"),
        ("karafka", "v2.4.0-rdkafka-ruby-v0.15-librdkafka-v2.3"),
        ("ClickHouse", "v24.8.4.13-lts"),
    ],
)
def test_librdkafka_is_asked_to_repeat_its_fetch_beside_not_coordinator(node, version, software):
    node.call(commit_request(7, 0), 9)
    move_coordinator(node)

    response = call_as(software, node, fetch_request(version, 0, 1), version)

    group = response if version < 8 else response.groups[0]
    assert group.error_code == ErrorCode.NOT_COORDINATOR
    assert [(each.partition_index, each.error_code, each.committed_offset) for each in group.topics[0].partitions] == [
        (index, ErrorCode.UNSTABLE_OFFSET_COMMIT, -1000) for index in (0, 1)
    ]


@pytest.mark.parametrize(
    ("version", "software", "everything"),
    [(9, JAVA, False), (3, JAVA, False), (6, LIBRDKAFKA, False), (9, LIBRDKAFKA, True)],
)
def test_other_fetches_get_only_not_coordinator(node, version, software, everything):
    move_coordinator(node)

    response = call_as(software, node, fetch_request(version, 0, everything=everything), version)

    assert fetched(version, response) == (ErrorCode.NOT_COORDINATOR, [])


def test_librdkafka_is_asked_to_repeat_its_fetch_while_the_coordinator_is_loading(node):
    node.call(commit_request(7, 0), 9)
    node.register(2)
    node.offsets.change(replicas=[1, 2], isr=[1, 2])
    node.offsets.follower(2, node.log(node.offsets.topic).log_end_offset)  # so that it stays in sync
    node.send(commit_request(8, 0), 9)  # broker 2 does not fetch it
    node.offsets.change(leader=2)
    node.offsets.change(leader=1)

    response = call_as(LIBRDKAFKA, node, fetch_request(9, 0), 9)

    assert fetched(9, response) == (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, [("orders", bytes(16), 0, -1000)])


def test_librdkafka_gets_the_offsets_from_the_coordinator(node):
    node.call(commit_request(7, 0), 9)

    response = call_as(LIBRDKAFKA, node, fetch_request(9, 0), 9)

    assert fetched(9, response) == (ErrorCode.NONE, [("orders", bytes(16), 0, 7)])


def test_fetch_returns_an_error_only_for_the_unknown_topic_id(node) -> None:
    node.call(commit_request(7, 0), 9)
    topics = [
        OffsetFetchRequestTopics(topic_id=topic_id, partition_indexes=[0]) for topic_id in (NO_SUCH_ID, ORDERS_ID)
    ]
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=topics)])
    (group,) = node.call(request, 10).groups
    answers = {topic.topic_id: topic.partitions[0] for topic in group.topics}
    assert answers[NO_SUCH_ID].error_code == ErrorCode.UNKNOWN_TOPIC_ID
    assert answers[ORDERS_ID].committed_offset == 7


def test_offsets_of_many_groups_are_fetched_with_one_request(node) -> None:
    node.call(commit_request(7, 0), 9)
    node.call(commit_request(8, 0, group="h"), 9)
    request = OffsetFetchRequest(
        groups=[OffsetFetchRequestGroup(group_id=group, topics=None) for group in ("h", "nobody", "g")]
    )
    response = node.call(request, 8)
    assert [(g.group_id, [t.partitions[0].committed_offset for t in g.topics]) for g in response.groups] == [
        ("h", [8]),
        ("nobody", []),
        ("g", [7]),
    ]


def test_offset_delete_returns_an_error_for_each_unknown_partition(node) -> None:
    node.call(commit_request(7, 0), 9)
    asked = [
        OffsetDeleteRequestTopic(
            name=name, partitions=[OffsetDeleteRequestPartition(partition_index=index) for index in (5, 0)]
        )
        for name in ("orders", "nothing")
    ]
    response = node.call(OffsetDeleteRequest(group_id="g", topics=asked), 0)
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert [(t.name, [p.error_code for p in t.partitions]) for t in response.topics] == [
        ("orders", [unknown, ErrorCode.NONE]),
        ("nothing", [unknown, unknown]),
    ]
    assert committed(node) == {}
    refused = node.call(OffsetDeleteRequest(group_id="nobody", topics=asked), 0)
    assert (refused.error_code, refused.topics) == (ErrorCode.GROUP_ID_NOT_FOUND, [])


def test_last_offset_wins_when_a_commit_has_a_partition_twice(node) -> None:
    request = commit_request(7, 0, 0)
    request.topics[0].partitions[1].committed_offset = 8
    response = node.call(request, 9)
    assert [partition.error_code for partition in response.topics[0].partitions] == [ErrorCode.NONE] * 2
    assert committed(node) == {("orders", 0): 8}


def test_fetch_returns_each_partition_once_when_it_is_requested_repeatedly(node) -> None:
    """Regression test: each answer contains the metadata of the commit, and a request of 4 KB got 960 MB."""
    node.call(commit_request(7, 0, 1), 9)
    group = fetch_request(9, 0, 1, 1, 0).groups[0]
    response = node.call(OffsetFetchRequest(groups=[group] * 1000), 9)
    (answered,) = response.groups
    partitions = [partition for topic in answered.topics for partition in topic.partitions]
    assert [(partition.partition_index, partition.committed_offset) for partition in partitions] == [(0, 7), (1, 7)]


def test_offsets_of_many_partitions_are_committed_and_deleted_in_parts(node) -> None:
    request = OffsetDeleteRequest(
        group_id="g",
        topics=[
            OffsetDeleteRequestTopic(
                name="orders", partitions=[OffsetDeleteRequestPartition(partition_index=index) for index in range(2000)]
            )
        ],
    )
    node.call(commit_request(7, *range(2000)), 9)
    response = node.call(request, 0)
    assert len(response.topics[0].partitions) == 2000
    assert committed(node) == {}
