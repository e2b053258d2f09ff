"""Counts the records and bytes that were appended to each topic, separately as a leader and as a follower.

Appends are not counted one by one, so they cost nothing more. Instead, a partition's end offset and written bytes are
noted when it becomes leader or follower, and later subtracted from the current values.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from millstream.broker.event_loop.slices import Steps
from millstream.broker.partition import Partition, PartitionTable


@dataclass(slots=True)
class _Role:
    """A partition's counters at the moment when this node became its leader or follower. Appends count from there."""

    is_leader: bool
    end_offset: int
    written_bytes: int


@dataclass(slots=True)
class Appended:
    """How much a node has appended. `records` and `bytes` are by topic, and count only its appends as a leader."""

    records: Counter[str] = field(default_factory=Counter)
    bytes: Counter[str] = field(default_factory=Counter)
    bytes_as_follower: int = 0

    def add(self, partition: Partition, role: _Role) -> None:
        """Add what was appended to a partition since it took its role."""
        size = partition.written_bytes - role.written_bytes
        if role.is_leader:
            # A failed write can move the end offset back, so the difference may be negative.
            self.records[partition.topic] += max(0, partition.log.journalled_end_offset - role.end_offset)
            self.bytes[partition.topic] += size
        else:
            self.bytes_as_follower += size


class AppendCounts:
    def __init__(self, partitions: PartitionTable) -> None:
        self._partitions = partitions
        self._roles: dict[Partition, _Role] = {}
        self._former = Appended()
        partitions.on_role(self._role_changed)

    def total(self) -> Steps[Appended]:
        """The records and bytes appended since the node started. Topics that it no longer has count as the topic ""."""
        former = self._former
        total = Appended(former.records.copy(), former.bytes.copy(), former.bytes_as_follower)
        for partition in tuple(self._roles):
            role = self._roles.get(partition)
            if role is not None:
                total.add(partition, role)
            yield
        return total

    def _role_changed(self, partition: Partition) -> None:
        role = self._roles.pop(partition, None)
        if role is not None:
            self._former.add(partition, role)
        if partition.has_role:
            self._roles[partition] = _Role(
                partition.is_leader, partition.log.journalled_end_offset, partition.written_bytes
            )
        elif not self._partitions.of_topic(partition.topic):
            merge_deleted(self._former.records, partition.topic)
            merge_deleted(self._former.bytes, partition.topic)


def merge_deleted(counts: Counter[Any], topic: str | bytes) -> None:
    """Move the count of a deleted topic to the topic "", so that it takes no memory and the sum stays."""
    if count := counts.pop(topic, 0):
        counts[""] += count
