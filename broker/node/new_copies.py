"""Copies a failed or offline replica again from its leader.

| step | when |
|---|---|
| the directory is set aside, and an empty one begins | `can_be_copied`, and the disk has room for both |
| the replica may join the in-sync set | it has what it had committed. Its leader may remember that offset until then |

A copy only adds. It pauses if the room runs out (`replication/followed.py`), and `leftover_watch.py` deletes the former
directory.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import suppress

from millstream.broker.cluster import Cause, Status, StorageFailures
from millstream.broker.controller.failed_replicas import can_be_copied
from millstream.broker.event_loop.background import in_worker
from millstream.broker.health.findings import Finding
from millstream.broker.health.replicas import waiting_copy_findings
from millstream.broker.log import LogManager
from millstream.broker.node.core import NodeCore
from millstream.broker.partition import PartitionTable
from millstream.broker.text.printing import size_text
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

NEW_COPIES_CHECK_S = 1.0
# Each copy that fails leaves one more directory.
FORMER_DIRECTORIES_MAX = 4


class NewCopies:
    """Call `check` every NEW_COPIES_CHECK_S."""

    def __init__(self, core: NodeCore, partitions: PartitionTable, logs: LogManager, failures: StorageFailures) -> None:
        self._core = core
        self._partitions = partitions
        self._logs = logs
        self._failures = failures
        # The copies that are not in sync yet: the leader epoch in which each began, and its expected size.
        self._running: dict[TopicIdPartition, tuple[int, int]] = {}
        # Why copies do not begin, by the name of the partition.
        self._waiting: dict[str, str] = {}

    def findings(self) -> Iterator[Finding]:
        return waiting_copy_findings(self._partitions.node_id, self._waiting)

    async def check(self) -> None:
        promised_bytes, waiting = sum(map(self._check_running, list(self._running))), {}
        for key in filter(self._can_begin, self._failures.due_for_a_copy):
            topic = self._core.publisher.image.topics_by_id[key[0]].name
            size_bytes = await in_worker(self._logs.prepare_measuring(topic, key))
            if problem := self._obstacle(key, promised_bytes + size_bytes):
                waiting[f"{topic}-{key[1]}"] = problem
            elif self._can_begin(key):
                promised_bytes += size_bytes
                self._begin(key, size_bytes)
        self._waiting = waiting

    def _check_running(self, key: TopicIdPartition) -> int:
        """Let a copy join when the leader cannot take it for longer than it is. Returns the bytes that it lacks."""
        table, (leader_epoch, size_bytes) = self._partitions, self._running[key]
        assigned, partition = table.assignment(key), table.find_by_id(*key)
        if failure := self._failures.replicas(Cause.NEW_COPY).get(key):
            is_forgotten = assigned is None or assigned.leader_epoch != leader_epoch
            if is_forgotten or (partition and partition.durable_end_offset >= failure.end_offset):
                self._failures.replica_recovered(Cause.NEW_COPY, key)
        elif assigned is None or table.node_id in assigned.isr:
            del self._running[key]
        copied_bytes = partition.log.size_bytes if partition else 0
        return 0 if table.has_failed_for_good(key) else max(size_bytes - copied_bytes, 0)

    def _can_begin(self, key: TopicIdPartition) -> bool:
        table, image = self._partitions, self._core.publisher.image
        if self._core.status.state is not Status.SERVING or self._logs.keeps_unassigned or not table.assignment(key):
            return False
        return table.has_failed_for_good(key) and can_be_copied(image, key, table.node_id)

    def _obstacle(self, key: TopicIdPartition, size_bytes: int) -> str:
        if len(self._logs.disk.leftovers.former.get(key, ())) >= FORMER_DIRECTORIES_MAX:
            return "earlier copies have failed"
        needed_bytes = self._logs.space.needed_for_repair(size_bytes)
        return f"needs {size_text(needed_bytes)} of free space" if needed_bytes else ""

    def _begin(self, key: TopicIdPartition, size_bytes: int) -> None:
        assigned, partition = self._partitions.assignment(key), self._partitions.find_by_id(*key)
        assert assigned is not None
        self._running[key] = assigned.leader_epoch, size_bytes
        end_offset = partition.high_watermark if partition else 0
        with suppress(StorageError):
            if partition and partition.log.leader_epochs.latest == assigned.leader_epoch:
                # The leader has all of these records, and may have committed more of them than this replica knows.
                end_offset = max(end_offset, partition.durable_end_offset)
        self._failures.copy_began(key, end_offset)
        try:
            self._partitions.copy_again(key)
        except StorageError as error:
            logger.error("a failed replica cannot be set aside: %s", error)
