"""Offsets of share groups: described, set and deleted, with the error codes of Apache Kafka 4.4."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from support.log.batches import batch
from support.processes.broker_process import BrokerProcess
from support.processes.raw_client import RawClient

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.groups import DeleteGroupsRequest
from millstream.protocol.messages.share_groups import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsRequestTopic,
    ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.slow


@pytest.fixture
def client(broker: BrokerProcess, topic: str) -> Iterator[RawClient]:
    """The topic has two partitions, and 3 records in the first one."""
    with RawClient(broker.bootstrap) as client:
        created = CreateTopicsRequest(topics=[CreatableTopic(name=topic, num_partitions=2, replication_factor=1)])
        created.timeout_ms = 10_000
        assert client.call(created, version=7).topics[0].error_code == ErrorCode.NONE
        client.produce(topic, batch(b"a", b"b", b"c"))
        client.call(FindCoordinatorRequest(coordinator_keys=[topic]), version=6)
        yield client


def set_start(client: RawClient, group: str, topic: str, *offsets: int) -> Any:
    """Offsets of the partitions from 0 on."""
    partitions = [
        AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=offset)
        for index, offset in enumerate(offsets)
    ]
    changed = AlterShareGroupOffsetsRequestTopic(topic_name=topic, partitions=partitions)
    return client.call(AlterShareGroupOffsetsRequest(group_id=group, topics=[changed]), version=0)


def offsets(client: RawClient, group: str, *topics: str) -> dict[str, list[tuple[int, int, int]]]:
    """Partition, start offset and lag by topic: of these topics, or of all that the group has read."""
    wanted = [DescribeShareGroupOffsetsRequestTopic(topic_name=topic, partitions=[0]) for topic in topics]
    request = DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=wanted or None)
    [described] = client.call(DescribeShareGroupOffsetsRequest(groups=[request]), version=1).groups
    assert described.error_code == ErrorCode.NONE
    return {
        each.topic_name: [(part.partition_index, part.start_offset, part.lag) for part in each.partitions]
        for each in described.topics
    }


def delete_offsets(client: RawClient, group: str, *topics: str) -> Any:
    request = DeleteShareGroupOffsetsRequest(
        group_id=group, topics=[DeleteShareGroupOffsetsRequestTopic(topic_name=topic) for topic in topics]
    )
    return client.call(request, version=0)


def heartbeat(client: RawClient, group: str, epoch: int, *topics: str) -> Any:
    request = ShareGroupHeartbeatRequest(
        group_id=group, member_id="m", member_epoch=epoch, subscribed_topic_names=list(topics) or None
    )
    return client.call(request, version=1)


def test_start_offsets_are_set_described_and_deleted(client: RawClient, topic: str) -> None:
    [altered] = set_start(client, topic, topic, 1, -1, 0).responses
    assert [each.error_code for each in altered.partitions] == [0, 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
    assert offsets(client, topic) == {topic: [(0, 1, 2), (1, -1, -1)]}

    [deleted, unknown] = delete_offsets(client, topic, topic, "missing").responses

    assert (deleted.error_code, unknown.error_code) == (0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    assert offsets(client, topic) == {}
    assert offsets(client, topic, topic, "missing") == {topic: [(0, -1, -1)], "missing": [(0, -1, -1)]}
    assert delete_offsets(client, topic, topic).responses[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_offsets_change_only_while_the_group_has_no_members(client: RawClient, topic: str) -> None:
    joined = heartbeat(client, topic, 0, topic)
    assert [each.partitions for each in joined.assignment.topic_partitions] == [[0, 1]]

    assert set_start(client, topic, topic, 0).error_code == ErrorCode.NON_EMPTY_GROUP
    assert delete_offsets(client, topic, topic).error_code == ErrorCode.NON_EMPTY_GROUP
    assert heartbeat(client, topic, -1).error_code == ErrorCode.NONE
    assert set_start(client, topic, topic, 0).error_code == ErrorCode.NONE


def test_deleted_group_forgets_its_offsets(client: RawClient, topic: str) -> None:
    set_start(client, topic, topic, 2)

    [deleted] = client.call(DeleteGroupsRequest(groups_names=[topic]), version=2).results

    assert (deleted.error_code, offsets(client, topic)) == (ErrorCode.NONE, {})
    [described] = client.call(ShareGroupDescribeRequest(group_ids=[topic]), version=1).groups
    assert described.error_code == ErrorCode.GROUP_ID_NOT_FOUND


def test_unknown_groups_and_invalid_offsets_are_refused(client: RawClient, topic: str) -> None:
    assert offsets(client, topic) == {}
    assert delete_offsets(client, topic, topic).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert set_start(client, "", topic, 0).error_code == ErrorCode.INVALID_GROUP_ID
    [refused] = set_start(client, topic, topic, -2).responses
    assert refused.partitions[0].error_code == ErrorCode.INVALID_REQUEST
    assert delete_offsets(client, topic, topic).error_code == ErrorCode.GROUP_ID_NOT_FOUND, "there is still no group"
