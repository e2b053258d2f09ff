"""Lets a new leader that lacks uploaded records continue after them, instead of replacing them.

That happens after an unclean election, or if all replicas have lost their disks. Uploaded records were committed, so
they outrank the replica's own. The replica restarts its log at the remote end, as a new follower does, and then leads.

It needs the producer state at that offset from the object store. If that cannot be read:

| the replica has | the store | result |
|---|---|---|
| no records | fails in any way | it continues without that state |
| records | does not respond | it waits, because either choice could destroy the only copy of records |
| records | has lost or damaged the object | it leads with its own records |
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from itertools import count

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.tiering.object_store import ObjectMissing
from millstream.broker.extensions.tiering.remote_reader import RemoteReader
from millstream.broker.log import EarlierRecords, FullTruncation
from millstream.broker.metadata import EMPTY_REMOTE_LOG, MetadataPublisher, PartitionImage
from millstream.broker.partition import Partition, PartitionTable, WholeLog
from millstream.protocol.errors import KafkaError
from millstream.wal import CorruptionError, StorageError

logger = logging.getLogger(__name__)

# How often the store is asked before the table above applies, and the pause in between.
READ_ATTEMPTS = 8
RETRY_S = 0.5
# How long one attempt of a replica without records may take.
EMPTY_READ_S_MAX = 5.0


class OutdatedLeaders:
    def __init__(
        self,
        reader: RemoteReader,
        *,
        publisher: MetadataPublisher,
        partitions: PartitionTable,
        whole_log_of: Callable[[Partition], WholeLog],
    ) -> None:
        self._reader = reader
        self._publisher = publisher
        self._partitions = partitions
        self._whole_log_of = whole_log_of
        self._tasks: dict[Partition, asyncio.Task[None]] = {}
        # The partition that is being made a leader with its own records.
        self._excused: Partition | None = None
        self._is_stopped = False
        # The partitions that have no leader because the store does not respond.
        self.blocked: set[Partition] = set()

    async def stop(self) -> None:
        self._is_stopped = True
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def prepare(self, partition: Partition, assigned: PartitionImage) -> bool:
        """Whether an elected replica may lead now. If not, its role is assigned again when it is ready."""
        if partition is self._excused or not self._is_outdated(partition, assigned):
            return True
        if partition not in self._tasks and not self._is_stopped:
            self._tasks[partition] = start_task(self._catch_up(partition), TaskKind.VITAL, name="continue-tiered-log")
        return False

    def _is_outdated(self, partition: Partition, assigned: PartitionImage) -> bool:
        whole = self._whole_log_of(partition)
        # A mirror cuts its log on purpose, where it differs from the source.
        if whole.remote is EMPTY_REMOTE_LOG or (partition.mirror and partition.log.log_end_offset):
            return False
        return whole.is_outdated(assigned.unclean_leader_epoch)

    def _is_waiting(self, partition: Partition) -> bool:
        topic = self._publisher.image.topics_by_id.get(partition.topic_id)
        if topic is None or partition.has_role or not partition.log.is_open:
            return False
        assigned = topic.partitions[partition.index]
        return assigned.leader == self._partitions.node_id and self._is_outdated(partition, assigned)

    async def _catch_up(self, partition: Partition) -> None:
        try:
            for attempt in count(1):
                if not self._is_waiting(partition) or await self._attempt(partition, attempt):
                    return
                await asyncio.sleep(RETRY_S)
        except StorageError as error:
            partition.truncation_failed(error)
        finally:
            del self._tasks[partition]
            self.blocked.discard(partition)

    async def _attempt(self, partition: Partition, attempt: int) -> bool:
        """Returns whether the partition needs no further attempt."""
        whole = self._whole_log_of(partition)
        try:
            async with asyncio.timeout(None if whole.has_local_records else EMPTY_READ_S_MAX):
                earlier, failure = await self._read_end(partition, whole), None
        except (KafkaError, TimeoutError) as error:
            earlier, failure = None, error
        is_unchanged = self._is_waiting(partition) and self._whole_log_of(partition).remote is whole.remote
        if not is_unchanged or not partition.is_stored or (failure and attempt < READ_ATTEMPTS):
            return False
        if failure is None or not whole.has_local_records:
            _continue_at(partition, whole.remote.next_offset, earlier)
            return True
        if isinstance(failure.__cause__, (ObjectMissing, CorruptionError)):
            self._excused = partition
            self._partitions.truncation_finished(partition)
            self._excused = None
            return True
        if partition not in self.blocked:
            self.blocked.add(partition)
            logger.error("%s lacks uploaded records, and leads only when the object store responds", partition)
        return False

    async def _read_end(self, partition: Partition, whole: WholeLog) -> EarlierRecords | None:
        for segment in whole.remote.readable if whole.has_local_records else ():
            if segment.end_offset > whole.local.log_start_offset:
                await self._reader.check(partition, segment)  # before the local records are given up
                break
        return await self._reader.earlier_records(partition, whole.remote.end_offset)


def _continue_at(partition: Partition, offset: int, earlier: EarlierRecords | None) -> None:
    logger.warning(
        "%s: this replica ends at offset %d and lacks uploaded records. It continues after them, at offset %d",
        partition,
        partition.log.log_end_offset,
        offset,
    )
    partition.truncate(FullTruncation(partition.log, offset, earlier, refuses_gaps=partition.may_lose_records))
