"""Checks that run during a simulation, with values from inside the brokers.

They are called repeatedly with current values, and raise `InvariantViolation` if a value contradicts the previous ones.
"""

from __future__ import annotations

from collections.abc import Hashable

from millstream.protocol import TopicPartition
from simulation.invariants.run_result import name_of


class InvariantViolation(AssertionError):
    """The message starts with the violated rule."""


class MonotonicValue:
    """A number that never decreases for the same key and owner. With a new owner, it may start again at any value."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._seen: dict[Hashable, tuple[object, int]] = {}

    def observe(self, key: Hashable, owner: object, value: int) -> None:
        before = self._seen.get(key)
        if before is not None and before[0] is owner and value < before[1]:
            raise InvariantViolation(f"{self._what} never decreases: {before[1]} to {value} of {key}")
        self._seen[key] = (owner, value)


class OneLeaderPerEpoch:
    """Checks what the brokers themselves believe, also if no client requests it."""

    def __init__(self) -> None:
        self._leaders: dict[tuple[bytes, int, int], int] = {}

    def observe(self, topic_id: bytes, partition: TopicPartition, leader_epoch: int, node_id: int) -> None:
        leader = self._leaders.setdefault((topic_id, partition[1], leader_epoch), node_id)
        if leader != node_id:
            raise InvariantViolation(
                f"one leader per epoch: nodes {leader} and {node_id} both lead {name_of(partition)} in epoch "
                f"{leader_epoch}"
            )


def check_ends(partition: TopicPartition, node_id: int, *, high_watermark: int, log_end_offset: int) -> None:
    if high_watermark > log_end_offset:
        raise InvariantViolation(
            f"the high watermark is within the log: it is {high_watermark} of {name_of(partition)} on node {node_id}, "
            f"whose log ends at {log_end_offset}"
        )


def check_stable_offset(
    partition: TopicPartition, node_id: int, log_start_offset: int, stable_offset: int, high_watermark: int
) -> None:
    if not log_start_offset <= stable_offset <= high_watermark:
        raise InvariantViolation(
            f"the last stable offset is between log start and high watermark: it is {stable_offset} of "
            f"{name_of(partition)} on node {node_id}, between {log_start_offset} and {high_watermark}"
        )


def check_in_sync(partition: TopicPartition, leader: int, high_watermark: int, durable_ends: dict[int, int]) -> None:
    """`durable_ends` contains the end offsets of the in-sync replicas that are reachable."""
    for node_id, durable_end in durable_ends.items():
        if durable_end < high_watermark:
            raise InvariantViolation(
                f"every in-sync replica has all committed records: leader {leader} of {name_of(partition)} has the "
                f"high watermark {high_watermark}, and node {node_id} is in sync with records up to {durable_end}"
            )
