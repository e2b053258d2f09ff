"""Keeps the remote segments of partitions up to date, and deletes those of deleted topics.

The leader of a partition maintains its remote segments, one step at a time. A single broker cleans up after deleted
topics.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import chain, islice

from millstream.broker.extensions.tiering.object_store import (
    ObjectStore,
    ObjectStoreError,
    epoch_of_key,
    list_own,
    object_keys,
    partition_prefix,
    segment_id_of_key,
    topic_prefix,
)
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.extensions.tiering.uploader import Uploader
from millstream.broker.log import PartitionLog, SegmentSource, awaited, dated_segment
from millstream.broker.metadata import MetadataPublisher, RemoteChange, RemoteLog, RemoteSegment
from millstream.broker.partition import WholeLog
from millstream.broker.platform.clock import Dated, ExpiryClock
from millstream.protocol.errors import KafkaError

logger = logging.getLogger(__name__)

# A new leader searches the object store for objects that the metadata do not list. It searches again after
# LEFTOVERS_AGAIN_CHECKS periodic checks, because a former leader may still have been writing one, and from then on
# every LEFTOVERS_INTERVAL_CHECKS. By default, these are ten minutes and one day.
LEFTOVERS_AGAIN_CHECKS = 20
LEFTOVERS_INTERVAL_CHECKS = 2880
# How many remote segments are deleted before the controller is notified. An error repeats at most this many deletions.
DELETED_AT_ONCE = 100
# After a failed deletion, deletions pause for this many periodic checks, so that uploads go on. The store may refuse
# deletions for a long time, and without uploads the disk would fill up.
DELETION_AGAIN_CHECKS = 20

Step = Callable[[], Awaitable[None]]


class RemoteLogMaintenance:
    """Maintains the remote segments of a partition while this broker leads it in one leader epoch."""

    def __init__(
        self,
        leadership: Leadership,
        *,
        store: ObjectStore,
        requests: RemoteLogRequests,
        uploader: Uploader,
        remote_log: Callable[[], RemoteLog],
        clock: ExpiryClock,
        check_interval_ms: int,
    ) -> None:
        """`remote_log` returns the partition's remote segments as the current metadata list them."""
        self.leadership = leadership
        self._store = store
        self._requests = requests
        self._uploader = uploader
        self._remote_log = remote_log
        self._clock = clock
        self._check_interval_ms = check_interval_ms
        self._has_searched = False
        self._next_search_ms = self._next_deletion_ms = clock.monotonic_ms()

    async def next_step(self) -> Step | None:
        """Returns an async function that does the next maintenance step, or None if no step is due.

        The step is chosen from the current state, so call it at once or discard it. It raises KafkaError,
        ObjectStoreError and StorageError."""
        return await awaited(self.leadership.partition.log.without_blocking(self._choose_step))

    def _choose_step(self) -> Step | None:
        """Must be idempotent, because it is repeated after each wait for the disk."""
        leadership, remote_log, requests = self.leadership, self._remote_log(), self._requests
        partition = leadership.partition
        log = partition.log
        if not leadership.is_current or not log.is_open:
            return None
        if remote_log.copying:
            return partial(requests.send, leadership, RemoteChange.ABANDON_COPIES, segments=remote_log.copying)
        if remote_log.deleting and self._clock.monotonic_ms() >= self._next_deletion_ms:
            return partial(self._delete, remote_log.deleting[:DELETED_AT_ONCE])
        if not log.config.remote_storage_enable:
            return partial(requests.send, leadership, RemoteChange.DISCARD) if remote_log.end_offset else None
        shared = WholeLog(log, remote_log).shared_end_offset
        if shared < remote_log.end_offset:
            return partial(self._trim, remote_log, shared)
        is_frozen = log.config.remote_log_copy_disable and not partition.mirror
        if is_frozen and remote_log.segments and log.log_start_offset > remote_log.end_offset:
            # Without uploads, the local log has the total retention. So records after the remote ones have expired.
            return partial(requests.send, leadership, RemoteChange.MOVE_START, offset=log.log_start_offset)
        expired = expired_remote_segments(log, remote_log, self._clock.expiry_ms(), self._clock.dated)
        if expired:
            return partial(requests.send, leadership, RemoteChange.START_DELETION, segments=expired)
        if remote_log.end_offset and self._clock.monotonic_ms() >= self._next_search_ms:
            return self._remove_leftovers
        source = self._uploader.next_segment(leadership, remote_log)
        if source is None:
            self._uploader.failures.forget(partition)
        if source is None or self._uploader.is_pausing(partition):
            return None
        _ = source.segment.max_timestamp  # the upload needs it, and would block while it is read
        return partial(self._upload, remote_log, source)

    async def _upload(self, remote_log: RemoteLog, source: SegmentSource) -> None:
        if self._uploader.failures:
            is_deleted = False
            try:
                is_deleted = await self._uploader.probe(self.leadership)
            finally:
                if not is_deleted:
                    self._next_search_ms = min(self._next_search_ms, self._after(LEFTOVERS_AGAIN_CHECKS))
        await self._uploader.upload(self.leadership, remote_log, source)

    async def _delete(self, segments: tuple[RemoteSegment, ...]) -> None:
        partition = self.leadership.partition
        self._next_deletion_ms = self._after(DELETION_AGAIN_CHECKS)
        await self._store.delete(
            [key for segment in segments for key in object_keys(partition.topic_id, partition.index, segment)]
        )
        self._next_deletion_ms = self._after(0)
        await self._requests.send(self.leadership, RemoteChange.FINISH_DELETION, segments=segments)
        logger.info("%s: deleted %d segments from the object store", partition, len(segments))

    async def _trim(self, remote_log: RemoteLog, end_offset: int) -> None:
        logger.error(
            "%s: the copies up to offset %d differ from this log after offset %d, because of an unclean election; they "
            "are replaced",
            self.leadership.partition,
            remote_log.end_offset,
            end_offset,
        )
        await self._requests.send(self.leadership, RemoteChange.TRIM, offset=end_offset)

    async def _remove_leftovers(self) -> None:
        """Delete the partition's objects that the metadata does not list.

        A former leader can write such objects after losing its leadership. This broker's metadata lists every undeleted
        segment whose upload began in its leader epoch or earlier. Objects of later epochs are left alone, because this
        broker may itself have lost the leadership."""
        partition = self.leadership.partition
        self._next_search_ms = self._after(LEFTOVERS_AGAIN_CHECKS)
        keys = await list_own(self._store, partition_prefix(partition.topic_id, partition.index))
        remote_log = self._remote_log()
        known = {segment.segment_id for segment in (*remote_log.segments, *remote_log.copying, *remote_log.deleting)}
        leftovers = [
            key
            for key in keys
            if epoch_of_key(key) <= self.leadership.leader_epoch and segment_id_of_key(key) not in known
        ]
        if leftovers:
            await self._store.delete(leftovers)
            logger.info("%s: deleted %d leftovers from the object store", partition, len(leftovers))
        if self._has_searched:
            self._next_search_ms = self._after(LEFTOVERS_INTERVAL_CHECKS)
        self._has_searched = True

    def _after(self, checks: int) -> int:
        """The monotonic time in ms at which this many more periodic checks will have run."""
        return self._clock.monotonic_ms() + checks * self._check_interval_ms


def expired_remote_segments(
    log: PartitionLog, remote_log: RemoteLog, now_ms: int, dated: Dated
) -> Sequence[RemoteSegment]:
    """Returns the remote segments that `retention.ms` or `retention.bytes` no longer keep, oldest first."""
    config = log.config
    if not config.delete:
        return ()
    excess_bytes = 0
    if config.retention_bytes >= 0:
        excess_bytes = _size_bytes(log, remote_log) - config.retention_bytes
    count = 0
    for segment in remote_log.segments:
        later = chain(
            (each.age_timestamp for each in islice(remote_log.segments, count + 1, None)),
            (each.age_timestamp for each in log.segments if each.base_offset >= remote_log.end_offset),
        )
        is_too_old = 0 <= config.retention_ms < now_ms - dated_segment(segment.age_timestamp, later, dated)
        if not is_too_old and not excess_bytes >= segment.size_bytes > 0:
            break
        excess_bytes -= segment.size_bytes
        count += 1
    return remote_log.segments[:count]


def _size_bytes(log: PartitionLog, remote_log: RemoteLog) -> int:
    """The size of the whole partition. Segments that are on this disk, too, count once."""
    remote_bytes = sum([segment.size_bytes for segment in remote_log.segments])
    return remote_bytes + sum(
        [
            segment.size_bytes
            for index, segment in enumerate(log.segments)
            if log.segment_end_offset(index) > remote_log.end_offset
        ]
    )


# Deletes the objects of deleted topics. The active broker with the lowest id does this for the cluster.
#
# While brokers join or leave, two of them may both believe that they have the lowest id. Deleting an object twice is
# harmless.

# A deleted topic is removed from the metadata only after this many periodic checks in a row have found none of its
# objects, by default after ten minutes. The delay catches objects that a former leader was still writing.
EMPTY_CHECKS = 20


class DeletedTopics:
    def __init__(
        self,
        store: ObjectStore,
        requests: RemoteLogRequests,
        *,
        node_id: int,
        publisher: MetadataPublisher,
    ) -> None:
        self._store = store
        self._requests = requests
        self._node_id = node_id
        self._publisher = publisher
        # How many checks in a row have found no objects, by topic id.
        self._empty_checks: dict[bytes, int] = {}
        # The id of the topic at which the last check failed, or empty. The next check takes that topic last, so that
        # a folder which cannot be listed does not hold up the others.
        self._failed_id = b""

    async def remove(self) -> None:
        """Delete the objects of deleted topics, and tell the controller which topics have no objects any more."""
        image = self._publisher.image
        deleted = {topic_id for topic_id, _ in image.remote_logs if topic_id not in image.topics_by_id}
        self._empty_checks = {topic_id: count for topic_id, count in self._empty_checks.items() if topic_id in deleted}
        if not deleted:
            return
        active = [node_id for node_id, broker in image.brokers.items() if broker.is_active]
        if self._node_id != min(active, default=None):
            return
        for topic_id in sorted(deleted, key=lambda each: (each <= self._failed_id, each)):
            try:
                await self._remove(topic_id)
            except (KafkaError, ObjectStoreError) as error:
                if not self._failed_id:
                    logger.error("the objects of a deleted topic cannot be deleted; trying again: %s", error)
                self._failed_id = topic_id
                return
        self._failed_id = b""

    async def _remove(self, topic_id: bytes) -> None:
        keys = await list_own(self._store, topic_prefix(topic_id))
        if keys:
            await self._store.delete(keys)
            self._empty_checks.pop(topic_id, None)
            logger.info("deleted %d objects of a deleted topic from the object store", len(keys))
            return
        self._empty_checks[topic_id] = self._empty_checks.get(topic_id, 0) + 1
        if self._empty_checks[topic_id] >= EMPTY_CHECKS:
            await self._requests.forget_topic(topic_id)
