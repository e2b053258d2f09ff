"""Reads batches of one remote segment from object storage.

A segment file is read in chunks with fixed boundaries. The chunks are cached, so readers of the same records share
them. After a read, the following chunks are loaded in advance for the consumer's next request.
"""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from struct import Struct

from millstream.broker.event_loop.background import in_worker
from millstream.broker.extensions.tiering.loading_cache import LoadingCache, LoadLimit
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
from millstream.broker.log import (
    OFFSET_ENTRY,
    TIME_ENTRY,
    AbortedTransaction,
    ProducerStates,
    decode_aborted,
    whole_batches,
)
from millstream.broker.metadata import RemoteSegment
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchHeader, peek_batch_header
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)

CHUNK_BYTES = 1024 * 1024
# How many chunks after a read are loaded in advance.
CHUNKS_AHEAD = 4
# No chunk is prefetched while this many chunks are already loading.
LOADS_MAX = 16
CHUNK_CACHE_BYTES = 64 * CHUNK_BYTES
# How many bytes are scanned at once to find a batch. This usually covers the distance between two index entries.
SCAN_BYTES = 8 * 1024
# How many file positions at which reads ended are cached, so that a consumer's next fetch needs no index lookup.
POSITIONS_KEPT = 10_000

# A chunk of an object: its path, start position and end position.
Chunk = tuple[str, int, int]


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
        chunk_bytes: int,
    ) -> None:
        self._store = store
        self._chunk_bytes = chunk_bytes
        self._limit = LoadLimit(at_once_max)
        # Whether the last request failed, so that an outage is logged once.
        self._is_down = False
        self._indexes = LoadingCache(self._load_indexes, size_of=_size_of_indexes, bytes_max=index_bytes_max)
        self._chunks = LoadingCache(self._load_chunk, size_of=len, bytes_max=lambda: CHUNK_CACHE_BYTES)
        # The file positions at which recent reads ended, by (log path, next offset). A read that continues at such an
        # offset needs no index lookup.
        self._positions: OrderedDict[tuple[str, int], int] = OrderedDict()

    async def close(self) -> None:
        await self._indexes.close()
        await self._chunks.close()

    async def indexes(self, remote: SegmentObjects) -> RemoteIndexes:
        return await self._indexes.get((remote.indexes_path, remote.base_offset))

    async def read_indexes(self, remote: SegmentObjects) -> SegmentIndexes:
        """Read all indexes of a segment from the store, bypassing the cache.

        The cached `RemoteIndexes` lack the leader epochs and the producer snapshot."""
        return await self._read_indexes(remote.indexes_path)

    def prefetch(self, remote: SegmentObjects) -> None:
        """Load the first chunk of a segment that a reader will soon begin."""
        self._chunks.prefetch(self._chunk(remote, 0))

    async def read(
        self, remote: SegmentObjects, offset: int, max_bytes: int, end_offset: int, *, at_least_one_batch: bool
    ) -> tuple[bytes | memoryview, int]:
        """Returns whole batches from the one that contains `offset`, up to `end_offset`, and the next offset.

        If there is no batch at or after `offset`, the next offset is the end of the segment."""
        position = await self.position_of(remote, offset)
        left = remote.segment.size_bytes - position
        if not left:
            return b"", remote.segment.end_offset
        data = await self._read_bytes(remote, position, min(left, max(max_bytes, RECORD_BATCH_HEADER_SIZE)))
        size, next_offset = whole_batches(data, end_offset, remote, position, min(len(data), max_bytes))
        if not size:
            header = peek_batch_header(data)
            if not at_least_one_batch or header.next_offset > end_offset:
                return b"", offset
            size, next_offset = header.size_bytes, header.next_offset
            data = await self._read_bytes(remote, position, size)
        self._remember(remote, next_offset, position + size)
        self._read_ahead(remote, position + size)
        # Return a view for a large read. Copy a small one, because a view would keep its whole chunk in memory.
        return data[:size] if size > self._chunk_bytes // 2 else bytes(data[:size]), next_offset

    async def position_of(self, remote: SegmentObjects, offset: int) -> int:
        """Returns the position of the first batch that ends at or after `offset`, or the size of the file."""
        known = self._positions.get((remote.log_path, offset))
        if known is not None:
            return known
        if offset <= remote.base_offset:
            return 0  # a consumer that comes from the segment before needs no index
        position = (await self.indexes(remote)).position_before(offset)
        while position < remote.segment.size_bytes:
            window = await self._read_bytes(remote, position, min(SCAN_BYTES, remote.segment.size_bytes - position))
            for at, header in _headers(window, remote, position):
                if header.last_offset >= offset:
                    return position + at
                end = at + header.size_bytes
            position += end
        return position

    async def batch_at(self, remote: SegmentObjects, position: int) -> tuple[BatchHeader, memoryview]:
        """Returns the whole batch that begins at `position`."""
        window = await self._read_bytes(remote, position, min(SCAN_BYTES, remote.segment.size_bytes - position))
        _, header = next(_headers(window, remote, position))
        return header, await self._read_bytes(remote, position, header.size_bytes)

    async def _read_bytes(self, remote: SegmentObjects, position: int, length: int) -> memoryview:
        end = position + length
        if not length or end > remote.segment.size_bytes:
            raise CorruptionError(f"{remote.log_path} is damaged: a batch at byte {position} has {length} bytes")
        first, last = position // self._chunk_bytes, (end - 1) // self._chunk_bytes
        wanted = [self._chunk(remote, number) for number in range(first, last + 1)]
        for chunk in wanted[1:]:
            self._chunks.prefetch(chunk)
        parts = []
        for chunk in wanted:
            start = chunk[1]
            parts.append(memoryview(await self._chunks.get(chunk))[max(position - start, 0) : end - start])
        return parts[0] if len(parts) == 1 else memoryview(b"".join(parts))

    def _remember(self, remote: SegmentObjects, offset: int, position: int) -> None:
        self._positions[remote.log_path, offset] = position
        if len(self._positions) > POSITIONS_KEPT:
            self._positions.popitem(last=False)

    def _read_ahead(self, remote: SegmentObjects, position: int) -> None:
        if self._chunks.pending_count >= LOADS_MAX:
            return
        first = position // self._chunk_bytes
        last = (remote.segment.size_bytes - 1) // self._chunk_bytes
        for number in range(first, min(first + CHUNKS_AHEAD, last + 1)):
            self._chunks.prefetch(self._chunk(remote, number))

    def _chunk(self, remote: SegmentObjects, number: int) -> Chunk:
        start = number * self._chunk_bytes
        return remote.log_path, start, min(start + self._chunk_bytes, remote.segment.size_bytes)

    async def _load_chunk(self, chunk: Chunk) -> bytes:
        path, start, end = chunk
        return await self._request(lambda: get_complete_range(self._store, path, start, end))

    async def _load_indexes(self, key: tuple[str, int]) -> RemoteIndexes:
        path, base_offset = key
        # Decode on a worker thread: the indexes include a producer snapshot, which can be large.
        return await in_worker(RemoteIndexes, base_offset, await self._read_indexes(path), path)

    async def _read_indexes(self, path: str) -> SegmentIndexes:
        return decode_indexes(await self._request(lambda: get_object(self._store, path)), path)

    async def _request(self, request: Callable[[], Awaitable[bytes]]) -> bytes:
        async with self._limit:
            try:
                data = await request()
            except ObjectMissing:
                raise
            except ObjectStoreError as error:
                if not self._is_down:
                    self._is_down = True
                    logger.error("the object store does not respond, so clients wait for old records: %s", error)
                raise
        if self._is_down:
            self._is_down = False
            logger.warning("the object store responds again")
        return data


def _size_of_indexes(indexes: RemoteIndexes) -> int:
    return indexes.size_bytes


def _headers(window: memoryview, remote: SegmentObjects, position: int) -> Iterator[tuple[int, BatchHeader]]:
    """Yields each batch header in `window`, with its position in `window`.

    `window` is the part of the segment file that begins at `position`. Raises CorruptionError if it does not begin with
    a batch header."""
    at = 0
    try:
        while not at or at + RECORD_BATCH_HEADER_SIZE <= len(window):
            header = peek_batch_header(window, at)
            yield at, header
            at += header.size_bytes
    except KafkaError as error:
        raise CorruptionError(f"{remote.log_path} is damaged at byte {position + at}: {error.message}") from error


class RemoteIndexes:
    """The indexes of a remote segment, in memory.

    `open_since` is the first offset of the oldest transaction that was open at the end of the segment, if any."""

    __slots__ = ("_offsets", "_times", "aborted", "base_offset", "open_since")

    def __init__(self, base_offset: int, stored: SegmentIndexes, name: str) -> None:
        """Decode the stored indexes. Raises CorruptionError."""
        self.base_offset = base_offset
        self._offsets = stored.offset_index
        self._times = stored.time_index
        self.aborted: list[AbortedTransaction] = decode_aborted(stored.transaction_index)
        self.open_since: int | None = None
        if stored.producer_snapshot:
            self.open_since = ProducerStates.decode(stored.producer_snapshot, name).first_ongoing_offset

    @property
    def size_bytes(self) -> int:
        return len(self._offsets) + len(self._times) + 100 * len(self.aborted) + 1000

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
