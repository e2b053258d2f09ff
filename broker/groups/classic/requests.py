"""Requests of members with the classic protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

This module finds the group. joining.py, syncing.py, heartbeat.py and leaving.py have the rules of a classic group. A
consumer group (KIP-848) can have such members, too. Their requests are passed on to `consumer/classic_members.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from copy import copy

from millstream.broker.coordination import DataNeeded, Reply
from millstream.broker.groups.classic.group import ClassicGroup
from millstream.broker.groups.classic.heartbeat import heartbeat
from millstream.broker.groups.classic.joining import Joiner, check_request, join
from millstream.broker.groups.classic.leaving import leave
from millstream.broker.groups.classic.rebalance import (
    new_group,
)
from millstream.broker.groups.classic.syncing import sync
from millstream.broker.groups.common.assignment import TargetAssignment
from millstream.broker.groups.consumer import classic_members
from millstream.broker.groups.consumer.conversion import downgrade_if_possible
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.group import Group
from millstream.broker.groups.records import GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.network.request import CoordinatorResponse, Deferred, RequestContext
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberResponse,
    SyncGroupRequest,
    SyncGroupResponse,
)

# The most members that are handled in one event-loop iteration, which keeps the iteration to a few milliseconds.
MEMBERS_AT_ONCE = 500


class ClassicGroups:
    def __init__(self, runtime: GroupRuntime, fresh_id: Callable[[], str]) -> None:
        self._runtime = runtime
        self._fresh_id = fresh_id

    async def join(self, context: RequestContext, request: JoinGroupRequest) -> JoinGroupResponse:
        settings = self._runtime.broker_config()
        if code := check_request(request, settings):
            return JoinGroupResponse(error_code=code, member_id=request.member_id)
        fresh_id = self._fresh_id()

        def rule(
            computed: TargetAssignment | None,
            shard: GroupShard,
            decision: GroupDecision,
            reply: Reply[JoinGroupResponse | DataNeeded],
        ) -> None:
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

        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply[SyncGroupResponse]) -> None:
            group = shard.groups.get(request.group_id)
            if isinstance(group, ConsumerGroup):
                classic_members.sync(group, request, decision, reply)
            else:
                sync(_classic(group, request.group_id), request, reply, decision)

        try:
            response: SyncGroupResponse = await self._runtime.ask_about(request.group_id, rule)
        except KafkaError as error:
            return SyncGroupResponse(error_code=error.code)
        return response

    def heartbeat(self, request: HeartbeatRequest) -> HeartbeatResponse | Deferred[HeartbeatResponse]:
        if not request.group_id:
            return HeartbeatResponse(error_code=ErrorCode.INVALID_GROUP_ID)

        def rule(
            computed: TargetAssignment | None,
            shard: GroupShard,
            decision: GroupDecision,
            reply: Reply[HeartbeatResponse | DataNeeded],
        ) -> None:
            group = shard.groups.get(request.group_id)
            if isinstance(group, ConsumerGroup):
                broker_config, group_config = shard.broker_config(), shard.group_config(request.group_id)
                classic_members.heartbeat(group, request, computed, broker_config, group_config, decision, reply)
            else:
                heartbeat(_classic(group, request.group_id), request, reply, decision)

        response = CoordinatorResponse(_heartbeat_response)
        self._runtime.submit_assigned(request.group_id, rule, response.reply)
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
        def rule(shard: GroupShard, decision: GroupDecision, reply: Reply[LeaveGroupResponse]) -> None:
            group = shard.groups.get(request.group_id)
            if isinstance(group, ConsumerGroup):
                classic_members.leave(group, request, shard.group_config(request.group_id), decision, reply)
                downgrade_if_possible(shard.groups, request.group_id, shard.broker_config(), decision)
            else:
                leave(_classic(group, request.group_id), request, reply, decision)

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


def _heartbeat_response(outcome: HeartbeatResponse | KafkaError) -> HeartbeatResponse:
    if not isinstance(outcome, KafkaError):
        return outcome
    # Report success while the coordinator is loading: no session expires during that time, and an error would make old
    # clients rejoin.
    loading = outcome.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return HeartbeatResponse(error_code=ErrorCode.NONE if loading else outcome.code)
