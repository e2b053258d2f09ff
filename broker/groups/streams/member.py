"""Members of a streams group, their tasks, and their records.

A member is one thread of an application, or a whole process. A task processes one partition of each topic that its
subtopology reads.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeAlias

from millstream.broker.groups.common.member import AssignedMember, MemberState
from millstream.protocol.messages.streams_group_records import (
    StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataValue,
    StreamsGroupTargetAssignmentMemberValue,
    TaskIds,
)

# The offset between a `MemberState`, numbered from 0, and its value in a streams group's record, numbered from 1.
_FIRST_STATE = 1

# Subtopology id and partition.
Task: TypeAlias = tuple[str, int]
# The state on the disk of a member's process. For each task, it is the sum of the offsets in its changelogs.
TaskOffsets: TypeAlias = Mapping[Task, int]

# What a member does with a task. ACTIVE: it processes the task's records. STANDBY: it keeps a copy of the task's state.
# WARMUP: it builds such a copy in order to take the task over.
Role: TypeAlias = str
ACTIVE: Role = "active"
STANDBY: Role = "standby"
WARMUP: Role = "warmup"
ROLES = (ACTIVE, STANDBY, WARMUP)

# A task as it is assigned to a member: with its role.
AssignedTask: TypeAlias = tuple[Role, Task]


def by_subtopology(tasks: Iterable[AssignedTask], role: Role) -> Mapping[str, list[int]]:
    """Ascending partitions of the tasks with this role, by subtopology id."""
    found: dict[str, list[int]] = {}
    for subtopology_id, partition in sorted(task for each, task in tasks if each == role):
        found.setdefault(subtopology_id, []).append(partition)
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class Member(AssignedMember[AssignedTask]):
    """A member of a streams group.

    `metadata` is what the member says about itself. It is never changed, only replaced."""

    metadata: StreamsGroupMemberMetadataValue = field(default_factory=StreamsGroupMemberMetadataValue)

    @property
    def client(self) -> tuple[str, str]:
        return self.metadata.client_id, self.metadata.client_host

    @property
    def instance_id(self) -> str | None:
        return self.metadata.instance_id

    @property
    def rebalance_timeout_ms(self) -> int:
        return self.metadata.rebalance_timeout_ms

    @property
    def process_id(self) -> str:
        return self.metadata.process_id


# --- records -----------------------------------------------------------------------------------------------------


def write_target(target: Iterable[AssignedTask]) -> StreamsGroupTargetAssignmentMemberValue:
    target = tuple(target)
    return StreamsGroupTargetAssignmentMemberValue(
        active_tasks=_task_ids(target, ACTIVE),
        standby_tasks=_task_ids(target, STANDBY),
        warmup_tasks=_task_ids(target, WARMUP),
    )


def read_target(value: StreamsGroupTargetAssignmentMemberValue) -> frozenset[AssignedTask]:
    return frozenset(dict(_read(value.active_tasks, value.standby_tasks, value.warmup_tasks, epoch=0)))


def write_assignment(member: Member) -> StreamsGroupCurrentMemberAssignmentValue:
    return StreamsGroupCurrentMemberAssignmentValue(
        member_epoch=member.epoch,
        previous_member_epoch=member.previous_epoch,
        state=member.state + _FIRST_STATE,
        active_tasks=_with_epochs(member.assigned),
        standby_tasks=_task_ids(member.assigned, STANDBY),
        warmup_tasks=_task_ids(member.assigned, WARMUP),
        active_tasks_pending_revocation=_with_epochs(member.revoking),
        standby_tasks_pending_revocation=_task_ids(member.revoking, STANDBY),
        warmup_tasks_pending_revocation=_task_ids(member.revoking, WARMUP),
    )


def _task_ids(tasks: Iterable[AssignedTask], role: Role) -> list[TaskIds]:
    return [
        TaskIds(subtopology_id=subtopology_id, partitions=partitions)
        for subtopology_id, partitions in by_subtopology(tasks, role).items()
    ]


def _with_epochs(tasks: Mapping[AssignedTask, int]) -> list[TaskIds]:
    """The active tasks with their assignment epochs, as a record lists them.

    The epochs are used to check offset commits. Other roles commit no offsets, so their epochs are not stored."""
    return [
        TaskIds(
            subtopology_id=subtopology_id,
            partitions=partitions,
            assignment_epochs=[tasks[ACTIVE, (subtopology_id, partition)] for partition in partitions],
        )
        for subtopology_id, partitions in by_subtopology(tasks, ACTIVE).items()
    ]


def read_assignment(member: Member, value: StreamsGroupCurrentMemberAssignmentValue) -> Member:
    epoch = value.member_epoch
    revoking = (
        value.active_tasks_pending_revocation,
        value.standby_tasks_pending_revocation,
        value.warmup_tasks_pending_revocation,
    )
    return replace(
        member,
        epoch=epoch,
        previous_epoch=value.previous_member_epoch,
        state=MemberState(value.state - _FIRST_STATE),
        assigned=dict(_read(value.active_tasks, value.standby_tasks, value.warmup_tasks, epoch=epoch)),
        revoking=dict(_read(*revoking, epoch=epoch)),
    )


def _read(
    active: Sequence[TaskIds], standby: Sequence[TaskIds], warmup: Sequence[TaskIds], *, epoch: int
) -> Iterator[tuple[AssignedTask, int]]:
    """Yields each task of a record with its assignment epoch. `epoch` is the default if the record has none."""
    for role, tasks in ((ACTIVE, active), (STANDBY, standby), (WARMUP, warmup)):
        for each in tasks:
            epochs = each.assignment_epochs or [epoch] * len(each.partitions)
            for partition, since in zip(each.partitions, epochs, strict=True):
                yield (role, (each.subtopology_id, partition)), since
