"""Member epochs (KIP-848): heartbeats and offset commits of a member that has missed a new assignment are refused."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Set
from typing import Any, TypeVar

from millstream.broker.groups.common.member import AssignedMember
from millstream.protocol.errors import ErrorCode, KafkaError

# What is assigned: a partition or a task.
A = TypeVar("A", bound=Hashable)


def check_heartbeat_epoch(member: AssignedMember[A], epoch: int, owned: Set[A] | None) -> None:
    """Check the member epoch of a heartbeat.

    `owned` is what the client says it has, or None. Raises FENCED_MEMBER_EPOCH."""
    if epoch == member.epoch:
        return
    if epoch == member.previous_epoch and owned is not None and owned <= member.assigned.keys():
        return  # the client missed the response with its new epoch, so its previous one is accepted
    raise KafkaError(
        ErrorCode.FENCED_MEMBER_EPOCH,
        f"member {member.member_id} is at epoch {member.epoch}, not {epoch}: give up all partitions, and join again",
    )


def check_commit_epoch(member: AssignedMember[A], epoch: int, needed: Iterable[A]) -> None:
    """Raises KafkaError unless the member still had all these partitions when it committed their offsets."""
    if epoch == member.epoch:
        return
    held: Mapping[A, int] = {**member.assigned, **member.revoking}
    if epoch > member.epoch or not all(held.get(each, epoch + 1) <= epoch for each in needed):
        raise stale_epoch(member)


def stale_epoch(member: AssignedMember[Any]) -> KafkaError:
    return KafkaError(
        ErrorCode.ILLEGAL_GENERATION if member.is_classic else ErrorCode.STALE_MEMBER_EPOCH,
        f"member {member.member_id} is at epoch {member.epoch}: send the next heartbeat, and try again",
    )
