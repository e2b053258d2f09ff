"""Lets the requests of producers end before a planned handover, so that no retry stores a record twice.

A leader that resigns fails its waiting requests, although its successor may have their records. So it drains first:

1. It waits until its followers have the records of acks=1. That may take long, so it keeps appending meanwhile.
2. It holds new batches of clients before their append (`LargeBatches`).
3. It confirms the handover when the high watermark has passed the earlier batches, which then have their responses.
4. When it resigns, the held batches get NOT_LEADER_OR_FOLLOWER. They are stored nowhere, so a retry is safe.

If the partition stays here, or after `HOLD_MS_MAX`, the held batches are appended. No record depends on a drain:
`LeaderRole.is_provisional` protects them all the time.

These writes are neither held nor awaited:

| write | reason |
|---|---|
| a batch with acks=0 | it is never retried, so a refusal would lose it |
| a transaction marker, or a record of a coordinator | a repetition does no harm |
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Set
from functools import partial

from millstream.broker.metadata import name_some
from millstream.broker.partition.partition import Partition
from millstream.broker.partition.table import PartitionTable
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode

logger = logging.getLogger(__name__)

# How long a held partition waits for its followers, and then for the controller. Clients wait 10 s or more for both.
HOLD_MS_MAX = 3000

# None stands for all partitions.
Moving = Set[TopicIdPartition] | None


class Drain:
    """The drain of one node, whose leaders must be provisional from `begin` to `end`.

    `on_complete` is called when no earlier request waits for a held partition any more."""

    def __init__(self, partitions: PartitionTable, on_complete: Callable[[], None]) -> None:
        self._partitions = partitions
        self._on_complete = on_complete
        self.has_begun = self._is_holding = False
        # The partitions that the controller wants to move, and those for which the hold has begun.
        self._wanted: Moving = frozenset()
        self._moving: Moving = frozenset()
        # Whether a drain was complete since `begin`, and the partitions of the latest one.
        self.has_drained = False
        self.drained: Moving = frozenset()
        # The held partitions, with the time that each has left.
        self._left_ms: dict[Partition, int] = {}
        # The offsets that high watermarks must reach before the next step.
        self._end_offsets: dict[Partition, int] = {}
        partitions.on_leadership(self._leadership_changed)

    @property
    def is_complete(self) -> bool:
        return self._is_holding and not self._end_offsets

    def begin(self, moving: Moving) -> None:
        """May be repeated. Partitions of an earlier call stay held, because they may have moved already."""
        self._wanted = moving
        if not self.has_begun:
            self.has_begun = True
            for partition in list(self._partitions.unsettled):
                if partition.leading is not None:
                    self._wait_for(partition, partition.leading.acknowledged_end_offset)
        if not self._is_holding or moving != self._moving:
            self._advance()

    def end(self) -> None:
        """Call it when this node has applied the result of the handover."""
        self.has_begun = self._is_holding = self.has_drained = False
        self._moving = frozenset()
        self._end_offsets.clear()
        for partition in list(self._left_ms):
            self._release(partition)

    def tick(self, passed_ms: int) -> None:
        self._left_ms = {partition: left_ms - passed_ms for partition, left_ms in self._left_ms.items()}
        if overdue := [partition for partition, left_ms in self._left_ms.items() if left_ms < 0]:
            logger.warning(
                "the handover of %s takes more than %d s: producers without idempotence may store records twice",
                name_some(list(map(str, overdue))),
                HOLD_MS_MAX // 1000,
            )
            for partition in overdue:
                self._release(partition)
            self._advance()

    def _advance(self) -> None:
        if not self._is_holding:
            if not self._partitions.has_handed_over():
                return
            self._is_holding = True
            self._end_offsets.clear()
        former, self._moving = self._moving, self._wanted
        if former is not None and former != self._moving:
            keys = (each.key for each in self._partitions) if self._moving is None else sorted(self._moving)
            for key in keys:
                if key not in former and (partition := self._partitions.find_by_id(*key)) is not None:
                    self._hold(partition)
        if self.is_complete:
            self.has_drained, self.drained = True, self._moving
            self._on_complete()

    def _leadership_changed(self, partition: Partition, leader_epoch: int | None) -> None:
        if leader_epoch is not None and (self._moving is None or partition.key in self._moving):
            self._hold(partition)
        elif leader_epoch is None and partition in self._left_ms:
            self._release(partition)

    def _hold(self, partition: Partition) -> None:
        role = partition.leading
        if role is not None and len(role.maximal_isr) > 1 and partition not in self._left_ms:
            assert role.is_provisional, f"{partition} would acknowledge alone after the hold"
            self._left_ms[partition] = HOLD_MS_MAX
            partition.hold()
            self._wait_for(partition, partition.log.log_end_offset)

    def _wait_for(self, partition: Partition, end_offset: int) -> None:
        """Below min.insync.replicas, no request waits, and the high watermark stands still."""
        role = partition.leading
        if role is not None and not role.under_min_isr and end_offset > role.committed.progress:
            self._end_offsets[partition] = end_offset
            partition.when_committed(end_offset, partial(self._wait_ended, partition, end_offset))

    def _wait_ended(self, partition: Partition, end_offset: int, error: ErrorCode) -> None:
        """An error has ended the waits of all requests, too."""
        if self._end_offsets.get(partition) == end_offset:
            del self._end_offsets[partition]
            if partition in self._left_ms:
                self._left_ms[partition] = HOLD_MS_MAX
            if not self._end_offsets:
                self._advance()

    def _release(self, partition: Partition) -> None:
        del self._left_ms[partition]
        self._end_offsets.pop(partition, None)
        partition.release()
