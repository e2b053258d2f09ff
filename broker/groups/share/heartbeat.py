"""ShareGroupHeartbeat: a member joins its group, stays in it, or leaves it."""

from __future__ import annotations

from collections.abc import Iterable, Set
from copy import copy
from dataclasses import dataclass, replace

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.coordination import DataNeeded, Reply
from millstream.broker.groups.common.assignment import TargetAssignment, assign_target
from millstream.broker.groups.common.group import SESSION, Draft, update_epoch
from millstream.broker.groups.common.member import JOIN_EPOCH, LEAVE_EPOCH
from millstream.broker.groups.common.records import by_topic
from millstream.broker.groups.group import Group
from millstream.broker.groups.records import GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.groups.share.assignment import assign_all, compute_assignment, shares_all, subscribed_partitions
from millstream.broker.groups.share.group import ShareGroup
from millstream.broker.groups.share.member import Member, Subscription
from millstream.broker.groups.share.share_states import GroupShareStates, find_share_group
from millstream.broker.network.request import RequestContext
from millstream.broker.share_coordinator import ShareStateClient
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.consumer_groups import Assignment, TopicPartitions
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse

MEMBER_ID_LENGTH_MAX = 36


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A heartbeat request and its sender.

    `computed` is the target assignment of a large group. It is set when the coordinator runs the request again, after
    it has computed that assignment."""

    request: ShareGroupHeartbeatRequest
    client_id: str
    client_host: str
    computed: TargetAssignment | None = None

    def updated(self, known: Subscription) -> Subscription:
        """The `known` subscription with the changes in this request. Omitted fields keep their values."""
        names, rack_id = self.request.subscribed_topic_names, self.request.rack_id
        return Subscription(
            rack_id=known.rack_id if rack_id is None else rack_id,
            client_id=self.client_id,
            client_host=self.client_host,
            topics=known.topics if names is None else frozenset(names),
        )


@dataclass(frozen=True, slots=True)
class _Answer:
    """The response, and whether partitions must be initialized before a member can get them."""

    response: ShareGroupHeartbeatResponse
    must_initialize: bool = False


class ShareGroups:
    """Handles the heartbeats of share groups.

    `states` reads, creates and deletes the groups' share states, which say how far a group has read each partition."""

    def __init__(self, runtime: GroupRuntime, client: ShareStateClient) -> None:
        self._runtime = runtime
        self.states = GroupShareStates(runtime, client)

    async def add_partitions(self, groups: Iterable[Group], topic_ids: Set[bytes]) -> None:
        """Create share states for the new partitions of these topics, in each share group that reads them."""
        for group in groups:
            if isinstance(group, ShareGroup) and not topic_ids.isdisjoint(group.states.names):
                await self.states.create_added(group.group_id)

    async def heartbeat(
        self, context: RequestContext, request: ShareGroupHeartbeatRequest
    ) -> ShareGroupHeartbeatResponse:
        session = context.session
        heartbeat = Heartbeat(request, session.client_id, f"/{session.client_host}")
        try:
            if problem := _problem(request):
                raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
            first = await self._heartbeat(heartbeat)
            if not first.must_initialize:
                return first.response
            # Create the share states and repeat the heartbeat, so that this response already has the partitions. In
            # Kafka, the member gets them with its next heartbeat, usually after 5 s.
            await self.states.create_missing(request.group_id)
            later = copy(request)
            later.member_epoch = first.response.member_epoch
            response = (await self._heartbeat(replace(heartbeat, request=later))).response
        except KafkaError as error:
            return ShareGroupHeartbeatResponse(error_code=error.code, error_message=error.message)
        response.assignment = response.assignment or first.response.assignment
        return response

    async def _heartbeat(self, heartbeat: Heartbeat) -> _Answer:
        request, group_id = heartbeat.request, heartbeat.request.group_id

        def rule(
            computed: TargetAssignment | None,
            shard: GroupShard,
            decision: GroupDecision,
            reply: Reply[_Answer | DataNeeded],
        ) -> None:
            is_new = request.member_epoch == JOIN_EPOCH and group_id not in shard.groups
            if is_new:
                shard.check_space_for(group_id)
            group = ShareGroup(group_id, shard.cluster_topics) if is_new else find_share_group(shard.groups, group_id)
            group_config = shard.group_config(group_id)
            if request.member_epoch >= JOIN_EPOCH:
                size_max = shard.broker_config().group_share_max_size
                _heartbeat(group, replace(heartbeat, computed=computed), group_config, size_max, decision, reply)
                return
            group.leave(group.check_member(request.member_id), request.member_epoch, group_config, decision)
            response = ShareGroupHeartbeatResponse(member_id=request.member_id, member_epoch=request.member_epoch)
            decision.reply(reply, _Answer(response))

        answer: _Answer = await self._runtime.ask_assigned(group_id, rule)
        return answer


def _problem(request: ShareGroupHeartbeatRequest) -> str | None:
    if not request.group_id:
        return "the group id is empty"
    if not 0 < len(request.member_id) <= MEMBER_ID_LENGTH_MAX:
        return f"a member id has 1 to {MEMBER_ID_LENGTH_MAX} characters"
    if request.rack_id == "":
        return "the rack id is empty"
    if request.member_epoch < LEAVE_EPOCH:
        return f"{request.member_epoch} is not a valid member epoch"
    if request.member_epoch == JOIN_EPOCH and not request.subscribed_topic_names:
        return "a member that joins must send the topics that it subscribes to"
    return None


def _heartbeat(
    group: ShareGroup,
    heartbeat: Heartbeat,
    group_config: GroupConfig,
    size_max: int,
    decision: GroupDecision,
    reply: Reply[_Answer | DataNeeded],
) -> None:
    """Update a member that joins or stays, and give it its partitions.

    Replies with `_Answer` or `Unassigned`. Raises KafkaError. `group` may be new."""
    request, group_id, member_id = heartbeat.request, group.group_id, heartbeat.request.member_id
    former = _find(group, request, size_max)
    known = former or Member(member_id=member_id)
    member = replace(known, subscription=heartbeat.updated(known.subscription))
    draft = Draft(group, decision)
    if former is None or member != former:
        draft.write(group.member_record(member))
    has_new_topics = former is None or member.subscription.topics != former.subscription.topics
    update_epoch(draft, group_config, is_changed=has_new_topics or _lacks_partitions(group, member_id, group_config))
    decision.schedule((SESSION, group_id, member_id), group_config.share_session_timeout_ms)
    unassigned = assign_target(
        draft,
        member_id,
        heartbeat.computed,
        interval_ms=group_config.share_assignment_interval_ms,
        now_ms=decision.now_ms,
        compute=assign_all if shares_all(draft.group, group_config) else compute_assignment,
    )
    if unassigned is not None:
        decision.reply(reply, unassigned)
        return
    # Update the member's partitions even if the next target assignment is not computed yet. The member then loses the
    # partitions of unsubscribed and deleted topics at once.
    if has_new_topics or draft.group.members[member_id].epoch != draft.group.epoch:
        _follow_assignment(draft, member_id)
    member = draft.group.members[member_id]
    response = ShareGroupHeartbeatResponse(
        member_id=member_id, member_epoch=member.epoch, heartbeat_interval_ms=group_config.share_heartbeat_interval_ms
    )
    is_complete = request.member_epoch == JOIN_EPOCH or request.subscribed_topic_names is not None
    if is_complete or former is None or member.assigned.keys() != former.assigned.keys():
        response.assignment = Assignment(
            topic_partitions=[
                TopicPartitions(topic_id=topic_id, partitions=partitions)
                for topic_id, partitions in by_topic(member.assigned).items()
            ]
        )
    decision.reply(reply, _Answer(response, must_initialize=bool(draft.group.uninitialized())))


def _lacks_partitions(group: ShareGroup, member_id: str, config: GroupConfig) -> bool:
    """Whether the group has begun to share all partitions since its newest assignment."""
    return (
        shares_all(group, config)
        and group.assignment_epoch == group.epoch
        and not subscribed_partitions(group, member_id).issubset(group.targets.get(member_id, ()))
    )


def _find(group: ShareGroup, request: ShareGroupHeartbeatRequest, size_max: int) -> Member | None:
    """The member that sent the request, or None if it is new. Raises KafkaError."""
    member = group.members.get(request.member_id)
    if member is None and len(group.members) >= size_max:
        raise KafkaError(
            ErrorCode.GROUP_MAX_SIZE_REACHED, f"{group.group_id} has {size_max} members (group.share.max.size)"
        )
    if request.member_epoch == JOIN_EPOCH:
        return member
    member = group.check_member(request.member_id)
    # Accept the previous epoch too, because the response with the new epoch may have been lost.
    if request.member_epoch not in (member.epoch, member.previous_epoch):
        raise KafkaError(
            ErrorCode.FENCED_MEMBER_EPOCH,
            f"member {member.member_id} is at epoch {member.epoch}, not {request.member_epoch}: join again",
        )
    return member


def _follow_assignment(draft: Draft[ShareGroup], member_id: str) -> None:
    group = draft.group
    member, topics = group.members[member_id], group.cluster_topics()
    subscribed = {topics[name].topic_id for name in member.subscription.topics if name in topics}
    # Leave out topics that were unsubscribed or deleted after the target was computed.
    target = [each for each in group.targets.get(member_id, ()) if each[0] in subscribed]
    after = member.with_target(group.assignment_epoch, target)
    if after != member:
        draft.write(group.assignment_record(after))
