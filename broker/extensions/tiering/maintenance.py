"""Keeps the remote segments of a partition up to date. Its leader does this, one step at a time.

It uploads segments and lets them expire. `cleanup.py` then deletes their objects.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain, islice

from millstream.broker.extensions.tiering.cleanup import RemoteLogCleanup, Step
from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.lost_segments import LostSegments
from millstream.broker.extensions.tiering.object_store import (
    LOG,
    ObjectMissing,
    ObjectStore,
    ObjectStoreError,
    object_key,
)
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.extensions.tiering.segment_objects import SegmentObjects, check_objects
from millstream.broker.extensions.tiering.uploaded_producers import UploadedProducers
from millstream.broker.extensions.tiering.uploader import Uploader, is_tiered
from millstream.broker.log import PartitionLog, SegmentSource, awaited, dated_segment
from millstream.broker.metadata import RemoteChange, RemoteLog, RemoteSegment
from millstream.broker.partition import Partition, WholeLog
from millstream.broker.platform.clock import Dated, ExpiryClock
from millstream.broker.wire.segment_expiry import count_expired
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)


class RemoteLogMaintenance:
    """Maintains the remote segments of a partition while this broker leads it in one leader epoch."""

    def __init__(
        self,
        leadership: Leadership,
        *,
        store: ObjectStore,
        requests: RemoteLogRequests,
        uploader: Uploader,
        ownership: Ownership,
        read_failures: Failures[Partition],
        remote_log: Callable[[], RemoteLog],
        lost: LostSegments,
        cleanup: RemoteLogCleanup,
        clock: ExpiryClock,
        check_interval_ms: int,
    ) -> None:
        """`remote_log` returns the partition's remote segments as the current metadata list them."""
        self.leadership = leadership
        self._store = store
        self._requests = requests
        self._uploader = uploader
        self._ownership = ownership
        self._read_failures = read_failures
        self._producers = UploadedProducers(store, leadership.partition, read_failures)
        self._remote_log = remote_log
        self.lost = lost
        self.cleanup = cleanup
        # The newest remote segment that this leader has read back.
        self._checked: RemoteSegment | None = None
        self._clock = clock
        self._check_interval_ms = check_interval_ms
        self._next_read_ms = clock.monotonic_ms()

    @property
    def checked_end_offset(self) -> int:
        """The local records before this offset were read back from the object store."""
        return self._checked.end_offset if self._checked and self._is_readable(self._checked) else 0

    def _is_readable(self, segment: RemoteSegment) -> bool:
        return self._remote_log().find(segment.end_offset - 1) == segment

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
            return partial(self._end_upload, remote_log)
        if not log.config.remote_storage_enable:
            return partial(requests.send, leadership, RemoteChange.DISCARD) if remote_log.end_offset else None
        shared = WholeLog(log, remote_log).shared_end_offset
        if shared < remote_log.end_offset:
            return partial(self._trim, remote_log, shared)
        is_frozen = log.config.remote_log_copy_disable and not partition.mirror
        if is_frozen and remote_log.segments and log.log_start_offset > remote_log.end_offset:
            # Without uploads, the local log has the total retention. So records after the remote ones have expired.
            return partial(requests.send, leadership, RemoteChange.MOVE_START, offset=log.log_start_offset)
        if self.lost.is_due(remote_log):
            return None if self.lost.is_paused else partial(self._take_back, remote_log)
        expired = expired_remote_segments(
            log, remote_log, self._clock.expiry_ms(), self._clock.dated, partition.unsent_offset
        )
        if expired:
            return partial(requests.send, leadership, RemoteChange.START_DELETION, segments=expired)
        return self._choose_read(remote_log) or self._choose_upload(remote_log)

    def _choose_read(self, remote_log: RemoteLog) -> Step | None:
        partition = self.leadership.partition
        offset = max(self.checked_end_offset, partition.log.log_start_offset, remote_log.start_offset or 0)
        if not is_tiered(partition) or (segment := remote_log.find(offset)) is None:
            self._read_failures.forget(partition)
            return None
        if self._clock.monotonic_ms() < self._next_read_ms or self._read_failures.pausing(partition, self._now_s()):
            return None
        return partial(self._read_back, segment)

    def _choose_upload(self, remote_log: RemoteLog) -> Step | None:
        leadership, partition = self.leadership, self.leadership.partition
        source = self._uploader.next_segment(leadership, remote_log)
        if source is None:
            self._uploader.failures.forget(partition)
        if source is None or self._uploader.is_pausing(partition):
            return None
        _ = source.segment.max_timestamp  # the upload needs it, and would block while it is read
        return partial(self._upload, remote_log, source)

    async def _upload(self, remote_log: RemoteLog, source: SegmentSource) -> None:
        if self._uploader.failures:
            try:
                await self._uploader.probe(self.leadership)
            finally:
                self.cleanup.request_inventory()  # which finds the probe, and has it deleted
        await self._uploader.upload(self.leadership, remote_log, source, self._producers)

    async def _end_upload(self, remote_log: RemoteLog) -> None:
        """Abandon an interrupted upload, unless it is complete and the disk no longer has its records.

        Metadata from a backup names an upload as running that has ended long ago."""
        partition, segment, change = self.leadership.partition, remote_log.copying[0], RemoteChange.ABANDON_COPIES
        first_offset = max(segment.base_offset, segment.start_offset, remote_log.log_start_offset)
        if is_tiered(partition) and partition.log.log_start_offset > first_offset:
            size_bytes = await self._store.head(object_key(partition.topic_id, partition.index, segment, LOG))
            if size_bytes == segment.size_bytes:
                change = RemoteChange.FINISH_COPY
        self.cleanup.upload_abandoned()
        await self._requests.send(self.leadership, change, segments=[segment])

    async def _trim(self, remote_log: RemoteLog, end_offset: int) -> None:
        logger.error(
            "%s: the copies up to offset %d differ from this log after offset %d, because of an unclean election; they "
            "are replaced",
            self.leadership.partition,
            remote_log.end_offset,
            end_offset,
        )
        await self._requests.send(self.leadership, RemoteChange.TRIM, offset=end_offset)

    async def _read_back(self, segment: RemoteSegment) -> None:
        """A failure only keeps the local segments. Uploads go on."""
        partition, failures = self.leadership.partition, self._read_failures
        failures.began(partition, self._now_s())
        try:
            await check_objects(self._store, SegmentObjects.of(partition.topic_id, partition.index, segment))
        except (ObjectStoreError, CorruptionError) as error:
            if not failures:
                logger.error("%s keeps its local segments, because their uploads cannot be read: %s", partition, error)
            failures.failed(partition, error, self._now_s())
            self._next_read_ms = self._clock.monotonic_ms() + self._check_interval_ms
            if isinstance(error, ObjectMissing) and self._is_readable(segment) and self._ownership.may_delete(segment):
                await self._uploader.upload_again(self.leadership, segment, self._producers)
        else:
            failures.succeeded(partition, self._now_s())
            self._checked = segment

    async def _take_back(self, remote_log: RemoteLog) -> None:
        try:
            await self.lost.take_back(remote_log, self._clock.now_ms())
        except ObjectStoreError as error:
            self._read_failures.failed(self.leadership.partition, error, self._now_s())
            raise
        finally:
            self.cleanup.request_inventory(0)

    def _now_s(self) -> float:
        return self._clock.monotonic_ms() / 1000


def expired_remote_segments(
    log: PartitionLog, remote_log: RemoteLog, now_ms: int, dated: Dated, unsent_offset: int | None = None
) -> Sequence[RemoteSegment]:
    """Returns the remote segments that `retention.ms` or `retention.bytes` no longer keep, oldest first.

    Records from `unsent_offset` on wait for an outgoing mirror, so only `retention.bytes` deletes them."""
    config = log.config
    if not config.delete:
        return ()

    def age_ms(index: int) -> int:
        local = (segment for segment in log.segments if segment.base_offset >= remote_log.end_offset)
        later = chain(
            (segment.age_timestamp for segment in islice(remote_log.segments, index + 1, None)),
            (segment.age_timestamp for segment in local),
        )
        return now_ms - dated_segment(remote_log.segments[index].age_timestamp, later, dated)

    count = count_expired(
        ((segment.end_offset, segment.size_bytes) for segment in remote_log.segments),
        age_ms,
        retention_ms=config.retention_ms,
        excess_bytes=_size_bytes(log, remote_log) - config.retention_bytes if config.retention_bytes >= 0 else 0,
        aged_end_offset=unsent_offset,
    )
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
