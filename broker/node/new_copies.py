"""Copies a failed or offline replica again from its leader, unless a restart has repaired it before.

| step | when |
|---|---|
| the directory is set aside, and an empty one begins | another replica leads, and this one cannot be elected |
| the replica may join the in-sync set | it has what it had committed. Its leader may remember that offset until then |
| the former directory is deleted | the replica is in sync; on a full disk, all others are |

After a restart or an unclean election in between, the former directory stays.
"""

from __future__ import annotations

import logging

from millstream.broker.cluster import Cause, Status, StorageFailures
from millstream.broker.controller.failed_replicas import can_be_copied
from millstream.broker.log import LogManager
from millstream.broker.metadata import PartitionImage
from millstream.broker.node.core import NodeCore
from millstream.broker.partition import PartitionTable
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

NEW_COPIES_CHECK_S = 1.0
# Each renames a directory on the event loop.
COPIES_PER_CHECK = 32


class NewCopies:
    """Call `check` every NEW_COPIES_CHECK_S."""

    def __init__(self, core: NodeCore, partitions: PartitionTable, logs: LogManager, failures: StorageFailures) -> None:
        self._core = core
        self._partitions = partitions
        self._logs = logs
        self._failures = failures
        # The directory that each replica had before its first failure, and the last unclean election at that time.
        self._former: dict[TopicIdPartition, tuple[str, int]] = {}
        # The leader epoch in which each `Cause.NEW_COPY` began.
        self._leader_epochs: dict[TopicIdPartition, int] = {}

    async def check(self) -> None:
        for key, failure in list(self._failures.replicas(Cause.NEW_COPY).items()):
            if self._is_caught_up(key, failure.end_offset):
                del self._leader_epochs[key]
                self._failures.replica_recovered(Cause.NEW_COPY, key)
        for key, (path, unclean_epoch) in list(self._former.items()):
            assigned = self._partitions.assignment(key)
            if assigned is not None and assigned.unclean_leader_epoch != unclean_epoch:
                del self._former[key]  # it may have records that the election has lost
            elif assigned is None or self._is_replaced(assigned):
                del self._former[key]
                self._logs.delete_set_aside(path)
        if self._core.status.state is Status.SERVING and not self._logs.keeps_unassigned:
            for key in list(filter(self._can_begin, self._failures.due_for_a_copy))[:COPIES_PER_CHECK]:
                self._begin(key)

    def _can_begin(self, key: TopicIdPartition) -> bool:
        table = self._partitions
        assigned = table.assignment(key)
        return assigned is not None and can_be_copied(assigned, table.node_id) and table.has_failed_for_good(key)

    def _begin(self, key: TopicIdPartition) -> None:
        assigned, partition = self._partitions.assignment(key), self._partitions.find_by_id(*key)
        assert assigned is not None
        self._leader_epochs[key] = assigned.leader_epoch
        self._failures.copy_began(key, partition.high_watermark if partition else 0)
        try:
            path = self._partitions.copy_again(key)
        except StorageError as error:
            logger.error("a failed replica cannot be set aside: %s", error)
            return
        if path and self._former.setdefault(key, (path, assigned.unclean_leader_epoch))[0] != path:
            self._logs.delete_set_aside(path)  # an unfinished copy

    def _is_replaced(self, assigned: PartitionImage) -> bool:
        others_have_all = len(assigned.isr) == len(assigned.replicas) - 1
        return self._partitions.node_id in assigned.isr or (others_have_all and self._logs.space.is_full)

    def _is_caught_up(self, key: TopicIdPartition, end_offset: int) -> bool:
        """Whether the leader cannot take the copy for longer than it is. A new epoch forgets the old log."""
        assigned, partition = self._partitions.assignment(key), self._partitions.find_by_id(*key)
        if assigned is None or assigned.leader_epoch != self._leader_epochs[key]:
            return True
        return partition is not None and partition.durable_end_offset >= end_offset
