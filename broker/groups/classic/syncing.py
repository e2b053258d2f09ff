"""SyncGroup: the leader of a classic group sends the assignment, and each member gets its part."""

from __future__ import annotations

from functools import partial

from millstream.broker.coordination import Reply
from millstream.broker.groups.classic.group import ClassicGroup, GroupState, expect_heartbeat
from millstream.broker.groups.classic.rebalance import (
    generation,
    rebalance_or_complete_join,
    refuse_syncs,
    sync_timer,
)
from millstream.broker.groups.records import GroupDecision
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.groups import (
    SyncGroupRequest,
    SyncGroupResponse,
)


def sync(
    group: ClassicGroup,
    request: SyncGroupRequest,
    reply: Reply[SyncGroupResponse],
    decision: GroupDecision,
) -> None:
    """Handle SyncGroup: store the leader's assignment, and reply with the member's part once it is known.

    Raises KafkaError if the member is unknown, has another generation or protocol, or must rejoin."""
    if group.state is GroupState.EMPTY:
        raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"{group.group_id} has no members")
    group.check_member(request.member_id, request.group_instance_id)
    group.check_generation(request.generation_id)
    _check_protocol(request.protocol_type, group.protocol_type)
    _check_protocol(request.protocol_name, group.protocol_name)
    if group.state is GroupState.PREPARING_REBALANCE:
        raise KafkaError(ErrorCode.REBALANCE_IN_PROGRESS, "a rebalance has started: join the group again")
    group.pending_sync.discard(request.member_id)
    if not group.pending_sync:
        decision.cancel(sync_timer(group))
    if group.state is GroupState.STABLE:
        decision.reply(reply, _assignment(group, request.member_id))
        return
    _wait_for_assignment(group, request.member_id, reply, decision)
    if group.is_leader(request.member_id):
        assignments = {assigned.member_id: assigned.assignment for assigned in request.assignments}
        decision.records.append(generation(group, assignments, decision.now_ms))
        decision.then = partial(_answer_syncs, group)
        decision.refused = partial(_assignment_refused, group)


def _check_protocol(claimed: str | None, actual: str | None) -> None:
    if claimed is not None and actual is not None and claimed != actual:
        raise KafkaError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, f"the group uses {actual}, not {claimed}")


def _wait_for_assignment(
    group: ClassicGroup, member_id: str, reply: Reply[SyncGroupResponse], decision: GroupDecision
) -> None:
    superseded = group.syncing.get(member_id)
    if superseded is not None:
        decision.reply(superseded, SyncGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS))
    group.syncing[member_id] = reply


def _assignment(group: ClassicGroup, member_id: str) -> SyncGroupResponse:
    return SyncGroupResponse(
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        assignment=group.members[member_id].assignment,
    )


def _answer_syncs(group: ClassicGroup, decision: GroupDecision) -> None:
    """Send each waiting SyncGroup request its assignment.

    Runs after the group record with the leader's assignment was applied. That record made the group Stable and set the
    assignment of every member."""
    assert group.state is GroupState.STABLE, f"a replayed assignment left the group {group.state}"
    for member_id, reply in group.syncing.items():
        decision.reply(reply, _assignment(group, member_id))
        # Restart the member's session timer. It may have run out while the SyncGroup request waited, which does not
        # remove a member.
        expect_heartbeat(group, group.members[member_id], decision)
    group.syncing.clear()


def _assignment_refused(group: ClassicGroup, decision: GroupDecision, code: ErrorCode) -> None:
    refuse_syncs(group, decision, code)
    reason = f"the assignment could not be written ({code.name})"
    rebalance_or_complete_join(group, decision, reason)
