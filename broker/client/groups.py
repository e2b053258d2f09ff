"""Requests that list, describe and delete consumer groups, and compute their lag."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass
from functools import partial
from typing import Any

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import check, ignoring
from millstream.broker.client.group_members import (
    NEWER_PROTOCOLS,
    Member,
    classic_members_of,
    members_of,
    subscribed_topics,
)
from millstream.broker.client.lags import lag_between
from millstream.broker.client.offsets import committed_offsets, end_offsets, first_offsets
from millstream.broker.wire.group_history import HISTORY_TAG, Recent, history_in
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.committed_offsets import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
)
from millstream.protocol.messages.groups import (
    SHARE_PROTOCOL,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
    MemberIdentity,
)
from millstream.protocol.messages.metadata import MetadataResponseTopic

# Earlier versions of Metadata create the topics that a request names.
WITHOUT_CREATION_MIN_VERSION = 4
_MISSING = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.INVALID_TOPIC_EXCEPTION)


@dataclass(slots=True)
class GroupDescription:
    """The state and members of a group.

    `coordinator` is the coordinator's address. Members have an empty `assignment` if the group does not consume
    topics. `recent` is None if the coordinator does not report the history of its groups."""

    group: str
    state: str
    protocol_type: str
    assignor: str
    coordinator: str
    members: list[Member]
    recent: Recent | None = None
    # Classic groups have no epochs.
    epoch: int | None = None
    assignment_epoch: int | None = None
    subscribed: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class PartitionLag:
    """The lag of a group in one partition.

    `committed` is None if no offset was committed, and `end` if the partition has no leader that knows it."""

    topic: str
    partition: int
    committed: int | None
    end: int | None
    member: Member | None

    @property
    def lag(self) -> int | None:
        return None if self.committed is None or self.end is None else lag_between(self.committed, self.end)


def list_groups(client: Client) -> list[ListedGroup]:
    """The groups of all brokers, sorted by name."""
    found: dict[str, ListedGroup] = {}
    for node_id in client.retry(client.brokers):
        response = client.retry(partial(list_groups_of, client, node_id))
        found.update((group.group_id, group) for group in response)
    return [found[name] for name in sorted(found)]


def list_groups_of(client: Client, node_id: int) -> list[ListedGroup]:
    response = client.broker(node_id).send(ListGroupsRequest(), ListGroupsResponse)
    check(response.error_code, None, about=f"cannot list the groups of broker {node_id}")
    return response.groups


def describe_group(client: Client, group: str) -> GroupDescription:
    """The state and members of a group. Raises KafkaError(GROUP_ID_NOT_FOUND) if the group does not exist."""
    return client.retry(lambda: _describe_group(client, group))


def find_group(client: Client, group: str) -> GroupDescription | None:
    """Like `describe_group`, but returns None if the group does not exist."""
    with ignoring(ErrorCode.GROUP_ID_NOT_FOUND):
        return describe_group(client, group)
    return None


def is_share_group(client: Client, group: str) -> bool:
    """Whether the group is a share group. False if it does not exist."""
    found = find_group(client, group)
    return found is not None and found.protocol_type == SHARE_PROTOCOL


def _describe_group(client: Client, group: str) -> GroupDescription:
    connection = client.coordinator(group)
    asked = DescribeGroupsRequest(groups=[group], unknown_tagged_fields=[(HISTORY_TAG, b"")])
    classic = connection.send(asked, DescribeGroupsResponse).groups[0]
    recent = history_in(classic.unknown_tagged_fields)
    # Before version 6, a group that does not exist has the state "Dead" and no error.
    if classic.error_code != ErrorCode.GROUP_ID_NOT_FOUND and classic.group_state != "Dead":
        check(classic.error_code, classic.error_message, about=f"group {group}")
        protocol, assignor, members = classic.protocol_type, classic.protocol_data, classic_members_of(classic)
        return _description(connection, classic, protocol, assignor, members, recent)
    for protocol, api, request, response_class in NEWER_PROTOCOLS:
        if api not in connection.api_versions:
            continue
        response: Any = connection.send(request(group_ids=[group]), response_class)
        [found] = response.groups
        # The cluster may not have enabled groups of this protocol.
        if found.error_code in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION):
            continue
        check(found.error_code, found.error_message, about=f"group {group}")
        return _description(connection, found, protocol, found.assignor_name or "", members_of(found, protocol), recent)
    raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"group {group} does not exist")


def _description(
    connection: Connection, group: Any, protocol_type: str, assignor: str, members: list[Member], recent: Recent | None
) -> GroupDescription:
    members.sort(key=lambda member: (member.client_id, member.member_id))
    epochs = getattr(group, "group_epoch", None), getattr(group, "assignment_epoch", None)
    return GroupDescription(
        group.group_id,
        group.group_state,
        protocol_type,
        assignor,
        connection.address,
        members,
        recent,
        *epochs,
        subscribed_topics(group),
    )


def group_lag(client: Client, group: str, members: list[Member]) -> list[PartitionLag]:
    """The lag in every partition that has a committed offset or is assigned to a member."""
    committed = committed_offsets(client, group)
    holders = {partition: member for member in members for partition in member.assignment}
    # Committed offsets can remain after their topic was deleted.
    partitions = existing_partitions(client, committed.keys() | holders.keys())
    ends = end_offsets(client, [one for one, has_leader in partitions.items() if has_leader])
    return [PartitionLag(*one, committed.get(one), ends.get(one), holders.get(one)) for one in sorted(partitions)]


def uncommitted_offsets(client: Client, lags: Collection[PartitionLag]) -> dict[TopicPartition, range]:
    """The offsets of the records in each partition without a committed offset, in all topics of `lags`.

    Partitions without records or without a leader are left out."""
    topics = {each.topic for each in lags}
    committed = {(each.topic, each.partition) for each in lags if each.committed is not None}
    found = partitions_in(_metadata_of(client, topics))
    uncommitted = [key for key, each in found.items() if each.leader_id >= 0 and key not in committed]
    first, ends = first_offsets(client, uncommitted), end_offsets(client, uncommitted)
    return {one: range(first[one], ends[one]) for one in sorted(uncommitted) if ends[one] > first[one]}


def partitions_of_topics(client: Client, topics: Set[str]) -> list[TopicPartition]:
    """A topic that is missing or hidden has none."""
    return list(partitions_in(_metadata_of(client, topics)))


def existing_partitions(client: Client, partitions: Collection[TopicPartition]) -> dict[TopicPartition, bool]:
    """The partitions that exist, and whether they have a leader."""
    found = partitions_in(_metadata_of(client, {name for name, _ in partitions}))
    return {key: each.leader_id >= 0 for key, each in found.items() if key in partitions}


def missing_topics(client: Client, names: Set[str]) -> list[str]:
    """Those of the topics that do not exist. A topic that the user may not describe is not among them."""
    return sorted(topic.name or "" for topic in _metadata_of(client, names) if topic.error_code in _MISSING)


def _metadata_of(client: Client, names: Set[str]) -> list[MetadataResponseTopic]:
    """A topic that is missing, or hidden from the user, has no partitions or is left out."""

    def ask() -> list[MetadataResponseTopic]:
        may_name = client.any().version(ApiKey.METADATA) >= WITHOUT_CREATION_MIN_VERSION
        topics = [each for each in client.metadata(sorted(names) if may_name else None).topics if each.name in names]
        for topic in topics:
            if topic.error_code not in (*_MISSING, ErrorCode.TOPIC_AUTHORIZATION_FAILED):
                check(topic.error_code, None, about=f"topic {topic.name}")
        return topics

    return client.retry(ask) if names else []


def remove_members(client: Client, group: str, members: list[Member]) -> None:
    """Remove members from a group. Those that still run learn it from their next heartbeat, and join again."""
    request = LeaveGroupRequest(
        group_id=group,
        members=[MemberIdentity(member_id=each.member_id, group_instance_id=each.instance_id) for each in members],
    )

    def remove() -> None:
        response = client.coordinator(group).send(request, LeaveGroupResponse)
        check(response.error_code, None, about=f"group {group}")
        for result in response.members:
            check(result.error_code, None, about=f"member {result.member_id} of group {group}")

    client.retry(remove)


def delete_group(client: Client, group: str) -> None:
    def delete() -> None:
        response = client.coordinator(group).send(DeleteGroupsRequest(groups_names=[group]), DeleteGroupsResponse)
        [result] = response.results
        if result.error_code == ErrorCode.NON_EMPTY_GROUP:
            raise KafkaError(ErrorCode.NON_EMPTY_GROUP, f"group {group} has members: stop them first")
        check(result.error_code, result.error_message, about=f"group {group}")

    client.retry(delete)


def delete_offsets(client: Client, group: str, partitions: Mapping[str, list[int]]) -> None:
    """Delete the group's committed offsets of these partitions."""
    request = OffsetDeleteRequest(
        group_id=group,
        topics=[
            OffsetDeleteRequestTopic(
                name=topic,
                partitions=[OffsetDeleteRequestPartition(partition_index=number) for number in numbers],
            )
            for topic, numbers in partitions.items()
        ],
    )

    def delete() -> None:
        connection = client.coordinator(group)
        connection.version(ApiKey.OFFSET_DELETE)
        response = connection.send(request, OffsetDeleteResponse)
        check(response.error_code, None, about=f"group {group}")
        for topic in response.topics:
            for result in topic.partitions:
                is_read = result.error_code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
                reason = "the group reads this topic at the moment. Stop its consumers first" if is_read else None
                check(result.error_code, reason, about=f"{topic.name}-{result.partition_index} of group {group}")

    client.retry(delete)
