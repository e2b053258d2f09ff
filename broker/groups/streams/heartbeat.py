"""StreamsGroupHeartbeat: a member joins its group, says what it has, and gets its tasks step by step.

All records of one heartbeat are appended as one batch. If only some of them were written, a member might never get
tasks.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.coordination import DataNeeded, Reply
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.assignment import (
    TargetAssignment,
    Unassigned,
    assign_target,
    use_computed,
)
from millstream.broker.groups.common.group import SESSION, Draft, update_epoch
from millstream.broker.groups.common.member import JOIN_EPOCH, sender_problem
from millstream.broker.groups.common.member_epochs import check_heartbeat_epoch
from millstream.broker.groups.common.reconciliation import reconcile_member, replace_static
from millstream.broker.groups.common.records import Part
from millstream.broker.groups.records import GroupDecision
from millstream.broker.groups.runtime import GroupRuntime
from millstream.broker.groups.shard import GroupShard
from millstream.broker.groups.streams.assignment import compute_assignment
from millstream.broker.groups.streams.describe import partitions_by_endpoint, task_ids
from millstream.broker.groups.streams.group import StreamsGroup
from millstream.broker.groups.streams.member import (
    ACTIVE,
    STANDBY,
    WARMUP,
    AssignedTask,
    Member,
    TaskOffsets,
)
from millstream.broker.groups.streams.topology import TASKS_MAX, Problem, StatusCode, check_topology
from millstream.broker.network.request import RequestContext
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.streams_group_records import (
    StreamsGroupMemberMetadataValue,
    StreamsGroupTopologyValue,
)
from millstream.protocol.messages.streams_groups import (
    Status,
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    TopicInfo,
)

# KAFKA-20744: older clients do not know the status MISSING_CLIENT_TAGS.
MISSING_TAGS_MIN_VERSION = 1


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A heartbeat and who sent it. `computed` is a target assignment that was computed for this request."""

    request: StreamsGroupHeartbeatRequest
    client_id: str
    client_host: str
    api_version: int
    computed: TargetAssignment | None = None

    @property
    def owned(self) -> frozenset[AssignedTask] | None:
        """The tasks that the member has, or None if it did not say."""
        request = self.request
        if request.active_tasks is None:
            return None
        return frozenset(_owned(request))

    @property
    def task_offsets(self) -> TaskOffsets:
        """The state that the member reports, of at most TASKS_MAX tasks. A negative offset says nothing."""
        reported = (self.request.task_offsets or ())[:TASKS_MAX]
        return {(each.subtopology_id, each.partition): each.offset for each in reported if each.offset >= 0}

    def compute_assignment(self, group: StreamsGroup) -> Steps[TargetAssignment]:
        """The group stores the offsets of this heartbeat only afterwards, so they are added here."""
        own = {} if self.request.task_offsets is None else {self.request.member_id: self.task_offsets}
        return compute_assignment(group, group.task_offsets | own)

    def updated(self, known: StreamsGroupMemberMetadataValue, topology_epoch: int) -> StreamsGroupMemberMetadataValue:
        """The `known` metadata with the changes in this request. Fields that the request omits keep their values."""
        request = self.request
        return StreamsGroupMemberMetadataValue(
            instance_id=known.instance_id if request.instance_id is None else request.instance_id,
            rack_id=known.rack_id if request.rack_id is None else request.rack_id,
            client_id=self.client_id,
            client_host=self.client_host,
            rebalance_timeout_ms=(
                known.rebalance_timeout_ms if request.rebalance_timeout_ms == -1 else request.rebalance_timeout_ms
            ),
            topology_epoch=topology_epoch,
            process_id=known.process_id if request.process_id is None else request.process_id,
            user_endpoint=known.user_endpoint if request.user_endpoint is None else request.user_endpoint,
            client_tags=known.client_tags if request.client_tags is None else request.client_tags,
        )


def _owned(request: StreamsGroupHeartbeatRequest) -> Iterator[AssignedTask]:
    tasks = ((ACTIVE, request.active_tasks), (STANDBY, request.standby_tasks), (WARMUP, request.warmup_tasks))
    for role, of_role in tasks:
        for each in of_role or ():
            yield from ((role, (each.subtopology_id, partition)) for partition in each.partitions)


@dataclass(frozen=True, slots=True)
class Answer:
    """The reply to a heartbeat. `missing` are the internal topics to create, with their numbers of partitions."""

    response: StreamsGroupHeartbeatResponse
    missing: Sequence[tuple[TopicInfo, int]] = ()


class StreamsGroups:
    def __init__(self, runtime: GroupRuntime) -> None:
        self._runtime = runtime

    async def heartbeat(self, context: RequestContext, request: StreamsGroupHeartbeatRequest) -> Answer:
        """Handle a StreamsGroupHeartbeat request. The caller creates the missing internal topics."""
        session = context.session

        def rule(
            computed: TargetAssignment | None,
            shard: GroupShard,
            decision: GroupDecision,
            reply: Reply[Answer | DataNeeded],
        ) -> None:
            heartbeat = Heartbeat(request, session.client_id, f"/{session.client_host}", context.api_version, computed)
            _decide(shard, heartbeat, decision, reply)

        try:
            if problem := _problem(request):
                raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
            answer: Answer = await self._runtime.ask_assigned(request.group_id, rule)
        except KafkaError as error:
            return Answer(StreamsGroupHeartbeatResponse(error_code=error.code, error_message=error.message))
        return answer


def _problem(request: StreamsGroupHeartbeatRequest) -> str | None:
    tasks = (request.active_tasks, request.standby_tasks, request.warmup_tasks)
    if not request.group_id.strip():
        return "the group id is empty"
    if not request.member_id:
        return "the member id is empty"
    if problem := sender_problem(request.instance_id, request.rack_id, request.member_epoch):
        return problem
    if request.member_epoch != JOIN_EPOCH:
        if request.topology is not None:
            return "only a member that joins can send its topology"
        if len({each is None for each in tasks}) > 1:
            return "a member must send the tasks of all roles, or of none"
        if sum(len(each.partitions) for role in tasks for each in role or ()) > TASKS_MAX:
            return f"a member can have at most {TASKS_MAX} tasks"
        return None
    if request.rebalance_timeout_ms == -1:
        return "a member that joins must send its rebalance timeout"
    if any(each is None or each for each in tasks):
        return "a member that joins must send empty lists of tasks"
    if request.topology is None:
        return "a member that joins must send its topology"
    return None


# --- the group -----------------------------------------------------------------------------------------------------


def _decide(
    shard: GroupShard, heartbeat: Heartbeat, decision: GroupDecision, reply: Reply[Answer | DataNeeded]
) -> None:
    """Handle a heartbeat: the member joins, stays or leaves.

    Replies with an `Answer`, or with `Unassigned` if a large group first needs a new target assignment. Raises
    KafkaError."""
    request, group_id = heartbeat.request, heartbeat.request.group_id
    group, group_config = shard.groups.get(group_id), shard.group_config(group_id)
    size_max = shard.broker_config().group_streams_max_size
    if isinstance(group, StreamsGroup) and request.member_epoch < JOIN_EPOCH:
        member = group.check_member(request.member_id, request.instance_id)
        if request.shutdown_application:
            group.shutdown_requested_by = member.member_id
        group.leave(member, request.member_epoch, group_config, decision)
        response = StreamsGroupHeartbeatResponse(member_id=request.member_id, member_epoch=request.member_epoch)
        decision.reply(reply, Answer(response))
    elif isinstance(group, StreamsGroup):
        _heartbeat(group, heartbeat, group_config, size_max, decision, reply)
    elif request.member_epoch == JOIN_EPOCH and (group is None or group.is_disposable):
        shard.check_space_for(group_id)
        _heartbeat(StreamsGroup(group_id, shard.cluster_topics), heartbeat, group_config, size_max, decision, reply)
        if group is not None and decision.records:
            decision.records[:0] = group.tombstones()
    else:
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"no streams group {group_id!r}")
    if request.task_offsets is not None:
        decision.then = partial(_keep_task_offsets, shard, heartbeat)


def _keep_task_offsets(shard: GroupShard, heartbeat: Heartbeat, decision: GroupDecision) -> None:
    """Runs after the replay, which may have created the group and its member."""
    group, member_id = shard.groups.get(heartbeat.request.group_id), heartbeat.request.member_id
    if isinstance(group, StreamsGroup) and member_id in group.members:
        group.task_offsets[member_id] = heartbeat.task_offsets


# --- the member ----------------------------------------------------------------------------------------------------


def _heartbeat(
    group: StreamsGroup,
    heartbeat: Heartbeat,
    group_config: GroupConfig,
    size_max: int,
    decision: GroupDecision,
    reply: Reply[Answer | DataNeeded],
) -> None:
    """Update a member that joins or stays, and bring it closer to its target tasks.

    If this heartbeat creates the group, `group` is an empty object that the coordinator does not store yet."""
    request, group_id, member_id = heartbeat.request, group.group_id, heartbeat.request.member_id
    topology = _check_topology(group, request)
    owned = heartbeat.owned
    if request.member_epoch == JOIN_EPOCH:
        former = group.find_joining(member_id, request.instance_id, size_max=size_max)
    else:
        former = group.check_member(member_id, request.instance_id)
        check_heartbeat_epoch(former, request.member_epoch, owned)
        if owned and group.layout().task_counts:
            # Check only tasks that the coordinator did not give to the member. Those that it did give may no longer
            # exist, because a topic was replaced.
            _check_tasks(owned - former.assigned.keys() - former.revoking.keys(), group.layout().task_counts)
    member = Member(member_id=member_id) if former is None else replace(former, member_id=member_id)
    draft = Draft(group, decision)
    if former is not None and former.member_id != member_id:
        replace_static(draft, former, member)
    metadata = heartbeat.updated(
        member.metadata, member.metadata.topology_epoch if topology is None else topology.epoch
    )
    has_changed = former is None or metadata != member.metadata
    if has_changed:
        draft.write(group.member_record(replace(member, metadata=metadata)))
    if topology is not None and topology != group.topology:
        draft.write(group.record(Part.TOPOLOGY, topology))
    has_other_standbys = (
        group_config.streams_num_standby_replicas != group.standby_replicas
        or group_config.streams_rack_aware_assignment_tags != group.standby_tags
    )
    update_epoch(draft, group_config, is_changed=has_changed or has_other_standbys)
    decision.schedule((SESSION, group_id, member_id), group_config.streams_session_timeout_ms)
    if former is None and group.is_empty:
        group.wait_for_members(group_config, decision)
    delayed = _assign(draft, heartbeat, group_config, decision.now_ms)
    if isinstance(delayed, Unassigned):
        decision.reply(reply, delayed)
        return
    reconcile_member(draft, member_id, owned, decision)
    if request.shutdown_application:
        group.shutdown_requested_by = member_id
    decision.reply(reply, _answer(group, draft.group, former, heartbeat, delayed, group_config))


def _check_topology(group: StreamsGroup, request: StreamsGroupHeartbeatRequest) -> StreamsGroupTopologyValue | None:
    """Returns the topology of a member that joins. Raises KafkaError if it is invalid, or not that of the group."""
    if request.topology is None:
        return None
    topology = StreamsGroupTopologyValue(epoch=request.topology.epoch, subtopologies=request.topology.subtopologies)
    if topology == group.topology:
        return topology
    if not group.is_empty:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"the members of {group.group_id} have another topology: stop them all before you start the new one",
        )
    check_topology(topology)
    return topology


def _check_tasks(owned: frozenset[AssignedTask], task_counts: Mapping[str, int]) -> None:
    """Raises INVALID_REQUEST if a task cannot exist."""
    for _, (subtopology_id, partition) in owned:
        if subtopology_id not in task_counts:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"the topology has no subtopology {subtopology_id!r}")
        if not 0 <= partition < task_counts[subtopology_id]:
            count = task_counts[subtopology_id]
            raise KafkaError(
                ErrorCode.INVALID_REQUEST, f"subtopology {subtopology_id} has {count} tasks, and no task {partition}"
            )


def _assign(
    draft: Draft[StreamsGroup], heartbeat: Heartbeat, group_config: GroupConfig, now_ms: int
) -> Problem | Unassigned | None:
    """Write a new target assignment if the group needs one.

    Returns a `Problem` with the reason if the assignment is delayed. Returns `Unassigned` if the group is large, and
    the caller must compute the assignment first."""
    use_computed(draft, heartbeat.computed, now_ms)
    group = draft.group
    if group.epoch > group.assignment_epoch:
        if group.assigned_ms == 0 and not group.has_waited and group_config.streams_initial_rebalance_delay_ms > 0:
            return _delay("more members may join (streams.initial.rebalance.delay.ms)")
        # The next assignment must wait for the assignment interval, unless the last one seems to be in the future. That
        # happens if a coordinator whose clock is ahead made it.
        if 0 <= now_ms - group.assigned_ms < group_config.streams_assignment_interval_ms:
            return _delay("the last assignment is too new (streams.assignment.interval.ms)")
    member_id, compute = heartbeat.request.member_id, heartbeat.compute_assignment
    return assign_target(draft, member_id, heartbeat.computed, interval_ms=0, now_ms=now_ms, compute=compute)


def _delay(reason: str) -> Problem:
    return Problem(StatusCode.ASSIGNMENT_DELAYED, f"tasks are assigned later: {reason}")


# --- response ------------------------------------------------------------------------------------------------------


def _answer(
    live: StreamsGroup,
    group: StreamsGroup,
    former: Member | None,
    heartbeat: Heartbeat,
    delayed: Problem | None,
    group_config: GroupConfig,
) -> Answer:
    member, layout = group.members[heartbeat.request.member_id], group.layout()
    problems = (delayed, layout.problem, _shutdown(live), _missing_tags(group, member, heartbeat.api_version))
    response = StreamsGroupHeartbeatResponse(
        member_id=member.member_id,
        member_epoch=member.epoch,
        heartbeat_interval_ms=group_config.streams_heartbeat_interval_ms,
        task_offset_interval_ms=group_config.streams_task_offset_interval_ms,
        acceptable_recovery_lag=group_config.streams_acceptable_recovery_lag,
        status=[Status(status_code=each.code, status_detail=each.detail) for each in problems if each is not None],
        endpoint_information_epoch=group.endpoints_epoch,
    )
    if _shows_tasks(member, former, heartbeat):
        response.active_tasks = task_ids(member.assigned, ACTIVE)
        response.standby_tasks = task_ids(member.assigned, STANDBY)
        response.warmup_tasks = task_ids(member.assigned, WARMUP)
    if heartbeat.request.endpoint_information_epoch != group.endpoints_epoch:
        response.partitions_by_user_endpoint = partitions_by_endpoint(group) or None
    return Answer(response, [(topic, layout.partition_counts[topic.name]) for topic in layout.missing])


def _shows_tasks(member: Member, former: Member | None, heartbeat: Heartbeat) -> bool:
    """Whether the response must list the member's tasks, because the member may not know them.

    A member that repeats its previous epoch did not get the last response."""
    if (
        former is None
        or heartbeat.request.member_epoch == JOIN_EPOCH
        or member.assigned.keys() != former.assigned.keys()
    ):
        return True
    return heartbeat.request.member_epoch != former.epoch and heartbeat.owned != frozenset(member.assigned)


def _shutdown(group: StreamsGroup) -> Problem | None:
    if group.shutdown_requested_by is None:
        return None
    return Problem(StatusCode.SHUTDOWN_APPLICATION, f"member {group.shutdown_requested_by} asked all members to stop")


def _missing_tags(group: StreamsGroup, member: Member, api_version: int) -> Problem | None:
    missing = [key for key, value in zip(group.standby_tags, group.place_of(member), strict=True) if value is None]
    if not missing or api_version < MISSING_TAGS_MIN_VERSION:
        return None
    settings = ", ".join([f"client.tag.{key}" for key in missing])
    return Problem(StatusCode.MISSING_CLIENT_TAGS, f"set {settings}: the group places its standbys by these tags")
