"""The members of a group and their partitions, in the same form for all group protocols."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from millstream.protocol import ApiKey, ProtocolError, Request, Response
from millstream.protocol.messages import consumer_groups, share_groups, streams_groups
from millstream.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    decode_embedded,
)
from millstream.protocol.messages.groups import (
    CLASSIC_PROTOCOL,
    CONSUMER_PROTOCOL,
    SHARE_PROTOCOL,
    STREAMS_PROTOCOL,
    DescribedGroup,
)


@dataclass(frozen=True, slots=True)
class Member:
    """A member of a group.

    `protocol` is the group protocol that the member uses. Only members that read topics have an `assignment`.
    Only members of a group of the type "consumer" have an `epoch` and a `target_assignment`."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    protocol: str
    assignment: Sequence[tuple[str, int]]
    epoch: int | None = None
    target_assignment: Sequence[tuple[str, int]] = ()


class Describe(NamedTuple):
    """How to describe groups of one protocol. DescribeGroups knows only those of the classic protocol."""

    protocol: str
    api: ApiKey
    request: Callable[..., Request]
    response: type[Response]


NEWER_PROTOCOLS = (
    Describe(
        CONSUMER_PROTOCOL,
        ApiKey.CONSUMER_GROUP_DESCRIBE,
        consumer_groups.ConsumerGroupDescribeRequest,
        consumer_groups.ConsumerGroupDescribeResponse,
    ),
    Describe(
        SHARE_PROTOCOL,
        ApiKey.SHARE_GROUP_DESCRIBE,
        share_groups.ShareGroupDescribeRequest,
        share_groups.ShareGroupDescribeResponse,
    ),
    Describe(
        STREAMS_PROTOCOL,
        ApiKey.STREAMS_GROUP_DESCRIBE,
        streams_groups.StreamsGroupDescribeRequest,
        streams_groups.StreamsGroupDescribeResponse,
    ),
)


def members_of(group: Any, protocol: str) -> list[Member]:
    """The members of `group`, as ConsumerGroupDescribe, ShareGroupDescribe or StreamsGroupDescribe returned it."""
    return [
        Member(
            each.member_id,
            getattr(each, "instance_id", None),
            each.client_id,
            each.client_host,
            CLASSIC_PROTOCOL if getattr(each, "member_type", None) == consumer_groups.CLASSIC_MEMBER else protocol,
            _assigned(group, each, protocol),
            each.member_epoch if protocol == CONSUMER_PROTOCOL else None,
            _partitions_in(each.target_assignment) if protocol == CONSUMER_PROTOCOL else (),
        )
        for each in group.members
    ]


def _assigned(group: Any, member: Any, protocol: str) -> list[tuple[str, int]]:
    if protocol == STREAMS_PROTOCOL:
        return list(streams_groups.active_partitions(group, member))
    return _partitions_in(member.assignment)


def _partitions_in(assignment: Any) -> list[tuple[str, int]]:
    return [(topic.topic_name, index) for topic in assignment.topic_partitions for index in topic.partitions]


def classic_members_of(group: DescribedGroup) -> list[Member]:
    is_consumer = group.protocol_type == CONSUMER_PROTOCOL
    return [
        Member(
            each.member_id,
            each.group_instance_id,
            each.client_id,
            each.client_host,
            CLASSIC_PROTOCOL,
            _assignment(each.member_assignment) if is_consumer else [],
        )
        for each in group.members
    ]


def _assignment(data: bytes) -> list[tuple[str, int]]:
    """Decode the partitions of a member.

    Empty if the data cannot be decoded. Clients may use a format of their own, because brokers do not check
    assignments."""
    try:
        assignment = decode_embedded(ConsumerProtocolAssignment, data)
    except ProtocolError:
        return []
    return [(topic.topic, partition) for topic in assignment.assigned_partitions for partition in topic.partitions]


def subscribed_topics(group: Any) -> frozenset[str]:
    """The topics to which members subscribe by name, in the description of a group of any protocol."""
    if isinstance(group, DescribedGroup):
        members = group.members if group.protocol_type == CONSUMER_PROTOCOL else ()
        lists = [_subscription(each.member_metadata) for each in members]
    elif isinstance(group, streams_groups.DescribedGroup):
        subtopologies = group.topology.subtopologies if group.topology and group.members else None
        lists = [each.source_topics for each in subtopologies or ()]
    else:
        lists = [each.subscribed_topic_names for each in group.members]
    return frozenset().union(*lists)


def _subscription(data: bytes) -> list[str]:
    """Empty if the data cannot be decoded, as during a rebalance."""
    try:
        return decode_embedded(ConsumerProtocolSubscription, data).topics
    except ProtocolError:
        return []
