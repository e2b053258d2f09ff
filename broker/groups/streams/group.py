"""The replicated state of a streams group (KIP-1071)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import replace
from typing import Any, Self, TypeAlias

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.coordination import TimerKey
from millstream.broker.groups.common.group import FIRST_EPOCH, Topics
from millstream.broker.groups.common.member import JOIN_EPOCH
from millstream.broker.groups.common.reconciliation import ReconcilingGroup, ReconcilingGroupState
from millstream.broker.groups.common.records import Part, PartRecord
from millstream.broker.groups.records import GroupDecision, Offsets
from millstream.broker.groups.streams.member import (
    ACTIVE,
    AssignedTask,
    Member,
    Task,
    TaskOffsets,
    read_assignment,
    read_target,
    write_assignment,
    write_target,
)
from millstream.broker.groups.streams.topology import Layout, input_topics, lay_out, topic_names
from millstream.broker.metadata import TopicImage
from millstream.protocol.messages.groups import STREAMS_PROTOCOL
from millstream.protocol.messages.streams_group_records import (
    LastAssignmentConfig,
    StreamsGroupMetadataValue,
    StreamsGroupTopologyValue,
)

NO_TOPOLOGY_EPOCH = -1
_STANDBY_REPLICAS = "num.standby.replicas"
_STANDBY_TAGS = "rack.aware.assignment.tags"

# The values of the client tags by which standbys are placed. None stands for a tag that a member lacks.
Place: TypeAlias = tuple[str | None, ...]


class StreamsGroup(ReconcilingGroup[Member, AssignedTask]):
    group_type = STREAMS_PROTOCOL
    member_class = Member
    # Up to this many tasks and members together, the assignment is computed without pausing for other requests.
    size_at_once = 500

    def __init__(self, group_id: str, topics: Topics) -> None:
        super().__init__(group_id, topics)
        # Members that join during the initial delay get this epoch, until there is a first assignment.
        self.assignment_epoch = FIRST_EPOCH
        self.topology = StreamsGroupTopologyValue(epoch=NO_TOPOLOGY_EPOCH)
        # The topology epoch, if all topics of the topology were ready when the group epoch began. Otherwise -1.
        self.validated_topology_epoch = NO_TOPOLOGY_EPOCH
        self.standby_replicas = 0
        self.standby_tags: tuple[str, ...] = ()
        # The members that have a task in any role, or are still giving it up.
        self.holders: dict[Task, frozenset[str]] = {}
        # Grows when the endpoint or the tasks of a member that serves queries change. Members then need the new list of
        # endpoints.
        self.endpoints_epoch = 0

        # Not replicated: the member that asked all others to stop. Reset when the group becomes empty.
        self.shutdown_requested_by: str | None = None
        # Whether the delay before the first assignment is over. Reset when the group becomes empty.
        self.has_waited = False
        # What members have reported last, by member id. As in Kafka, a new coordinator waits for their next reports.
        self.task_offsets: dict[str, TaskOffsets] = {}
        self._layout: tuple[Mapping[str, TopicImage], StreamsGroupTopologyValue, Layout] | None = None

    def copy(self) -> Self:
        other = super().copy()
        other.holders = dict(self.holders)
        other.task_offsets = dict(self.task_offsets)
        return other

    # --- queries ---------------------------------------------------------------------------------------------------

    @property
    def state(self) -> ReconcilingGroupState:
        if self.members and self.validated_topology_epoch != self.topology.epoch:
            return ReconcilingGroupState.NOT_READY
        return super().state

    def layout(self) -> Layout:
        """The partition and task counts of the topology, given the topics that exist now. Cached."""
        topics = self.cluster_topics()
        if self._layout is None or self._layout[0] is not topics or self._layout[1] is not self.topology:
            names = topic_names(self.topology)
            existing = {name: len(topics[name].partitions) for name in names if name in topics}
            self._layout = (topics, self.topology, lay_out(self.topology, existing))
        return self._layout[2]

    def size(self) -> int:
        return len(self.members) + sum(self.layout().task_counts.values())

    def subscribed_topics(self) -> frozenset[str]:
        """The topics that the tasks read."""
        if not self.members:
            return frozenset()
        return frozenset(name for each in self.topology.subtopologies for name in input_topics(each))

    def topics_of_epoch(self) -> Set[str]:
        return topic_names(self.topology)

    def session_timeout_ms(self, member: Member, group_config: GroupConfig) -> int:
        return group_config.streams_session_timeout_ms

    def place_of(self, member: Member) -> Place:
        tags = {tag.key: tag.value for tag in member.metadata.client_tags}
        return tuple([tags.get(key) for key in self.standby_tags])

    def is_free(self, each: AssignedTask, member: Member) -> bool:
        """Whether `member` may get the task now.

        No other member of its process may have the task in any role. An active task must not be active on another
        member."""
        _, task = each
        for holder_id in self.holders.get(task, ()):
            holder = self.members[holder_id]
            if holder_id == member.member_id:
                continue
            if holder.process_id == member.process_id:
                return False
            is_active = (ACTIVE, task) in holder.assigned or (ACTIVE, task) in holder.revoking
            if is_active and each == (ACTIVE, task):
                return False
        return True

    def assigned_for(self, offsets: Offsets) -> Iterator[AssignedTask]:
        readers: dict[str, list[str]] = {}
        for subtopology in self.topology.subtopologies:
            for name in input_topics(subtopology):
                readers.setdefault(name, []).append(subtopology.subtopology_id)
        for each in offsets:
            yield from ((ACTIVE, (subtopology_id, each.partition)) for subtopology_id in readers.get(each.topic, ()))

    # --- records ---------------------------------------------------------------------------------------------------

    def member_record(self, member: Member) -> PartRecord:
        return self.record(Part.MEMBER, member.metadata, member.member_id)

    def assignment_record(self, member: Member) -> PartRecord:
        return self.record(Part.ASSIGNMENT, write_assignment(member), member.member_id)

    def target_record(self, member_id: str, target: Iterable[AssignedTask]) -> PartRecord:
        return self.record(Part.TARGET, write_target(target), member_id)

    def next_epoch(self, metadata_hash: int, group_config: GroupConfig) -> Iterator[PartRecord]:
        epoch, standby_replicas = self.epoch + 1, group_config.streams_num_standby_replicas
        configs = [LastAssignmentConfig(key=_STANDBY_REPLICAS, value=str(standby_replicas))]
        if tags := group_config.streams_rack_aware_assignment_tags:
            configs.append(LastAssignmentConfig(key=_STANDBY_TAGS, value=",".join(tags)))
        is_ready = self.layout().problem is None
        value = StreamsGroupMetadataValue(
            epoch=epoch,
            metadata_hash=metadata_hash,
            validated_topology_epoch=self.topology.epoch if is_ready else NO_TOPOLOGY_EPOCH,
            last_assignment_configs=configs,
        )
        yield self.record(Part.GROUP, value)
        if self.is_empty:
            yield self.target_epoch_record(epoch, 0)

    def other_tombstones(self) -> Iterator[PartRecord]:
        yield self.record(Part.TOPOLOGY, None)

    # --- replay ----------------------------------------------------------------------------------------------------

    def _replay_epoch(self, value: Any) -> None:
        super()._replay_epoch(value)
        self.validated_topology_epoch = value.validated_topology_epoch
        configs = {each.key: each.value for each in value.last_assignment_configs or ()}
        self.standby_replicas = int(configs.get(_STANDBY_REPLICAS, 0))
        self.standby_tags = tuple(configs[_STANDBY_TAGS].split(",")) if _STANDBY_TAGS in configs else ()

    def _replay_other(self, name: str, value: Any) -> None:
        if value is not None:
            self.topology = value

    def _replay_member(self, member_id: str, value: Any) -> None:
        former = self.members.get(member_id)
        super()._replay_member(member_id, value)
        if former is not None and value is not None and former.metadata.user_endpoint != value.user_endpoint:
            self.endpoints_epoch += 1
        if value is None:
            self.task_offsets.pop(member_id, None)
        if not self.members:
            self.shutdown_requested_by = None
            self.has_waited = False

    def _described(self, member: Member, value: Any) -> Member:
        return replace(member, metadata=value)

    def _assigned(self, member: Member, value: Any) -> Member:
        return read_assignment(member, value)

    def _update(self, member: Member) -> None:
        former = self.members.get(member.member_id)
        is_new = former is None or former.epoch == JOIN_EPOCH or former.assigned.keys() != member.assigned.keys()
        if is_new and member.metadata.user_endpoint is not None:
            self.endpoints_epoch += 1
        super()._update(member)

    def _read_target(self, value: Any) -> frozenset[AssignedTask]:
        return read_target(value)

    def _hold(self, member: Member) -> None:
        for _, task in (*member.assigned, *member.revoking):
            self.holders[task] = self.holders.get(task, frozenset()) | {member.member_id}

    def _release(self, member: Member) -> None:
        for _, task in (*member.assigned, *member.revoking):
            left = self.holders.get(task, frozenset()) - {member.member_id}
            if left:
                self.holders[task] = left
            else:
                self.holders.pop(task, None)

    # --- timers ----------------------------------------------------------------------------------------------------

    def wait_for_members(self, group_config: GroupConfig, decision: GroupDecision) -> None:
        """Start the delay before the first assignment, so that members that start together share that assignment."""
        decision.schedule(("initial delay", self.group_id), group_config.streams_initial_rebalance_delay_ms)

    def start_timers(self, group_config: GroupConfig, decision: GroupDecision) -> None:
        super().start_timers(group_config, decision)
        if self.members and self.assigned_ms == 0:
            self.wait_for_members(group_config, decision)

    def timer_expired(self, key: TimerKey, group_config: GroupConfig, decision: GroupDecision) -> None:
        if key == ("initial delay", self.group_id):
            self.has_waited = True  # the next heartbeat assigns the tasks
        else:
            super().timer_expired(key, group_config, decision)
