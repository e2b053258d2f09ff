"""Keeps the remote segments of a partition up to date. Its leader does this, one step at a time."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import chain, islice

from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.inventory import Inventory, list_partition
from millstream.broker.extensions.tiering.lost_segments import LostSegments, has_gap
from millstream.broker.extensions.tiering.object_store import (
    LOG,
    ObjectMissing,
    ObjectStore,
    ObjectStoreError,
    object_key,
    object_keys,
    probes_of,
)
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.extensions.tiering.segment_objects import SegmentObjects, check_objects
from millstream.broker.extensions.tiering.uploader import Uploader, is_tiered
from millstream.broker.log import PartitionLog, SegmentSource, awaited, dated_segment
from millstream.broker.metadata import RemoteChange, RemoteLog, RemoteSegment
from millstream.broker.partition import Partition, WholeLog
from millstream.broker.platform.clock import Dated, ExpiryClock
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)

# A new leader compares the object store with the metadata. It repeats that after INVENTORY_INTERVAL_CHECKS periodic
# checks, or after INVENTORY_AGAIN_CHECKS the first time and while they differ: by default, one day and ten minutes.
INVENTORY_AGAIN_CHECKS = 20
INVENTORY_INTERVAL_CHECKS = 2880
UNKNOWN_NAMED_MAX = 50
# An abandoned upload is deleted after this many periodic checks, because its last request may still be on its way.
ABANDONED_WAIT_CHECKS = 5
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
        ownership: Ownership,
        read_failures: Failures[Partition],
        remote_log: Callable[[], RemoteLog],
        is_recovered: Callable[[], bool],
        clock: ExpiryClock,
        check_interval_ms: int,
    ) -> None:
        """`remote_log` returns the partition's remote segments as the current metadata list them.

        `is_recovered`: the store may have segments even if the metadata lists none."""
        self.leadership = leadership
        self._store = store
        self._requests = requests
        self._uploader = uploader
        self._ownership = ownership
        self._read_failures = read_failures
        self._remote_log = remote_log
        self._is_recovered = is_recovered
        # None after its search.
        self._lost: LostSegments | None = LostSegments(store, leadership.partition)
        # The newest remote segment that this leader has read back.
        self._checked: RemoteSegment | None = None
        # The results of the last inventory.
        self.unknown_count = 0
        self._missing: RemoteSegment | None = None
        self._clock = clock
        self._check_interval_ms = check_interval_ms
        self._has_searched = False
        self._next_search_ms = self._next_deletion_ms = self._next_read_ms = clock.monotonic_ms()
        self._abandoned_ms = self._after(ABANDONED_WAIT_CHECKS)

    @property
    def checked_end_offset(self) -> int:
        """The local records before this offset were read back from the object store."""
        return self._checked.end_offset if self._checked and self._is_readable(self._checked) else 0

    @property
    def has_sought_lost_segments(self) -> bool:
        return self._lost is None

    @property
    def lacks_objects(self) -> bool:
        return self._missing is not None and self._is_readable(self._missing)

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
            self._abandoned_ms = self._after(ABANDONED_WAIT_CHECKS)
            return partial(self._end_upload, remote_log)
        if self._clock.monotonic_ms() >= self._next_deletion_ms and (due := self._deletable(remote_log)):
            return partial(self._delete, due)
        if not log.config.remote_storage_enable:
            return partial(requests.send, leadership, RemoteChange.DISCARD) if remote_log.end_offset else None
        shared = WholeLog(log, remote_log).shared_end_offset
        if shared < remote_log.end_offset:
            return partial(self._trim, remote_log, shared)
        is_frozen = log.config.remote_log_copy_disable and not partition.mirror
        if is_frozen and remote_log.segments and log.log_start_offset > remote_log.end_offset:
            # Without uploads, the local log has the total retention. So records after the remote ones have expired.
            return partial(requests.send, leadership, RemoteChange.MOVE_START, offset=log.log_start_offset)
        if self._lost is not None and has_gap(partition, remote_log, is_recovered=self._is_recovered()):
            return partial(self._take_back, self._lost, remote_log)
        expired = expired_remote_segments(log, remote_log, self._clock.expiry_ms(), self._clock.dated)
        if expired:
            return partial(requests.send, leadership, RemoteChange.START_DELETION, segments=expired)
        if (remote_log.end_offset or self._is_recovered()) and self._clock.monotonic_ms() >= self._next_search_ms:
            return self._take_inventory
        return self._choose_read(remote_log) or self._choose_upload(remote_log)

    def _deletable(self, remote_log: RemoteLog) -> tuple[RemoteSegment, ...]:
        """Inherited segments stay in the metadata, so that they can be deleted after a hand-over."""
        has_waited = self._clock.monotonic_ms() >= self._abandoned_ms
        due = (each for each in remote_log.deleting if has_waited or each.end_offset <= remote_log.log_start_offset)
        return tuple(islice(filter(self._ownership.may_delete, due), DELETED_AT_ONCE))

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
            is_deleted = False
            try:
                is_deleted = await self._uploader.probe(self.leadership)
            finally:
                if not is_deleted:
                    self._next_search_ms = min(self._next_search_ms, self._after(INVENTORY_AGAIN_CHECKS))
        await self._uploader.upload(self.leadership, remote_log, source)

    async def _end_upload(self, remote_log: RemoteLog) -> None:
        """Abandon an interrupted upload, unless it is complete and the disk no longer has its records.

        Metadata from a backup names an upload as running that has ended long ago."""
        partition, segment, change = self.leadership.partition, remote_log.copying[0], RemoteChange.ABANDON_COPIES
        first_offset = max(segment.base_offset, segment.start_offset, remote_log.log_start_offset)
        if is_tiered(partition) and partition.log.log_start_offset > first_offset:
            size_bytes = await self._store.head(object_key(partition.topic_id, partition.index, segment, LOG))
            if size_bytes == segment.size_bytes:
                change = RemoteChange.FINISH_COPY
        await self._requests.send(self.leadership, change, segments=[segment])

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
            self._next_read_ms = self._after(1)
            if isinstance(error, ObjectMissing) and self._is_readable(segment) and self._ownership.may_delete(segment):
                await self._uploader.upload_again(self.leadership, segment)
        else:
            failures.succeeded(partition, self._now_s())
            self._checked = segment

    async def _take_back(self, lost: LostSegments, remote_log: RemoteLog) -> None:
        partition = self.leadership.partition
        try:
            segments = await lost.find(remote_log, self._clock.now_ms())
        except ObjectStoreError as error:
            self._read_failures.failed(partition, error, self._now_s())
            raise
        for segment in segments:
            await self._requests.send(self.leadership, RemoteChange.TAKE_BACK, segment=segment)
        if segments:
            first, last = segments[0].start_offset, segments[-1].end_offset - 1
            logger.warning("%s: took the offsets %d to %d back from the object store", partition, first, last)
        self._lost = None

    async def _take_inventory(self) -> None:
        """Report unknown and missing objects, and delete this cluster's probes."""
        partition = self.leadership.partition
        self._next_search_ms = self._after(INVENTORY_AGAIN_CHECKS)
        keys = await list_partition(self._store, partition.topic_id, partition.index)
        if not self.leadership.is_current:
            return
        inventory = Inventory.of(keys, self._remote_log())
        unknown = inventory.unknown_keys
        if unknown and len(unknown) != self.unknown_count:
            names = ", ".join(unknown[:UNKNOWN_NAMED_MAX])
            logger.warning("%s leaves %d unknown objects in the store, such as %s", partition, len(unknown), names)
        self.unknown_count = len(unknown)
        self._missing = await self._confirm_missing(inventory.unlisted)
        if probes := probes_of(self._ownership.owner, keys):
            await self._store.delete(probes)
        if self._has_searched and not unknown and self._missing is None:
            self._next_search_ms = self._after(INVENTORY_INTERVAL_CHECKS)
        self._has_searched = True

    async def _confirm_missing(self, unlisted: Sequence[RemoteSegment]) -> RemoteSegment | None:
        """Returns the last of these segments if it lacks an object. The listings of some stores lag."""
        partition = self.leadership.partition
        for key in object_keys(partition.topic_id, partition.index, unlisted[-1]) if unlisted else ():
            if await self._store.head(key) is None:
                if unlisted[-1] != self._missing:
                    logger.error(
                        "%s: the object store lacks %d segments between the offsets %d and %d, such as %s",
                        partition,
                        len(unlisted),
                        unlisted[0].start_offset,
                        unlisted[-1].end_offset,
                        key,
                    )
                return unlisted[-1]
        return None

    def _now_s(self) -> float:
        return self._clock.monotonic_ms() / 1000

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
