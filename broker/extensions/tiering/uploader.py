"""Copies the closed segments of a partition to the object store, one after another.

A segment is copied when all of its records are committed and belong to no open transaction. Making its remote segment
has these steps:

1. The controller adds it to the metadata as started. Only then are objects written.
2. The objects are written. Their names have an id that no other attempt has.
3. The controller marks the remote segment as finished. Now readers use it.

If a step fails, the next attempt begins again with a new id. The metadata still names the objects of the failed one,
so that a leader deletes them. While the store refuses uploads, an attempt begins only after a tiny object has been
written, so that an outage costs neither reads of the disk nor metadata.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from random import Random

import msgspec

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import in_interruptible_worker, in_worker
from millstream.broker.event_loop.load_limit import LoadLimit
from millstream.broker.extensions.tiering.cloud_options import UPLOAD_PART_BYTES, UPLOAD_PARTS_MAX
from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.object_store import (
    INDEXES,
    LOG,
    ObjectStore,
    ObjectStoreError,
    SegmentIndexes,
    object_key,
    object_keys,
    one_part,
    probe_key,
)
from millstream.broker.extensions.tiering.remote_log_requests import Leadership, RemoteLogRequests
from millstream.broker.extensions.tiering.uploaded_producers import UploadedProducers
from millstream.broker.log import LogConfig, OpenSegment, SegmentSource, awaited, check_segment, closed_segments
from millstream.broker.metadata import (
    EMPTY_REMOTE_LOG,
    RemoteChange,
    RemoteLog,
    RemoteSegment,
    RemoteState,
    is_internal,
    writer_of,
)
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import Clock
from millstream.broker.platform.memory import UNLIMITED, MemoryShares
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Bytes of a segment file that are read at once.
PART_BYTES = 1024 * 1024
# The memory of a large upload: the parts on their way, and the next one.
UPLOAD_BYTES = (UPLOAD_PARTS_MAX + 1) * UPLOAD_PART_BYTES
# The longest pause between two probes of a store that refuses uploads, in periodic checks.
PAUSE_CHECKS_MAX = 16
INTERRUPTED_MAX = 1000


@dataclass(slots=True)
class UploadCounts:
    """What this broker has copied since it started, by topic."""

    bytes: Counter[str] = field(default_factory=Counter)
    attempts: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)


class UploadRate:
    """Limits the bytes per second of all uploads together."""

    def __init__(self, bytes_per_second: Callable[[], int], clock: Clock) -> None:
        self._bytes_per_second = bytes_per_second
        self._clock = clock
        self._free_at_ms = 0.0

    async def wait_for(self, size_bytes: int) -> None:
        """Return when `size_bytes` more may be sent."""
        now_ms = self._clock.monotonic_ms()
        begins_ms = max(self._free_at_ms, now_ms)
        self._free_at_ms = begins_ms + size_bytes * 1000 / self._bytes_per_second()
        if begins_ms > now_ms:
            await asyncio.sleep((begins_ms - now_ms) / 1000)  # only limits the rate; it waits for no event


class Uploader:
    def __init__(
        self,
        store: ObjectStore,
        requests: RemoteLogRequests,
        *,
        config: Callable[[], BrokerConfig],
        clock: Clock,
        rng: Random,
        owner: Callable[[], int],
        memory: MemoryShares = UNLIMITED,
    ) -> None:
        self._store = store
        self._requests = requests
        self._clock = clock
        self._rng = rng
        self._owner = owner
        # The failed attempts of this broker, each with its topic id and partition.
        self._interrupted: deque[tuple[tuple[bytes, int], RemoteSegment]] = deque(maxlen=INTERRUPTED_MAX)
        self._rate = UploadRate(lambda: config().remote_log_manager_copy_max_bytes_per_second, clock)
        self._memory = LoadLimit(lambda: memory.share(sys.maxsize))
        self.counts = UploadCounts()
        self.failures = Failures[Partition](PAUSE_CHECKS_MAX * config().remote_log_manager_task_interval_ms / 1000)

    def is_pausing(self, partition: Partition) -> bool:
        return self.failures.pausing(partition, self._now_s()) is not None

    async def probe(self, leadership: Leadership) -> None:
        """Write a tiny object. Raises ObjectStoreError, which counts as a failure of an upload."""
        partition = leadership.partition
        key = probe_key(partition.topic_id, partition.index, self._owner(), self._rng.randbytes(16))
        self.failures.began(partition, self._now_s())
        try:
            await self._store.put(key, one_part(b"probe"))
        except ObjectStoreError as error:
            self.counts.attempts[partition.topic] += 1
            self._failed(partition, error)
            raise

    def next_segment(self, leadership: Leadership, remote_log: RemoteLog) -> SegmentSource | None:
        """The segment to copy now. None if there is none."""
        partition = leadership.partition
        log = partition.log
        if not is_tiered(partition) or not log.is_open or log.active.base_offset <= remote_log.end_offset:
            return None
        for source in closed_segments(
            log, max(remote_log.end_offset, log.log_start_offset), partition.last_stable_offset
        ):
            return source if not source.segment.damage and is_due(source, log.config, self._clock.now_ms()) else None
        return None

    async def upload(
        self, leadership: Leadership, remote_log: RemoteLog, source: SegmentSource, producers: UploadedProducers
    ) -> None:
        """Check a closed segment, and upload it as a remote segment unless it is damaged.

        Raises KafkaError, ObjectStoreError or StorageError."""
        try:
            opened = await _open_if_intact(source, remote_log.segments[-1] if remote_log.segments else None, producers)
        except ObjectStoreError as error:
            self._failed(leadership.partition, error)
            raise
        if opened is not None:
            with closing(opened):
                await self._upload(leadership, remote_log, source, opened, producers)

    async def _upload(
        self,
        leadership: Leadership,
        remote_log: RemoteLog,
        source: SegmentSource,
        opened: OpenSegment,
        producers: UploadedProducers,
    ) -> None:
        start_offset = max(remote_log.end_offset, source.base_offset, leadership.partition.log.log_start_offset)
        if remote_log.segments and start_offset > remote_log.end_offset:
            logger.error(
                "%s: the offsets %d to %d are neither on this disk nor known in the object store; consumers skip them",
                leadership.partition,
                remote_log.end_offset,
                start_offset - 1,
            )
            start_offset = remote_log.end_offset
        segment = RemoteSegment(
            segment_id=self._rng.randbytes(16),
            writer=writer_of(self._owner(), leadership.leader_epoch),
            base_offset=source.base_offset,
            start_offset=start_offset,
            end_offset=source.end_offset,
            size_bytes=source.size_bytes,
            max_timestamp=source.segment.max_timestamp,
            copied_ms=self._clock.now_ms(),
            epochs=tuple(source.leader_epochs(start_offset)),
        )
        topic = leadership.partition.topic
        self.counts.attempts[topic] += 1
        oldest, has_begun = source.log.segments[0], False
        try:
            await self._requests.send(leadership, RemoteChange.START_COPY, segment=segment)
            has_begun = True
            async with self._memory.taking(min(UPLOAD_BYTES, segment.size_bytes + PART_BYTES)):
                producers.remember(segment, await self._put_objects(leadership, segment, opened))
            self.failures.succeeded(leadership.partition, self._now_s())
            await self._requests.send(leadership, RemoteChange.FINISH_COPY, segments=[segment])
        except Exception as error:
            if has_begun:
                self._interrupted.append(((leadership.partition.topic_id, leadership.partition.index), segment))
            if isinstance(error, StorageError) and not source.log.segments.has(oldest):
                return  # retention has deleted files meanwhile; the next attempt reads only those that are left
            self._failed(leadership.partition, error)
            raise
        logger.info(
            "%s: copied the offsets %d to %d to the object store (%d bytes)",
            leadership.partition,
            segment.start_offset,
            segment.end_offset - 1,
            segment.size_bytes,
        )

    async def upload_again(self, leadership: Leadership, segment: RemoteSegment, producers: UploadedProducers) -> None:
        """Write the lost objects of a remote segment, if this disk has the same file. Raises like `upload`."""
        partition = leadership.partition
        log_key, indexes_key = (object_key(partition.topic_id, partition.index, segment, end) for end in (LOG, INDEXES))
        lost = [key for key in (indexes_key, log_key) if await self._store.head(key) is None]
        source = await awaited(partition.log.without_blocking(partial(_same_file, leadership, segment)))
        previous = partition.whole.remote.find(segment.start_offset - 1)
        if not lost or source is None or (opened := await _open_if_intact(source, previous, producers)) is None:
            return
        try:
            async with self._memory.taking(min(UPLOAD_BYTES, segment.size_bytes + PART_BYTES)):
                for key in lost:
                    if key == log_key:
                        await self._store.put(key, self._read(partition.topic, opened))
                    else:
                        await self._put_indexes(key, opened)
                    logger.warning("%s: uploaded the lost object %s again", partition, key)
        finally:
            opened.close()

    async def delete_late_writes(self, remote_logs: Mapping[tuple[bytes, int], RemoteLog]) -> None:
        """Delete the objects of this broker's attempts that the cluster has given up. Raises ObjectStoreError.

        A paused broker can write them after the next leader has deleted and forgotten the attempt."""
        for attempt in list(self._interrupted):
            key, segment = attempt
            state = remote_logs.get(key, EMPTY_REMOTE_LOG).state_of(segment.segment_id)
            if state is None:
                await self._store.delete(object_keys(*key, segment))
            if state in (None, RemoteState.COPIED) and attempt in self._interrupted:
                self._interrupted.remove(attempt)

    def _failed(self, partition: Partition, error: Exception) -> None:
        self.counts.errors[partition.topic] += 1
        if isinstance(error, ObjectStoreError):
            self.failures.failed(partition, error, self._now_s())

    def _now_s(self) -> float:
        return self._clock.monotonic_ms() / 1000

    async def _put_objects(self, leadership: Leadership, segment: RemoteSegment, opened: OpenSegment) -> bytes:
        """Returns the producer snapshot that was written."""
        topic, topic_id = leadership.partition.topic, leadership.partition.topic_id
        partition = leadership.partition.index
        snapshot = await self._put_indexes(object_key(topic_id, partition, segment, INDEXES), opened)
        if not leadership.is_current:
            # The next leader may have forgotten this attempt. With both objects, it would look like a clone's upload.
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        await self._store.put(object_key(topic_id, partition, segment, LOG), self._read(topic, opened))
        return snapshot

    async def _put_indexes(self, key: str, opened: OpenSegment) -> bytes:
        indexes = SegmentIndexes(*await in_interruptible_worker(opened.read_indexes), opened.leader_epochs)
        await self._store.put(key, one_part(msgspec.msgpack.encode(indexes)))
        return indexes.producer_snapshot

    async def _read(self, topic: str, opened: OpenSegment) -> AsyncIterator[bytes]:
        for position in range(0, opened.size_bytes, PART_BYTES):
            length = min(PART_BYTES, opened.size_bytes - position)
            await self._rate.wait_for(length)
            yield await in_worker(opened.read, length, position)
            self.counts.bytes[topic] += length


def is_tiered(partition: Partition) -> bool:
    """Whether the partition's segments are uploaded to object storage.

    Internal topics are never uploaded, because coordinators load them from the local disk."""
    return partition.log.config.is_tiered and not is_internal(partition.topic)


def _same_file(leadership: Leadership, segment: RemoteSegment) -> SegmentSource | None:
    """The local segment with the bytes of a remote one. Another replica may have rolled at other offsets."""
    log, wanted = leadership.partition.log, (segment.base_offset, segment.end_offset, segment.size_bytes)
    if leadership.is_current and log.is_open:
        for source in closed_segments(log, max(segment.base_offset, log.log_start_offset), segment.end_offset):
            return source if (source.base_offset, source.end_offset, source.size_bytes) == wanted else None
    return None


async def _open_if_intact(
    source: SegmentSource, previous: RemoteSegment | None, producers: UploadedProducers
) -> OpenSegment | None:
    """Returns None if the segment is damaged, or was truncated or deleted meanwhile. Raises like `upload`."""
    truncations = source.log.segments.truncations
    earlier = await producers.before(source, previous)
    if source.log.segments.truncations != truncations:
        return None
    # Never upload damage: all replicas delete their files after the upload, so nothing could repair it.
    if not await check_segment(source.log, source.segment) or source.segment.damage:
        return None
    return source.open(earlier)


def is_due(source: SegmentSource, config: LogConfig, now_ms: int) -> bool:
    """Whether a segment is old enough to upload, or is followed by enough newer bytes.

    The thresholds are `remote.copy.lag.ms` and `remote.copy.lag.bytes`. If one is -1, the topic's local retention time
    or size is used in its place."""
    lag_ms, lag_bytes = config.remote_copy_lag_ms, config.remote_copy_lag_bytes
    if lag_ms == -1:
        lag_ms = config.effective_local_retention_ms
    if lag_bytes == -1:
        lag_bytes = config.effective_local_retention_bytes
    is_old = lag_ms == 0 or 0 < lag_ms <= now_ms - source.segment.age_timestamp
    return is_old or 0 <= lag_bytes <= source.following_bytes
