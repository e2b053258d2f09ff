"""The base class of consumer, share and streams groups, whose partitions or tasks the coordinator assigns."""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Set
from copy import copy
from enum import StrEnum
from hashlib import blake2b
from typing import Any, ClassVar, Generic, Self, TypeAlias, TypeVar

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.coordination import TimerKey
from millstream.broker.groups.common.member import LEAVE_FOR_NOW_EPOCH, AssignedMember, Membership, MemberState
from millstream.broker.groups.common.records import Part, PartRecord, message_classes
from millstream.broker.groups.records import GroupDecision, GroupLogRecord, Offsets
from millstream.broker.metadata import TopicImage
from millstream.broker.wire.group_history import GroupHistory, member_text
from millstream.protocol import Message
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, TxnOffsetCommitRequest

logger = logging.getLogger(__name__)

# The group epoch of a new group. Every join increments the group epoch, so the first member gets epoch 2, as in Kafka.
FIRST_EPOCH = 1
# The delay before a timer's action is repeated, if its records could not be written.
RETRY_MS = 1_000

# The kinds of timers that remove a member. `_REASONS` says why. A timer's key also has the ids of the group and the
# member.
SESSION, REVOCATION, JOIN_DEADLINE, SYNC_DEADLINE = "session", "revocation", "join deadline", "sync deadline"
_REASONS = {
    SESSION: "its session expired",
    REVOCATION: "it did not give up what it had to in time",
    # JOIN_DEADLINE and SYNC_DEADLINE apply only to members of the classic protocol.
    JOIN_DEADLINE: "it did not join again in time",
    SYNC_DEADLINE: "it did not ask for its assignment in time",
}

# Returns the existing topics by name.
Topics: TypeAlias = Callable[[], Mapping[str, TopicImage]]
M = TypeVar("M", bound=AssignedMember[Any])
# What is assigned: a partition or a task.
A = TypeVar("A", bound=Hashable)


class AssignedGroup(Membership[M], ABC, Generic[M, A]):
    """Base class of consumer, share and streams groups.

    Only `replay` changes the replicated state.

    Three epochs show how far the group is:

        epoch                   counts changes of members, subscriptions and topics
        assignment_epoch        the group epoch for which the target assignment was computed
        AssignedMember.epoch    the target assignment that the member has reached, or is about to reach"""

    group_type: ClassVar[str]
    member_class: type[M]
    # Up to this `size()`, a request that needs a new assignment computes it without a pause. For larger groups, the
    # computation pauses for other requests. All waiting members share it, because hundreds can join together.
    size_at_once: ClassVar[int] = 200
    # These groups do not record when they became empty, so an offset's retention starts with its commit, as in Kafka.
    empty_since_ms = None

    def __init__(self, group_id: str, cluster_topics: Topics) -> None:
        super().__init__(group_id)
        self.cluster_topics = cluster_topics
        self.epoch = FIRST_EPOCH
        # A hash of the subscribed topics and their partition counts. A change means that the assignment is out of date.
        self.metadata_hash = 0
        self.assignment_epoch = 0
        self.assigned_ms = 0
        self.targets: dict[str, frozenset[A]] = {}
        # Not replicated: the cluster's topics when `metadata_hash` was last checked. While they stay the same object,
        # the hash need not be computed again. A group without members must not keep old metadata in memory.
        self.topics_seen: Mapping[str, TopicImage] | None = None
        # Not replicated either. Copies of the group share it.
        self.history = GroupHistory()

    def copy(self) -> Self:
        """An independent copy of the replicated state."""
        other = copy(self)
        other.members = dict(self.members)
        other.static_members = dict(self.static_members)
        other.targets = dict(self.targets)
        return other

    # --- queries -----------------------------------------------------------------------------------------------------

    @property
    def protocol_type(self) -> str:
        return self.group_type

    @property
    def is_empty(self) -> bool:
        return not self.members

    @property
    def is_disposable(self) -> bool:
        """Whether the group may be deleted when it expires, or when a member with another protocol joins its id."""
        return self.is_empty

    @abstractmethod
    def subscribed_topics(self) -> Set[str]:
        """The topics that any member reads. They need not exist."""

    def topic_names(self) -> dict[bytes, str]:
        """The names of the subscribed topics that exist, by id."""
        topics = self.cluster_topics()
        return {topics[name].topic_id: name for name in self.subscribed_topics() if name in topics}

    def known_subscriptions(self) -> Set[str]:
        return self.subscribed_topics()

    def is_subscribed_to(self, topic: str) -> bool:
        return topic in self.subscribed_topics()

    def topics_of_epoch(self) -> Set[str]:
        """The topics whose changes begin a new group epoch."""
        return self.subscribed_topics()

    def size(self) -> int:
        """How much work it is to compute an assignment: the number of partitions and subscriptions."""
        names, topics = self.subscribed_topics(), self.cluster_topics()
        return len(names) * len(self.members) + sum([len(topics[name].partitions) for name in names if name in topics])

    @abstractmethod
    def session_timeout_ms(self, member: M, group_config: GroupConfig) -> int: ...

    # --- what depends on the protocol --------------------------------------------------------------------------------

    @property
    @abstractmethod
    def state(self) -> StrEnum: ...
    @abstractmethod
    def check_commit(
        self, request: OffsetCommitRequest, offsets: Offsets, decision: GroupDecision, *, api_version: int
    ) -> None:
        """Check that the sender may commit offsets. Extends its session in a classic group. Raises KafkaError."""

    @abstractmethod
    def check_transactional_commit(self, request: TxnOffsetCommitRequest, offsets: Offsets) -> None:
        """Check the member and its generation, if the request names them. Raises KafkaError."""

    @abstractmethod
    def check_offset_deletion(self) -> None:
        """Raises KafkaError to reject a whole OffsetDelete request, if the members' subscriptions are unknown."""

    def may_expire_offsets_of(self, topic: str) -> bool:
        """Whether offsets of the topic may be deleted when their retention time is over."""
        return not self.is_subscribed_to(topic)

    # --- records -----------------------------------------------------------------------------------------------------

    def record(self, part: Part, value: Message | None, name: str = "") -> PartRecord:
        return PartRecord(self.group_type, self.group_id, part, value, name)

    @abstractmethod
    def member_record(self, member: M) -> PartRecord:
        """The MEMBER record, with the details that the member sends in its heartbeats, such as its client id."""

    @abstractmethod
    def assignment_record(self, member: M) -> PartRecord:
        """The ASSIGNMENT record: the partitions or tasks that the member has."""

    @abstractmethod
    def target_record(self, member_id: str, target: Iterable[A]) -> PartRecord: ...

    def target_epoch_record(self, epoch: int, now_ms: int) -> PartRecord:
        """The TARGET_EPOCH record. It is written after the TARGET records of all members."""
        _, value = message_classes(self.group_type, Part.TARGET_EPOCH)
        return self.record(Part.TARGET_EPOCH, value(assignment_epoch=epoch, assignment_timestamp=now_ms))

    def next_epoch_record(self, metadata_hash: int) -> PartRecord:
        _, value = message_classes(self.group_type, Part.GROUP)
        return self.record(Part.GROUP, value(epoch=self.epoch + 1, metadata_hash=metadata_hash))

    def next_epoch(self, metadata_hash: int, group_config: GroupConfig) -> Iterable[PartRecord]:
        """The records that begin the next group epoch."""
        yield self.next_epoch_record(metadata_hash)

    def member_tombstones(self, member_id: str) -> list[PartRecord]:
        """The records that delete a member.

        MEMBER goes last, because it is the record that makes somebody a member."""
        return [self.record(part, None, member_id) for part in (Part.ASSIGNMENT, Part.TARGET, Part.MEMBER)]

    def tombstones(self) -> list[GroupLogRecord]:
        """Records that delete the group, but not its offsets."""
        return [
            *(record for member_id in self.members for record in self.member_tombstones(member_id)),
            self.record(Part.TARGET_EPOCH, None),
            *self.other_tombstones(),
            self.record(Part.GROUP, None),
        ]

    def other_tombstones(self) -> Iterable[PartRecord]:
        """The tombstones for records that are specific to one group protocol, such as a streams group's topology."""
        return ()

    # --- replay ------------------------------------------------------------------------------------------------------

    def replay(self, record: PartRecord) -> None:
        """Apply a record. Compaction may have removed those before it, so a part of a group can be missing."""
        value: Any = record.value
        match record.part:
            case Part.MEMBER:
                self._replay_member(record.name, value)
            case Part.ASSIGNMENT:
                self._replay_assignment(record.name, value)
            case Part.TARGET:
                self.targets.pop(record.name, None)
                if value is not None:
                    self.targets[record.name] = self._read_target(value)
            case Part.TARGET_EPOCH if value is not None:
                self.assignment_epoch, self.assigned_ms = value.assignment_epoch, value.assignment_timestamp
            case Part.GROUP if value is not None:
                self._replay_epoch(value)
            case Part.EXPRESSION | Part.SHARE_STATES | Part.TOPOLOGY:
                self._replay_other(record.name, value)

    def _replay_epoch(self, value: Any) -> None:
        self.epoch, self.metadata_hash = value.epoch, value.metadata_hash

    def _replay_member(self, member_id: str, value: Any) -> None:
        member = self.members.pop(member_id, None)
        if member is not None and self.static_members.get(member.instance_id or "") == member_id:
            del self.static_members[member.instance_id or ""]
        if value is not None:
            member = self.members[member_id] = self._described(member or self.member_class(member_id=member_id), value)
            if member.instance_id is not None:
                self.static_members[member.instance_id] = member_id
        elif member is not None:
            self._release(member)
            self.topics_seen = None

    def _replay_assignment(self, member_id: str, value: Any) -> None:
        member = self.members.get(member_id)
        if value is not None:
            # In a compacted log, this ASSIGNMENT record can precede the MEMBER record, so the member may be new.
            self._update(self._assigned(member or self.member_class(member_id=member_id), value))
        elif member is not None:
            self._update(member.without_assignment())

    def _update(self, member: M) -> None:
        """Add a member, or replace its state."""
        former = self.members.get(member.member_id)
        if former is not None:
            self._release(former)
        self.members[member.member_id] = member
        self._hold(member)

    def _hold(self, member: M) -> None:
        """Hook for subclasses: register the member as a holder of its partitions or tasks, also of revoked ones."""

    def _release(self, member: M) -> None:
        """Undo `_hold`."""

    @abstractmethod
    def _described(self, member: M, value: Any) -> M:
        """The member with the contents of a MEMBER record."""

    @abstractmethod
    def _assigned(self, member: M, value: Any) -> M:
        """The member with the contents of an ASSIGNMENT record."""

    @abstractmethod
    def _read_target(self, value: Any) -> frozenset[A]: ...
    @abstractmethod
    def _replay_other(self, name: str, value: Any) -> None:
        """Apply a record that is specific to one group protocol, such as a streams group's topology."""

    # --- members that leave or do not respond ------------------------------------------------------------------------

    def leave(self, member: M, epoch: int, group_config: GroupConfig, decision: GroupDecision) -> None:
        """Remove a member that leaves. With the epoch LEAVE_FOR_NOW_EPOCH, a static member keeps its assignment."""
        if epoch == LEAVE_FOR_NOW_EPOCH:
            decision.records.append(self.assignment_record(member.leaving_for_now()))
        else:
            self.remove([member.member_id], group_config, decision)

    def remove(self, member_ids: Collection[str], group_config: GroupConfig, decision: GroupDecision) -> None:
        """Remove members, which frees their partitions or tasks.

        The next heartbeat of another member computes a new assignment."""
        draft = Draft(self, decision)
        for member_id in member_ids:
            draft.write(*self.member_tombstones(member_id))
            # Cancel only the revocation timer. The session timer keeps running, so that it removes the member later if
            # these records cannot be written.
            decision.cancel((REVOCATION, self.group_id, member_id))
        update_epoch(draft, group_config, is_changed=True)

    def start_timers(self, group_config: GroupConfig, decision: GroupDecision) -> None:
        """Start the timers of all members. Each gets its full timeout, to have time to find a new coordinator."""
        for member_id, member in self.members.items():
            decision.schedule((SESSION, self.group_id, member_id), self.session_timeout_ms(member, group_config))
            if member.state is MemberState.UNREVOKED:
                decision.schedule((REVOCATION, self.group_id, member_id), member.rebalance_timeout_ms)
            if member.is_classic:
                # Cancel stale deadlines. They remain if this consumer group became a classic group, and is now
                # converted back.
                decision.cancel((JOIN_DEADLINE, self.group_id, member_id))
                decision.cancel((SYNC_DEADLINE, self.group_id, member_id))

    def timer_expired(self, key: TimerKey, group_config: GroupConfig, decision: GroupDecision) -> None:
        """Remove a member that did not respond in time."""
        if key[0] not in _REASONS:
            return  # a stale timer of an earlier group with the same id and another protocol
        kind, _, member_id = key
        member = self.members.get(member_id)
        if member is None or (kind == REVOCATION and member.state is not MemberState.UNREVOKED):
            return
        reason = _REASONS[kind]
        logger.info("group %s removes member %s (epoch %d): %s", self.group_id, member_id, member.epoch, reason)
        self.remove([member_id], group_config, decision)
        removed = f"{member_text(*member.client)} was removed, because {reason}"
        self.history.note_rebalance(decision.now_ms, removed, is_departure=True, epoch=self.epoch + 1)
        self.history.note_timeout(decision.now_ms, removed, epoch=self.epoch + 1)
        decision.schedule(key, RETRY_MS)


G = TypeVar("G", bound=AssignedGroup[Any, Any])


class Draft(Generic[G]):
    """A preview of a group with the records that the current request has produced so far.

    The real group changes only after the records are appended to the log. `write` adds records to the decision and
    applies them to a copy, `group`, so that the rest of the request already sees their effect."""

    def __init__(self, group: G, decision: GroupDecision) -> None:
        self.group = group
        self._original = group
        self._decision = decision

    def write(self, *records: PartRecord) -> None:
        if self.group is self._original:
            self.group = self._original.copy()
        for record in records:
            self.group.replay(record)
            self._decision.records.append(record)

    def note_rebalance(self, otherwise: str) -> None:
        """Add the new epoch to the history. `otherwise` is its reason if no member has joined or left."""
        before, after = self._original.members, self.group.members
        joined = [member_text(*after[each].client) for each in sorted(after.keys() - before.keys())]
        left = [member_text(*before[each].client) for each in sorted(before.keys() - after.keys())]
        reason = f"{', '.join(joined)} joins" if joined else f"{', '.join(left)} left" if left else otherwise
        self.group.history.note_rebalance(
            self._decision.now_ms, reason, is_departure=bool(left), epoch=self.group.epoch
        )


def update_epoch(draft: Draft[G], group_config: GroupConfig, *, is_changed: bool) -> None:
    """Begin a new group epoch if the caller changed the group (`is_changed`), or if a topic of the group changed."""
    group, topics = draft.group, draft.group.cluster_topics()
    if not is_changed and group.topics_seen is topics:
        return
    newest_hash = _metadata_hash(existing_topics(group.topics_of_epoch(), topics))
    if is_changed or newest_hash != group.metadata_hash:
        draft.write(*group.next_epoch(newest_hash, group_config))
        draft.note_rebalance("a subscription or a setting changed" if is_changed else "a subscribed topic changed")
    elif group.members:
        group.topics_seen = topics


def existing_topics(names: Iterable[str], topics: Mapping[str, TopicImage]) -> dict[str, TopicImage]:
    """The existing topics among `names`, sorted by name."""
    return {name: topics[name] for name in sorted([name for name in names if name in topics])}


def _metadata_hash(topics: Mapping[str, TopicImage]) -> int:
    """A hash of the ids and partition counts of the topics.

    It changes when a topic is replaced or gets partitions. The group then needs a new assignment."""
    described = blake2b(digest_size=8)
    for topic in topics.values():
        described.update(topic.topic_id + len(topic.partitions).to_bytes(4, "big"))
    return int.from_bytes(described.digest(), "big", signed=True)
