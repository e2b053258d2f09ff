"""Sessions in a classic group: a heartbeat extends a member's session. When it expires, the member is removed."""

from __future__ import annotations

import logging

from millstream.broker.coordination import Reply
from millstream.broker.groups.classic.group import ClassicGroup, GroupState, expect_heartbeat
from millstream.broker.groups.classic.rebalance import (
    complete_join,
    note_timeout,
    rebalance_or_complete_join,
    remove_member,
)
from millstream.broker.groups.records import GroupDecision
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
)

logger = logging.getLogger(__name__)


def heartbeat(
    group: ClassicGroup, request: HeartbeatRequest, reply: Reply[HeartbeatResponse], decision: GroupDecision
) -> None:
    """Handle Heartbeat: extend the member's session, and report whether a rebalance has begun.

    Raises KafkaError UNKNOWN_MEMBER_ID or FENCED_INSTANCE_ID if the sender is not a member, and ILLEGAL_GENERATION if
    it names another generation than the current one."""
    member = group.check_member(request.member_id, request.group_instance_id)
    group.check_generation(request.generation_id)
    expect_heartbeat(group, member, decision)
    # No error while the group waits for its assignment: clients send heartbeats as soon as they have joined.
    rebalancing = group.state is GroupState.PREPARING_REBALANCE
    code = ErrorCode.REBALANCE_IN_PROGRESS if rebalancing else ErrorCode.NONE
    decision.reply(reply, HeartbeatResponse(error_code=code))


def session_expired(group: ClassicGroup, member_id: str, decision: GroupDecision) -> None:
    """Remove the member or pending member, unless it is waiting for a response."""
    if member_id in group.pending_members:
        logger.info("group %s: %s got a member id, but did not join in time", group.group_id, member_id)
        group.remove(member_id)
        if group.state is GroupState.PREPARING_REBALANCE and group.has_all_members_joined:
            complete_join(group, decision)
        return
    member = group.members.get(member_id)
    if member is None:
        return
    if not member.is_new and (member_id in group.joining or member_id in group.syncing):
        # The member is waiting for a response, so it sends no heartbeats. The response restarts the timer.
        return
    logger.info("group %s: the session of member %s expired", group.group_id, member_id)
    silent = f"its session expired (session.timeout.ms={member.session_timeout_ms})"
    note_timeout(group, member_id, decision, "its first rebalance took too long" if member.is_new else silent)
    remove_member(group, member_id, decision, ErrorCode.UNKNOWN_MEMBER_ID)
    if group.state in (GroupState.STABLE, GroupState.COMPLETING_REBALANCE):
        reason = f"the session of member {member_id} expired"
        rebalance_or_complete_join(group, decision, reason, is_departure=True)
    elif group.state is GroupState.PREPARING_REBALANCE and group.has_all_members_joined:
        complete_join(group, decision)
