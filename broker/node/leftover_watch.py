"""Reports the disk space that repairs have left in use, and deletes the former directories of failed replicas.

A former directory is deleted if its topic is deleted, if it has no records, or if the replica is in sync and has
durable copies of them all. The files decide that, so a restart changes nothing. A replica that is no longer assigned
to this node is deleted with its topic, too. All other leftovers are the operator's.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing

from millstream.broker.event_loop.background import in_interruptible_worker, in_worker
from millstream.broker.health.findings import Finding
from millstream.broker.health.replicas import leftover_findings
from millstream.broker.log import BackgroundDisk, CopyComparison, LogManager, PartitionLog, record_files, used_bytes
from millstream.broker.metadata import MetadataDelta, MetadataImage
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.platform.volume_budget import Work
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

LEFTOVERS_CHECK_S = 1.0
COMPARISON_RETRY_MS = 60_000


class LeftoverWatch:
    """Call `measure` and `delete_copied` every LEFTOVERS_CHECK_S. `sync` makes a checkpoint of some logs."""

    def __init__(
        self, logs: LogManager, partitions: PartitionTable, sync: Callable[[list[PartitionLog]], Awaitable[None]]
    ) -> None:
        self._logs = logs
        self._leftovers = logs.disk.leftovers
        self._partitions = partitions
        self._sync = sync
        self._sizes: dict[str, int] = {}
        # By former directory: the offset that the copy has lacked, and its `_progress` at that time.
        self._lacking: dict[str, tuple[int, int]] = {}
        self._retry_at_ms: dict[str, int] = {}

    def findings(self) -> Iterator[Finding]:
        return leftover_findings(self._partitions.node_id, self._sizes, self._lacking)

    async def measure(self) -> None:
        filesystem, known, paths = self._logs.disk.filesystem, self._sizes, self._leftovers.paths.copy()

        def sizes() -> dict[str, int]:
            return {each: known.get(each) or used_bytes(filesystem, each) for each in paths if filesystem.exists(each)}

        self._sizes = await in_worker(sizes) if paths else {}
        for path in paths - self._sizes.keys():
            if not filesystem.exists(path):  # another leftover may have got this name during the wait
                self._forget(path)

    def on_metadata_update(self, delta: MetadataDelta, image: MetadataImage) -> None:
        for topic in delta.deleted_topics if self._leftovers.former else ():
            for index in range(len(topic.partitions)):
                for path in sorted(self._leftovers.former.get((topic.topic_id, index), ())):
                    self._delete(path)
        if image.deleted_topic_ids is not delta.base.deleted_topic_ids:
            for path in self._logs.leftovers_of_deleted_topics():
                self._delete(path)

    async def delete_copied(self) -> None:
        now_ms = self._partitions.clock.monotonic_ms
        for path, key in sorted((path, key) for key, paths in self._leftovers.former.items() for path in paths):
            try:
                if now_ms() >= self._retry_at_ms.get(path, now_ms()) and await self._is_copied(key, path):
                    self._delete(path)
            except StorageError as error:
                self._postpone(path, error)

    async def _is_copied(self, key: TopicIdPartition, path: str) -> bool:
        table, lacking = self._partitions, self._lacking.get(path)
        partition, assigned = table.find_by_id(*key), table.assignment(key)
        if not (partition and assigned) or (lacking and lacking[1] == _progress(partition, lacking[0])):
            return False
        log, end_offset = partition.log, partition.high_watermark
        with closing(BackgroundDisk(self._logs.disk, Work.CHECK, 2)) as disk:
            if not (log.is_open and table.node_id in assigned.isr and len(assigned.replicas) > 1):
                return not await in_worker(record_files, disk, path)
            await self._sync([log])
            if not log.is_open or log.recovery_point < end_offset:
                return False
            start_offset, truncations = log.log_start_offset, log.segments.truncations
            comparison = CopyComparison(log, end_offset, assigned.unclean_leader_epoch)
            offset = await in_interruptible_worker(comparison.lacking_offset, disk, path)
        if offset is not None:
            self._lacking[path] = offset, (start_offset > offset) + (end_offset > offset)
        return offset is None and log.is_open and log.segments.truncations == truncations

    def _delete(self, path: str) -> None:
        try:
            self._logs.delete_former(path)
            self._forget(path)
        except StorageError as error:
            self._postpone(path, error)

    def _postpone(self, path: str, error: StorageError) -> None:
        if path in self._leftovers.paths:
            logger.warning("%s stays for now: %s", path, error)
            self._retry_at_ms[path] = self._partitions.clock.monotonic_ms() + COMPARISON_RETRY_MS

    def _forget(self, path: str) -> None:
        self._leftovers.discard(path)
        for table in (self._sizes, self._lacking, self._retry_at_ms):
            table.pop(path, None)


def _progress(partition: Partition, offset: int) -> int:
    """Grows when the copy commits this offset, and when it deletes it. Only then can a comparison end differently."""
    return (partition.log.log_start_offset > offset) + (partition.high_watermark > offset)
