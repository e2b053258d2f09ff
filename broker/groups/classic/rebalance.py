"""Rebalances of a classic group: start, wait for members to join, and begin the next generation.

The functions directly change only state that is not replicated. They add records, replies and timers to a `Decision`,
which the coordinator carries out afterwards.
"""

from __future__ import annotations

import logging

from millstream.broker.coordination import TimerKey
from millstream.broker.groups.classic.group import ClassicGroup, GroupState, expect_heartbeat, heartbeat_timer
from millstream.broker.groups.records import GroupDecision, GroupRecord
from millstream.broker.wire.group_history import member_text
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.group_records import GroupMetadataValue, MemberMetadata
from millstream.protocol.messages.groups import JoinGroupResponse, JoinGroupResponseMember, SyncGroupResponse

logger = logging.getLogger(__name__)

# Kafka's NewMemberJoinTimeoutMs: a new member does not know its member id yet, so it cannot send heartbeats while its
# join is waiting.
NEW_MEMBER_JOIN_TIMEOUT_MS = 5 * 60 * 1000
# Minimum delay before the coordinator tries again to end a join phase. An attempt fails if the record of an empty
# generation cannot be appended, or if only absent static members are left. The rebalance timeout alone is no safe
# delay, because it may be 0.
JOIN_RETRY_MS = 1000


def join_timer(group: ClassicGroup) -> TimerKey:
    return ("join", group.group_id)


def sync_timer(group: ClassicGroup) -> TimerKey:
    return ("sync", group.group_id)


# --- starting a rebalance --------------------------------------------------------------------------------------


def rebalance_or_complete_join(
    group: ClassicGroup, decision: GroupDecision, reason: str, *, is_departure: bool = False
) -> None:
    """The members changed: start a rebalance, or check whether the current one is complete."""
    if group.can_rebalance:
        prepare_rebalance(group, decision, reason, is_departure=is_departure)
    else:
        maybe_complete_join(group, decision)


def prepare_rebalance(group: ClassicGroup, decision: GroupDecision, reason: str, *, is_departure: bool = False) -> None:
    """Start a rebalance. `reason` is for people, and so is `is_departure`: a member has left, or was removed."""
    group.history.note_rebalance(decision.now_ms, reason, is_departure=is_departure)
    if group.state is GroupState.COMPLETING_REBALANCE:
        refuse_syncs(group, decision, ErrorCode.REBALANCE_IN_PROGRESS)
    group.pending_sync.clear()
    decision.cancel(sync_timer(group))
    logger.info(
        "group %s starts a rebalance after generation %d (state %s): %s",
        group.group_id,
        group.generation_id,
        group.state,
        reason,
    )
    group.is_initial_rebalance = group.state is GroupState.EMPTY
    group.enter(GroupState.PREPARING_REBALANCE)
    if not group.is_initial_rebalance:
        if group.has_all_members_joined:
            complete_join(group, decision)
        else:
            decision.schedule(join_timer(group), group.rebalance_timeout_ms)
        return
    # KIP-134: the first rebalance of an empty group waits longer, so that members that start together share it.
    group.new_member_added = False
    group.initial_delay_ms = group.initial_rebalance_delay_ms
    group.initial_remaining_ms = max(group.rebalance_timeout_ms - group.initial_rebalance_delay_ms, 0)
    decision.schedule(join_timer(group), group.initial_rebalance_delay_ms)


def refuse_syncs(group: ClassicGroup, decision: GroupDecision, code: ErrorCode) -> None:
    """End the current generation without an assignment. Waiting syncs get the error `code`."""
    for member in group.members.values():
        member.assignment = b""
    for member_id, reply in group.syncing.items():
        decision.reply(reply, SyncGroupResponse(error_code=code))
        # Restart the member's session timer, to notice if the member has crashed. The timer may have run out while the
        # SyncGroup request waited, which does not remove a member.
        expect_heartbeat(group, group.members[member_id], decision)
    group.syncing.clear()


def refuse_waiting(group: ClassicGroup, decision: GroupDecision) -> None:
    """Answer all waiting joins and syncs with REBALANCE_IN_PROGRESS, so that the members join again.

    Called when the group has become a consumer group."""
    for member_id, reply in group.joining.items():
        response = JoinGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS, member_id=member_id)
        decision.reply(reply, response)
    for syncing in group.syncing.values():
        decision.reply(syncing, SyncGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS))


# --- completing a rebalance ------------------------------------------------------------------------------------


def maybe_complete_join(group: ClassicGroup, decision: GroupDecision) -> None:
    if (
        group.state is GroupState.PREPARING_REBALANCE
        and not group.is_initial_rebalance
        and group.has_all_members_joined
    ):
        complete_join(group, decision)


def join_phase_ended(group: ClassicGroup, decision: GroupDecision) -> None:
    if group.state is not GroupState.PREPARING_REBALANCE:
        return
    if group.is_initial_rebalance and group.new_member_added and group.initial_remaining_ms:
        group.new_member_added = False
        delay_ms = min(group.initial_rebalance_delay_ms, group.initial_remaining_ms)
        group.initial_remaining_ms = max(group.initial_remaining_ms - group.initial_delay_ms, 0)
        group.initial_delay_ms = delay_ms
        decision.schedule(join_timer(group), delay_ms)
        return
    complete_join(group, decision)


def complete_join(group: ClassicGroup, decision: GroupDecision) -> None:
    """All members have joined, or the join timer expired: begin the next generation with the members that joined."""
    decision.cancel(join_timer(group))
    group.is_initial_rebalance = False
    late = [m for m in group.members.values() if m.member_id not in group.joining and not m.group_instance_id]
    for member in late:
        note_timeout(group, member.member_id, decision, "it did not join again in time (max.poll.interval.ms)")
        group.remove(member.member_id)
        decision.cancel(heartbeat_timer(group, member.member_id))
    if late:
        member_ids = ", ".join(member.member_id for member in late)
        logger.info("group %s removed members that did not rejoin: %s", group.group_id, member_ids)
    if not group.members:
        _begin_empty_generation(group, decision)
    elif group.elect_joined_leader():
        _begin_generation(group, decision)
    else:
        # Only static members are left, and none of them has joined. They keep their places until their sessions expire
        # (KIP-345).
        decision.schedule(join_timer(group), max(group.rebalance_timeout_ms, JOIN_RETRY_MS))


def _begin_empty_generation(group: ClassicGroup, decision: GroupDecision) -> None:
    def refused(later: GroupDecision, code: ErrorCode) -> None:
        later.schedule(join_timer(group), JOIN_RETRY_MS)

    assert not decision.records, "a decision must write only one generation"
    decision.records.append(empty_generation(group, decision.now_ms))
    decision.refused = refused


def _begin_generation(group: ClassicGroup, decision: GroupDecision) -> None:
    group.generation_id += 1
    group.protocol_name = group.select_protocol()
    group.update_subscribed_topics()
    group.enter(GroupState.COMPLETING_REBALANCE)
    group.pending_sync = set(group.members)
    logger.info("group %s begins generation %d, members: %d", group.group_id, group.generation_id, len(group.members))
    for member in group.members.values():
        member.is_new = False
        reply = group.joining.pop(member.member_id, None)
        if reply is not None:
            decision.reply(reply, generation_as_joined(group, member.member_id))
        expect_heartbeat(group, member, decision)
    decision.schedule(sync_timer(group), group.rebalance_timeout_ms)


def generation_as_joined(group: ClassicGroup, member_id: str) -> JoinGroupResponse:
    """The response to a join: the current generation. Only the leader gets the members."""
    members = members_for_leader(group) if group.is_leader(member_id) else []
    return JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader_id or "",
        member_id=member_id,
        members=members,
    )


def members_for_leader(group: ClassicGroup) -> list[JoinGroupResponseMember]:
    protocol_name = group.protocol_name
    assert protocol_name is not None, "a generation with members has a protocol"
    return [
        JoinGroupResponseMember(
            member_id=member.member_id,
            group_instance_id=member.group_instance_id,
            metadata=member.metadata(protocol_name),
        )
        for member in group.members.values()
    ]


# --- removing members ------------------------------------------------------------------------------------------


def remove_member(group: ClassicGroup, member_id: str, decision: GroupDecision, code: ErrorCode) -> None:
    """Remove a member. Its waiting requests get the error `code`."""
    joining = group.joining.pop(member_id, None)
    if joining is not None:
        decision.reply(joining, JoinGroupResponse(error_code=code))
    syncing = group.syncing.pop(member_id, None)
    if syncing is not None:
        decision.reply(syncing, SyncGroupResponse(error_code=code))
    group.remove(member_id)
    decision.cancel(heartbeat_timer(group, member_id))


def sync_phase_ended(group: ClassicGroup, decision: GroupDecision) -> None:
    """Remove the members that joined the generation, but did not send SyncGroup in time."""
    if group.state not in (GroupState.COMPLETING_REBALANCE, GroupState.STABLE) or not group.pending_sync:
        return
    missing = sorted(group.pending_sync)
    for member_id in missing:
        note_timeout(group, member_id, decision, "it did not ask for its assignment in time")
        remove_member(group, member_id, decision, ErrorCode.UNKNOWN_MEMBER_ID)
    prepare_rebalance(group, decision, f"{', '.join(missing)} did not sync in time", is_departure=True)


def note_timeout(group: ClassicGroup, member_id: str, decision: GroupDecision, reason: str) -> None:
    """Add to the group's history that a member is about to be removed."""
    member = group.members[member_id]
    name = member_text(member.client_id, member.client_host)
    group.history.note_timeout(decision.now_ms, f"{name} was removed, because {reason}")


# --- records: one for each generation --------------------------------------------------------------------------------


def new_group(group_id: str, now_ms: int) -> GroupRecord:
    """The first record of a group, written before its first member joins."""
    return GroupRecord(group_id, GroupMetadataValue(protocol=None, leader=None, current_state_timestamp=now_ms))


def empty_generation(group: ClassicGroup, now_ms: int) -> GroupRecord:
    """The next generation, without members."""
    value = GroupMetadataValue(
        protocol_type=group.protocol_type or "",
        generation=group.generation_id + 1,
        protocol=None,
        leader=None,
        current_state_timestamp=now_ms,
    )
    return GroupRecord(group.group_id, value)


def generation(group: ClassicGroup, assignments: dict[str, bytes], state_timestamp_ms: int) -> GroupRecord:
    """The current generation with its assignments by member id. Members without one get an empty assignment."""
    protocol_name = group.protocol_name
    assert protocol_name is not None and group.members, "a generation with members has a protocol"
    members = [
        MemberMetadata(
            member_id=member.member_id,
            group_instance_id=member.group_instance_id,
            client_id=member.client_id,
            client_host=member.client_host,
            rebalance_timeout=member.rebalance_timeout_ms,
            session_timeout=member.session_timeout_ms,
            subscription=member.metadata(protocol_name),
            assignment=assignments.get(member.member_id, b""),
        )
        for member in group.members.values()
    ]
    value = GroupMetadataValue(
        protocol_type=group.protocol_type or "",
        generation=group.generation_id,
        protocol=protocol_name,
        leader=group.leader_id,
        current_state_timestamp=state_timestamp_ms,
        members=members,
    )
    return GroupRecord(group.group_id, value)
