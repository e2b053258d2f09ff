"""How far share groups have read."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.client.offsets import end_offsets
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.share_groups import (
    DEAD_LETTERS_TAG,
    EXPIRED_LOCKS_TAG,
    INCOMPLETE_TAG,
    JOBS_TAG,
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponsePartition,
)


@dataclass(frozen=True, slots=True)
class ShareOffset:
    """How far a share group has read in one partition.

    `start` is the first record that the group has not finished, or None if it has not read from the partition yet.

    `lag` is the number of records that it has not finished, or None if it is unknown."""

    start: int | None
    lag: int | None
    # The number of records that the group has given up on, but whose dead letters are not written yet. `problem` says
    # why they are not. Only Millstream brokers report these two fields.
    waiting_letters: int = 0
    problem: str = ""
    # Counts of unfinished records: `delayed` ones are not due for delivery yet, `in_work` ones are held by a consumer,
    # and `retried` ones wait for their next delivery attempt. `next_due_ms` is the Unix time at which the first delayed
    # record is due.
    delayed: int = 0
    in_work: int = 0
    retried: int = 0
    next_due_ms: int | None = None
    # Whether `delayed` may be too low, because the leader has not read the due times of all records yet.
    may_have_more_delayed: bool = False
    # How many record locks have expired recently, and the Unix time of the last expiry.
    expired_locks: int = 0
    last_expiry_ms: int | None = None


@dataclass(frozen=True, slots=True)
class Queue:
    """The state of a share group: whether delivery is paused, and how far it has read in each partition."""

    is_paused: bool
    partitions: dict[TopicPartition, ShareOffset]


def offsets_request(groups: Iterable[str]) -> DescribeShareGroupOffsetsRequest:
    """Build the request for the offsets of share groups in all their partitions. Send it to their coordinator."""
    return DescribeShareGroupOffsetsRequest(
        groups=[DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None) for group in groups]
    )


def read_queue(response: DescribeShareGroupOffsetsResponse, failed: set[TopicPartition] | None = None) -> Queue:
    """Parse the response to `offsets_request` for one group. Raises KafkaError.

    `failed` receives the partitions that have an error. Without it, the first error is raised."""
    [described] = response.groups
    check(described.error_code, described.error_message, about=f"share group {described.group_id}")
    found = {}
    for topic in described.topics:
        for each in topic.partitions:
            if each.error_code and failed is not None:
                failed.add((topic.topic_name, each.partition_index))
                continue
            check(each.error_code, each.error_message, about=f"{topic.topic_name}-{each.partition_index}")
            found[topic.topic_name, each.partition_index] = _offset(each)
    return Queue(is_paused(response), found)


def is_paused(response: DescribeShareGroupOffsetsResponse) -> bool:
    return JOBS_TAG in dict(response.groups[0].unknown_tagged_fields or ())


def _offset(partition: DescribeShareGroupOffsetsResponsePartition) -> ShareOffset:
    start, lag = (None if value < 0 else value for value in (partition.start_offset, partition.lag))
    tagged = dict(partition.unknown_tagged_fields or ())
    letters, _, problem = tagged.get(DEAD_LETTERS_TAG, b"0 ").decode().partition(" ")
    delayed, in_work, retried, next_due_ms = map(int, tagged.get(JOBS_TAG, b"0 0 0 -1").split())
    expired_locks, expired_ms = map(int, tagged.get(EXPIRED_LOCKS_TAG, b"0 0").split()[:2])
    return ShareOffset(
        start,
        lag,
        int(letters),
        problem,
        delayed,
        in_work,
        retried,
        next_due_ms=None if next_due_ms < 0 else next_due_ms,
        may_have_more_delayed=INCOMPLETE_TAG in tagged,
        expired_locks=expired_locks,
        last_expiry_ms=expired_ms or None,
    )


def describe_queue(client: Client, group: str, failed: set[TopicPartition] | None = None) -> Queue:
    request = offsets_request([group])
    request.unknown_tagged_fields = [(JOBS_TAG, b"")]
    return client.retry(
        lambda: read_queue(client.coordinator(group).send(request, DescribeShareGroupOffsetsResponse), failed)
    )


def share_offsets(client: Client, group: str) -> dict[TopicPartition, ShareOffset]:
    return describe_queue(client, group).partitions


def started_partitions(client: Client, group: str) -> dict[TopicPartition, bytes]:
    """The partitions in which a share group has a start offset, with their topic ids."""

    def describe() -> dict[TopicPartition, bytes]:
        response = client.coordinator(group).send(offsets_request([group]), DescribeShareGroupOffsetsResponse)
        ids = {topic.topic_name: topic.topic_id for topic in response.groups[0].topics}
        return {one: ids[one[0]] for one, each in read_queue(response).partitions.items() if each.start is not None}

    return client.retry(describe)


class SharePosition(NamedTuple):
    """A share group's position in a partition.

    It has finished all records before `start`. `finished` counts the later ones that it has finished, and is None if
    that is unknown."""

    start: int
    finished: int | None


def share_positions(client: Client, group: str, topics: Collection[str]) -> dict[TopicPartition, SharePosition]:
    """A share group's position in each partition of `topics`.

    The stored start offset can lag behind the last acknowledgement, so a partition without lag counts as read to its
    end."""
    read = [one for one, each in share_offsets(client, group).items() if one[0] in topics and each.start is not None]
    # Read the end offsets before the lag, so that the lag covers at least the records up to these ends.
    ends = end_offsets(client, client.with_leader(read))
    found = {}
    for one, each in share_offsets(client, group).items():
        if one[0] not in topics or each.start is None:
            continue
        if one in ends and (each.lag == 0 or each.start >= ends[one]):
            found[one] = SharePosition(max(each.start, ends[one]), 0)
        elif one in ends and each.lag is not None:
            found[one] = SharePosition(each.start, max(0, ends[one] - each.start - each.lag))
        else:
            found[one] = SharePosition(each.start, None)
    return found


def set_start_offsets(client: Client, group: str, offsets: Mapping[TopicPartition, int]) -> None:
    """Set the offsets at which a share group continues to read.

    The group must not have members. It is created if it does not exist."""
    topics: dict[str, AlterShareGroupOffsetsRequestTopic] = {}
    for (topic, index), offset in offsets.items():
        entry = topics.setdefault(topic, AlterShareGroupOffsetsRequestTopic(topic_name=topic))
        entry.partitions.append(AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=offset))
    request = AlterShareGroupOffsetsRequest(group_id=group, topics=list(topics.values()))

    def alter() -> None:
        response = _send(client, group, request, AlterShareGroupOffsetsResponse)
        for topic in response.responses:
            for each in topic.partitions:
                check(each.error_code, each.error_message, about=f"{topic.topic_name}-{each.partition_index}")

    client.retry(alter)


def forget_topics(client: Client, group: str, topics: Sequence[str]) -> None:
    """Delete a share group's offsets for these topics. The group must not have members."""
    request = DeleteShareGroupOffsetsRequest(
        group_id=group, topics=[DeleteShareGroupOffsetsRequestTopic(topic_name=topic) for topic in topics]
    )

    def delete() -> None:
        for topic in _send(client, group, request, DeleteShareGroupOffsetsResponse).responses:
            check(topic.error_code, topic.error_message, about=f"topic {topic.topic_name}")

    client.retry(delete)


def _send(client: Client, group: str, request: Any, response_class: Any) -> Any:
    response = client.coordinator(group).send(request, response_class)
    if response.error_code == ErrorCode.NON_EMPTY_GROUP:
        raise KafkaError(ErrorCode.NON_EMPTY_GROUP, f"share group {group} has members: stop them first")
    check(response.error_code, response.error_message, about=f"share group {group}")
    return response
