"""Reads the records that a partition has only in object storage.

The metadata image tells every node which segments were copied, so any replica can read them. Errors of the store reach
the client as KAFKA_STORAGE_ERROR, which clients retry.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import in_worker
from millstream.broker.extensions.tiering.object_store import (
    ObjectMissing,
    ObjectStore,
    ObjectStoreError,
    partition_of_key,
)
from millstream.broker.extensions.tiering.segment_objects import (
    CHUNK_BYTES,
    SegmentObjectReader,
    SegmentObjects,
    check_objects,
)
from millstream.broker.log import (
    AbortedTransaction,
    EarlierRecords,
    LeaderEpochs,
    ProducerStates,
    TimestampOffset,
    awaited,
    replay_batches,
)
from millstream.broker.metadata import RemoteLog, RemoteSegment
from millstream.broker.partition import IsolationLevel, Partition, RemoteBatches, WholeLog
from millstream.broker.platform.memory import UNLIMITED, MemoryShares
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import iterate_batches, read_records
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)

DECOMPRESSED_BYTES_MAX = 256 * 1024 * 1024
CACHE_BYTES_MAX = 64 * 1024 * 1024
# How much a search for a timestamp reads at once.
SEARCH_BYTES = 64 * 1024


class RemoteReader:
    """Reads the remote logs of partitions. All methods raise KafkaError."""

    def __init__(
        self,
        store: ObjectStore,
        *,
        config: Callable[[], BrokerConfig],
        remote_log_of: Callable[[Partition], RemoteLog],
        memory: MemoryShares = UNLIMITED,
        chunk_bytes: int = CHUNK_BYTES,
    ) -> None:
        """`remote_log_of` returns a partition's remote segments from the metadata. `chunk_bytes` is the read size."""
        self._store = store
        self._log_of = remote_log_of
        self._objects = SegmentObjectReader(
            store,
            at_once_max=lambda: config().remote_log_reader_threads,
            index_bytes_max=lambda: memory.share(config().remote_log_index_file_cache_total_size_bytes, 1 / 4),
            cache_bytes=memory.share(CACHE_BYTES_MAX, 3 / 4),
            chunk_bytes=chunk_bytes,
        )
        # The message about the last damaged or missing remote segment, kept so that it is logged only once.
        self._problem = ""

    async def close(self) -> None:
        await self._objects.close()

    def unreadable(self) -> set[tuple[bytes, int]]:
        """The topic ids and partitions whose reads keep failing."""
        return set(map(partition_of_key, self._objects.unreadable()))

    @property
    def failure_cause(self) -> str:
        return self._objects.failure_cause

    def covers(self, partition: Partition, offset: int) -> bool:
        """Whether the record at `offset` must be read from object storage: this disk does not have it any more."""
        return offset < partition.log.log_start_offset and self._log_of(partition).find(offset) is not None

    def end_offset(self, partition: Partition) -> int:
        """The end of the partition's remote log: everything below it was uploaded. 0 if nothing was."""
        return self._log_of(partition).end_offset

    def leader_epochs(self, partition: Partition) -> LeaderEpochs:
        """The leader epochs of the whole partition. The log on this disk has only those of its own records."""
        return WholeLog(partition.log, self._log_of(partition)).leader_epochs

    async def check(self, partition: Partition, segment: RemoteSegment) -> None:
        """Raises KafkaError unless consumers can read a remote segment."""
        with self._errors_for_clients(partition, segment.end_offset - 1):
            await check_objects(self._store, self._segment_objects(partition, segment))

    # --- records -------------------------------------------------------------------------------------------------

    async def read(
        self, partition: Partition, offset: int, *, max_bytes: int, isolation: IsolationLevel, at_least_one_batch: bool
    ) -> RemoteBatches:
        """Read whole batches of one segment, starting with the one that contains `offset`.

        Offsets may have gaps. If the remote segments have no batch at or after `offset`, the local log is read instead.
        """
        end_offset = partition.end_offset(isolation)
        with self._errors_for_clients(partition, offset):
            log = self._log_of(partition)
            segment = log.find(offset)
            while segment is not None:
                remote = self._segment_objects(partition, segment)
                following = log.find(segment.end_offset)
                records, next_offset = await self._objects.read(
                    remote,
                    offset,
                    max_bytes,
                    min(end_offset, segment.end_offset),
                    at_least_one_batch=at_least_one_batch,
                    following=None if following is None else self._segment_objects(partition, following),
                )
                if records or next_offset == offset:
                    read = RemoteBatches(records, next_offset)
                    if records and isolation is IsolationLevel.READ_COMMITTED:
                        read.aborted = await self._aborted_transactions(partition, log, offset, next_offset)
                    return read
                # The segment has no batch from `offset` on, so continue after it. Read the metadata again, because the
                # next records may have moved from the disk to the object store during the await.
                offset, log = next_offset, self._log_of(partition)
                segment = log.find(offset)
        read_here = partial(self._read_locally, partition, offset, max_bytes, isolation, at_least_one_batch)
        return await awaited(partition.log.without_blocking(read_here)) or await self.read(
            partition, offset, max_bytes=max_bytes, isolation=isolation, at_least_one_batch=at_least_one_batch
        )

    async def batch_at(self, partition: Partition, offset: int) -> bytes | memoryview:
        """See `RemoteRecords`."""
        segment = self._log_of(partition).find(offset)
        return b"" if segment is None else await self.unlisted_batch(partition, segment, offset)

    def _read_locally(
        self, partition: Partition, offset: int, max_bytes: int, isolation: IsolationLevel, at_least_one_batch: bool
    ) -> RemoteBatches | None:
        """Returns None if the records have moved to the object store during a wait for the disk."""
        if self.covers(partition, offset):
            return None
        end_offset = partition.end_offset(isolation)
        local = partition.log.read(
            offset, max_bytes=max_bytes, max_offset=end_offset, at_least_one_batch=at_least_one_batch
        )
        read = RemoteBatches(local.records, local.end_offset)
        if local.records and isolation is IsolationLevel.READ_COMMITTED:
            read.aborted = partition.log.aborted_transactions(offset, local.end_offset)
        return read

    async def _aborted_transactions(
        self, partition: Partition, log: RemoteLog, start_offset: int, end_offset: int
    ) -> list[AbortedTransaction]:
        """Returns the aborted transactions with records in [start_offset, end_offset), sorted by first offset.

        An aborted transaction is listed in the transaction index of the segment that has its abort marker. So segments
        after `end_offset` may have to be searched, too."""
        found: list[AbortedTransaction] = []
        while segment := log.find(start_offset) or self._log_of(partition).find(start_offset):
            transactions = await self._objects.transactions(self._segment_objects(partition, segment))
            first = max(start_offset, segment.start_offset)
            found += [
                entry
                for entry in transactions.aborted
                if first <= entry.last_offset < segment.end_offset and entry.first_offset < end_offset
            ]
            following = log.find(segment.end_offset)
            next_leader_epoch = partition.leader_epoch if following is None else following.leader_epoch
            # `open_since` is the first offset of the oldest transaction that was open at the end of this segment. The
            # search can stop if no open transaction began before `end_offset`. But trust it only if the next segment
            # has the same leader epoch: after an unclean election, this segment may have been cut before a marker that
            # its index lists.
            is_complete = next_leader_epoch == segment.leader_epoch
            if is_complete and (transactions.open_since is None or transactions.open_since >= end_offset):
                break
            start_offset = segment.end_offset
        else:
            search = partial(partition.log.aborted_transactions, start_offset, end_offset)
            local = await awaited(partition.log.without_blocking(search))
            if start_offset >= partition.log.log_start_offset:
                found += local
            elif self.covers(partition, start_offset):  # the segment has moved to the object store during the await
                found += await self._aborted_transactions(partition, self._log_of(partition), start_offset, end_offset)
            else:
                raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, f"offset {start_offset} has just expired")
        return sorted(found, key=lambda entry: entry.first_offset)

    # --- timestamps ----------------------------------------------------------------------------------------------

    async def offset_for_timestamp(self, partition: Partition, timestamp: int) -> TimestampOffset | None:
        """Returns the first remote record whose timestamp is at least `timestamp`."""
        log = self._log_of(partition)
        with self._errors_for_clients(partition, log.start_offset or 0):
            for segment in log.readable:
                if segment.max_timestamp >= timestamp:
                    start_offset = max(segment.start_offset, log.log_start_offset)
                    found = await self._first_at_or_after(
                        self._segment_objects(partition, segment), timestamp, start_offset
                    )
                    if found is not None:
                        return found
        return None

    async def offset_of_max_timestamp(self, partition: Partition) -> TimestampOffset | None:
        """Returns the first remote record with the largest timestamp."""
        for newest in sorted({segment.max_timestamp for segment in self._log_of(partition).readable}, reverse=True):
            # An unclean election may have cut off the record that had a segment's `max_timestamp`. If no record is
            # found, try the next lower `max_timestamp`.
            found = None if newest < 0 else await self.offset_for_timestamp(partition, newest)
            if found is not None:
                return found
        return None

    async def _first_at_or_after(
        self, remote: SegmentObjects, timestamp: int, start_offset: int
    ) -> TimestampOffset | None:
        older_until = (await self._objects.indexes(remote)).offset_before(timestamp)
        offset, end_offset = max(older_until, start_offset), remote.segment.end_offset
        while offset < end_offset:
            data, offset = await self._objects.read(remote, offset, SEARCH_BYTES, end_offset, at_least_one_batch=True)
            if not data:
                break
            for position, header in iterate_batches(data):
                if header.max_timestamp >= timestamp and header.record_count:
                    for record in read_records(data, position, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX):
                        if record.timestamp >= timestamp and record.offset >= start_offset:
                            return TimestampOffset(record.offset, record.timestamp, header.partition_leader_epoch)
        return None

    # --- replicas ------------------------------------------------------------------------------------------------

    async def earlier_records(self, partition: Partition, offset: int) -> EarlierRecords | None:
        """The leader epochs and producer state that a new replica needs if its log starts at `offset`.

        `offset` is the start of the leader's local log. The result is the state at the end of the remote segment that
        has `offset - 1`. That segment may end after `offset`. Returns None if the records before `offset` have expired.
        """
        log = self._log_of(partition)
        if log.end_offset < offset:
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, "the metadata of this node does not have the last copies")
        segment = log.find(offset - 1)
        if segment is None:
            return None
        with self._errors_for_clients(partition, offset - 1):
            return await RemoteHistory(log, self._objects, partial(self._segment_objects, partition)).up_to(segment)

    async def state_after(self, partition: Partition, segment: RemoteSegment) -> EarlierRecords:
        """Like `earlier_records`, for the end of a whole segment that the metadata does not list yet."""
        with self._errors_for_clients(partition, segment.end_offset - 1):
            history = RemoteHistory(RemoteLog(), self._objects, partial(self._segment_objects, partition))
            return await history.up_to(segment)

    async def unlisted_batch(self, partition: Partition, segment: RemoteSegment, offset: int) -> bytes:
        """The batch with this offset, from a segment that the metadata need not list yet."""
        with self._errors_for_clients(partition, offset):
            remote = self._segment_objects(partition, segment)
            records, _ = await self._objects.read(remote, offset, 1, segment.end_offset, at_least_one_batch=True)
            return bytes(records)

    # --- errors --------------------------------------------------------------------------------------------------

    def _segment_objects(self, partition: Partition, segment: RemoteSegment) -> SegmentObjects:
        return SegmentObjects.of(partition.topic_id, partition.index, segment)

    @contextmanager
    def _errors_for_clients(self, partition: Partition, offset: int) -> Iterator[None]:
        try:
            yield
        except (ObjectStoreError, CorruptionError) as error:
            if isinstance(error, ObjectMissing) and self._log_of(partition).find(offset) is None:
                raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, f"offset {offset} has just expired") from error
            problem = f"{partition}: the copy of offset {offset} in the object store cannot be read: {error}"
            is_damaged = isinstance(error, (ObjectMissing, CorruptionError))
            if is_damaged and problem != self._problem:  # log only damage here: `SegmentObjectReader` logs outages
                self._problem = problem
                logger.error("%s", problem)
            code = ErrorCode.CORRUPT_MESSAGE if isinstance(error, CorruptionError) else ErrorCode.KAFKA_STORAGE_ERROR
            raise KafkaError(code, problem) from error


# A replica whose local log starts after the remote records needs their leader epochs and producer state.
#
# Each remote segment stores both, as of its end. After an unclean election, the controller may shorten a segment in the
# metadata, but its objects stay as they are. Its producer snapshot then still describes the old end: a replica would
# take new batches for duplicates, and miss open transactions. So the producer state of a shortened segment is rebuilt
# from its remaining records.


class RemoteHistory:
    """Restores leader epochs and producers from the remote segments of one partition."""

    def __init__(
        self, log: RemoteLog, objects: SegmentObjectReader, objects_of: Callable[[RemoteSegment], SegmentObjects]
    ) -> None:
        self._log = log
        self._objects = objects
        self._objects_of = objects_of

    async def up_to(self, segment: RemoteSegment) -> EarlierRecords:
        """Returns the leader epochs and the producer state at the end of `segment`.

        Raises ObjectStoreError and CorruptionError."""
        remote = self._objects_of(segment)
        indexes = await self._objects.read_indexes(remote)
        epochs = LeaderEpochs.decode(indexes.leader_epochs, remote.indexes_path)
        epochs.truncate_from_end(segment.end_offset)
        if await self._objects.position_of(remote, segment.end_offset) < segment.size_bytes:
            producers = await self._replay(remote)
        elif indexes.producer_snapshot:
            producers = await in_worker(ProducerStates.decode, indexes.producer_snapshot, remote.indexes_path)
        else:
            producers = ProducerStates()
        return EarlierRecords(segment.end_offset, epochs, producers)

    async def _replay(self, remote: SegmentObjects) -> ProducerStates:
        segment = remote.segment
        previous = self._log.find(segment.start_offset - 1)
        if previous is None:
            # The records before this segment have expired, and their producers are forgotten.
            producers, offset = ProducerStates(), segment.base_offset
        else:
            producers, offset = (await self.up_to(previous)).producers, segment.start_offset
        while offset < segment.end_offset:
            records, offset = await self._objects.read(
                remote, offset, CHUNK_BYTES, segment.end_offset, at_least_one_batch=True
            )
            if not records:
                break
            await in_worker(replay_batches, producers, records)
        return producers
