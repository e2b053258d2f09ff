"""LeaveGroup: members leave a classic group, or an administrator removes them."""

from __future__ import annotations

import logging

from millstream.broker.coordination import Reply
from millstream.broker.groups.classic.group import ClassicGroup, GroupState
from millstream.broker.groups.classic.rebalance import (
    maybe_complete_join,
    rebalance_or_complete_join,
    remove_member,
)
from millstream.broker.groups.records import GroupDecision
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.groups import (
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    MemberResponse,
)

logger = logging.getLogger(__name__)


def leave(
    group: ClassicGroup,
    request: LeaveGroupRequest,
    reply: Reply[LeaveGroupResponse],
    decision: GroupDecision,
) -> None:
    """Handle LeaveGroup: remove members, and rebalance the group.

    `request.members` contains the leaving members. The handler fills it for v0–v2."""
    responses = []
    for identity in request.members:
        code = _leave_one(group, identity, decision)
        responses.append(
            MemberResponse(member_id=identity.member_id, group_instance_id=identity.group_instance_id, error_code=code)
        )
    left = [response.member_id or str(response.group_instance_id) for response in responses if not response.error_code]
    if left and group.can_rebalance and group.state is not GroupState.EMPTY:
        given = next((f" (client reason: {each.reason})" for each in request.members if each.reason), "")
        rebalance_or_complete_join(group, decision, f"{', '.join(left)} left{given}", is_departure=True)
    elif left:
        maybe_complete_join(group, decision)
    decision.reply(reply, LeaveGroupResponse(members=responses))


def _leave_one(group: ClassicGroup, identity: MemberIdentity, decision: GroupDecision) -> ErrorCode:
    member_id: str | None = identity.member_id
    if not member_id:
        # KIP-345: administrators remove a static member by its instance id, without a member id.
        instance_id = identity.group_instance_id
        member_id = None if instance_id is None else group.static_members.get(instance_id)
        if member_id is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
    elif member_id not in group.pending_members:
        try:
            group.check_member(member_id, identity.group_instance_id)
        except KafkaError as error:
            return error.code
    logger.info("member %s leaves group %s (%s)", member_id, group.group_id, identity.reason or "no reason provided")
    remove_member(group, member_id, decision, ErrorCode.UNKNOWN_MEMBER_ID)
    return ErrorCode.NONE
