"""A member of a consumer group, and its records."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from millstream.broker.groups.common.member import AssignedMember, MemberState
from millstream.broker.groups.common.records import by_topic
from millstream.protocol import TopicIdPartition
from millstream.protocol.messages.group_records import (
    ClassicMemberMetadata,
    ClassicProtocol,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataValue,
    TopicPartitions,
)


@dataclass(frozen=True, slots=True)
class ClassicSettings:
    """The settings that only members of the classic protocol send.

    `protocols` has the name and metadata of each protocol, as in JoinGroup."""

    session_timeout_ms: int
    protocols: tuple[tuple[str, bytes], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    """The subscription and client details that a member sends in its heartbeats.

    `expression` is a regular expression for topic names. `classic` is None for members of the consumer protocol."""

    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topics: frozenset[str] = frozenset()
    expression: str | None = None
    rebalance_timeout_ms: int = -1
    assignor: str | None = None
    classic: ClassicSettings | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Member(AssignedMember[TopicIdPartition]):
    subscription: Subscription = Subscription()

    @property
    def client(self) -> tuple[str, str]:
        return self.subscription.client_id, self.subscription.client_host

    @property
    def instance_id(self) -> str | None:
        return self.subscription.instance_id

    @property
    def is_classic(self) -> bool:
        return self.subscription.classic is not None

    @property
    def rebalance_timeout_ms(self) -> int:
        return self.subscription.rebalance_timeout_ms


# --- records -----------------------------------------------------------------------------------------------------


def write_subscription(subscription: Subscription) -> ConsumerGroupMemberMetadataValue:
    classic = subscription.classic
    return ConsumerGroupMemberMetadataValue(
        instance_id=subscription.instance_id,
        rack_id=subscription.rack_id,
        client_id=subscription.client_id,
        client_host=subscription.client_host,
        subscribed_topic_names=sorted(subscription.topics),
        subscribed_topic_regex=subscription.expression or "",
        rebalance_timeout_ms=subscription.rebalance_timeout_ms,
        server_assignor=subscription.assignor,
        classic_member_metadata=None
        if classic is None
        else ClassicMemberMetadata(
            session_timeout_ms=classic.session_timeout_ms,
            supported_protocols=[ClassicProtocol(name=name, metadata=metadata) for name, metadata in classic.protocols],
        ),
    )


def read_subscription(value: ConsumerGroupMemberMetadataValue) -> Subscription:
    classic = value.classic_member_metadata
    return Subscription(
        instance_id=value.instance_id,
        rack_id=value.rack_id,
        client_id=value.client_id,
        client_host=value.client_host,
        topics=frozenset(value.subscribed_topic_names),
        expression=value.subscribed_topic_regex or None,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
        assignor=value.server_assignor,
        classic=None
        if classic is None
        else ClassicSettings(
            classic.session_timeout_ms, tuple([(each.name, each.metadata) for each in classic.supported_protocols])
        ),
    )


def write_assignment(member: Member) -> ConsumerGroupCurrentMemberAssignmentValue:
    return ConsumerGroupCurrentMemberAssignmentValue(
        member_epoch=member.epoch,
        previous_member_epoch=member.previous_epoch,
        state=member.state,
        assigned_partitions=_with_epochs(member.assigned),
        partitions_pending_revocation=_with_epochs(member.revoking),
    )


def _with_epochs(partitions: Mapping[TopicIdPartition, int]) -> list[TopicPartitions]:
    return [
        TopicPartitions(
            topic_id=topic_id,
            partitions=indexes,
            assignment_epochs=[partitions[topic_id, index] for index in indexes],
        )
        for topic_id, indexes in by_topic(partitions).items()
    ]


def read_assignment(member: Member, value: ConsumerGroupCurrentMemberAssignmentValue) -> Member:
    return replace(
        member,
        epoch=value.member_epoch,
        previous_epoch=value.previous_member_epoch,
        state=MemberState(value.state),
        assigned=dict(_read_epochs(value.assigned_partitions, value.member_epoch)),
        revoking=dict(_read_epochs(value.partitions_pending_revocation, value.member_epoch)),
    )


def _read_epochs(topics: Iterable[TopicPartitions], default_epoch: int) -> Iterator[tuple[TopicIdPartition, int]]:
    """Yields each partition of a record with its assignment epoch.

    Records of Kafka before 4.3 have no epochs, so their partitions get `default_epoch`."""
    for topic in topics:
        epochs = topic.assignment_epochs or [default_epoch] * len(topic.partitions)
        for index, epoch in zip(topic.partitions, epochs, strict=True):
            yield (topic.topic_id, index), epoch
