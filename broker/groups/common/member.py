"""The members of any group, and a member of a group whose partitions or tasks the coordinator assigns."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Generic, Self, TypeVar

from millstream.protocol.errors import ErrorCode, KafkaError

# Special member epochs, with which a heartbeat asks to join or leave the group.
JOIN_EPOCH = 0
LEAVE_EPOCH = -1
# A static member stops for a short time, and keeps its assignment. Its own epoch has this value until it is back.
LEAVE_FOR_NOW_EPOCH = -2

M = TypeVar("M")


class Membership(Generic[M]):
    """Base class of the groups of all protocols."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.members: dict[str, M] = {}
        # Member ids by instance id. Share groups have none.
        self.static_members: dict[str, str] = {}

    def check_member(self, member_id: str, instance_id: str | None = None) -> M:
        """Returns the member that sent a request. Raises UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another process
        has taken over its instance id."""
        if instance_id is not None:
            holder = self.static_members.get(instance_id)
            if holder is None:
                raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"no member has the instance id {instance_id}")
            if holder != member_id:
                raise KafkaError(ErrorCode.FENCED_INSTANCE_ID, f"{instance_id} is now member {holder}")
        member = self.members.get(member_id)
        if member is None:
            raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"{self.group_id} has no member {member_id!r}")
        return member

    def check_fetch(self, member_id: str | None, member_epoch: int) -> None:
        """Raises KafkaError to refuse OffsetFetch. Only consumer and streams groups check the sender."""


def sender_problem(instance_id: str | None, rack_id: str | None, epoch: int) -> str | None:
    """The error message if these fields of a heartbeat are invalid."""
    if instance_id == "":
        return "the instance id is empty"
    if rack_id == "":
        return "the rack id is empty"
    if epoch < LEAVE_FOR_NOW_EPOCH:
        return f"{epoch} is not a valid member epoch"
    if epoch == LEAVE_FOR_NOW_EPOCH and instance_id is None:
        return "only a member with an instance id can leave for now"
    return None


class MemberState(IntEnum):
    """How far a member is on the way to its target assignment, see `reconciliation`.

    The values are those of the records of consumer groups."""

    STABLE = 0
    UNREVOKED = 1
    UNRELEASED = 2


# What is assigned: a partition or a task.
A = TypeVar("A", bound=Hashable)


@dataclass(frozen=True, slots=True, kw_only=True)
class AssignedMember(Generic[A]):
    """Base class of the members of consumer, share and streams groups.

    `assigned` and `revoking` map each partition or task to the member epoch at which the member got it."""

    member_id: str
    epoch: int = JOIN_EPOCH
    previous_epoch: int = JOIN_EPOCH
    state: MemberState = MemberState.STABLE
    assigned: Mapping[A, int] = field(default_factory=dict)
    revoking: Mapping[A, int] = field(default_factory=dict)

    @property
    def client(self) -> tuple[str, str]:
        """The client id and the host of the member."""
        raise NotImplementedError

    @property
    def instance_id(self) -> str | None:
        """The instance id of a static member, or None. Share groups have no static members."""
        return None

    @property
    def rebalance_timeout_ms(self) -> int:
        """How long the member may take to give up partitions or tasks. 0 in share groups, which never revoke any."""
        return 0

    @property
    def is_classic(self) -> bool:
        """Whether the member uses the classic protocol. Only consumer groups can have such members."""
        return False

    @property
    def has_left_for_now(self) -> bool:
        return self.epoch == LEAVE_FOR_NOW_EPOCH

    def is_at(self, assignment_epoch: int) -> bool:
        """Whether the member has its whole target assignment of this epoch."""
        return self.state is MemberState.STABLE and self.epoch == assignment_epoch

    def leaving_for_now(self) -> Self:
        """A copy of this static member after it has left temporarily. It keeps its assignment, and revokes nothing."""
        return replace(self, epoch=LEAVE_FOR_NOW_EPOCH, state=MemberState.STABLE, revoking={})

    def without_assignment(self) -> Self:
        return replace(
            self, epoch=JOIN_EPOCH, previous_epoch=JOIN_EPOCH, state=MemberState.STABLE, assigned={}, revoking={}
        )

    def at_epoch(self, epoch: int) -> Self:
        return self if epoch == self.epoch else replace(self, epoch=epoch, previous_epoch=self.epoch)
