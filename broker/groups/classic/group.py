"""State machine and members of a classic group.

    state                entered by                                               replicated
    Empty                replay of a group record without members                 yes
    PreparingRebalance   a member joining, leaving, expiring or changing          no
    CompletingRebalance  the end of the wait for members to join                  no
    Stable               replay of a group record with members                    yes
    Dead                 replay of a group tombstone                              yes

A generation is replicated together with its assignment. If the coordinator is loaded again during a rebalance, the
group returns to its last Stable or Empty generation, and the members rejoin. Waiting requests, pending members and
timers are not replicated.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from enum import StrEnum

from millstream.broker.coordination import Reply, TimerKey
from millstream.broker.groups.classic.member import CONSUMER_PROTOCOL_TYPE, Member, Protocols, subscribed_topics
from millstream.broker.groups.common.member import Membership
from millstream.broker.groups.records import GroupDecision, GroupLogRecord, GroupRecord, Offsets
from millstream.broker.wire.group_history import GroupHistory
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, TxnOffsetCommitRequest
from millstream.protocol.messages.group_records import GroupMetadataValue, MemberMetadata
from millstream.protocol.messages.groups import (
    DescribedGroup,
    DescribedGroupMember,
    JoinGroupResponse,
    SyncGroupResponse,
)


class GroupState(StrEnum):
    EMPTY = "Empty"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


TRANSITIONS: dict[GroupState, frozenset[GroupState]] = {
    GroupState.EMPTY: frozenset({GroupState.PREPARING_REBALANCE, GroupState.DEAD}),
    GroupState.PREPARING_REBALANCE: frozenset({GroupState.COMPLETING_REBALANCE, GroupState.EMPTY, GroupState.DEAD}),
    GroupState.COMPLETING_REBALANCE: frozenset({GroupState.STABLE, GroupState.PREPARING_REBALANCE, GroupState.DEAD}),
    GroupState.STABLE: frozenset({GroupState.PREPARING_REBALANCE, GroupState.DEAD}),
    GroupState.DEAD: frozenset(),
}
# The only states that a group record can store. Rebalances are not in the log, so while it is loaded, a group may skip
# states, for example from Empty directly to Stable.
_REPLICATED = frozenset({GroupState.EMPTY, GroupState.STABLE})


class ClassicGroup(Membership[Member]):
    """A group with the classic protocol: its members, generation and waiting requests."""

    group_type = "classic"

    def __init__(self, group_id: str, initial_rebalance_delay_ms: int = 0) -> None:
        super().__init__(group_id)
        self.initial_rebalance_delay_ms = initial_rebalance_delay_ms
        self.state = GroupState.EMPTY
        self.generation_id = 0
        self.protocol_type: str | None = None
        self.protocol_name: str | None = None
        self.leader_id: str | None = None
        # When the group last became Empty or Stable. None if it has no group record, or an old one without this time.
        self.state_timestamp_ms: int | None = None
        # The topics that the members subscribe to, or None if they are unknown.
        self.subscribed_topics: frozenset[str] | None = None

        # Waiting requests by member id.
        self.joining: dict[str, Reply[JoinGroupResponse]] = {}
        self.syncing: dict[str, Reply[SyncGroupResponse]] = {}
        # KIP-394: member ids that were assigned, but have not joined yet.
        self.pending_members: set[str] = set()
        # Members that joined the current generation, but have not sent SyncGroup yet.
        self.pending_sync: set[str] = set()
        # The first rebalance of an empty group waits for more members. These fields say whether that rebalance is under
        # way, how long the current wait is, and by how much the wait may still be extended.
        self.is_initial_rebalance = False
        self.initial_delay_ms = 0
        self.initial_remaining_ms = 0
        self.new_member_added = False
        # Number of members that support each protocol.
        self._supporters: Counter[str] = Counter()
        self.history = GroupHistory()

    # --- queries -----------------------------------------------------------------------------------------------

    @property
    def is_consumer_group(self) -> bool:
        return self.protocol_type == CONSUMER_PROTOCOL_TYPE

    @property
    def can_rebalance(self) -> bool:
        return GroupState.PREPARING_REBALANCE in TRANSITIONS[self.state]

    @property
    def has_all_members_joined(self) -> bool:
        return len(self.joining) == len(self.members) and not self.pending_members

    @property
    def rebalance_timeout_ms(self) -> int:
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    def is_leader(self, member_id: str) -> bool:
        return self.leader_id == member_id

    def supports(self, protocol_type: str, protocol_names: Iterable[str]) -> bool:
        """Whether a member with these protocols may join."""
        if self.state is GroupState.EMPTY:
            return bool(protocol_type) and any(True for _ in protocol_names)
        member_count = len(self.members)
        return self.protocol_type == protocol_type and any(
            self._supporters[name] == member_count for name in protocol_names
        )

    def select_protocol(self) -> str:
        """The protocol that most members prefer, among those that all members support.

        In a tie, the preference of the earliest member in `members` wins."""
        member_count = len(self.members)
        candidates = {name for name, count in self._supporters.items() if count == member_count}
        votes = Counter(member.vote(candidates) for member in self.members.values())
        return votes.most_common(1)[0][0]

    def known_subscriptions(self) -> frozenset[str]:
        return self.subscribed_topics if self.members and self.subscribed_topics else frozenset()

    def is_subscribed_to(self, topic: str) -> bool:
        """Whether any member subscribes to the topic.

        Consumers whose subscriptions cannot be decoded count as subscribed to all topics, so that no offset in use is
        deleted."""
        if self.subscribed_topics is None:
            return self.is_consumer_group
        return topic in self.subscribed_topics

    def check_generation(self, generation_id: int) -> None:
        """Raises ILLEGAL_GENERATION for a member that has missed a rebalance, and so may have lost its partitions."""
        if generation_id != self.generation_id:
            raise KafkaError(ErrorCode.ILLEGAL_GENERATION, f"{self.group_id} is at generation {self.generation_id}")

    # --- committed offsets and administration, see `AssignedGroup` -----------------------------------------------

    @property
    def is_empty(self) -> bool:
        return self.state is GroupState.EMPTY

    @property
    def is_disposable(self) -> bool:
        return self.is_empty

    @property
    def empty_since_ms(self) -> int | None:
        """When the last member left. None if the group has members, never had any, or if the time is unknown."""
        return self.state_timestamp_ms if self.is_empty and self.protocol_type is not None else None

    def check_commit(
        self, request: OffsetCommitRequest, offsets: Offsets, decision: GroupDecision, *, api_version: int
    ) -> None:
        generation_id = request.generation_id_or_member_epoch
        if generation_id < 0 and self.is_empty:
            return
        if generation_id < 0 and not request.member_id and request.group_instance_id is None:
            raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"{self.group_id} has members, and only they may commit")
        member = self.check_member(request.member_id, request.group_instance_id)
        self.check_generation(generation_id)
        if self.state is GroupState.COMPLETING_REBALANCE:
            # The member has joined the new generation, but commits offsets of the old one. It must sync first.
            raise KafkaError(ErrorCode.REBALANCE_IN_PROGRESS, "the group is waiting for its assignment")
        expect_heartbeat(self, member, decision)

    def check_transactional_commit(self, request: TxnOffsetCommitRequest, offsets: Offsets) -> None:
        generation_id = request.generation_id_or_member_epoch
        if generation_id < 0 and not request.member_id and request.group_instance_id is None:
            return  # TxnOffsetCommit before v3 does not name the member
        self.check_member(request.member_id, request.group_instance_id)
        self.check_generation(generation_id)

    def check_offset_deletion(self) -> None:
        if not self.is_empty and not self.is_consumer_group:
            # The coordinator can only read subscriptions of consumers. In other groups, any topic may be in use.
            raise KafkaError(ErrorCode.NON_EMPTY_GROUP, f"{self.group_id} has members")

    def may_expire_offsets_of(self, topic: str) -> bool:
        if self.is_empty:
            return True
        # In a group with members, only offsets of topics that no consumer subscribes to may expire.
        is_known = self.state is GroupState.STABLE and self.is_consumer_group and self.subscribed_topics is not None
        return is_known and not self.is_subscribed_to(topic)

    def tombstones(self) -> list[GroupLogRecord]:
        return [GroupRecord(self.group_id, None)]

    # --- changes of state that is not replicated -----------------------------------------------------------------

    def enter(self, new_state: GroupState) -> None:
        assert new_state in TRANSITIONS[self.state], f"{self.group_id}: {self.state} -> {new_state}"
        self.state = new_state

    def add(self, member: Member, protocol_type: str) -> None:
        if not self.members:
            self.protocol_type = protocol_type
        assert self.protocol_type == protocol_type, "all members have one protocol type"
        if self.leader_id is None:
            self.leader_id = member.member_id
        self.pending_members.discard(member.member_id)
        self._insert(member)

    def _insert(self, member: Member) -> None:
        assert member.member_id not in self.members, f"{member.member_id} is in the group already"
        if member.group_instance_id is not None:
            assert member.group_instance_id not in self.static_members, f"{member.group_instance_id} is taken"
            self.static_members[member.group_instance_id] = member.member_id
        self.members[member.member_id] = member
        self._supporters.update(name for name, _ in member.protocols)

    def remove(self, member_id: str) -> None:
        """Remove a member or a pending member. Its waiting requests must have been answered."""
        assert member_id not in self.joining and member_id not in self.syncing, f"{member_id} has waiting requests"
        self.pending_members.discard(member_id)
        self.pending_sync.discard(member_id)
        member = self.members.pop(member_id, None)
        if member is None:
            return
        self._supporters.subtract(name for name, _ in member.protocols)
        if member.group_instance_id is not None:
            del self.static_members[member.group_instance_id]
        if self.leader_id == member_id:
            self.leader_id = next(iter(self.members), None)

    def update_member(
        self, member: Member, protocols: Protocols, *, rebalance_timeout_ms: int, session_timeout_ms: int
    ) -> None:
        self._supporters.subtract(name for name, _ in member.protocols)
        member.protocols = protocols
        self._supporters.update(name for name, _ in protocols)
        member.rebalance_timeout_ms = rebalance_timeout_ms
        member.session_timeout_ms = session_timeout_ms

    def rename_static_member(self, member: Member, new_member_id: str) -> None:
        """KIP-345: a static member restarted and got a new member id. It keeps its assignment and its leader role."""
        old_member_id = member.member_id
        assert member.group_instance_id is not None
        assert old_member_id not in self.joining, f"{old_member_id} has a waiting join"
        assert old_member_id not in self.syncing, f"{old_member_id} has a waiting sync"
        self.members = {
            (new_member_id if member_id == old_member_id else member_id): other
            for member_id, other in self.members.items()
        }
        member.member_id = new_member_id
        self.static_members[member.group_instance_id] = new_member_id
        if self.leader_id == old_member_id:
            self.leader_id = new_member_id
        if old_member_id in self.pending_sync:
            self.pending_sync.discard(old_member_id)
            self.pending_sync.add(new_member_id)

    def elect_joined_leader(self) -> bool:
        """Keep the leader if it has joined, or choose the first member that has. Returns False if none has joined."""
        if self.leader_id in self.joining:
            return True
        joined = next((member_id for member_id in self.members if member_id in self.joining), None)
        if joined is None:
            return False
        self.leader_id = joined
        return True

    def update_subscribed_topics(self) -> None:
        name = self.protocol_name
        if not self.is_consumer_group or (self.members and name is None):
            self.subscribed_topics = None
        else:
            metadata = [] if name is None else [member.metadata(name) for member in self.members.values()]
            self.subscribed_topics = subscribed_topics(metadata)

    # --- replay ------------------------------------------------------------------------------------------------

    def replay(self, value: GroupMetadataValue) -> None:
        """Apply a group record. The group is then Empty, or Stable with the members and assignments of the record."""
        new_state = GroupState.STABLE if value.members else GroupState.EMPTY
        if self.state not in _REPLICATED:
            self.enter(new_state)
        self.state = new_state
        kept = {metadata.member_id for metadata in value.members}
        for member_id in [member_id for member_id in self.members if member_id not in kept]:
            self.remove(member_id)
        self.generation_id = value.generation
        self.protocol_type = value.protocol_type or None
        self.protocol_name = value.protocol
        self.state_timestamp_ms = None if value.current_state_timestamp == -1 else value.current_state_timestamp
        for metadata in value.members:
            self._replay_member(metadata, value.protocol or "")
        self.leader_id = value.leader
        self.update_subscribed_topics()

    def _replay_member(self, metadata: MemberMetadata, protocol_name: str) -> None:
        # v0 records have no rebalance timeout, so the session timeout is used in its place.
        rebalance_timeout_ms = metadata.rebalance_timeout
        if rebalance_timeout_ms == -1:
            rebalance_timeout_ms = metadata.session_timeout
        member = self.members.get(metadata.member_id)
        if member is None:
            member = Member(
                member_id=metadata.member_id,
                group_instance_id=metadata.group_instance_id,
                client_id=metadata.client_id,
                client_host=metadata.client_host,
                rebalance_timeout_ms=rebalance_timeout_ms,
                session_timeout_ms=metadata.session_timeout,
                protocols=[(protocol_name, metadata.subscription)],
            )
            self._insert(member)
        elif (protocol_name, metadata.subscription) not in member.protocols:
            # The record has a protocol or subscription that the member in memory lacks. This happens only while the log
            # is loaded. In a running group, the member's JoinGroup request has already updated it.
            self.update_member(
                member,
                [(protocol_name, metadata.subscription)],
                rebalance_timeout_ms=rebalance_timeout_ms,
                session_timeout_ms=metadata.session_timeout,
            )
        member.rebalance_timeout_ms = rebalance_timeout_ms
        member.session_timeout_ms = metadata.session_timeout
        member.assignment = metadata.assignment


def heartbeat_timer(group: ClassicGroup, member_id: str) -> TimerKey:
    return ("heartbeat", group.group_id, member_id)


def expect_heartbeat(group: ClassicGroup, member: Member, decision: GroupDecision) -> None:
    """Restart the session timeout of a member."""
    decision.schedule(heartbeat_timer(group, member.member_id), member.session_timeout_ms)


# --- DescribeGroups ---------------------------------------------------------------------------------------------------


def describe(group_id: str, group: ClassicGroup | None) -> DescribedGroup:
    """The description of a classic group, for DescribeGroups.

    An unknown group has the state Dead. In newer versions it is also an error, which the handler adds."""
    if group is None:
        return DescribedGroup(group_id=group_id, group_state=GroupState.DEAD.value)
    # Each member has metadata per protocol. It is shown only in a stable group, whose protocol is settled.
    protocol_name = group.protocol_name if group.state is GroupState.STABLE else None
    return DescribedGroup(
        error_code=ErrorCode.NONE,
        group_id=group_id,
        group_state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol_data=protocol_name or "",
        members=[
            DescribedGroupMember(
                member_id=member.member_id,
                group_instance_id=member.group_instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                member_metadata=b"" if protocol_name is None else member.metadata(protocol_name),
                member_assignment=member.assignment,
            )
            for member in group.members.values()
        ],
    )
