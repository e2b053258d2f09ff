"""Members of a consumer group that still use the classic protocol.

The coordinator assigns their partitions, too. To them it looks like a classic group whose leader is another member:

    JoinGroup    is answered at once, with the member epoch as the generation
    SyncGroup    returns the assignment
    Heartbeat    tells the member to join again if it must give up partitions, or can have others
    LeaveGroup   removes it

A member that was asked to join again must do so within its rebalance timeout. After each JoinGroup, it has the same
time to send SyncGroup. Otherwise it is removed.
"""

from __future__ import annotations

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.coordination import DataNeeded, Reply
from millstream.broker.groups.classic.joining import MEMBER_ID_REQUIRED_MIN_VERSION, Joiner
from millstream.broker.groups.classic.member import CONSUMER_PROTOCOL_TYPE
from millstream.broker.groups.common.assignment import TargetAssignment, Unassigned
from millstream.broker.groups.common.group import JOIN_DEADLINE, SESSION, SYNC_DEADLINE, Draft, update_epoch
from millstream.broker.groups.common.member import JOIN_EPOCH, MemberState
from millstream.broker.groups.common.records import by_topic
from millstream.broker.groups.consumer.assignment import assign
from millstream.broker.groups.consumer.conversion import encode_assignment, partitions_of
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.consumer.heartbeat import Heartbeat, Progress, advance
from millstream.broker.groups.consumer.member import ClassicSettings, Member
from millstream.broker.groups.records import GroupDecision
from millstream.protocol.errors import ErrorCode, KafkaError, ProtocolError
from millstream.protocol.messages.consumer_groups import (
    ConsumerGroupHeartbeatRequest,
    TopicPartitions,
)
from millstream.protocol.messages.consumer_protocol import ConsumerProtocolSubscription, decode_embedded
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberResponse,
    SyncGroupRequest,
    SyncGroupResponse,
)

# --- JoinGroup -----------------------------------------------------------------------------------------------------


def join(
    group: ConsumerGroup,
    joiner: Joiner,
    computed: TargetAssignment | None,
    broker_config: BrokerConfig,
    group_config: GroupConfig,
    decision: GroupDecision,
) -> None:
    """Handle JoinGroup in a consumer group: add or update the member, and reply without waiting for other members.

    Replies with `Unassigned` instead if a large group first needs a new target assignment. Raises KafkaError. The order
    of the checks is Kafka's."""
    request = joiner.request
    if broker_config.group_consumer_migration_policy.lower() == "disabled":
        reason = f"{group.group_id} is a consumer group (group.consumer.migration.policy=disabled)"
        raise KafkaError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, reason)
    _check_protocols(group, joiner)
    is_new = not request.member_id and request.group_instance_id is None
    if is_new and joiner.api_version >= MEMBER_ID_REQUIRED_MIN_VERSION:
        response = JoinGroupResponse(error_code=ErrorCode.MEMBER_ID_REQUIRED, member_id=joiner.new_member_id)
        decision.reply(joiner.reply, response)
        return
    if request.member_id and request.group_instance_id is not None:
        group.check_member(request.member_id, request.group_instance_id)
    member_id = request.member_id or joiner.new_member_id
    answer = advance(group, _as_heartbeat(group, joiner, member_id, computed), broker_config, group_config, decision)
    group.asked_to_join.discard(member_id)
    decision.cancel((JOIN_DEADLINE, group.group_id, member_id))
    if isinstance(answer, Unassigned):
        decision.reply(joiner.reply, answer)
        return
    assert isinstance(answer, Progress), "members of the classic protocol have no regular expression"
    decision.schedule((SYNC_DEADLINE, group.group_id, member_id), request.rebalance_timeout_ms)
    response = JoinGroupResponse(
        generation_id=answer.member.epoch,
        protocol_type=CONSUMER_PROTOCOL_TYPE,
        protocol_name=joiner.protocols[0][0],
        member_id=member_id,
    )
    decision.reply(joiner.reply, response)


def _check_protocols(group: ConsumerGroup, joiner: Joiner) -> None:
    """Check that all members of the classic protocol have an assignor in common.

    They need it when the last member of the consumer protocol leaves, and the group becomes a classic group again."""
    common = {name for name, _ in joiner.protocols}
    for member in group.members.values():
        classic = member.subscription.classic
        if classic is not None and member.member_id != joiner.request.member_id:
            common &= {name for name, _ in classic.protocols}
    if joiner.request.protocol_type != CONSUMER_PROTOCOL_TYPE or not common:
        reason = f"no assignor that all members of {group.group_id} with the classic protocol support"
        raise KafkaError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, reason)


def _as_heartbeat(group: ConsumerGroup, joiner: Joiner, member_id: str, computed: TargetAssignment | None) -> Heartbeat:
    """Translate a JoinGroup request into a heartbeat of the consumer protocol.

    A JoinGroup request has the contents of a first heartbeat, and also the partitions that the member still has."""
    request = joiner.request
    try:
        subscription = decode_embedded(ConsumerProtocolSubscription, joiner.protocols[0][1])
    except ProtocolError as error:
        reason = f"{member_id} has its own format for subscriptions ({error})"
        raise KafkaError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, reason) from None
    owned = by_topic(partitions_of(subscription.owned_partitions, group.cluster_topics()))
    joins = ConsumerGroupHeartbeatRequest(
        group_id=request.group_id,
        member_id=member_id,
        member_epoch=JOIN_EPOCH,
        instance_id=request.group_instance_id,
        rack_id=subscription.rack_id or None,
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        subscribed_topic_names=subscription.topics,
        subscribed_topic_regex="",
        topic_partitions=[
            TopicPartitions(topic_id=topic_id, partitions=indexes) for topic_id, indexes in owned.items()
        ],
    )
    classic = ClassicSettings(request.session_timeout_ms, tuple(joiner.protocols))
    return Heartbeat(joins, joiner.client_id, joiner.client_host, computed=computed, classic=classic)


# --- SyncGroup -----------------------------------------------------------------------------------------------------


def sync(
    group: ConsumerGroup, request: SyncGroupRequest, decision: GroupDecision, reply: Reply[SyncGroupResponse]
) -> None:
    """Handle SyncGroup in a consumer group: reply with the member's partitions, or ask it to join again.

    Raises KafkaError if the member is unknown, or has another generation or protocol."""
    member, classic = _classic_member(group, request)
    protocol_name, _ = classic.protocols[0]
    if request.protocol_type not in (None, CONSUMER_PROTOCOL_TYPE) or request.protocol_name not in (
        None,
        protocol_name,
    ):
        reason = f"{member.member_id} joined with {protocol_name}, not {request.protocol_name}"
        raise KafkaError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, reason)
    # Ask a member with an outdated assignment to join again. A member that is giving up partitions need not be asked:
    # it rejoins by itself once it has given them up.
    if group.assignment_epoch > member.epoch and member.state is not MemberState.UNREVOKED:
        _ask_to_join(group, member, decision)
        decision.reply(reply, SyncGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS))
        return
    decision.cancel((SYNC_DEADLINE, group.group_id, member.member_id))
    decision.schedule((SESSION, group.group_id, member.member_id), classic.session_timeout_ms)
    response = SyncGroupResponse(
        protocol_type=request.protocol_type,
        protocol_name=request.protocol_name,
        assignment=encode_assignment(member.assigned, group.topic_names(), classic.protocols),
    )
    decision.reply(reply, response)


# --- Heartbeat -----------------------------------------------------------------------------------------------------


def heartbeat(
    group: ConsumerGroup,
    request: HeartbeatRequest,
    computed: TargetAssignment | None,
    broker_config: BrokerConfig,
    group_config: GroupConfig,
    decision: GroupDecision,
    reply: Reply[HeartbeatResponse | DataNeeded],
) -> None:
    """Handle Heartbeat in a consumer group: extend the session, and report whether the member must join again.

    Replies with `Unassigned` instead if a large group first needs a new target assignment. Raises KafkaError if the
    sender is not a member of the generation.
    """
    member, classic = _classic_member(group, request)
    decision.schedule((SESSION, group.group_id, member.member_id), classic.session_timeout_ms)
    draft = Draft(group, decision)
    # Check for changed topics here, too. Heartbeats of the consumer protocol do so, but the group may have only members
    # of the classic protocol left.
    update_epoch(draft, group_config, is_changed=False)
    unassigned = assign(draft, member.member_id, computed, broker_config, group_config, decision.now_ms)
    if unassigned is not None:
        decision.reply(reply, unassigned)
        return
    must_join = _must_join(draft.group, member)
    if must_join:
        _ask_to_join(group, member, decision)
    code = ErrorCode.REBALANCE_IN_PROGRESS if must_join else ErrorCode.NONE
    decision.reply(reply, HeartbeatResponse(error_code=code))


def _must_join(group: ConsumerGroup, member: Member) -> bool:
    if member.epoch < group.assignment_epoch or member.state is MemberState.UNREVOKED:
        return True
    missing = group.targets.get(member.member_id, frozenset()) - member.assigned.keys()
    return member.state is MemberState.UNRELEASED and not missing & group.holders.keys()


def _ask_to_join(group: ConsumerGroup, member: Member, decision: GroupDecision) -> None:
    if member.member_id not in group.asked_to_join:
        group.asked_to_join.add(member.member_id)
        timeout_ms = member.subscription.rebalance_timeout_ms
        decision.schedule((JOIN_DEADLINE, group.group_id, member.member_id), timeout_ms)


def _classic_member(
    group: ConsumerGroup, request: SyncGroupRequest | HeartbeatRequest
) -> tuple[Member, ClassicSettings]:
    member = group.check_member(request.member_id, request.group_instance_id)
    classic = member.subscription.classic
    if classic is None:
        raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"{member.member_id} uses the consumer protocol")
    if request.generation_id != member.epoch:
        raise KafkaError(ErrorCode.ILLEGAL_GENERATION, f"{member.member_id} is at generation {member.epoch}")
    return member, classic


# --- LeaveGroup ----------------------------------------------------------------------------------------------------


def leave(
    group: ConsumerGroup,
    request: LeaveGroupRequest,
    group_config: GroupConfig,
    decision: GroupDecision,
    reply: Reply[LeaveGroupResponse],
) -> None:
    """Handle LeaveGroup in a consumer group: remove the named members.

    Administrators also use this request to remove members of the consumer protocol. An instance id is enough to name a
    member."""
    leaving: dict[str, None] = {}
    response = LeaveGroupResponse()
    for each in request.members:
        member_id = each.member_id or group.static_members.get(each.group_instance_id or "", "")
        code = ErrorCode.NONE
        try:
            leaving[group.check_member(member_id, each.group_instance_id).member_id] = None
        except KafkaError as error:
            code = error.code
        response.members.append(
            MemberResponse(member_id=each.member_id, group_instance_id=each.group_instance_id, error_code=code)
        )
    if leaving:
        group.remove(leaving, group_config, decision)
    decision.reply(reply, response)
