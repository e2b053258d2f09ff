"""Tiered storage of one broker: maintains the remote logs of the partitions that it leads, and reads remote segments.

A periodic check starts a task for each partition that needs work. Object storage may be slow or down, so partitions do
not wait for each other. The number of tasks that work at the same time is limited.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from heapq import nlargest
from random import Random

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import BackgroundTasks
from millstream.broker.event_loop.load_limit import LoadLimit
from millstream.broker.extensions.tiering.deleted_topics import DeletedTopics
from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.lost_segments import has_gap
from millstream.broker.extensions.tiering.maintenance import RemoteLogMaintenance
from millstream.broker.extensions.tiering.object_store import LOG, ObjectStore, ObjectStoreError, object_key
from millstream.broker.extensions.tiering.outdated_leaders import OutdatedLeaders
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.extensions.tiering.remote_reader import RemoteReader
from millstream.broker.extensions.tiering.uploader import PAUSE_CHECKS_MAX, Uploader, is_tiered
from millstream.broker.metadata import (
    EMPTY_REMOTE_LOG,
    METADATA_VERSION,
    TIERED_STORAGE_MIN_LEVEL,
    MetadataDelta,
    MetadataImage,
    MetadataPublisher,
    RemoteChange,
    RemoteLog,
    RemoteSegment,
    finalized,
    is_own,
    is_recovered,
)
from millstream.broker.partition import Partition, PartitionTable, WholeLog
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.platform.memory import UNLIMITED, MemoryShares
from millstream.protocol.errors import KafkaError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Partitions checked before the event loop serves requests again.
PARTITIONS_PER_STEP = 50
# How many remote segments are looked up at start-up to check that the store is the right one. Finding one is enough.
REMOTE_SEGMENTS_SOUGHT = 3
REMOTE_SEGMENTS_ARE_MISSING = "copies are missing"
# For how many periodic checks consumers wait for segments that the metadata has lost: by default, one hour.
HELD_START_CHECKS_MAX = 120


class Tiering:
    def __init__(
        self,
        store: ObjectStore,
        requests: RemoteLogRequests,
        *,
        node_id: int,
        config: Callable[[], BrokerConfig],
        clock: ExpiryClock,
        rng: Random,
        publisher: MetadataPublisher,
        partitions: PartitionTable,
        memory: MemoryShares = UNLIMITED,
    ) -> None:
        self._store = store
        self._requests = requests
        self._config = config
        self._clock = clock
        self._publisher = publisher
        self._partitions = partitions
        self._ownership = ownership = Ownership(store, requests, publisher=publisher, config=config, clock=clock)
        pause_s_max = PAUSE_CHECKS_MAX * config().remote_log_manager_task_interval_ms / 1000
        self._read_failures = Failures[Partition](pause_s_max)
        self._uploader = Uploader(
            store, requests, config=config, clock=clock, rng=rng, owner=lambda: ownership.owner, memory=memory
        )
        self.counts = self._uploader.counts
        self.reader = RemoteReader(store, config=config, remote_log_of=self.remote_log_of, memory=memory)
        self._limit = LoadLimit(lambda: config().remote_log_manager_copier_thread_pool_size)
        self._deleted_topics = DeletedTopics(store, requests, ownership, node_id=node_id, publisher=publisher)
        # The partitions that this broker leads, and their running tasks.
        self._led: dict[Partition, RemoteLogMaintenance] = {}
        self._tasks: dict[Partition, asyncio.Task[None]] = {}
        # The partitions with a `held_start_offset`, and the monotonic time at which it ends at the latest.
        self._held_until_ms: dict[Partition, int] = {}
        # The error that `_work` logged last, or "". It is not logged again, so an outage of the store is logged once.
        self._problem = ""
        # Whether the store was seen to have the remote segments that the metadata list. Until then, nothing is uploaded
        # or deleted locally, because the store may be a folder that is not mounted.
        self._has_remote_segments = False
        self._outdated = OutdatedLeaders(
            self.reader, publisher=publisher, partitions=partitions, whole_log_of=self._whole_log_of
        )
        partitions.before_leading(self._outdated.prepare)
        partitions.on_role(self._role_changed)
        publisher.subscribe(self._metadata_updated)

    def start(self, background: BackgroundTasks) -> None:
        background.every(self._config().remote_log_manager_task_interval_ms / 1000, "tiered storage", self.check)
        # Deleted topics get a task of their own, so that removing their many objects does not delay uploads.
        background.every(self._config().remote_log_manager_task_interval_ms / 1000, "deleted topics", self._clean_up)

    async def stop(self) -> None:
        """Interrupt all uploads. The next leader of each partition deletes the partly uploaded objects."""
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._outdated.stop()
        await self.reader.close()

    # --- partitions --------------------------------------------------------------------------------------------

    def remote_log_of(self, partition: Partition) -> RemoteLog:
        return self._publisher.image.remote_logs.get((partition.topic_id, partition.index), EMPTY_REMOTE_LOG)

    def _whole_log_of(self, partition: Partition) -> WholeLog:
        """Unlike `partition.whole`, this is also current while a metadata update is being applied."""
        return WholeLog(partition.log, self.remote_log_of(partition))

    def remote_end_offset(self, partition: Partition) -> int | None:
        """The offset up to which the local records are also in object storage. None if the partition is not tiered.

        Retention may delete local segments only up to this offset. Only the leader reads uploads back, so followers
        wait for its log start offset."""
        if not is_tiered(partition):
            return None
        led = self._led.get(partition)
        return 0 if led is None else min(led.checked_end_offset, self._whole_log_of(partition).shared_end_offset)

    async def truncate(self, partition: Partition, offset: int) -> None:
        """Give up the remote records from `offset` on, as the leader. Raises KafkaError."""
        if self.remote_log_of(partition) is not EMPTY_REMOTE_LOG:
            await self._requests.send(Leadership(partition, partition.leader_epoch), RemoteChange.TRIM, offset=offset)

    async def delete_records_before(self, partition: Partition, offset: int) -> bool:
        """Delete the local and remote records before `offset`. Returns False if the partition is not tiered.

        The new log start offset is stored in the cluster metadata, where later leaders of the partition find it. This
        happens even if there is no remote segment yet, because the upload of the first segment may be about to begin.
        Raises KafkaError."""
        level = finalized(self._publisher.image)[METADATA_VERSION]
        may_have_remote_segments = is_tiered(partition) and level >= TIERED_STORAGE_MIN_LEVEL
        if self.remote_log_of(partition) is EMPTY_REMOTE_LOG and not may_have_remote_segments:
            return False
        await self._requests.send(Leadership(partition, partition.leader_epoch), RemoteChange.MOVE_START, offset=offset)
        return True

    def failed_uploads(self) -> list[Partition]:
        if not self._ownership.is_known and self._problem:
            return list(filter(_uploads, self._partitions))
        return list(filter(_uploads, self._uploader.failures.lasting()))

    def failed_reads(self) -> list[Partition]:
        found = [self._partitions.find_by_id(*key) for key in self.reader.unreadable()]
        return [partition for partition in {*found, *self._outdated.blocked} if partition is not None]

    def unreadable_uploads(self) -> list[Partition]:
        return list(filter(_uploads, self._read_failures.lasting()))

    def missing_objects(self) -> list[Partition]:
        return [partition for partition, led in self._led.items() if led.lacks_objects]

    def unknown_objects(self) -> dict[Partition, int]:
        return {partition: led.unknown_count for partition, led in self._led.items() if led.unknown_count}

    def inherited_objects(self) -> list[Partition]:
        return [partition for partition in self._led if self._ownership.has_inherited(self.remote_log_of(partition))]

    def _role_changed(self, partition: Partition) -> None:
        self._led.pop(partition, None)
        held_ms = HELD_START_CHECKS_MAX * self._config().remote_log_manager_task_interval_ms
        self._held_until_ms.setdefault(partition, self._clock.monotonic_ms() + held_ms)
        self._apply(partition, self.remote_log_of(partition))

    def _metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> None:
        for (topic_id, index), remote_log in delta.changed_remote_logs.items():
            partition = self._partitions.find_by_id(topic_id, index)
            if partition is not None:
                self._apply(partition, remote_log)

    def _apply(self, partition: Partition, remote_log: RemoteLog) -> None:
        if partition in self._held_until_ms:
            self._hold_start(partition, remote_log)
        partition.remote_log_changed(remote_log)
        partition.delete_below(remote_log.log_start_offset)

    def _hold_start(self, partition: Partition, remote_log: RemoteLog) -> None:
        """Keep the log start offset while lost segments may return. Else consumers skip, and mirrors delete, them."""
        led = self._led.get(partition)
        if (
            partition.is_leader
            and not (led and led.has_sought_lost_segments)
            and self._clock.monotonic_ms() < self._held_until_ms[partition]
            and has_gap(partition, remote_log, is_recovered=is_recovered(self._publisher.image, partition.topic_id))
        ):
            start_offset = remote_log.start_offset
            partition.held_start_offset = remote_log.next_offset if start_offset is None else start_offset
        else:
            partition.held_start_offset = None
            del self._held_until_ms[partition]

    # --- work --------------------------------------------------------------------------------------------------

    async def check(self) -> None:
        """Start a task for each led partition that has remote segments to upload or delete. Runs periodically."""
        for partition in list(self._held_until_ms):
            self._hold_start(partition, self.remote_log_of(partition))
            partition.readers.changed()
        if not self._ownership.is_known:
            await self._examine_store()
        self._read_failures.keep_only(lambda partition, _: _uploads(partition))
        self._uploader.failures.keep_only(lambda partition, _: _uploads(partition))
        for count, partition in enumerate(list(self._partitions)):
            remote_log = self.remote_log_of(partition)
            if remote_log is not EMPTY_REMOTE_LOG or partition.log.config.remote_storage_enable:
                # Delete local records below the remote log's start offset. This is repeated at each check, because it
                # does nothing on a follower whose high watermark is still below that offset.
                partition.delete_below(remote_log.log_start_offset)
                if self._ownership.is_known and partition.is_leader and partition not in self._tasks:
                    await self._begin(partition)
            if count % PARTITIONS_PER_STEP == PARTITIONS_PER_STEP - 1:
                await asyncio.sleep(0)

    async def _clean_up(self) -> None:
        await self._deleted_topics.remove()
        with suppress(ObjectStoreError):  # the next run tries again
            await self._uploader.delete_late_writes(self._publisher.image.remote_logs)

    async def _examine_store(self) -> None:
        """Find out whether the store is the right one, and who owns its objects. The next check repeats a failure."""
        try:
            self._has_remote_segments = self._has_remote_segments or await self._find_remote_segments()
            if self._has_remote_segments:
                with suppress(KafkaError):
                    await self._ownership.compare_with_store()
        except ObjectStoreError as error:
            if not self._problem:
                self._problem = type(error).__name__
                logger.error(
                    "no segment is copied, or deleted from this disk, until the object store responds: %s", error
                )

    async def _find_remote_segments(self) -> bool:
        image = self._publisher.image
        logs = [each for each in image.remote_logs.items() if each[1].segments and each[0][0] in image.topics_by_id]
        logs = [(key, log) for key, log in logs if not self._has_expired_in_original(key[0], log.segments[-1])]
        # The latest uploads, because the original of a copy may have deleted older ones.
        newest = nlargest(REMOTE_SEGMENTS_SOUGHT, logs, key=lambda each: each[1].segments[-1].copied_ms)
        sought = [object_key(*key, remote_log.segments[-1], LOG) for key, remote_log in newest]
        for key in sought:
            if await self._store.head(key) is not None:
                return True
        for (topic_id, index), remote_log in newest:
            if await self._ownership.later_uploads(topic_id, index, remote_log):
                return True
        if sought and self._problem != REMOTE_SEGMENTS_ARE_MISSING:
            self._problem = REMOTE_SEGMENTS_ARE_MISSING
            logger.error(
                "the object store has none of the copies that the cluster made, for example %s. So no segment is "
                "copied, or deleted from this disk. Check rsm.config.url, and whether the folder is mounted. If the "
                "copies are lost for good, delete their records with kafka-delete-records",
                sought[0],
            )
        return not sought

    def _has_expired_in_original(self, topic_id: bytes, segment: RemoteSegment) -> bool:
        """Whether the owner of an inherited segment may have deleted it for its age, so that its absence is no sign."""
        image = self._publisher.image
        if is_own(image, segment.owner):
            return False
        config = self._partitions.log_config_of(image.topics_by_id[topic_id].name)
        return config.delete and 0 <= config.retention_ms < self._clock.expiry_ms() - segment.age_timestamp

    async def _begin(self, partition: Partition) -> None:
        led = self._led.get(partition)
        if led is None or not led.leadership.is_current:
            led = self._led[partition] = RemoteLogMaintenance(
                Leadership(partition, partition.leader_epoch),
                store=self._store,
                requests=self._requests,
                uploader=self._uploader,
                remote_log=lambda: self.remote_log_of(partition),
                ownership=self._ownership,
                read_failures=self._read_failures,
                is_recovered=lambda: is_recovered(self._publisher.image, partition.topic_id),
                clock=self._clock,
                check_interval_ms=self._config().remote_log_manager_task_interval_ms,
            )
        if await led.next_step() is None or partition in self._tasks:
            return
        task = asyncio.get_running_loop().create_task(self._work(led), name=f"copy-{partition}")
        self._tasks[partition] = task
        task.add_done_callback(lambda _: self._tasks.pop(partition, None))

    async def _work(self, led: RemoteLogMaintenance) -> None:
        """Run the uploads and deletions that are due for one partition. After an error, the next `check` retries."""
        try:
            while True:
                async with self._limit:
                    step = await led.next_step()
                    if step is None:
                        break
                    await step()
        except (KafkaError, ObjectStoreError, StorageError) as error:
            # Log a repeated error only once. Store errors are compared by type, because their messages contain object
            # names and durations, which differ each time.
            problem = type(error).__name__ if isinstance(error, ObjectStoreError) else str(error)
            if led.leadership.is_current and problem != self._problem:
                self._problem = problem
                logger.error(
                    "%s: its copies in the object store are not up to date; trying again: %s",
                    led.leadership.partition,
                    error,
                )
        except Exception:
            logger.exception("the copies of %s are not maintained until the next check", led.leadership.partition)
        else:
            if self._problem and not self._uploader.failures:
                self._problem = ""
                logger.warning("the object store accepts changes again")


def _uploads(partition: Partition) -> bool:
    return partition.is_leader and is_tiered(partition)
