"""Requests for offsets: ListOffsets, OffsetFetch and OffsetCommit."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import Unreachable, check
from millstream.broker.wire.requests import CONSUMER_REPLICA, DEBUGGING_REPLICA, list_offsets_request
from millstream.broker.wire.segment_reports import SEGMENTS_TAG, SegmentReport
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)
from millstream.protocol.messages.list_offsets import (
    EARLIEST,
    LATEST,
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
)
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

# The last versions of OffsetFetch and OffsetCommit that name topics. Later ones identify them by id.
OFFSET_FETCH_BY_NAME_MAX_VERSION = 9
OFFSET_COMMIT_BY_NAME_MAX_VERSION = 9
# The last version of OffsetCommit that has a retention time.
OFFSET_COMMIT_RETENTION_MAX_VERSION = 4
GROUPS_MIN_VERSION = 8
# The errors with which a group that has members refuses the offsets of a tool.
HAS_MEMBERS = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.STALE_MEMBER_EPOCH,
    ErrorCode.NON_EMPTY_GROUP,
)
MOVED_ATTEMPTS_MAX = 30
_LEADER_MOVES = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
_END_UNKNOWN = (
    "the new leader does not know the end offset yet. This lasts while the partition has fewer in-sync replicas than "
    "min.insync.replicas: see `millstream cluster health`"
)


@dataclass(frozen=True, slots=True)
class FoundOffset:
    """The result of ListOffsets for one partition.

    `offset` is -1 if no record has the requested timestamp or a later one."""

    offset: int
    timestamp: int


def list_offsets(
    client: Client, partitions: Iterable[TopicPartition], timestamp: int, *, read_committed: bool = False
) -> dict[TopicPartition, FoundOffset]:
    """The first offset in each partition at or after `timestamp`.

    `timestamp` is in milliseconds, or one of the special timestamps. With `read_committed`, LATEST is the
    last stable offset: the first offset of the oldest open transaction, if there is one.
    """
    wanted = list(partitions)
    return client.retry(lambda: _list_offsets(client, wanted, timestamp, int(read_committed)))


def _list_offsets(
    client: Client, partitions: list[TopicPartition], timestamp: int, isolation_level: int
) -> dict[TopicPartition, FoundOffset]:
    found: dict[TopicPartition, FoundOffset] = {}
    for connection, led in client.by_leader(partitions):
        request = list_offsets_request(led, timestamp, isolation_level)
        for response in connection.send(request, ListOffsetsResponse).topics:
            for result in response.partitions:
                cause = _END_UNKNOWN if result.error_code == ErrorCode.OFFSET_NOT_AVAILABLE else None
                check(result.error_code, cause, about=f"{response.name}-{result.partition_index}")
                old = result.old_style_offsets
                offset = old[0] if old else result.offset
                found[response.name, result.partition_index] = FoundOffset(offset, result.timestamp)
    return found


def first_offsets(client: Client, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """The offset of the first record in each partition, or the end offset if it is empty."""
    return _offsets_by_time(client, partitions, EARLIEST)


def end_offsets(
    client: Client, partitions: Iterable[TopicPartition], *, read_committed: bool = False
) -> dict[TopicPartition, int]:
    """The offset after the last record in each partition that consumers can read."""
    return _offsets_by_time(client, partitions, LATEST, read_committed=read_committed)


def available_offsets(
    client: Client, partitions: Iterable[TopicPartition], timestamp: int
) -> dict[TopicPartition, int]:
    """Like `list_offsets`, but leaves out the partitions that have no leader, or whose leader gives no offset."""
    return {one: each.offset for one, each in _available(client, partitions, timestamp, []).items()}


def offset_ranges(client: Client, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, range]:
    """The offsets that consumers can read, as far as they are available."""
    starts = available_offsets(client, partitions, EARLIEST)
    return {one: range(starts[one], end) for one, end in available_offsets(client, starts, LATEST).items()}


def segment_reports(client: Client, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, SegmentReport]:
    """The reports that are available. Apache Kafka sends none."""
    return {
        one: msgspec.json.decode(data, type=SegmentReport)
        for one, each in _available(client, partitions, EARLIEST, [(SEGMENTS_TAG, b"")]).items()
        if (data := dict(each.unknown_tagged_fields or ()).get(SEGMENTS_TAG))
    }


def _available(
    client: Client, partitions: Iterable[TopicPartition], timestamp: int, tags: list[tuple[int, bytes]]
) -> dict[TopicPartition, ListOffsetsPartitionResponse]:
    """Only a leader that has moved is waited for, and only briefly."""
    waiting, attempts = dict.fromkeys(partitions), itertools.count(1)
    found: dict[TopicPartition, ListOffsetsPartitionResponse] = {}

    def ask() -> None:
        described = client.metadata(sorted({topic for topic, _ in waiting})).topics
        of_leader: dict[int, list[TopicPartition]] = {}
        for one, each in partitions_in(described).items():
            if each.leader_id >= 0 and one in waiting:
                of_leader.setdefault(each.leader_id, []).append(one)
        moved = []
        for led in of_leader.values():
            request = list_offsets_request(led, timestamp, 0)
            request.unknown_tagged_fields = tags
            try:
                response = client.leader(*led[0]).send(request, ListOffsetsResponse)
            except Unreachable:
                client.disconnect()
                continue
            for answered in response.topics:
                for result in answered.partitions:
                    if not result.error_code:
                        found[answered.name, result.partition_index] = result
                    elif result.error_code in _LEADER_MOVES:
                        moved.append((answered.name, result.partition_index))
        waiting.clear()
        waiting.update(dict.fromkeys(moved))
        if moved and next(attempts) < MOVED_ATTEMPTS_MAX:
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    with suppress(KafkaError):
        if waiting:
            client.retry(ask)
    return found


def replica_ends(client: Client, node_id: int, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """The log end offsets of those partitions of which this node has an open replica, with or without a leader."""
    request = list_offsets_request(partitions, LATEST, 0)
    request.replica_id = DEBUGGING_REPLICA
    return {
        (topic.name, each.partition_index): each.offset
        for topic in client.broker(node_id).send(request, ListOffsetsResponse).topics
        for each in topic.partitions
        if not each.error_code
    }


def offsets_at(client: Client, partitions: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]:
    """The offset of the first record in each partition at or after a time. If all are older, the end offset."""
    # Read the end offsets before the search by time. If they were read afterwards, a record that arrives between the
    # two requests would be before the returned end offset, and so be skipped.
    end = end_offsets(client, partitions)
    found = _offsets_by_time(client, partitions, time_ms)
    return {one: found_or_end(offset, end[one]) for one, offset in found.items()}


def ends_before(client: Client, ends: dict[TopicPartition, int], time_ms: int | None) -> dict[TopicPartition, int]:
    """`ends`, lowered to the first record at or after a time, if one is given."""
    if time_ms is None:
        return ends
    return {one: min(offset, ends[one]) for one, offset in offsets_at(client, list(ends), time_ms).items()}


def found_or_end(found: int, end: int) -> int:
    """The offset that ListOffsets has `found` for a timestamp, or `end` if it found none (-1)."""
    return end if found < 0 else found


def within_range(client: Client, offsets: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
    """The same offsets. Those outside their partition are replaced by its first or its end offset."""
    first, end = first_offsets(client, offsets), end_offsets(client, offsets)
    return {one: min(max(offset, first[one]), end[one]) for one, offset in offsets.items()}


def _offsets_by_time(
    client: Client, partitions: Iterable[TopicPartition], timestamp: int, *, read_committed: bool = False
) -> dict[TopicPartition, int]:
    """The offsets that `list_offsets` finds, in the order of `partitions`."""
    wanted = list(partitions)
    found = list_offsets(client, wanted, timestamp, read_committed=read_committed)
    return {one: found[one].offset for one in wanted}


def committed_end(client: Client, partition: TopicPartition) -> int:
    """Wait until all records that the partition's leader has now are committed, and return the end offset.

    Without this wait, ListOffsets returns the high watermark, which leaves out records that are not replicated yet.
    Raises KafkaError if the wait takes too long."""
    log_ends: list[int] = []

    def check_end() -> int:
        # Wait until the high watermark reaches the lowest log end offset seen so far. The log end is requested again in
        # each attempt, because a new leader may have a shorter log.
        log_ends.append(_log_end(client, partition))
        end_offset = list_offsets(client, [partition], LATEST)[partition].offset
        if end_offset < min(log_ends):
            topic, index = partition
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, f"the last records of {topic}-{index} wait for replicas")
        return end_offset

    return client.retry(check_end)


def _log_end(client: Client, partition: TopicPartition) -> int:
    name, index = partition
    [topic] = client.metadata([name]).topics
    epoch = next((each.leader_epoch for each in topic.partitions if each.partition_index == index), -1)
    # Ask where the current leader epoch ends. That is the log end offset, which includes uncommitted records.
    return epoch_end(client, partition, epoch)[1]


def epoch_end(client: Client, partition: TopicPartition, epoch: int) -> tuple[int, int]:
    """The partition's newest leader epoch up to `epoch`, and its end offset. Both are -1 for an unknown epoch."""
    name, index = partition
    wanted = OffsetForLeaderPartition(partition=index, leader_epoch=epoch)
    request = OffsetForLeaderEpochRequest(
        replica_id=CONSUMER_REPLICA, topics=[OffsetForLeaderTopic(topic=name, partitions=[wanted])]
    )
    response = client.leader(name, index).send(request, OffsetForLeaderEpochResponse)
    [found] = response.topics[0].partitions
    check(found.error_code, None, about=f"{name}-{index}")
    return found.leader_epoch, found.end_offset


@dataclass(frozen=True, slots=True)
class CommittedOffset:
    """An offset that a group has committed.

    `leader_epoch` is that of the record before the offset, or -1. `metadata` is the text that the consumer committed
    with it."""

    offset: int
    leader_epoch: int = -1
    metadata: str = ""


def committed_offsets(client: Client, group: str) -> dict[TopicPartition, int]:
    """All committed offsets of the group."""
    return {one: committed.offset for one, committed in committed_in_full(client, group).items()}


def committed_with_metadata(client: Client, group: str) -> dict[TopicPartition, tuple[int, str]]:
    """All committed offsets of the group, and the text that was committed with each."""
    return {one: (each.offset, each.metadata) for one, each in committed_in_full(client, group).items()}


def committed_in_full(client: Client, group: str) -> dict[TopicPartition, CommittedOffset]:
    """All committed offsets of the group, with everything that was committed."""
    return client.retry(lambda: committed_at(client.coordinator(group), group))


def committed_at(connection: Connection, group: str) -> dict[TopicPartition, CommittedOffset]:
    """One attempt at the coordinator of the group."""
    topics: list[OffsetFetchResponseTopic] | list[OffsetFetchResponseTopics]
    if connection.version(ApiKey.OFFSET_FETCH, max_version=OFFSET_FETCH_BY_NAME_MAX_VERSION) >= GROUPS_MIN_VERSION:
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)])
        response = connection.send(request, OffsetFetchResponse, max_version=OFFSET_FETCH_BY_NAME_MAX_VERSION)
        check(response.groups[0].error_code, None, about=f"group {group}")
        topics = response.groups[0].topics
    else:
        response = connection.send(OffsetFetchRequest(group_id=group, topics=None), OffsetFetchResponse)
        check(response.error_code, None, about=f"group {group}")
        topics = response.topics
    result: dict[TopicPartition, CommittedOffset] = {}
    for topic in topics:
        for partition in topic.partitions:
            check(partition.error_code, None, about=f"{topic.name}-{partition.partition_index}")
            if partition.committed_offset >= 0:
                result[topic.name, partition.partition_index] = CommittedOffset(
                    partition.committed_offset, partition.committed_leader_epoch, partition.metadata or ""
                )
    return result


def commit_offsets(
    client: Client,
    group: str,
    offsets: Mapping[TopicPartition, int],
    *,
    generation_id: int = -1,
    member_id: str = "",
    metadata: str = "",
    retention_ms: int | None = None,
) -> None:
    """Commit offsets for the group, as the given member, each with the same `metadata`.

    Without a member, the commit is accepted only if the group has no members. The broker keeps the offsets for
    `retention_ms`, or else for `offsets.retention.minutes`.
    """
    committed = {one: CommittedOffset(offset, metadata=metadata) for one, offset in offsets.items()}
    commit_each(client, group, committed, generation_id=generation_id, member_id=member_id, retention_ms=retention_ms)


def commit_each(
    client: Client,
    group: str,
    offsets: Mapping[TopicPartition, CommittedOffset],
    *,
    generation_id: int = -1,
    member_id: str = "",
    retention_ms: int | None = None,
) -> None:
    """Like `commit_offsets`, but each offset has its own leader epoch and metadata."""
    topics: dict[str, OffsetCommitRequestTopic] = {}
    for (topic, partition), committed in offsets.items():
        entry = topics.setdefault(topic, OffsetCommitRequestTopic(name=topic))
        entry.partitions.append(
            OffsetCommitRequestPartition(
                partition_index=partition,
                committed_offset=committed.offset,
                committed_leader_epoch=committed.leader_epoch,
                committed_metadata=committed.metadata,
            )
        )
    request = OffsetCommitRequest(
        group_id=group,
        generation_id_or_member_epoch=generation_id,
        member_id=member_id,
        retention_time_ms=-1 if retention_ms is None else retention_ms,
        topics=list(topics.values()),
    )
    max_version = OFFSET_COMMIT_BY_NAME_MAX_VERSION if retention_ms is None else OFFSET_COMMIT_RETENTION_MAX_VERSION

    def commit() -> None:
        response = client.coordinator(group).send(request, OffsetCommitResponse, max_version=max_version)
        for topic in response.topics:
            for result in topic.partitions:
                about = f"cannot commit the offset of {topic.name}-{result.partition_index} for group {group}"
                check(result.error_code, None, about=about)

    client.retry(commit)
