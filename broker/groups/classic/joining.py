"""JoinGroup: checks the request, adds or updates the member, and starts a rebalance if necessary.

Two timers run while a JoinGroup request waits. The group's join timer ends the wait after the rebalance timeout. The
member's own timer is its session timeout, or NEW_MEMBER_JOIN_TIMEOUT_MS for a new member.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import DataNeeded, Reply
from millstream.broker.groups.classic.group import (
    ClassicGroup,
    GroupState,
    expect_heartbeat,
    heartbeat_timer,
)
from millstream.broker.groups.classic.member import Member, Protocols
from millstream.broker.groups.classic.rebalance import (
    NEW_MEMBER_JOIN_TIMEOUT_MS,
    generation,
    generation_as_joined,
    maybe_complete_join,
    members_for_leader,
    prepare_rebalance,
    rebalance_or_complete_join,
    remove_member,
)
from millstream.broker.groups.records import GroupDecision
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.groups import JoinGroupRequest, JoinGroupResponse, SyncGroupResponse
from millstream.protocol.primitives import STRING_SIZE_MAX, shorten_string

# KIP-394: since this version, a new dynamic member first gets its member id, and then joins with a second request.
MEMBER_ID_REQUIRED_MIN_VERSION = 4
# KIP-814: since this version, the response tells a restarted static leader that the assignment is still valid.
SKIP_ASSIGNMENT_MIN_VERSION = 9
# The most protocols (assignment strategies) that one JoinGroup request may offer. Real clients offer a handful.
PROTOCOLS_MAX = 1000
# The most bytes of protocol metadata in one JoinGroup request. A larger request is refused: its metadata could not be
# written to the log, but would take up memory until the member's session expires.
PROTOCOLS_BYTES_MAX = 2 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Joiner:
    """A JoinGroup request and its sender. `fresh_id` is a unique id, for the case that a new member id is needed."""

    request: JoinGroupRequest
    reply: Reply[JoinGroupResponse | DataNeeded]
    api_version: int
    client_id: str
    client_host: str
    fresh_id: str
    group_max_size: int

    @property
    def protocols(self) -> Protocols:
        protocols: dict[str, bytes] = {}
        for protocol in self.request.protocols:
            protocols.setdefault(protocol.name, protocol.metadata)
        return list(protocols.items())

    @property
    def new_member_id(self) -> str:
        name, suffix = self.request.group_instance_id or self.client_id, f"-{self.fresh_id}"
        return shorten_string(name, STRING_SIZE_MAX - len(suffix)) + suffix

    @property
    def reason(self) -> str:
        """The client's reason, as the end of a sentence."""
        return f" (client reason: {self.request.reason})" if self.request.reason else ""

    def refuse(self, code: ErrorCode, member_id: str, decision: GroupDecision) -> None:
        decision.reply(self.reply, JoinGroupResponse(error_code=code, member_id=member_id))


def check_request(request: JoinGroupRequest, settings: BrokerConfig) -> ErrorCode:
    """Returns why a JoinGroup request is refused whatever the state of its group is, or NONE."""
    if not request.group_id:
        return ErrorCode.INVALID_GROUP_ID
    if not settings.group_min_session_timeout_ms <= request.session_timeout_ms <= settings.group_max_session_timeout_ms:
        return ErrorCode.INVALID_SESSION_TIMEOUT
    size_bytes = sum([len(protocol.metadata) for protocol in request.protocols])
    if len(request.protocols) > PROTOCOLS_MAX or size_bytes > PROTOCOLS_BYTES_MAX:
        return ErrorCode.INVALID_REQUEST
    return ErrorCode.NONE


def join(group: ClassicGroup, joiner: Joiner, decision: GroupDecision) -> None:
    request = joiner.request
    member_id = request.member_id
    if not _has_space_for(group, joiner):
        _reject_because_full(group, joiner, decision)
    elif not group.supports(request.protocol_type, [protocol.name for protocol in request.protocols]):
        joiner.refuse(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, member_id, decision)
    elif not member_id:
        _join_as_new(group, joiner, decision)
    elif member_id in group.pending_members and request.group_instance_id is None:
        _add(group, joiner, decision, member_id)
    else:
        _rejoin(group, joiner, decision)


def _has_space_for(group: ClassicGroup, joiner: Joiner) -> bool:
    member_id = joiner.request.member_id
    if group.state is GroupState.EMPTY:
        return True
    if not member_id and joiner.request.group_instance_id in group.static_members:
        # A restarted static member replaces its former self, so even a full group accepts it. Kafka would reject it.
        return True
    if group.state is GroupState.PREPARING_REBALANCE:
        # During a rebalance, count only the members that have rejoined. If group.max.size was lowered, the last members
        # to rejoin are rejected.
        return member_id in group.joining or len(group.joining) < joiner.group_max_size
    return member_id in group.members or len(group.members) < joiner.group_max_size


def _reject_because_full(group: ClassicGroup, joiner: Joiner, decision: GroupDecision) -> None:
    member_id = joiner.request.member_id
    joiner.refuse(ErrorCode.GROUP_MAX_SIZE_REACHED, "", decision)
    if member_id in group.members or member_id in group.pending_members:
        remove_member(group, member_id, decision, ErrorCode.GROUP_MAX_SIZE_REACHED)
        maybe_complete_join(group, decision)


# --- new members -----------------------------------------------------------------------------------------------


def _join_as_new(group: ClassicGroup, joiner: Joiner, decision: GroupDecision) -> None:
    instance_id = joiner.request.group_instance_id
    member_id = joiner.new_member_id
    if instance_id is not None and instance_id in group.static_members:
        _replace_static(group, joiner, decision, member_id)
    elif instance_id is None and joiner.api_version >= MEMBER_ID_REQUIRED_MIN_VERSION:
        group.pending_members.add(member_id)
        decision.schedule(heartbeat_timer(group, member_id), joiner.request.session_timeout_ms)
        joiner.refuse(ErrorCode.MEMBER_ID_REQUIRED, member_id, decision)
    else:
        _add(group, joiner, decision, member_id)


def _add(group: ClassicGroup, joiner: Joiner, decision: GroupDecision, member_id: str) -> None:
    request = joiner.request
    if group.state is GroupState.PREPARING_REBALANCE and group.is_initial_rebalance:
        group.new_member_added = True
    member = Member(
        member_id=member_id,
        group_instance_id=request.group_instance_id,
        client_id=joiner.client_id,
        client_host=joiner.client_host,
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        session_timeout_ms=request.session_timeout_ms,
        protocols=joiner.protocols,
        is_new=True,
    )
    group.add(member, request.protocol_type)
    group.joining[member_id] = joiner.reply
    # Remove the new member if its join is not answered in time. It sends no heartbeats while it waits, so nothing else
    # shows that its client has disconnected and joined again under a new id.
    decision.schedule(heartbeat_timer(group, member_id), NEW_MEMBER_JOIN_TIMEOUT_MS)
    reason = f"{member_id} joins{joiner.reason}"
    rebalance_or_complete_join(group, decision, reason)


# --- members that rejoin -----------------------------------------------------------------------------------------


def _rejoin(group: ClassicGroup, joiner: Joiner, decision: GroupDecision) -> None:
    request = joiner.request
    try:
        member = group.check_member(request.member_id, request.group_instance_id)
    except KafkaError as error:
        joiner.refuse(error.code, request.member_id, decision)
        return
    if group.state is GroupState.PREPARING_REBALANCE:
        _update_and_rebalance(group, joiner, decision, member)
    elif group.state is GroupState.EMPTY:
        joiner.refuse(ErrorCode.UNKNOWN_MEMBER_ID, request.member_id, decision)
    elif member.protocols == joiner.protocols and not (
        group.state is GroupState.STABLE and group.is_leader(member.member_id)
    ):
        # Nothing changed: the client lost the previous response, or it is a follower that asks for the current state.
        decision.reply(joiner.reply, generation_as_joined(group, member.member_id))
    else:
        # The member has new metadata, or it is the leader of a stable group. A leader rejoins to request a rebalance,
        # for example when it notices new partitions.
        _update_and_rebalance(group, joiner, decision, member)


def _update_and_rebalance(group: ClassicGroup, joiner: Joiner, decision: GroupDecision, member: Member) -> None:
    _update(group, joiner, decision, member)
    _wait_for_rebalance(group, joiner, decision, member.member_id)
    reason = f"{member.member_id} joins again{joiner.reason}"
    rebalance_or_complete_join(group, decision, reason)


def _update(group: ClassicGroup, joiner: Joiner, decision: GroupDecision, member: Member) -> None:
    group.update_member(
        member,
        joiner.protocols,
        rebalance_timeout_ms=joiner.request.rebalance_timeout_ms,
        session_timeout_ms=joiner.request.session_timeout_ms,
    )


def _wait_for_rebalance(group: ClassicGroup, joiner: Joiner, decision: GroupDecision, member_id: str) -> None:
    superseded = group.joining.get(member_id)
    if superseded is not None:
        # This join replaces an earlier one that still waits. The client has given up on the earlier request, but every
        # request needs a response.
        decision.reply(superseded, JoinGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS, member_id=member_id))
    group.joining[member_id] = joiner.reply


# --- restarted static members, which do not know their member id (KIP-345) ------------------------------------------


def _replace_static(group: ClassicGroup, joiner: Joiner, decision: GroupDecision, new_member_id: str) -> None:
    instance_id = joiner.request.group_instance_id
    assert instance_id is not None
    member = group.members[group.static_members[instance_id]]
    old_member_id, old_leader_id = member.member_id, group.leader_id
    previous = (member.protocols, member.rebalance_timeout_ms, member.session_timeout_ms)
    _fence(group, decision, old_member_id)
    group.rename_static_member(member, new_member_id)
    _update(group, joiner, decision, member)
    decision.cancel(heartbeat_timer(group, old_member_id))
    expect_heartbeat(group, member, decision)
    if group.state is GroupState.STABLE and group.select_protocol() == group.protocol_name:
        _persist_new_member_id(group, joiner, decision, member, old_member_id, old_leader_id, previous)
        return
    group.joining[new_member_id] = joiner.reply
    if group.state is GroupState.STABLE:
        reason = f"static member {instance_id} restarted and changed the group's protocol"
        rebalance_or_complete_join(group, decision, reason)
    elif group.state is GroupState.COMPLETING_REBALANCE:
        # The leader may be computing an assignment for the old member id, which no longer exists.
        reason = f"static member {instance_id} restarted while the group was waiting for its assignment"
        prepare_rebalance(group, decision, reason)
    else:
        maybe_complete_join(group, decision)


def _fence(group: ClassicGroup, decision: GroupDecision, member_id: str) -> None:
    """Answer the waiting requests of a member with FENCED_INSTANCE_ID: another process took over its instance id."""
    joining = group.joining.pop(member_id, None)
    if joining is not None:
        response = JoinGroupResponse(error_code=ErrorCode.FENCED_INSTANCE_ID, member_id=member_id)
        decision.reply(joining, response)
    syncing = group.syncing.pop(member_id, None)
    if syncing is not None:
        decision.reply(syncing, SyncGroupResponse(error_code=ErrorCode.FENCED_INSTANCE_ID))


def _persist_new_member_id(
    group: ClassicGroup,
    joiner: Joiner,
    decision: GroupDecision,
    member: Member,
    old_member_id: str,
    old_leader_id: str | None,
    previous: tuple[Protocols, int, int],
) -> None:
    """Write the new member id of a static member to the log.

    The assignment is still valid, so there is no rebalance."""
    state_timestamp_ms = decision.now_ms if group.state_timestamp_ms is None else group.state_timestamp_ms
    assignments = {member_id: other.assignment for member_id, other in group.members.items()}
    decision.records.append(generation(group, assignments, state_timestamp_ms))
    decision.then = partial(_answer_returned_static, group, joiner, member.member_id, old_leader_id)

    def refused(later: GroupDecision, code: ErrorCode) -> None:
        protocols, rebalance_timeout_ms, session_timeout_ms = previous
        new_member_id = member.member_id
        group.update_member(
            member,
            protocols,
            rebalance_timeout_ms=rebalance_timeout_ms,
            session_timeout_ms=session_timeout_ms,
        )
        group.rename_static_member(member, old_member_id)
        later.cancel(heartbeat_timer(group, new_member_id))
        expect_heartbeat(group, member, later)
        later.reply(joiner.reply, JoinGroupResponse(error_code=code))

    decision.refused = refused


def _answer_returned_static(
    group: ClassicGroup, joiner: Joiner, member_id: str, old_leader_id: str | None, decision: GroupDecision
) -> None:
    response = JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        member_id=member_id,
        leader=old_leader_id or "",
    )
    if joiner.api_version >= SKIP_ASSIGNMENT_MIN_VERSION:
        # KIP-814: the member is the leader again, but must not compute a new assignment.
        response.leader = group.leader_id or ""
        response.skip_assignment = group.is_leader(member_id)
        response.members = members_for_leader(group) if response.skip_assignment else []
    # Before v9, the response contains the old member id as the leader. So a restarted leader acts as a follower and
    # does not compute an assignment.
    decision.reply(joiner.reply, response)
