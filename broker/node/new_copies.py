"""Copies a failed or offline replica again from its leader, unless a restart has repaired it before.

| step | when |
|---|---|
| the directory is set aside, and an empty one begins | another replica leads, and this one cannot be elected |
| the replica may join the in-sync set | it has what it had committed. Its leader may remember that offset until then |
| the former directory is deleted | the replica is in sync; or all others are, and the copy needs the space |

The former directory stays after a restart in between, and if it may have records that an unclean election has lost.
While it must stay, a copy begins only if the disk has room for both.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from millstream.broker.cluster import Cause, Status, StorageFailures
from millstream.broker.controller.failed_replicas import can_be_copied
from millstream.broker.log import LogManager
from millstream.broker.metadata import FAILED_REPLICAS_MIN_LEVEL, METADATA_VERSION, PartitionImage
from millstream.broker.node.core import NodeCore
from millstream.broker.partition import PartitionTable
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

NEW_COPIES_CHECK_S = 1.0
# Each renames a directory on the event loop.
COPIES_PER_CHECK = 32
# What the WAL may hold of the copies, in addition to their segments.
JOURNALLED_BYTES_MAX = 1024 * 1024 * 1024


class _Former(NamedTuple):
    """A failed replica. `leader_epoch` is that of its last records, or 0 if it is unknown."""

    size_bytes: int
    leader_epoch: int
    path: str = ""

    def may_have_lost_records(self, assigned: PartitionImage) -> bool:
        return self.leader_epoch < assigned.unclean_leader_epoch

    def is_dispensable(self, assigned: PartitionImage) -> bool:
        return len(assigned.isr) >= len(assigned.replicas) - 1 and not self.may_have_lost_records(assigned)


class NewCopies:
    """Call `check` every NEW_COPIES_CHECK_S."""

    def __init__(self, core: NodeCore, partitions: PartitionTable, logs: LogManager, failures: StorageFailures) -> None:
        self._core = core
        self._partitions = partitions
        self._logs = logs
        self._failures = failures
        # The replicas that are about to be copied, or wait for room.
        self._measured: dict[TopicIdPartition, _Former] = {}
        # The directory that each replica had before its first failure, while it is copied.
        self._former: dict[TopicIdPartition, _Former] = {}
        # The leader epoch in which each `Cause.NEW_COPY` began.
        self._leader_epochs: dict[TopicIdPartition, int] = {}

    async def check(self) -> None:
        for key, failure in list(self._failures.replicas(Cause.NEW_COPY).items()):
            if self._is_caught_up(key, failure.end_offset):
                del self._leader_epochs[key]
                self._failures.replica_recovered(Cause.NEW_COPY, key)
        if self._core.status.state is Status.SERVING and not self._logs.keeps_unassigned:
            self._begin_due()
        if self._former:
            self._delete_replaced()

    def _begin_due(self) -> None:
        due, known = list(filter(self._can_begin, self._failures.due_for_a_copy)), self._measured
        new = islice((key for key in due if key not in known), COPIES_PER_CHECK)
        self._measured = {key: known[key] for key in due if key in known} | {key: self._measure(key) for key in new}
        promised_bytes, count = self._uncopied_bytes(), 0
        for key, former in list(self._measured.items()):
            assigned = self._partitions.assignment(key)
            assert assigned is not None
            if not (former.is_dispensable(assigned) or self._has_room(promised_bytes + former.size_bytes)):
                if key not in known:
                    logger.warning("%s-%d is copied again when the disk has room for a second copy", *self._name(key))
            elif count < COPIES_PER_CHECK:
                promised_bytes, count = promised_bytes + former.size_bytes, count + 1
                self._begin(key, assigned, self._measured.pop(key))

    def _can_begin(self, key: TopicIdPartition) -> bool:
        table, image = self._partitions, self._core.publisher.image
        assigned = table.assignment(key)
        if assigned is None or key[0] not in image.topics_by_id or not can_be_copied(assigned, table.node_id):
            return False
        # A leader of an earlier release would keep proposing the empty copy with the offset of the former log.
        levels = image.brokers[assigned.leader].features if assigned.leader in image.brokers else {}
        return levels.get(METADATA_VERSION, (0, 0))[1] >= FAILED_REPLICAS_MIN_LEVEL and table.has_failed_for_good(key)

    def _name(self, key: TopicIdPartition) -> tuple[str, int]:
        return self._core.publisher.image.topics_by_id[key[0]].name, key[1]

    def _measure(self, key: TopicIdPartition) -> _Former:
        leader_epoch = 0
        if (log := self._logs.find(*key)) is not None:
            with suppress(StorageError):
                leader_epoch = max(log.leader_epochs.latest, 0)
        return _Former(self._logs.directory_bytes(*self._name(key)), leader_epoch)

    def _begin(self, key: TopicIdPartition, assigned: PartitionImage, former: _Former) -> None:
        partition = self._partitions.find_by_id(*key)
        self._leader_epochs[key] = assigned.leader_epoch
        end_offset = partition.high_watermark if partition else 0
        if partition and former.leader_epoch == assigned.leader_epoch:
            # The leader has all of these records, and may have committed more of them than this replica knows.
            end_offset = max(end_offset, partition.durable_end_offset)
        self._failures.copy_began(key, end_offset)
        try:
            path = self._partitions.copy_again(key)
        except StorageError as error:
            logger.error("a failed replica cannot be set aside: %s", error)
            return
        if path and self._former.setdefault(key, former._replace(path=path)).path != path:
            self._logs.delete_set_aside(path)  # an unfinished copy

    def _delete_replaced(self) -> None:
        needs_space = self._logs.space.is_full or not self._has_room(self._uncopied_bytes())
        for key, former in list(self._former.items()):
            # A replica that was moved away has no assignment, but its topic may still lack the records.
            assigned, topic = self._partitions.assignment(key), self._core.publisher.image.topics_by_id.get(key[0])
            if assigned is not None and not self._is_in_sync(key, assigned):
                if needs_space and former.is_dispensable(assigned):
                    self._logs.delete_set_aside(self._former.pop(key).path)
            elif topic is not None and former.may_have_lost_records(topic.partitions[key[1]]):
                del self._former[key]
                logger.warning("%s stays: it may have records that an unclean election has lost", former.path)
            else:
                self._logs.delete_set_aside(self._former.pop(key).path)

    def _is_in_sync(self, key: TopicIdPartition, assigned: PartitionImage) -> bool:
        return self._partitions.node_id in assigned.isr and key not in self._leader_epochs

    def _uncopied_bytes(self) -> int:
        copies = ((former, self._logs.find(*key)) for key, former in self._former.items())
        return sum(max(former.size_bytes - (0 if log is None else log.size_bytes), 0) for former, log in copies)

    def _has_room(self, size_bytes: int) -> bool:
        try:
            return self._logs.space.has_room(size_bytes + min(size_bytes, JOURNALLED_BYTES_MAX))
        except OSError:
            return True  # the health checks report an unreadable disk

    def _is_caught_up(self, key: TopicIdPartition, end_offset: int) -> bool:
        """Whether the leader cannot take the copy for longer than it is. A new epoch forgets the old log."""
        assigned, partition = self._partitions.assignment(key), self._partitions.find_by_id(*key)
        if assigned is None or assigned.leader_epoch != self._leader_epochs[key]:
            return True
        return partition is not None and partition.durable_end_offset >= end_offset
