"""A consumer group (KIP-848): its replicated state, and its description for administrators."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import replace
from typing import Any, NamedTuple, Self

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.group import Topics
from millstream.broker.groups.common.reconciliation import ReconcilingGroup
from millstream.broker.groups.common.records import Part, PartRecord, by_topic
from millstream.broker.groups.consumer.member import (
    Member,
    Subscription,
    read_assignment,
    read_subscription,
    write_assignment,
    write_subscription,
)
from millstream.broker.groups.records import Offsets
from millstream.broker.metadata import TopicImage
from millstream.protocol import TopicIdPartition
from millstream.protocol.messages import consumer_groups as messages
from millstream.protocol.messages.group_records import (
    ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberValue,
    TopicPartition,
)
from millstream.protocol.messages.groups import CONSUMER_PROTOCOL


class Resolution(NamedTuple):
    """The matches of a regular expression, and the topics and ACLs of the cluster when they were found."""

    matching: frozenset[str]
    topics: Mapping[str, TopicImage]
    acls: object
    time_ms: int


class ConsumerGroup(ReconcilingGroup[Member, TopicIdPartition]):
    group_type = CONSUMER_PROTOCOL
    member_class = Member

    def __init__(self, group_id: str, topics: Topics) -> None:
        super().__init__(group_id, topics)
        # The topics that match each regular expression.
        self.expressions: dict[str, frozenset[str]] = {}
        # A cache of the topics that any member subscribes to. None if it must be computed again.
        self._subscribed_topics: Set[str] | None = None
        # The member that has a partition, or is still giving it up.
        self.holders: dict[TopicIdPartition, str] = {}

        # Not replicated: the latest matches of each regular expression, to decide when to match it again.
        self.resolved: dict[str, Resolution] = {}
        # Not replicated: members of the classic protocol that were asked to join again, and have not done so yet.
        self.asked_to_join: set[str] = set()

    def copy(self) -> Self:
        other = super().copy()
        other.expressions = dict(self.expressions)
        other.holders = dict(self.holders)
        return other

    # --- queries -----------------------------------------------------------------------------------------------------

    def topics_of(self, subscription: Subscription) -> frozenset[str]:
        matching = self.expressions.get(subscription.expression or "")
        if not matching or not subscription.topics:
            return matching or subscription.topics
        return matching | subscription.topics

    def subscribed_topics(self) -> Set[str]:
        if self._subscribed_topics is None:
            # Remove duplicates first: most members subscribe to the same topics, so few sets remain to be merged.
            different = {self.topics_of(member.subscription) for member in self.members.values()}
            self._subscribed_topics = frozenset().union(*different)
        return self._subscribed_topics

    def session_timeout_ms(self, member: Member, group_config: GroupConfig) -> int:
        """The session timeout of a member. In the classic protocol, the client chooses it."""
        classic = member.subscription.classic
        return group_config.consumer_session_timeout_ms if classic is None else classic.session_timeout_ms

    def target_of(self, member: Member) -> Set[TopicIdPartition]:
        """The target partitions of a member, without topics that it no longer subscribes to.

        The target assignment may be older than the subscription."""
        topics = self.cluster_topics()
        subscribed = {topics[name].topic_id for name in self.topics_of(member.subscription) if name in topics}
        return {partition for partition in self.targets.get(member.member_id, ()) if partition[0] in subscribed}

    def is_free(self, each: TopicIdPartition, member: Member) -> bool:
        return self.holders.get(each, member.member_id) == member.member_id

    def assigned_for(self, offsets: Offsets) -> Iterator[TopicIdPartition]:
        topics = self.cluster_topics()
        yield from ((topics[each.topic].topic_id, each.partition) for each in offsets if each.topic in topics)

    # --- records -----------------------------------------------------------------------------------------------------

    def member_record(self, member: Member) -> PartRecord:
        return self.record(Part.MEMBER, write_subscription(member.subscription), member.member_id)

    def assignment_record(self, member: Member) -> PartRecord:
        return self.record(Part.ASSIGNMENT, write_assignment(member), member.member_id)

    def target_record(self, member_id: str, target: Iterable[TopicIdPartition]) -> PartRecord:
        topics = [TopicPartition(topic_id=topic, partitions=indexes) for topic, indexes in by_topic(target).items()]
        return self.record(Part.TARGET, ConsumerGroupTargetAssignmentMemberValue(topic_partitions=topics), member_id)

    def expression_record(self, expression: str, topics: Iterable[str], now_ms: int) -> PartRecord:
        value = ConsumerGroupRegularExpressionValue(topics=sorted(topics), timestamp=now_ms)
        return self.record(Part.EXPRESSION, value, expression)

    def next_epoch(self, metadata_hash: int, group_config: GroupConfig) -> Iterator[PartRecord]:
        used = {member.subscription.expression for member in self.members.values()}
        yield from (self.record(Part.EXPRESSION, None, unused) for unused in self.expressions.keys() - used)
        yield self.next_epoch_record(metadata_hash)

    def other_tombstones(self) -> Iterator[PartRecord]:
        return (self.record(Part.EXPRESSION, None, expression) for expression in self.expressions)

    # --- replay ------------------------------------------------------------------------------------------------------

    def _replay_member(self, member_id: str, value: Any) -> None:
        self._subscribed_topics = None
        super()._replay_member(member_id, value)
        if value is None:
            self.asked_to_join.discard(member_id)

    def _described(self, member: Member, value: Any) -> Member:
        return replace(member, subscription=self._with_shared_topics(read_subscription(value)))

    def _with_shared_topics(self, subscription: Subscription) -> Subscription:
        """Return `subscription` with the topic set of an existing member, if one has the same topics.

        Members then share one set object, which makes comparing their topics fast."""
        for member in self.members.values():
            if member.subscription.topics == subscription.topics:
                return replace(subscription, topics=member.subscription.topics)
        return subscription

    def _assigned(self, member: Member, value: Any) -> Member:
        return read_assignment(member, value)

    def _read_target(self, value: Any) -> frozenset[TopicIdPartition]:
        return frozenset((topic.topic_id, index) for topic in value.topic_partitions for index in topic.partitions)

    def _replay_other(self, name: str, value: Any) -> None:
        """Apply an EXPRESSION record: the topics that match a regular expression."""
        self._subscribed_topics = None
        self.expressions.pop(name, None)
        if value is None:
            self.resolved.pop(name, None)
        else:
            self.expressions[name] = frozenset(value.topics)

    def _hold(self, member: Member) -> None:
        self.holders.update(dict.fromkeys((*member.assigned, *member.revoking), member.member_id))

    def _release(self, member: Member) -> None:
        for partition in (*member.assigned, *member.revoking):
            # Remove only this member's own entry. The partition may already belong to another member, whose record was
            # replayed first.
            if self.holders.get(partition) == member.member_id:
                del self.holders[partition]


# --- ConsumerGroupDescribe -------------------------------------------------------------------------------------------


def describe(group: ConsumerGroup, assignor: str) -> Steps[messages.DescribedGroup]:
    """The description of the group, for ConsumerGroupDescribe.

    A member's assignment includes the partitions that it must give up but still holds. So a tool can show which member
    delays a rebalance."""
    names = group.topic_names()
    # Also look up the names of topics that nobody subscribes to any more, because members may still hold their
    # partitions.
    if others := {topic_id for topic_id, _ in group.holders} - names.keys():
        names |= {topic.topic_id: name for name, topic in group.cluster_topics().items() if topic.topic_id in others}
    description = messages.DescribedGroup(
        group_id=group.group_id,
        group_state=group.state.value,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        assignor_name=assignor,
    )
    for member in group.members.values():
        subscription, target = member.subscription, group.targets.get(member.member_id, ())
        described = messages.Member(
            member_id=member.member_id,
            instance_id=subscription.instance_id,
            rack_id=subscription.rack_id,
            member_epoch=member.epoch,
            client_id=subscription.client_id,
            client_host=subscription.client_host,
            subscribed_topic_names=sorted(subscription.topics),
            subscribed_topic_regex=subscription.expression or "",
            assignment=describe_partitions([*member.assigned, *member.revoking], names),
            target_assignment=describe_partitions(target, names),
            member_type=messages.CLASSIC_MEMBER if member.is_classic else messages.CONSUMER_MEMBER,
        )
        description.members.append(described)
        yield
    return description


def describe_partitions(
    partitions: Iterable[TopicIdPartition], names: Mapping[bytes, str]
) -> messages.DescribedAssignment:
    """The partitions by topic. Omits topics that are not in `names`, such as deleted ones."""
    return messages.DescribedAssignment(
        topic_partitions=[
            messages.DescribedTopicPartitions(topic_id=topic_id, topic_name=names[topic_id], partitions=indexes)
            for topic_id, indexes in by_topic(partitions).items()
            if topic_id in names
        ]
    )
