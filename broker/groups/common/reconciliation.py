"""How a member gets from what it has to its target assignment, in consumer groups and streams groups.

Partitions and tasks move between members in steps, so that two members never have the same one:

    STABLE       the member has its target assignment
    UNREVOKED    it must give up partitions or tasks; it has done so when its heartbeat no longer names them
    UNRELEASED   it waits for partitions or tasks that other members have not given up yet
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Hashable, Iterable, Set
from dataclasses import replace
from enum import StrEnum
from typing import Any, TypeVar

from millstream.broker.groups.common.group import REVOCATION, AssignedGroup, Draft
from millstream.broker.groups.common.member import JOIN_EPOCH, AssignedMember, MemberState
from millstream.broker.groups.common.member_epochs import check_commit_epoch, stale_epoch
from millstream.broker.groups.records import GroupDecision, Offsets
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, TxnOffsetCommitRequest

# KIP-848: since this version of OffsetCommit, clients understand STALE_MEMBER_EPOCH.
MEMBER_EPOCH_MIN_VERSION = 9
_NO_EPOCH = -1

M = TypeVar("M", bound=AssignedMember[Any])
# What is assigned: a partition or a task.
A = TypeVar("A", bound=Hashable)


class ReconcilingGroupState(StrEnum):
    EMPTY = "Empty"
    # Only streams groups: the topology needs topics that do not exist, or have the wrong number of partitions.
    NOT_READY = "NotReady"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"


class ReconcilingGroup(AssignedGroup[M, A]):
    @property
    def state(self) -> ReconcilingGroupState:
        if not self.members:
            return ReconcilingGroupState.EMPTY
        if self.epoch > self.assignment_epoch:
            return ReconcilingGroupState.ASSIGNING
        if all(member.is_at(self.assignment_epoch) for member in self.members.values()):
            return ReconcilingGroupState.STABLE
        return ReconcilingGroupState.RECONCILING

    def target_of(self, member: M) -> Set[A]:
        return self.targets.get(member.member_id, frozenset())

    @abstractmethod
    def is_free(self, each: A, member: M) -> bool:
        """Whether the member may get a partition or task, because no other member has it."""

    def find_joining(
        self, member_id: str, instance_id: str | None, *, size_max: int, takes_over: bool = False
    ) -> M | None:
        """The existing member that a join request refers to, or None for a new member. Raises KafkaError.

        A static member is found by its instance id, also if it returns under another member id. Its predecessor must
        then have left with LEAVE_FOR_NOW_EPOCH. With `takes_over`, a predecessor that still runs is replaced, as in the
        classic protocol."""
        holder = None if instance_id is None else self.static_members.get(instance_id)
        found = self.members.get(member_id if holder is None else holder)
        if found is None and len(self.members) >= size_max:
            reason = f"{self.group_id} has {size_max} members (group.{self.group_type}.max.size)"
            raise KafkaError(ErrorCode.GROUP_MAX_SIZE_REACHED, reason)
        if found is None or found.member_id == member_id or takes_over or found.is_classic:
            return found
        if not found.has_left_for_now:
            reason = f"member {holder} still runs with the instance id {instance_id}"
            raise KafkaError(ErrorCode.UNRELEASED_INSTANCE_ID, reason)
        return found

    # --- committed offsets, see `AssignedGroup` ----------------------------------------------------------------------

    def check_commit(
        self, request: OffsetCommitRequest, offsets: Offsets, decision: GroupDecision, *, api_version: int
    ) -> None:
        if request.generation_id_or_member_epoch < 0 and self.is_empty:
            return
        member = self.check_member(request.member_id, request.group_instance_id)
        if api_version < MEMBER_EPOCH_MIN_VERSION and not member.is_classic:
            raise KafkaError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"members of a {self.group_type} group need OffsetCommit v{MEMBER_EPOCH_MIN_VERSION}",
            )
        check_commit_epoch(member, request.generation_id_or_member_epoch, self.assigned_for(offsets))

    def check_transactional_commit(self, request: TxnOffsetCommitRequest, offsets: Offsets) -> None:
        epoch = request.generation_id_or_member_epoch
        if epoch < 0 and (self.is_empty or (not request.member_id and request.group_instance_id is None)):
            return  # TxnOffsetCommit before v3 does not name the member
        member = self.check_member(request.member_id, request.group_instance_id)
        check_commit_epoch(member, epoch, self.assigned_for(offsets))

    @abstractmethod
    def assigned_for(self, offsets: Offsets) -> Iterable[A]:
        """The partitions or tasks that a member must own to commit these offsets."""

    def check_fetch(self, member_id: str | None, member_epoch: int) -> None:
        if member_id is None and member_epoch == _NO_EPOCH:
            return
        member = self.check_member(member_id or "", None)
        if member_epoch != member.epoch:
            raise stale_epoch(member)

    def check_offset_deletion(self) -> None:
        """Never reject an OffsetDelete request as a whole.

        All subscriptions of this group are known, so the caller can refuse just the offsets of subscribed topics."""


G = TypeVar("G", bound=ReconcilingGroup[Any, Any])


# --- steps of a heartbeat --------------------------------------------------------------------------------------------


def replace_static(draft: Draft[G], former: AssignedMember[A], member: AssignedMember[A]) -> None:
    """Move the assignment of a static member to the new member id under which it has returned."""
    group = draft.group
    draft.write(
        *group.member_tombstones(former.member_id),
        group.member_record(member),
        group.target_record(member.member_id, group.targets.get(former.member_id, frozenset())),
        group.assignment_record(replace(member, epoch=JOIN_EPOCH, previous_epoch=JOIN_EPOCH)),
    )


def reconcile_member(
    draft: Draft[G], member_id: str, owned: Set[A] | None, decision: GroupDecision, *, is_changed: bool = False
) -> None:
    """Bring a member closer to its target assignment. `owned` is what the client says it has, or None.

    Pass `is_changed` if the member's target may have changed without a new assignment epoch."""
    group = draft.group
    member = group.members[member_id]
    if member.is_at(group.assignment_epoch) and not is_changed:
        return
    after = reconcile(
        member,
        epoch=group.assignment_epoch,
        target=group.target_of(member),
        owned=owned,
        is_free=lambda each: group.is_free(each, member),
    )
    if after == member:
        return
    draft.write(group.assignment_record(after))
    if after.state is MemberState.UNREVOKED:
        decision.schedule((REVOCATION, group.group_id, member_id), after.rebalance_timeout_ms)
    else:
        decision.cancel((REVOCATION, group.group_id, member_id))


def reconcile(
    member: M,
    *,
    epoch: int,
    target: Set[A],
    owned: Set[A] | None,
    is_free: Callable[[A], bool],
) -> M:
    """The member after its next step towards `target`, the assignment of `epoch`.

    `owned` is what the client says it has, or None if it did not say. `is_free(x)` returns True if no other member
    still holds the partition or task `x`."""
    if member.state is MemberState.UNREVOKED and (owned is None or owned & member.revoking.keys()):
        return member
    kept = {each: since for each, since in member.assigned.items() if each in target}
    revoking = {each: since for each, since in member.assigned.items() if each not in target}
    if revoking and (owned is None or owned & revoking.keys()):
        return replace(member, state=MemberState.UNREVOKED, assigned=kept, revoking=revoking)
    missing = target - kept.keys()
    free = {each for each in missing if is_free(each)}
    return replace(
        member.at_epoch(epoch),
        state=MemberState.STABLE if free == missing else MemberState.UNRELEASED,
        assigned=kept | dict.fromkeys(free, epoch),
        revoking={},
    )
