"""A share group (KIP-932): its replicated state, and its description for administrators.

A share state says which records of a partition the group has finished. The share coordinator stores it, and a partition
can be assigned only once it exists. Before the group coordinator has share states created or deleted, it records that
intention in its log. So its successor knows of every share state that may exist.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.group import AssignedGroup, Topics, existing_topics
from millstream.broker.groups.common.records import Part, PartRecord, by_topic
from millstream.broker.groups.consumer.group import describe_partitions
from millstream.broker.groups.records import GroupDecision, Offsets
from millstream.broker.groups.share.member import (
    Member,
    read_partitions,
    read_subscription,
    write_assignment,
    write_partitions,
    write_subscription,
)
from millstream.broker.metadata import TopicImage
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_groups as messages
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, TxnOffsetCommitRequest
from millstream.protocol.messages.groups import SHARE_PROTOCOL
from millstream.protocol.messages.share_group_records import (
    ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberValue,
    TopicInfo,
    TopicPartitionsInfo,
)

ASSIGNOR = "simple"


@dataclass(frozen=True, slots=True, kw_only=True)
class StatePartitions:
    """The partitions that have a share state, or may have one.

    initializing    partitions whose share state is being created, and may exist already
    initialized     partitions whose share state exists, so that they can be assigned
    deleting        ids of topics whose share states are being deleted, and may be gone already"""

    initializing: frozenset[TopicIdPartition] = frozenset()
    initialized: frozenset[TopicIdPartition] = frozenset()
    deleting: frozenset[bytes] = frozenset()
    # The topic name for each topic id in the three sets above.
    names: Mapping[bytes, str] = field(default_factory=dict)

    def begin_initializing(
        self, partitions: Collection[TopicIdPartition], names: Mapping[bytes, str]
    ) -> StatePartitions:
        """A copy in which `partitions` are initializing.

        Partitions that already have a state stay initialized. If replacing their states fails, the old ones are still
        good."""
        return replace(
            self,
            initializing=self.initializing.union(partitions) - self.initialized,
            deleting=self.deleting.difference(topic_id for topic_id, _ in partitions),
            names={**self.names, **names},
        )

    def finish_initializing(self, partitions: Collection[TopicIdPartition]) -> StatePartitions:
        """A copy in which `partitions` are initialized. Ignores those whose topic was deleted in the meantime."""
        done = self.initializing.intersection(partitions)
        return replace(self, initializing=self.initializing - done, initialized=self.initialized | done)

    def added_later(self, partitions: Collection[TopicIdPartition]) -> frozenset[TopicIdPartition]:
        """Those of `partitions` that were added to a topic after the group began to read it.

        A partition counts as added if its number is above all initialized ones of its topic. A missing share state
        alone does not show that: an administrator may have set the offsets of only some partitions."""
        highest: dict[bytes, int] = {}
        for topic_id, index in self.initialized:
            highest[topic_id] = max(index, highest.get(topic_id, index))
        return frozenset((topic_id, index) for topic_id, index in partitions if index > highest.get(topic_id, index))

    def begin_deleting(self, topic_ids: Collection[bytes]) -> StatePartitions:
        rest = self.without(topic_ids)
        return replace(rest, deleting=rest.deleting.union(topic_ids), names=self.names)

    def without(self, topic_ids: Collection[bytes]) -> StatePartitions:
        return StatePartitions(
            initializing=frozenset(each for each in self.initializing if each[0] not in topic_ids),
            initialized=frozenset(each for each in self.initialized if each[0] not in topic_ids),
            deleting=self.deleting.difference(topic_ids),
            names={topic_id: name for topic_id, name in self.names.items() if topic_id not in topic_ids},
        )

    def without_deleted_topics(self, topics: Mapping[str, TopicImage]) -> StatePartitions:
        """A copy without deleted topics. The share coordinator deletes their share states by itself."""
        deleted = {
            topic_id for topic_id, name in self.names.items() if name not in topics or topics[name].topic_id != topic_id
        }
        return self.without(deleted) if deleted else self


class ShareGroupState(StrEnum):
    EMPTY = "Empty"
    STABLE = "Stable"


class ShareGroup(AssignedGroup[Member, TopicIdPartition]):
    """A share group. It is always Empty or Stable, because members get their target assignment without a handover."""

    group_type = SHARE_PROTOCOL
    member_class = Member

    def __init__(self, group_id: str, topics: Topics) -> None:
        super().__init__(group_id, topics)
        self.states = StatePartitions()

    @property
    def state(self) -> ShareGroupState:
        return ShareGroupState.STABLE if self.members else ShareGroupState.EMPTY

    @property
    def is_disposable(self) -> bool:
        """Always False: the share states of the group must be deleted first."""
        return False

    def subscribed_topics(self) -> Set[str]:
        # Remove duplicates first: most members subscribe to the same topics, so few sets remain to be merged.
        return frozenset().union(*{member.subscription.topics for member in self.members.values()})

    def session_timeout_ms(self, member: Member, group_config: GroupConfig) -> int:
        return group_config.share_session_timeout_ms

    def uninitialized(self) -> frozenset[TopicIdPartition]:
        """Existing partitions that cannot be assigned yet, because they have no share state."""
        if not self.states.initializing:
            return frozenset()
        existing = {
            topic.topic_id for topic in existing_topics(self.states.names.values(), self.cluster_topics()).values()
        }
        return frozenset(partition for partition in self.states.initializing if partition[0] in existing)

    # --- committed offsets, see `AssignedGroup` --------------------------------------------------------------------

    def check_commit(
        self, request: OffsetCommitRequest, offsets: Offsets, decision: GroupDecision, *, api_version: int
    ) -> None:
        raise self._no_offsets()

    def check_transactional_commit(self, request: TxnOffsetCommitRequest, offsets: Offsets) -> None:
        raise self._no_offsets()

    def check_offset_deletion(self) -> None:
        raise self._no_offsets()

    def _no_offsets(self) -> KafkaError:
        return KafkaError(
            ErrorCode.GROUP_ID_NOT_FOUND, f"{self.group_id} is a share group, whose members acknowledge records"
        )

    def may_expire_offsets_of(self, topic: str) -> bool:
        return True

    # --- records ---------------------------------------------------------------------------------------------------

    def member_record(self, member: Member) -> PartRecord:
        return self.record(Part.MEMBER, write_subscription(member.subscription), member.member_id)

    def assignment_record(self, member: Member) -> PartRecord:
        return self.record(Part.ASSIGNMENT, write_assignment(member), member.member_id)

    def target_record(self, member_id: str, target: Iterable[TopicIdPartition]) -> PartRecord:
        value = ShareGroupTargetAssignmentMemberValue(topic_partitions=write_partitions(target))
        return self.record(Part.TARGET, value, member_id)

    def states_record(self, states: StatePartitions) -> PartRecord:
        value = ShareGroupStatePartitionMetadataValue(
            initializing_topics=_named_topics(states.initializing, states.names),
            initialized_topics=_named_topics(states.initialized, states.names),
            deleting_topics=[
                TopicInfo(topic_id=topic_id, topic_name=states.names[topic_id]) for topic_id in sorted(states.deleting)
            ],
        )
        return self.record(Part.SHARE_STATES, value)

    def next_epoch(self, metadata_hash: int, group_config: GroupConfig) -> Iterator[PartRecord]:
        """The records that begin the next group epoch, and mark new partitions as initializing.

        New partitions must be initialized before they can be assigned."""
        topics = self.cluster_topics()
        subscribed = existing_topics(self.subscribed_topics(), topics)
        states = self.states.without_deleted_topics(topics)
        partitions = {
            (topic.topic_id, index) for topic in subscribed.values() for index in range(len(topic.partitions))
        }
        if new := partitions - states.initialized - states.initializing:
            states = states.begin_initializing(new, {topic.topic_id: name for name, topic in subscribed.items()})
        if states != self.states:
            yield self.states_record(states)
        yield self.next_epoch_record(metadata_hash)

    def other_tombstones(self) -> Iterator[PartRecord]:
        yield self.record(Part.SHARE_STATES, None)

    # --- replay ----------------------------------------------------------------------------------------------------

    def _described(self, member: Member, value: Any) -> Member:
        return replace(member, subscription=read_subscription(value))

    def _assigned(self, member: Member, value: Any) -> Member:
        assigned = dict.fromkeys(read_partitions(value.assigned_partitions), value.member_epoch)
        epoch, previous_epoch = value.member_epoch, value.previous_member_epoch
        return replace(member, epoch=epoch, previous_epoch=previous_epoch, assigned=assigned)

    def _read_target(self, value: Any) -> frozenset[TopicIdPartition]:
        return read_partitions(value.topic_partitions)

    def _replay_other(self, name: str, value: Any) -> None:
        """Apply a SHARE_STATES record: the partitions that have a share state."""
        self.states = StatePartitions() if value is None else _read_states(value)


def _named_topics(partitions: Iterable[TopicIdPartition], names: Mapping[bytes, str]) -> list[TopicPartitionsInfo]:
    return [
        TopicPartitionsInfo(topic_id=topic_id, topic_name=names[topic_id], partitions=indexes)
        for topic_id, indexes in by_topic(partitions).items()
    ]


def _read_states(value: ShareGroupStatePartitionMetadataValue) -> StatePartitions:
    topics: list[TopicPartitionsInfo | TopicInfo] = [
        *value.initializing_topics,
        *value.initialized_topics,
        *value.deleting_topics,
    ]
    return StatePartitions(
        initializing=read_partitions(value.initializing_topics),
        initialized=read_partitions(value.initialized_topics),
        deleting=frozenset(topic.topic_id for topic in value.deleting_topics),
        names={topic.topic_id: topic.topic_name for topic in topics},
    )


# --- ShareGroupDescribe ----------------------------------------------------------------------------------------------


def describe(group: ShareGroup) -> Steps[messages.DescribedGroup]:
    names = group.topic_names()
    description = messages.DescribedGroup(
        group_id=group.group_id,
        group_state=group.state.value,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        assignor_name=ASSIGNOR,
    )
    for member in group.members.values():
        subscription = member.subscription
        described = messages.Member(
            member_id=member.member_id,
            rack_id=subscription.rack_id,
            member_epoch=member.epoch,
            client_id=subscription.client_id,
            client_host=subscription.client_host,
            subscribed_topic_names=sorted(subscription.topics),
            assignment=describe_partitions(member.assigned, names),
        )
        description.members.append(described)
        yield
    return description
