"""A member of a share group, and its records."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from millstream.broker.groups.common.member import AssignedMember
from millstream.broker.groups.common.records import by_topic
from millstream.protocol import TopicIdPartition
from millstream.protocol.messages.group_records import TopicPartition
from millstream.protocol.messages.share_group_records import (
    ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataValue,
    TopicPartitionsInfo,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    """The subscribed topics and client details that a member sends in its heartbeats."""

    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topics: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class Member(AssignedMember[TopicIdPartition]):
    subscription: Subscription = Subscription()

    @property
    def client(self) -> tuple[str, str]:
        return self.subscription.client_id, self.subscription.client_host

    def with_target(self, epoch: int, target: Iterable[TopicIdPartition]) -> Member:
        """The member with the target assignment of `epoch`. It takes effect at once: members share partitions, so
        nobody has to give up a partition first."""
        return replace(self.at_epoch(epoch), assigned=dict.fromkeys(target, epoch))


# --- records -----------------------------------------------------------------------------------------------------


def write_subscription(subscription: Subscription) -> ShareGroupMemberMetadataValue:
    return ShareGroupMemberMetadataValue(
        rack_id=subscription.rack_id,
        client_id=subscription.client_id,
        client_host=subscription.client_host,
        subscribed_topic_names=sorted(subscription.topics),
    )


def read_subscription(value: ShareGroupMemberMetadataValue) -> Subscription:
    return Subscription(
        rack_id=value.rack_id,
        client_id=value.client_id,
        client_host=value.client_host,
        topics=frozenset(value.subscribed_topic_names),
    )


def write_assignment(member: Member) -> ShareGroupCurrentMemberAssignmentValue:
    return ShareGroupCurrentMemberAssignmentValue(
        member_epoch=member.epoch,
        previous_member_epoch=member.previous_epoch,
        assigned_partitions=write_partitions(member.assigned),
    )


def write_partitions(partitions: Iterable[TopicIdPartition]) -> list[TopicPartition]:
    return [TopicPartition(topic_id=topic_id, partitions=indexes) for topic_id, indexes in by_topic(partitions).items()]


def read_partitions(topics: Iterable[TopicPartition | TopicPartitionsInfo]) -> frozenset[TopicIdPartition]:
    return frozenset((topic.topic_id, index) for topic in topics for index in topic.partitions)
