"""ConsumerGroupHeartbeat: a member joins its group, says what it has, and gets its assignment step by step.

All records of one heartbeat are appended as one batch. If only some of them were written, a member might never get
partitions.

Two computations can be slow: finding the topics that match a regular expression, and assigning a large group. If a
heartbeat needs one, its attempt ends, the result is computed, and the heartbeat is handled again with that result.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.coordination import DataNeeded, Reply
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.classic import rebalance
from millstream.broker.groups.classic.group import ClassicGroup
from millstream.broker.groups.common.assignment import TargetAssignment, Unassigned
from millstream.broker.groups.common.group import SESSION, Draft, update_epoch
from millstream.broker.groups.common.member import JOIN_EPOCH, sender_problem
from millstream.broker.groups.common.member_epochs import check_heartbeat_epoch
from millstream.broker.groups.common.reconciliation import reconcile_member, replace_static
from millstream.broker.groups.common.records import by_topic
from millstream.broker.groups.consumer.assignment import assign, preferred_assignor
from millstream.broker.groups.consumer.conversion import check_upgrade, downgrade_if_possible, upgrade
from millstream.broker.groups.consumer.group import ConsumerGroup, Resolution
from millstream.broker.groups.consumer.member import ClassicSettings, Member, Subscription
from millstream.broker.groups.records import GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.network.request import CoordinatorResponse, Deferred, RequestContext
from millstream.broker.text.patterns import name_matcher
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.consumer_groups import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

logger = logging.getLogger(__name__)

# KIP-1082: since this version, members choose their own ids.
MEMBER_ID_MIN_VERSION = 1
# How long the matches of a regular expression are used after topics were created or deleted, or ACLs changed.
RESOLVE_AGAIN_MS = 1_000


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A heartbeat request, its sender, and the results of slow computations that it has had to wait for.

    `matches` is a regular expression with the topics that match it, and `computed` the assignment of a large group.
    `classic` is None for members of the consumer protocol. `acls` is only compared by identity, to notice that the ACLs
    have changed."""

    request: ConsumerGroupHeartbeatRequest
    client_id: str
    client_host: str
    matches: tuple[str, frozenset[str]] | None = None
    computed: TargetAssignment | None = None
    classic: ClassicSettings | None = None
    acls: object = None

    @property
    def owned(self) -> frozenset[TopicIdPartition] | None:
        topics = self.request.topic_partitions
        if topics is None:
            return None
        return frozenset((topic.topic_id, index) for topic in topics for index in topic.partitions)

    @property
    def is_complete(self) -> bool:
        """Whether the request has all fields, not only changed ones, as in a join or after a lost response."""
        request = self.request
        return request.member_epoch == JOIN_EPOCH or (
            request.rebalance_timeout_ms != -1
            and (request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None)
            and request.topic_partitions is not None
        )

    def updated(self, known: Subscription) -> Subscription:
        """The `known` subscription with the changes in this request. Omitted fields keep their values."""
        request = self.request
        names, expression = request.subscribed_topic_names, request.subscribed_topic_regex
        return Subscription(
            instance_id=known.instance_id if request.instance_id is None else request.instance_id,
            rack_id=known.rack_id if request.rack_id is None else request.rack_id,
            client_id=self.client_id,
            client_host=self.client_host,
            topics=known.topics if names is None else frozenset(names),
            expression=known.expression if expression is None else expression or None,
            rebalance_timeout_ms=(
                known.rebalance_timeout_ms if request.rebalance_timeout_ms == -1 else request.rebalance_timeout_ms
            ),
            assignor=known.assignor if request.server_assignor is None else request.server_assignor,
            classic=self.classic,
        )


@dataclass(frozen=True, slots=True)
class Unresolved(DataNeeded):
    """The reply to a heartbeat that must be repeated with the topics that match this regular expression."""

    expression: str


@dataclass(frozen=True, slots=True)
class Progress:
    """A member before and after a request. `former` is None if it has just joined."""

    former: Member | None
    member: Member


class ConsumerGroups:
    def __init__(self, runtime: GroupRuntime, fresh_id: Callable[[], str]) -> None:
        self._runtime = runtime
        self._fresh_id = fresh_id

    def heartbeat(
        self,
        context: RequestContext,
        request: ConsumerGroupHeartbeatRequest,
        may_describe: Callable[[str], bool],
        acls: object,
    ) -> ConsumerGroupHeartbeatResponse | Deferred[ConsumerGroupHeartbeatResponse]:
        """Handle a ConsumerGroupHeartbeat request.

        `may_describe` says which topics the sender may see. Other topics do not match its regular expression. `acls`
        are the ACLs on which `may_describe` is based."""
        runtime, session = self._runtime, context.session

        async def obtain(heartbeat: Heartbeat, needed: Unresolved | Unassigned) -> Heartbeat:
            if isinstance(needed, Unassigned):
                return replace(heartbeat, computed=await runtime.compute(request.group_id, needed))
            expression = needed.expression
            topics = await runtime.slices.run(_resolve(expression, runtime.cluster_topics(), may_describe))
            return replace(heartbeat, matches=(expression, topics))

        try:
            _check_request(request, api_version=context.api_version, broker_config=runtime.broker_config())
        except KafkaError as error:
            return _response_of(error)
        # Before version 1, the coordinator chooses the member id.
        request.member_id = request.member_id or self._fresh_id()
        heartbeat = Heartbeat(request, session.client_id, f"/{session.client_host}", acls=acls)
        response = CoordinatorResponse(_response_of)
        runtime.submit_with(runtime.partition_of(request.group_id), heartbeat, _decide, obtain, response.reply)
        return response


def _response_of(outcome: ConsumerGroupHeartbeatResponse | KafkaError) -> ConsumerGroupHeartbeatResponse:
    if isinstance(outcome, KafkaError):
        return ConsumerGroupHeartbeatResponse(error_code=outcome.code, error_message=outcome.message)
    return outcome


def _check_request(request: ConsumerGroupHeartbeatRequest, *, api_version: int, broker_config: BrokerConfig) -> None:
    """Check the fields of a heartbeat.

    Raises KafkaError INVALID_REQUEST or UNSUPPORTED_ASSIGNOR. The order of the checks is Kafka's."""
    problem = _problem(request, api_version)
    if problem is not None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
    if request.server_assignor is not None and request.server_assignor not in broker_config.group_consumer_assignors:
        known = ", ".join(broker_config.group_consumer_assignors)
        raise KafkaError(
            ErrorCode.UNSUPPORTED_ASSIGNOR, f"no assignor {request.server_assignor!r}; this broker has: {known}"
        )


def _problem(request: ConsumerGroupHeartbeatRequest, api_version: int) -> str | None:
    if not request.group_id:
        return "the group id is empty"
    if not request.member_id and (api_version >= MEMBER_ID_MIN_VERSION or request.member_epoch != JOIN_EPOCH):
        return "the member id is empty"
    if problem := sender_problem(request.instance_id, request.rack_id, request.member_epoch):
        return problem
    if request.member_epoch != JOIN_EPOCH:
        return None
    if request.rebalance_timeout_ms == -1:
        return "a member that joins must send its rebalance timeout"
    if request.topic_partitions is None or request.topic_partitions:
        return "a member that joins must send an empty list of partitions"
    if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
        return "a member that joins must send its subscription"
    return None


# --- the group -----------------------------------------------------------------------------------------------------


def _decide(
    heartbeat: Heartbeat,
    shard: GroupShard,
    decision: GroupDecision,
    reply: Reply[ConsumerGroupHeartbeatResponse | DataNeeded],
) -> None:
    """Handle a heartbeat: the member joins, stays or leaves. May create or convert the group.

    Replies with the response. If a regular expression must first be matched, or a large group assigned, the reply is
    `Unresolved` or `Unassigned` instead, and the caller tries again with the result. Raises KafkaError."""
    request, group_id = heartbeat.request, heartbeat.request.group_id
    broker_config, group_config = shard.broker_config(), shard.group_config(group_id)
    group = shard.groups.get(group_id)
    joins = request.member_epoch == JOIN_EPOCH
    if isinstance(group, ConsumerGroup) and request.member_epoch < JOIN_EPOCH:
        member = group.check_member(request.member_id, request.instance_id)
        group.leave(member, request.member_epoch, group_config, decision)
        response = ConsumerGroupHeartbeatResponse(member_id=member.member_id, member_epoch=request.member_epoch)
        decision.reply(reply, response)
        downgrade_if_possible(shard.groups, group_id, broker_config, decision)
    elif isinstance(group, ConsumerGroup):
        _heartbeat(group, heartbeat, broker_config, group_config, decision, reply)
    elif joins and (group is None or group.is_disposable):
        shard.check_space_for(group_id)
        _heartbeat(
            ConsumerGroup(group_id, shard.cluster_topics), heartbeat, broker_config, group_config, decision, reply
        )
        if group is not None and decision.records:
            decision.records[:0] = group.tombstones()
    elif joins and isinstance(group, ClassicGroup):
        _upgrade(group, shard, heartbeat, decision, reply)
    else:
        if request.member_epoch > JOIN_EPOCH and isinstance(group, ClassicGroup):
            # The sender was removed, and the group has since become a classic group. If the group can be converted
            # again, answer UNKNOWN_MEMBER_ID, so that the client rejoins. Kafka always returns GROUP_ID_NOT_FOUND,
            # which is fatal for Java's consumer.
            check_upgrade(group, broker_config)
            group.check_member(request.member_id, request.instance_id)
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no consumer group {group_id!r}")


def _upgrade(
    group: ClassicGroup,
    shard: GroupShard,
    heartbeat: Heartbeat,
    decision: GroupDecision,
    reply: Reply[ConsumerGroupHeartbeatResponse | DataNeeded],
) -> None:
    """Convert a classic group, because the first member of the consumer protocol joins it. Raises KafkaError."""
    broker_config, group_config = shard.broker_config(), shard.group_config(group.group_id)
    upgraded, records = upgrade(group, broker_config, shard.cluster_topics)
    _heartbeat(upgraded, heartbeat, broker_config, group_config, decision, reply)
    if not decision.records:
        return  # the heartbeat waits for regex matches or an assignment; its next attempt converts the group
    logger.info("group %s becomes a consumer group, members: %d", group.group_id, len(upgraded.members))
    decision.records[:0] = [*group.tombstones(), *records]
    upgraded.start_timers(group_config, decision)
    decision.then = partial(rebalance.refuse_waiting, group)


# --- the member ----------------------------------------------------------------------------------------------------


def _heartbeat(
    group: ConsumerGroup,
    heartbeat: Heartbeat,
    broker_config: BrokerConfig,
    group_config: GroupConfig,
    decision: GroupDecision,
    reply: Reply[ConsumerGroupHeartbeatResponse | DataNeeded],
) -> None:
    """Update a member that joins or stays, and reply with its epoch and any new assignment. `group` may be new."""
    answer = advance(group, heartbeat, broker_config, group_config, decision)
    if not isinstance(answer, Progress):
        decision.reply(reply, answer)
        return
    former, member = answer.former, answer.member
    response = ConsumerGroupHeartbeatResponse(
        member_id=member.member_id,
        member_epoch=member.epoch,
        heartbeat_interval_ms=group_config.consumer_heartbeat_interval_ms,
    )
    if former is None or heartbeat.is_complete or member.assigned.keys() != former.assigned.keys():
        response.assignment = Assignment(
            topic_partitions=[
                TopicPartitions(topic_id=topic_id, partitions=partitions)
                for topic_id, partitions in by_topic(member.assigned).items()
            ]
        )
    decision.reply(reply, response)


def advance(
    group: ConsumerGroup,
    heartbeat: Heartbeat,
    broker_config: BrokerConfig,
    group_config: GroupConfig,
    decision: GroupDecision,
) -> Progress | Unresolved | Unassigned:
    """Apply a heartbeat to its member: update the subscription, and move the member towards its target assignment.

    Raises KafkaError."""
    request, group_id, member_id = heartbeat.request, group.group_id, heartbeat.request.member_id
    if request.member_epoch == JOIN_EPOCH:
        former = group.find_joining(
            member_id,
            request.instance_id,
            size_max=broker_config.group_consumer_max_size,
            takes_over=heartbeat.classic is not None,
        )
    else:
        former = group.check_member(member_id, request.instance_id)
        check_heartbeat_epoch(former, request.member_epoch, heartbeat.owned)
    member = Member(member_id=member_id) if former is None else replace(former, member_id=member_id)
    subscription = heartbeat.updated(member.subscription)
    expression, matching = subscription.expression, None
    # Use the matches only if they are for the member's current expression. A heartbeat on another connection may have
    # changed it while they were computed.
    if heartbeat.matches is not None and heartbeat.matches[0] == expression:
        matching = heartbeat.matches[1]
    if (
        expression is not None
        and matching is None
        and _is_outdated(group, expression, heartbeat.acls, broker_config, decision.now_ms)
    ):
        return Unresolved(expression)
    draft = Draft(group, decision)
    if former is not None and former.member_id != member_id:
        replace_static(draft, former, member)
    subscribed = replace(member, subscription=subscription)
    if former is None or subscription != member.subscription:
        draft.write(group.member_record(subscribed))
    if expression is not None and matching is not None:
        if group.expressions.get(expression) != matching:
            draft.write(group.expression_record(expression, matching, decision.now_ms))
        group.resolved[expression] = Resolution(matching, group.cluster_topics(), heartbeat.acls, decision.now_ms)
    has_new_topics = group.topics_of(member.subscription) != draft.group.topics_of(subscription)
    has_new_assignor = subscription.assignor != member.subscription.assignor and (
        preferred_assignor(group, broker_config) != preferred_assignor(draft.group, broker_config)
    )
    update_epoch(draft, group_config, is_changed=has_new_topics or has_new_assignor)
    decision.schedule((SESSION, group_id, member_id), group.session_timeout_ms(subscribed, group_config))
    unassigned = assign(draft, member_id, heartbeat.computed, broker_config, group_config, decision.now_ms)
    if unassigned is not None:
        return unassigned
    reconcile_member(draft, member_id, heartbeat.owned, decision, is_changed=has_new_topics)
    return Progress(former, draft.group.members[member_id])


# --- regular expressions -------------------------------------------------------------------------------------------


def _is_outdated(group: ConsumerGroup, expression: str, acls: object, broker_config: BrokerConfig, now_ms: int) -> bool:
    if expression not in group.expressions or expression not in group.resolved:
        return True
    last, stored, topics = group.resolved[expression], group.expressions[expression], group.cluster_topics()
    if last.matching is not stored and last.matching != stored:
        return True  # The latest matches differ from the stored ones, because their record could not be written.
    has_same_names = last.topics is topics or last.topics.keys() == topics.keys()
    # `stored` and `topics` may be new objects with the same topic names. Keep these objects, so that the next call
    # needs only the fast `is` comparisons above.
    if has_same_names:
        group.resolved[expression] = last._replace(matching=stored, topics=topics)
    is_unchanged = has_same_names and last.acls is acls
    valid_ms = broker_config.group_consumer_regex_refresh_interval_ms if is_unchanged else RESOLVE_AGAIN_MS
    # A negative age means that the clock was set back. The matches then count as outdated.
    return not 0 <= now_ms - last.time_ms < valid_ms


def _resolve(expression: str, topics: Iterable[str], may_describe: Callable[[str], bool]) -> Steps[frozenset[str]]:
    """The topics whose whole names match. Raises INVALID_REGULAR_EXPRESSION, also if a match takes too long."""
    matches = name_matcher(expression)
    matching = set()
    for name in tuple(topics):
        if matches(name) and may_describe(name):
            matching.add(name)
        yield
    return frozenset(matching)
