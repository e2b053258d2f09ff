"""Target assignments of groups whose members subscribe to topics.

The assignment of a small group is computed at once, by the request that needs it. For a large group, that would block
the event loop. So its assignment is computed with pauses for other requests, and the request is then handled again.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any, TypeVar

from millstream.broker.coordination import DataNeeded
from millstream.broker.event_loop.slices import Steps, finish
from millstream.broker.groups.common.group import AssignedGroup, Draft
from millstream.broker.groups.common.records import PartRecord

G = TypeVar("G", bound=AssignedGroup[Any, Any])
# What is assigned: a partition or a task.
A = TypeVar("A", bound=Hashable)


@dataclass(frozen=True, slots=True)
class TargetAssignment:
    """The target assignment of group epoch `epoch`.

    `records` has only the members' targets that differ from the assignment of `former_epoch`."""

    epoch: int
    former_epoch: int
    member_ids: Set[str]
    records: Sequence[PartRecord]

    def fits(self, group: AssignedGroup[Any, Any]) -> bool:
        """Whether this assignment is still valid for the group, which may have changed since it was computed.

        Members may have joined since then, but none may have left. Otherwise, if a static member returned under another
        id, its partitions would be assigned to both ids."""
        return (
            self.former_epoch == group.assignment_epoch
            and self.epoch <= group.epoch
            and self.member_ids <= group.members.keys()
        )


@dataclass(frozen=True, slots=True)
class Unassigned(DataNeeded):
    """A rule's reply if a large group first needs a new target assignment.

    The caller runs `steps` to compute the assignment, and then runs the rule again with the result."""

    steps: Steps[TargetAssignment]


def new_assignment(group: AssignedGroup[Any, A], targets: Mapping[str, Set[A]]) -> Steps[TargetAssignment]:
    """Build the target assignment of the newest group epoch from the `targets` of all members."""
    records = []
    for member_id, target in targets.items():
        if target != group.targets.get(member_id):
            records.append(group.target_record(member_id, target))
            yield
    return TargetAssignment(group.epoch, group.assignment_epoch, targets.keys(), records)


def assign_target(
    draft: Draft[G],
    member_id: str,
    computed: TargetAssignment | None,
    *,
    interval_ms: int,
    now_ms: int,
    compute: Callable[[G], Steps[TargetAssignment]],
) -> Unassigned | None:
    """Write the target assignment of the newest group epoch, if there is none yet.

    A large group is not assigned here: this returns `Unassigned`. The caller then computes the assignment in slices,
    and calls again with it as `computed`."""
    use_computed(draft, computed, now_ms)
    group = draft.group
    if group.epoch <= group.assignment_epoch:
        return None
    # Wait for `interval_ms` between two assignments. Do not wait if the last one seems to be in the future, which
    # happens if a coordinator whose clock is ahead made it.
    if 0 <= now_ms - group.assigned_ms < interval_ms:
        return None
    if group.size() <= group.size_at_once:
        _write(draft, finish(compute(group)), now_ms)
    elif computed is None or member_id not in computed.member_ids:
        return Unassigned(compute(group.copy()))
    # If `computed` includes the member but was not written, the group has changed since the computation. This request
    # does not start another computation: the next heartbeat of any member does.
    return None


def use_computed(draft: Draft[G], computed: TargetAssignment | None, now_ms: int) -> None:
    if computed is not None and computed.fits(draft.group):
        _write(draft, computed, now_ms)


def _write(draft: Draft[G], assignment: TargetAssignment, now_ms: int) -> None:
    draft.write(*assignment.records, draft.group.target_epoch_record(assignment.epoch, now_ms))
