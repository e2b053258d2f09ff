"""Requests of members with the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

A consumer group (KIP-848) can have such members, too. Their requests are passed on to `consumer/classic_members.py`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from copy import copy
from functools import partial

from millstream.broker.coordination import Reply
from millstream.broker.groups.classic.group import ClassicGroup, GroupState, expect_heartbeat
from millstream.broker.groups.classic.joining import Joiner, join
from millstream.broker.groups.classic.rebalance import (
    generation,
    maybe_complete_join,
    new_group,
    rebalance_or_complete_join,
    refuse_syncs,
    remove_member,
    sync_timer,
)
from millstream.broker.groups.common.assignment import TargetAssignment
from millstream.broker.groups.consumer import classic_members
from millstream.broker.groups.consumer.conversion import downgrade_if_possible
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.group import Group
from millstream.broker.groups.records import GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.request import RequestContext
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    MemberResponse,
    SyncGroupRequest,
    SyncGroupResponse,
)

logger = logging.getLogger(__name__)


# The most members that are handled in one event-loop iteration, which keeps the iteration to a few milliseconds.
MEMBERS_AT_ONCE = 500
# The most protocols (assignment strategies) that one JoinGroup request may offer. Real clients offer a handful.
PROTOCOLS_MAX = 1000
# The most bytes of protocol metadata in one JoinGroup request. A larger request is refused: its metadata could not be
# written to the log, but would take up memory until the member's session expires.
PROTOCOLS_BYTES_MAX = 2 * 1024 * 1024


class ClassicGroups:
    def __init__(self, runtime: GroupRuntime, fresh_id: Callable[[], str]) -> None:
        self._runtime = runtime
        self._fresh_id = fresh_id

    async def join(self, context: RequestContext, request: JoinGroupRequest) -> JoinGroupResponse:
        settings = self._runtime.broker_config()
        longest_ms = settings.group_max_session_timeout_ms
        if not request.group_id:
            return JoinGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID, member_id=request.member_id)
        if not settings.group_min_session_timeout_ms <= request.session_timeout_ms <= longest_ms:
            return JoinGroupResponse(error_code=ErrorCode.INVALID_SESSION_TIMEOUT, member_id=request.member_id)
        size_bytes = sum([len(protocol.metadata) for protocol in request.protocols])
        if len(request.protocols) > PROTOCOLS_MAX or size_bytes > PROTOCOLS_BYTES_MAX:
            return JoinGroupResponse(error_code=ErrorCode.INVALID_REQUEST, member_id=request.member_id)

        fresh_id = self._fresh_id()

        def rule(computed: TargetAssignment | None, shard: GroupShard, decision: GroupDecision, reply: Reply) -> None:
            joiner = Joiner(
                request=request,
                reply=reply,
                api_version=context.api_version,
                client_id=context.session.client_id,
                # Kafka stores the result of Java's InetAddress.toString(): the host name, a slash and the address.
                client_host=f"/{context.session.client_host}",
                fresh_id=fresh_id,
                group_max_size=settings.group_max_size,
            )
            _join(shard, joiner, computed, decision)

        try:
            response: JoinGroupResponse = await self._runtime.ask_assigned(request.group_id, rule)
        except KafkaError as error:
            return JoinGroupResponse(error_code=error.code, member_id=request.member_id)
        return response

    async def sync(self, request: SyncGroupRequest) -> SyncGroupResponse:
        """SyncGroup: return the assignment of a member.

        Followers wait until the leader has sent the assignment. If it does not, they get REBALANCE_IN_PROGRESS."""
        if not request.group_id:
            return SyncGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID)

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply) -> None:
            group = shard.groups.get(request.group_id)
            if isinstance(group, ConsumerGroup):
                classic_members.sync(group, request, decision, reply)
            else:
                _sync(_classic(group, request.group_id), request, reply, decision)

        try:
            response: SyncGroupResponse = await self._runtime.ask_about(request.group_id, rule)
        except KafkaError as error:
            return SyncGroupResponse(error_code=error.code)
        return response

    async def heartbeat(self, request: HeartbeatRequest) -> HeartbeatResponse:
        if not request.group_id:
            return HeartbeatResponse(error_code=ErrorCode.INVALID_GROUP_ID)

        def rule(computed: TargetAssignment | None, shard: GroupShard, decision: GroupDecision, reply: Reply) -> None:
            group = shard.groups.get(request.group_id)
            if isinstance(group, ConsumerGroup):
                broker_config, group_config = shard.broker_config(), shard.group_config(request.group_id)
                classic_members.heartbeat(group, request, computed, broker_config, group_config, decision, reply)
            else:
                _heartbeat(_classic(group, request.group_id), request, reply, decision)

        try:
            response: HeartbeatResponse = await self._runtime.ask_assigned(request.group_id, rule)
        except KafkaError as error:
            # Report success while the coordinator is loading: no session expires during that time, and an error would
            # make old clients rejoin.
            loading = error.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            return HeartbeatResponse(error_code=ErrorCode.NONE if loading else error.code)
        return response

    async def leave(self, request: LeaveGroupRequest) -> LeaveGroupResponse:
        """LeaveGroup: remove members. `request.members` contains the leaving members, also for old versions."""
        if not request.group_id:
            return LeaveGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID)
        response = LeaveGroupResponse()
        for start in range(0, len(request.members) or 1, MEMBERS_AT_ONCE):
            if start:
                await asyncio.sleep(0)
            part = copy(request)
            part.members = request.members[start : start + MEMBERS_AT_ONCE]
            left = await self._leave_at_once(part)
            if left.error_code:
                return left
            response.members += left.members
        return response

    async def _leave_at_once(self, request: LeaveGroupRequest) -> LeaveGroupResponse:
        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply) -> None:
            group = shard.groups.get(request.group_id)
            if isinstance(group, ConsumerGroup):
                classic_members.leave(group, request, shard.group_config(request.group_id), decision, reply)
                downgrade_if_possible(shard.groups, request.group_id, shard.broker_config(), decision)
            else:
                _leave(_classic(group, request.group_id), request, reply, decision)

        try:
            response: LeaveGroupResponse = await self._runtime.ask_about(request.group_id, rule)
        except KafkaError as error:
            if error.code is ErrorCode.UNKNOWN_MEMBER_ID:
                return LeaveGroupResponse(members=[_unknown(m.member_id, m.group_instance_id) for m in request.members])
            return LeaveGroupResponse(error_code=error.code)
        return response


def _classic(group: Group | None, group_id: str) -> ClassicGroup:
    if not isinstance(group, ClassicGroup):
        raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"no classic group {group_id!r}")
    return group


def _unknown(member_id: str, group_instance_id: str | None) -> MemberResponse:
    return MemberResponse(
        member_id=member_id, group_instance_id=group_instance_id, error_code=ErrorCode.UNKNOWN_MEMBER_ID
    )


# --- JoinGroup ----------------------------------------------------------------------------------------------------


def _join(shard: GroupShard, joiner: Joiner, computed: TargetAssignment | None, decision: GroupDecision) -> None:
    """Handle JoinGroup: join a classic or consumer group, or create a classic group.

    Replies with the response, or with `Unassigned` if a large consumer group first needs a new target assignment. The
    caller then computes that assignment, and calls again with it as `computed`."""
    request = joiner.request
    group = shard.groups.get(request.group_id)
    if isinstance(group, ConsumerGroup) and not group.is_empty:
        broker_config, group_config = shard.broker_config(), shard.group_config(request.group_id)
        classic_members.join(group, joiner, computed, broker_config, group_config, decision)
        downgrade_if_possible(shard.groups, request.group_id, broker_config, decision)
    elif group is not None and not isinstance(group, ClassicGroup) and not group.is_disposable:
        joiner.refuse(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, request.member_id, decision)
    elif isinstance(group, ClassicGroup):
        join(group, joiner, decision)
    elif request.member_id:
        joiner.refuse(ErrorCode.UNKNOWN_MEMBER_ID, request.member_id, decision)
    elif not request.protocol_type or not request.protocols:
        joiner.refuse(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "", decision)
    else:
        _create_and_join(shard, joiner, decision)


def _create_and_join(shard: GroupShard, joiner: Joiner, decision: GroupDecision) -> None:
    group_id = joiner.request.group_id
    shard.check_space_for(group_id)
    former = shard.groups.get(group_id)
    if former is not None:
        decision.records += former.tombstones()
    decision.records.append(new_group(group_id, decision.now_ms))
    decision.then = lambda later: join(_classic(shard.groups[group_id], group_id), joiner, later)
    decision.refused = lambda later, code: joiner.refuse(code, "", later)


# --- SyncGroup ---------------------------------------------------------------------------------------------------


def _sync(
    group: ClassicGroup,
    request: SyncGroupRequest,
    reply: Reply,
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


def _wait_for_assignment(group: ClassicGroup, member_id: str, reply: Reply, decision: GroupDecision) -> None:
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


# --- Heartbeat ---------------------------------------------------------------------------------------------------


def _heartbeat(group: ClassicGroup, request: HeartbeatRequest, reply: Reply, decision: GroupDecision) -> None:
    """Handle Heartbeat: extend the member's session, and report whether a rebalance has begun.

    Raises KafkaError if the sender is not a member of the current generation."""
    member = group.check_member(request.member_id, request.group_instance_id)
    group.check_generation(request.generation_id)
    expect_heartbeat(group, member, decision)
    # No error while the group waits for its assignment: clients send heartbeats as soon as they have joined.
    rebalancing = group.state is GroupState.PREPARING_REBALANCE
    code = ErrorCode.REBALANCE_IN_PROGRESS if rebalancing else ErrorCode.NONE
    decision.reply(reply, HeartbeatResponse(error_code=code))


# --- LeaveGroup --------------------------------------------------------------------------------------------------


def _leave(
    group: ClassicGroup,
    request: LeaveGroupRequest,
    reply: Reply,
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
        rebalance_or_complete_join(group, decision, f"{', '.join(left)} left")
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
