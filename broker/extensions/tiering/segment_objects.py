"""Reads batches of one remote segment from object storage.

`read_ahead.py` decides how much is downloaded, and `range_cache.py` keeps it for all readers of the same records.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from struct import Struct
from typing import TypeVar

from msgspec.structs import replace

from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.load_limit import LoadLimit
from millstream.broker.extensions.tiering.failures import Failure, Failures
from millstream.broker.extensions.tiering.loading_cache import LoadingCache
from millstream.broker.extensions.tiering.object_store import (
    INDEXES,
    LOG,
    ObjectMissing,
    ObjectStore,
    ObjectStoreError,
    SegmentIndexes,
    decode_indexes,
    get_complete_range,
    get_object,
    object_key,
)
from millstream.broker.extensions.tiering.range_cache import RangeCache
from millstream.broker.extensions.tiering.read_ahead import Cursor, ReadAhead
from millstream.broker.log import (
    OFFSET_ENTRY,
    TIME_ENTRY,
    AbortedTransaction,
    KnownProducers,
    LeaderEpochs,
    ProducerStates,
    decode_aborted,
    whole_batches,
)
from millstream.broker.metadata import RemoteSegment
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import (
    LOG_OVERHEAD,
    RECORD_BATCH_HEADER_SIZE,
    BatchHeader,
    iterate_checked_batches,
    peek_batch_header,
)
from millstream.wal import CorruptionError

T = TypeVar("T")

logger = logging.getLogger(__name__)

# Longer ranges are downloaded with several requests at once.
CHUNK_BYTES = 1024 * 1024
# How many bytes are scanned at once to find a batch. This usually covers the distance between two index entries.
SCAN_BYTES = 8 * 1024
# How many file positions of recent reads are kept, so that a repeated read needs no index.
POSITIONS_KEPT = 10_000
# The longest pause between two requests for objects that have failed.
PAUSE_S_MAX = 10.0
# A failure is forgotten when no client has asked for its segment for this long.
UNWANTED_S = 30.0


@dataclass(frozen=True, slots=True)
class SegmentObjects:
    """A remote segment, and the keys of its log file and its indexes in the object store.

    It implements `BatchFile`, so code that reads batches can use it like a local segment."""

    segment: RemoteSegment
    log_path: str
    indexes_path: str

    @classmethod
    def of(cls, topic_id: bytes, partition: int, segment: RemoteSegment) -> SegmentObjects:
        return cls(
            segment,
            object_key(topic_id, partition, segment, LOG),
            object_key(topic_id, partition, segment, INDEXES),
        )

    @property
    def base_offset(self) -> int:
        return self.segment.base_offset


class SegmentObjectReader:
    """Reads and caches the objects of remote segments.

    All methods raise ObjectStoreError, and CorruptionError if an object is damaged."""

    def __init__(
        self,
        store: ObjectStore,
        *,
        at_once_max: Callable[[], int],
        index_bytes_max: Callable[[], int],
        cache_bytes: int,
        chunk_bytes: int,
    ) -> None:
        self._store = store
        self._limit = LoadLimit(at_once_max)
        # Whether the last request failed, so that an outage is logged once.
        self._is_down = False
        # By the path of the segment's log file.
        self._failures = Failures[str](PAUSE_S_MAX)
        # By that path and the offset of a read. A successful download does not show that damage has ended.
        self._damage = Failures[tuple[str, int]](PAUSE_S_MAX)
        self._indexes = LoadingCache(self._load_indexes, size_of=_size_of, bytes_max=lambda: index_bytes_max() // 2)
        # Every fetch with read_committed needs these. They are small, so the large indexes must not displace them.
        self._transactions = LoadingCache(
            self._load_transactions, size_of=_size_of, bytes_max=lambda: index_bytes_max() // 2
        )
        self._ranges = RangeCache(self._download, bytes_max=cache_bytes, chunk_bytes=chunk_bytes)
        self._ahead = ReadAhead(self._ranges)
        # By log path and offset: the position of a batch at or shortly before that offset.
        self._positions: OrderedDict[tuple[str, int], int] = OrderedDict()

    async def close(self) -> None:
        await self._transactions.close()
        await self._indexes.close()
        await self._ranges.close()

    def unreadable(self) -> list[str]:
        """The log paths of the segments that clients ask for in vain."""
        self._failures.keep_only(_is_wanted)
        self._damage.keep_only(_is_wanted)
        return sorted({*self._failures.lasting(), *[path for path, _ in self._damage.lasting()]})

    @property
    def failure_cause(self) -> str:
        return self._failures.cause or self._damage.cause

    async def indexes(self, remote: SegmentObjects) -> RemoteIndexes:
        return await self._indexes.get(remote)

    async def transactions(self, remote: SegmentObjects) -> RemoteTransactions:
        return await self._transactions.get(remote)

    async def read_indexes(self, remote: SegmentObjects) -> SegmentIndexes:
        """Read all indexes of a segment from the store, bypassing the cache.

        The cached `RemoteIndexes` lack the leader epochs and the producer snapshot."""

        return await self._request(remote.log_path, lambda: _download_indexes(self._store, remote))

    async def read(
        self,
        remote: SegmentObjects,
        offset: int,
        max_bytes: int,
        end_offset: int,
        *,
        at_least_one_batch: bool,
        following: SegmentObjects | None = None,
    ) -> tuple[bytes | memoryview, int]:
        """Returns whole batches from the one that contains `offset`, up to `end_offset`, and the next offset.

        If there is no batch at or after `offset`, the next offset is the end of the segment. The read-ahead continues
        in the segment `following`."""
        path, segment = remote.log_path, remote.segment
        self._failures.wanted(path, _now_s())
        with self._noting_damage(path, offset):
            cursor = self._ahead.take(path, offset, _now_s())
            cursor = cursor or Cursor(path, segment.size_bytes, offset, await self.position_of(remote, offset))
            if cursor.position >= segment.size_bytes:
                return b"", segment.end_offset
            self._remember(remote, offset, cursor.position)
            try:
                records = await self._next_batches(remote, cursor, max_bytes, end_offset, at_least_one_batch)
            except CorruptionError:
                self._ahead.drop(cursor)
                raise
            except BaseException:
                self._ahead.put_back(cursor, _now_s(), _read_length(cursor, max_bytes))
                raise
        if following is not None and cursor.offset == following.base_offset:
            cursor.path, cursor.size_bytes = following.log_path, following.segment.size_bytes
            cursor.position = cursor.batch_bytes = 0
        if cursor.position < cursor.size_bytes:
            self._ahead.prefetch(cursor, _read_length(cursor, max_bytes))
            self._ahead.put_back(cursor, _now_s())
        else:
            self._ahead.drop(cursor)
        return records, cursor.offset

    @contextmanager
    def _noting_damage(self, path: str, offset: int) -> Iterator[None]:
        """Damaged bytes leave the cache after each pause, because the object may have been restored."""
        key = path, offset
        try:
            yield
        except CorruptionError as error:
            if not self._damage.pausing(key, _now_s()):
                self._damage.keep_only(_is_wanted)
                self._damage.began(key, _now_s())
                self._ranges.discard(path)
            self._damage.failed(key, error, _now_s())
            raise
        self._damage.succeeded(key, _now_s())

    async def _next_batches(
        self, remote: SegmentObjects, cursor: Cursor, max_bytes: int, end_offset: int, at_least_one_batch: bool
    ) -> bytes | memoryview:
        """Read batches, and advance the cursor. Each download includes the header of the next batch."""
        if not cursor.batch_bytes:
            length = self._ahead.length_to_read(cursor, max_bytes)
            data = await self._ahead.read(cursor, length + RECORD_BATCH_HEADER_SIZE)
            cursor.found_batch(next(_headers(data, remote, cursor.position))[1].size_bytes)
        else:
            data = memoryview(b"")
        if cursor.batch_bytes > max_bytes and not at_least_one_batch:
            return b""
        if len(data) < max(cursor.batch_bytes, cursor.after(max_bytes) - cursor.position):
            length = max(cursor.batch_bytes, self._ahead.length_to_read(cursor, max_bytes))
            data = await self._ahead.read(cursor, length + RECORD_BATCH_HEADER_SIZE)
        length = min(len(data), max(cursor.batch_bytes, max_bytes))
        size, next_offset = whole_batches(data, end_offset, remote, cursor.position, length)
        if size and (intact := _intact_bytes(data[:size])) < size:
            if not intact:
                raise CorruptionError(f"{remote.log_path} is damaged at byte {cursor.position}: a wrong checksum")
            size, next_offset = whole_batches(data, end_offset, remote, cursor.position, intact)
        if size:
            cursor.advance(next_offset, size)
            with suppress(CorruptionError):  # the header is incomplete, or the next read reports its damage
                cursor.found_batch(next(_headers(data[size:], remote, cursor.position))[1].size_bytes)
        return bytes(data[:size])  # a view would keep its whole chunk in memory

    async def position_of(self, remote: SegmentObjects, offset: int) -> int:
        """Returns the position of the first batch that ends at or after `offset`, or the size of the file."""
        if offset <= remote.base_offset:
            return 0  # a consumer that comes from the segment before needs no index
        path, size_bytes = remote.log_path, remote.segment.size_bytes
        position, length = self._positions.get((path, offset)), RECORD_BATCH_HEADER_SIZE
        if position is None:
            position, length = (await self.indexes(remote)).position_before(offset), SCAN_BYTES
        while position < size_bytes:
            self._remember(remote, offset, position)
            window = await self._ranges.read(path, position, min(position + length, size_bytes))
            for at, header in _headers(window, remote, position):
                if header.last_offset >= offset:
                    return position + at
                end = at + header.size_bytes
            # The scan takes long with a large index.interval.bytes, so its windows grow.
            position, length = position + end, min(max(SCAN_BYTES, 2 * length), CHUNK_BYTES)
        return position

    def _remember(self, remote: SegmentObjects, offset: int, position: int) -> None:
        self._positions[remote.log_path, offset] = position
        if len(self._positions) > POSITIONS_KEPT:
            self._positions.popitem(last=False)

    async def _download(self, path: str, start: int, end: int) -> bytes:
        return await self._request(path, lambda: get_complete_range(self._store, path, start, end))

    async def _load_indexes(self, remote: SegmentObjects) -> RemoteIndexes:
        # Decode on a worker thread: the indexes include a producer snapshot, which can be large.
        return await in_worker(RemoteIndexes, remote.base_offset, await self.read_indexes(remote), remote.indexes_path)

    async def _load_transactions(self, remote: SegmentObjects) -> RemoteTransactions:
        return (await self.indexes(remote)).transactions

    async def _request(self, log_path: str, request: Callable[[], Awaitable[T]]) -> T:
        async with self._limit:
            self._failures.wanted(log_path, _now_s())
            if failure := self._failures.pausing(log_path, _now_s()):
                raise failure.kind(failure.message)
            self._failures.began(log_path, _now_s())
            try:
                result = await request()
            except (ObjectStoreError, CorruptionError) as error:
                self._failures.failed(log_path, error, _now_s())
                if not self._is_down and not isinstance(error, (ObjectMissing, CorruptionError)):
                    self._is_down = True
                    logger.error("the object store does not respond, so clients wait for old records: %s", error)
                raise
        self._failures.succeeded(log_path, _now_s())
        if self._is_down:
            self._is_down = False
            logger.warning("the object store responds again")
        return result


def _intact_bytes(batches: memoryview) -> int:
    """The size of the batches before the first one with a wrong checksum."""
    size = 0
    with suppress(KafkaError):
        for position, fields in iterate_checked_batches(batches):
            size = position + LOG_OVERHEAD + fields[1]
    return size


async def check_objects(store: ObjectStore, remote: SegmentObjects) -> None:
    """Make the requests of a consumer that seeks to the end of a segment. Raises ObjectStoreError, CorruptionError."""
    path, segment = remote.log_path, remote.segment
    stored = await _download_indexes(store, remote)
    indexes = await in_worker(RemoteIndexes, remote.base_offset, stored, remote.indexes_path)
    position = indexes.position_before(segment.end_offset - 1)
    base_offset = (await _download_headers(store, remote, position))[0].base_offset
    # A store that ignores the start of a range returns the first batch.
    if (position and base_offset == segment.base_offset) or base_offset < segment.base_offset:
        raise CorruptionError(f"{path} has offset {base_offset} at byte {position}, unlike its index")
    if position + SCAN_BYTES < segment.size_bytes:
        await get_complete_range(store, path, segment.size_bytes - 1, segment.size_bytes)


async def describe_objects(store: ObjectStore, named: SegmentObjects) -> RemoteSegment:
    """Complete a segment of which only the name is known. Raises ObjectStoreError and CorruptionError."""
    if not (size_bytes := await store.head(named.log_path)):
        raise ObjectMissing(f"{named.log_path} is missing or empty")
    remote = SegmentObjects(replace(named.segment, size_bytes=size_bytes), named.log_path, named.indexes_path)
    stored = await _download_indexes(store, remote)
    max_timestamp, _ = _floor(stored.time_index, TIME_ENTRY, sys.maxsize) or (-1, 0)
    end_offset = remote.base_offset
    async for header in _last_headers(store, remote, stored):
        end_offset, max_timestamp = header.next_offset, max(max_timestamp, header.max_timestamp)
    epochs = tuple(LeaderEpochs.decode(stored.leader_epochs, remote.indexes_path).entries_from(remote.base_offset))
    return replace(remote.segment, end_offset=end_offset, max_timestamp=max_timestamp, epochs=epochs)


async def download_producers(store: ObjectStore, remote: SegmentObjects) -> KnownProducers | None:
    """Returns the producer state at the end of a segment. Raises ObjectStoreError and CorruptionError.

    Returns None if the metadata has shortened the segment, whose snapshot is then of a later offset."""
    # A bucket refuses a range beyond the end of an object. That would look like an outage, for which uploads wait.
    size_bytes = await store.head(remote.log_path)
    if size_bytes is not None and size_bytes < remote.segment.size_bytes:
        raise CorruptionError(f"{remote.log_path} is damaged: it has only {size_bytes} bytes")
    stored, end_offset = await _download_indexes(store, remote), remote.base_offset
    async for header in _last_headers(store, remote, stored):
        end_offset = header.next_offset
    if end_offset != remote.segment.end_offset:
        return None
    producers = KnownProducers(end_offset, stored.producer_snapshot)
    await in_worker(producers.decode)  # only finds damage
    return producers


async def _last_headers(
    store: ObjectStore, remote: SegmentObjects, stored: SegmentIndexes
) -> AsyncIterator[BatchHeader]:
    """Yields the headers from the last entry of the offset index on. A large index interval leaves many."""
    _, position = _floor(stored.offset_index, OFFSET_ENTRY, sys.maxsize) or (0, 0)
    length = SCAN_BYTES
    while position < remote.segment.size_bytes:
        for header in await _download_headers(store, remote, position, length):
            yield header
            position += header.size_bytes
        length = min(2 * length, CHUNK_BYTES)


async def _download_indexes(store: ObjectStore, remote: SegmentObjects) -> SegmentIndexes:
    return decode_indexes(await get_object(store, remote.indexes_path), remote.indexes_path)


async def _download_headers(
    store: ObjectStore, remote: SegmentObjects, position: int, length: int = SCAN_BYTES
) -> list[BatchHeader]:
    end = min(position + length, remote.segment.size_bytes)
    window = await get_complete_range(store, remote.log_path, position, end)
    return [header for _, header in _headers(memoryview(window), remote, position)]


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def _is_wanted(_: object, failure: Failure) -> bool:
    return _now_s() - failure.wanted_s < UNWANTED_S


def _read_length(cursor: Cursor, max_bytes: int) -> int:
    return max(cursor.batch_bytes, max_bytes) + RECORD_BATCH_HEADER_SIZE


def _size_of(value: RemoteIndexes | RemoteTransactions) -> int:
    return value.size_bytes


def _headers(window: memoryview, remote: SegmentObjects, position: int) -> Iterator[tuple[int, BatchHeader]]:
    """Yields each batch header in `window`, with its position in `window`.

    `window` is the part of the segment file that begins at `position`. Raises CorruptionError if it does not begin with
    a batch header."""
    at = 0
    try:
        while not at or at + RECORD_BATCH_HEADER_SIZE <= len(window):
            header = peek_batch_header(window, at)
            if position + at + header.size_bytes > remote.segment.size_bytes:
                raise CorruptionError(
                    f"{remote.log_path} is damaged: a batch at byte {position + at} has {header.size_bytes} bytes"
                )
            yield at, header
            at += header.size_bytes
    except KafkaError as error:
        raise CorruptionError(f"{remote.log_path} is damaged at byte {position + at}: {error.message}") from error


@dataclass(frozen=True, slots=True)
class RemoteTransactions:
    """The transactions that were aborted in a remote segment.

    `open_since` is the first offset of the oldest transaction that was open at the end of the segment, if any."""

    aborted: list[AbortedTransaction]
    open_since: int | None

    @property
    def size_bytes(self) -> int:
        return 200 * len(self.aborted) + 600


class RemoteIndexes:
    """The indexes of a remote segment, in memory."""

    __slots__ = ("_offsets", "_times", "base_offset", "transactions")

    def __init__(self, base_offset: int, stored: SegmentIndexes, name: str) -> None:
        """Decode the stored indexes. Raises CorruptionError."""
        self.base_offset = base_offset
        self._offsets = stored.offset_index
        self._times = stored.time_index
        snapshot = stored.producer_snapshot
        open_since = ProducerStates.decode(snapshot, name).first_ongoing_offset if snapshot else None
        self.transactions = RemoteTransactions(decode_aborted(stored.transaction_index), open_since)

    @property
    def size_bytes(self) -> int:
        return len(self._offsets) + len(self._times) + self.transactions.size_bytes

    def position_before(self, offset: int) -> int:
        """Returns the position of a batch that ends at or before `offset`, or 0."""
        entry = _floor(self._offsets, OFFSET_ENTRY, offset - self.base_offset)
        return 0 if entry is None else entry[1]

    def offset_before(self, timestamp: int) -> int:
        """Returns an offset up to which all records are older than `timestamp`."""
        entry = _floor(self._times, TIME_ENTRY, timestamp - 1)
        return self.base_offset if entry is None else self.base_offset + entry[1]


def _floor(entries: bytes, layout: Struct, target: int) -> tuple[int, ...] | None:
    """Returns the last entry whose first field is at most `target`."""
    slots = range(0, len(entries) - layout.size + 1, layout.size)
    after = bisect_right(slots, target, key=lambda at: layout.unpack_from(entries, at)[0])
    return layout.unpack_from(entries, slots[after - 1]) if after else None
