"""One segment: a file of whole batches, with indexes for offsets, timestamps and aborted transactions.

Files are named as in Kafka: the base offset with twenty digits, then `.log`, `.index`, `.timeindex` or `.txnindex`.
Only the last segment of a log, the active one, is appended to. Opening a segment reads no file: sizes, indexes and
timestamps are read when first needed.

Offset index and time index are created together, as Kafka's tools require: by a checkpoint once either has an entry, or
when the segment is sealed. Until then the segment is small enough to be scanned.

Invariant: `size_bytes` counts verified and written bytes. The file is never shorter.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from millstream.broker.log.disk import Buffer, Disk, NotCached
from millstream.broker.log.indexes import (
    NO_TIMESTAMP,
    OFFSET_ENTRY,
    TIME_ENTRY,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
)
from millstream.checksum import crc32c
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchHeader, peek_batch_header
from millstream.wal import CorruptionError

LOG_SUFFIX = ".log"
INDEX_SUFFIX = ".index"
TIME_INDEX_SUFFIX = ".timeindex"
TRANSACTION_INDEX_SUFFIX = ".txnindex"
# Suffix of files that retention deleted. They are removed after a delay.
DELETED_SUFFIX = ".deleted"
# An empty file with this suffix says that the segment was damaged. The next start checks it before it is read.
MARKER_SUFFIX = ".needs-repair"
SEGMENT_SUFFIXES = (TRANSACTION_INDEX_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX, LOG_SUFFIX)

# Bytes for each read of a header scan. Larger batches are skipped without reading their records.
SCAN_CHUNK_BYTES = 64 * 1024

# Bytes for each read of a verification. A larger batch is read as a whole.
VERIFY_CHUNK_BYTES = 1024 * 1024

# (last offset, size in bytes, largest timestamp) of a batch, as needed for the indexes.
IndexedBatch = tuple[int, int, int]

# Index entries hold offsets relative to the base offset as int32.
RELATIVE_OFFSET_MAX = 2**31 - 1

# How many damaged ranges a message names.
RANGES_NAMED_MAX = 3


def segment_stem(directory: str, base_offset: int) -> str:
    return f"{directory}/{base_offset:020d}"


class Damage(NamedTuple):
    """A damaged range of a segment: its byte positions, and the offsets that it may have held. Ends are exclusive."""

    position: int
    end_position: int
    start_offset: int
    end_offset: int


def offsets_text(damage: Sequence[Damage]) -> str:
    """Returns the damaged offsets for a message, for example "100 to 148, 300 to 348"."""
    named = ", ".join(f"{each.start_offset} to {each.end_offset - 1}" for each in damage[:RANGES_NAMED_MAX])
    return named if len(damage) <= RANGES_NAMED_MAX else f"{named} and others up to {damage[-1].end_offset - 1}"


class KnownDamage(CorruptionError):
    """A read has reached a damage that was found and logged before."""


class Segment:
    """A segment, identified by its base offset. `max_timestamp` is -1 if no record has a timestamp.

    `damage` is what the last check has found, in the order of the file. `LogSegments` sets it."""

    __slots__ = (
        "_bytes_since_entry",
        "_max_timestamp",
        "_size_bytes",
        "base_offset",
        "damage",
        "disk",
        "log_path",
        "offset_index",
        "offset_of_max_timestamp",
        "stem",
        "time_index",
        "transaction_index",
    )

    def __init__(self, disk: Disk, directory: str, base_offset: int, size_bytes: int | None = None) -> None:
        self.disk = disk
        self.base_offset = base_offset
        self.stem = stem = segment_stem(directory, base_offset)
        self.log_path = stem + LOG_SUFFIX
        self.offset_index = OffsetIndex(disk, stem + INDEX_SUFFIX, base_offset)
        self.time_index = TimeIndex(disk, stem + TIME_INDEX_SUFFIX, base_offset)
        self.transaction_index = TransactionIndex(disk, stem + TRANSACTION_INDEX_SUFFIX)
        self._size_bytes = size_bytes
        self._bytes_since_entry = 0
        self._max_timestamp: int | None = None if size_bytes is None else NO_TIMESTAMP
        self.offset_of_max_timestamp = base_offset
        self.damage: tuple[Damage, ...] = ()

    @property
    def size_bytes(self) -> int:
        if self._size_bytes is None:
            self._size_bytes = self.disk.size(self.log_path)
        return self._size_bytes

    @property
    def max_timestamp(self) -> int:
        if self._max_timestamp is None:
            timestamp, self.offset_of_max_timestamp = self.time_index.last()
            self._max_timestamp = timestamp
            try:
                if timestamp != NO_TIMESTAMP:
                    self._verify_max_timestamp(timestamp)
                else:
                    self._scan_max_timestamp()
            except NotCached:
                self._max_timestamp = None
                raise
        return self._max_timestamp

    @property
    def age_timestamp(self) -> int:
        """The largest record timestamp, or the file's modification time if no record has a timestamp.

        Retention and compaction use it as the segment's age, like Kafka (LogSegment.largestTimestamp)."""
        timestamp = self.max_timestamp
        return timestamp if timestamp >= 0 else self.disk.modified_ms(self.log_path)

    def _verify_max_timestamp(self, timestamp: int) -> None:
        """Rebuild the indexes if the last time index entry is wrong. Retention relies on it: a wrong entry would delete
        records too early or never."""
        try:
            if not self._is_max_timestamp(timestamp):
                self.rebuild_indexes()
        except CorruptionError:
            return  # the segment is damaged; a read of these records will report that

    def _scan_max_timestamp(self) -> None:
        """Find the largest timestamp if the time index is empty. Batches before the last offset index entry then have
        no timestamps, and only the few after it are read."""
        try:
            self._refresh_max_timestamp(self.trusted_start(self.base_offset + RELATIVE_OFFSET_MAX))
        except CorruptionError:
            return  # the segment is damaged; a read of these records will report that

    def _is_max_timestamp(self, timestamp: int) -> bool:
        offset = self.offset_of_max_timestamp
        found = self.find_batch(offset) if offset >= self.base_offset and self.size_bytes else None
        return found is not None and found[1].max_timestamp == timestamp

    def append_part(self, buffers: Sequence[Buffer]) -> None:
        """Write the first bytes of the next `append`. Until then, they do not belong to the segment."""
        self._size_bytes = self.size_bytes  # later, the size of the file would include them
        self.disk.append(self.log_path, buffers)

    def append(
        self, buffers: Sequence[Buffer], batches: Sequence[IndexedBatch], interval_bytes: int, parts_bytes: int = 0
    ) -> int:
        """Write `buffers`, which contain `batches` except for `parts_bytes` of `append_part`. Returns the total."""
        position = self._size_bytes or self.size_bytes
        size = parts_bytes + self.disk.append(self.log_path, buffers)
        self.index(batches, interval_bytes)
        assert self._size_bytes == position + size, (
            f"{self.log_path}: the written size differs from that of the batches"
        )
        return size

    def index(self, batches: Sequence[IndexedBatch], interval_bytes: int) -> None:
        """Add index entries for batches that start at `size_bytes`, one every `interval_bytes`.

        Hot path: runs for every produced batch."""
        position, max_timestamp, since = self._size_bytes, self._max_timestamp, self._bytes_since_entry
        if position is None or max_timestamp is None:
            position, max_timestamp = self.size_bytes, self.max_timestamp
        noted_timestamp = NO_TIMESTAMP
        for last_offset, size, timestamp in batches:
            if timestamp > max_timestamp:
                max_timestamp = timestamp
                self.offset_of_max_timestamp = last_offset
            if since > interval_bytes:
                self.offset_index.append(last_offset, position)
                if max_timestamp > noted_timestamp:
                    self.time_index.append_if_later(max_timestamp, self.offset_of_max_timestamp)
                    noted_timestamp = max_timestamp
                since = 0
            position += size
            since += size
        self._max_timestamp = max_timestamp
        self._bytes_since_entry = since
        self._size_bytes = position

    def scan(self, position: int = 0, end: int | None = None) -> Iterator[tuple[int, BatchHeader]]:
        """Yields (position, header) of the batches in [position, end). Raises CorruptionError at an invalid header."""
        return scan_headers(self.disk, self.log_path, position, self.size_bytes if end is None else end)

    def find_batch(self, offset: int) -> tuple[int, BatchHeader] | None:
        """Returns the first batch that ends at or after `offset`, or None. Raises KnownDamage."""
        batches = self._intact_batches_around(offset) if self.damage else self.scan(self.start_for(offset))
        return next((found for found in batches if found[1].last_offset >= offset), None)

    def damage_at(self, offset: int) -> Damage | None:
        return next((each for each in self.damage if each.start_offset <= offset < each.end_offset), None)

    def intact_bytes(self, position: int) -> int:
        """Returns the number of bytes from `position` to the next damaged range, or to the end of the segment.

        Raises KnownDamage if `position` itself is in a damaged range."""
        for damage in self.damage:
            if position < damage.position:
                return damage.position - position
            if position < damage.end_position or position == damage.position:
                raise self._known(damage)
        return self.size_bytes - position

    def _intact_batches_around(self, offset: int) -> Iterator[tuple[int, BatchHeader]]:
        if (damage := self.damage_at(offset)) is not None:
            raise self._known(damage)
        start = max([each.end_position for each in self.damage if each.end_offset <= offset], default=0)
        end = min([each.position for each in self.damage if each.end_offset > offset], default=self.size_bytes)
        indexed = self.trusted_start(offset)
        return self.scan(indexed if start <= indexed < end else start, end)

    def _known(self, damage: Damage) -> KnownDamage:
        return KnownDamage(
            f"the offsets {damage.start_offset} to {damage.end_offset - 1} in {self.log_path} are damaged"
        )

    def _after_damage(self, position: int) -> int:
        return max(position, self.damage[-1].end_position) if self.damage else position

    def start_for(self, offset: int) -> int:
        """Returns the position of a batch at or before `offset` from the index. A wrong index is rebuilt."""
        last_offset, position = self.offset_index.floor(offset)
        if position == 0 or self._is_batch_start(position, last_offset):
            return position
        if self.damage:
            return 0
        self.rebuild_indexes()
        return self.offset_index.floor(offset)[1]

    def _is_batch_start(self, position: int, last_offset: int) -> bool:
        if not 0 <= position < self.size_bytes:
            return False
        data = self.disk.pread(self.log_path, RECORD_BATCH_HEADER_SIZE, position)
        try:
            return peek_batch_header(data).last_offset == last_offset
        except KafkaError:
            return False

    def rebuild_indexes(self, interval_bytes: int = 4096) -> None:
        """Rebuild offset index and time index from the batch headers."""
        offsets, times, newest = build_indexes(self._ordered_batches(), self.base_offset, interval_bytes)
        self.offset_index.replace(offsets)
        self.time_index.replace(times)
        self._max_timestamp, self.offset_of_max_timestamp = newest
        self._bytes_since_entry = 0

    def _ordered_batches(self) -> Iterator[tuple[int, BatchHeader]]:
        """Like `scan`, but also raises CorruptionError at a damaged base offset, which must not get into an index."""
        next_offset = self.base_offset
        for position, header in self.scan():
            if not next_offset <= header.base_offset <= header.last_offset <= self.base_offset + RELATIVE_OFFSET_MAX:
                raise CorruptionError(f"{self.log_path} is damaged at byte {position}: the offsets are out of order")
            next_offset = header.next_offset
            yield position, header

    def truncate_to(self, offset: int, position: int) -> None:
        """Truncate the file at `position`, the start of the batch that contains `offset`, and truncate the indexes."""
        self.disk.truncate(self.log_path, position)
        self.damage = tuple(each for each in self.damage if each.position < position)
        self._size_bytes = position
        self.offset_index.truncate_to(offset)
        self.time_index.truncate_to(offset)
        self.transaction_index.truncate_to(offset)
        # The last batches may not be in the time index, so read their headers.
        self._refresh_max_timestamp(self.start_for(self.time_index.last()[1]))
        self._bytes_since_entry = 0

    def _refresh_max_timestamp(self, position: int) -> None:
        """Set the largest timestamp from the time index and the batches after `position`."""
        max_timestamp, offset_of_max = self.time_index.last()
        for _, header in self.scan(self._after_damage(position)):
            if header.max_timestamp > max_timestamp:
                max_timestamp, offset_of_max = header.max_timestamp, header.last_offset
        self._max_timestamp, self.offset_of_max_timestamp = max_timestamp, offset_of_max

    def forget_from(self, offset: int, position: int) -> None:
        """Reset size, timestamps and indexes to `offset` before a recovery scan. The segment file does not change."""
        self._size_bytes = position
        self.offset_index.truncate_to(offset)
        self.time_index.truncate_to(offset)
        self.transaction_index.truncate_to(offset)
        self._max_timestamp, self.offset_of_max_timestamp = self.time_index.last()
        if self.time_index.has_zeroed_entry():
            # Retention would take the segment for one from 1970. A read reports a damaged segment.
            with suppress(CorruptionError):
                self.rebuild_indexes()
        elif self._max_timestamp == NO_TIMESTAMP and position:
            self._scan_max_timestamp()
        self._bytes_since_entry = 0

    def trusted_start(self, offset: int) -> int:
        """Returns the position of a batch at or before `offset` from the index, or 0 if the index is wrong."""
        last_offset, position = self.offset_index.floor(offset)
        return position if position and self._is_batch_start(position, last_offset) else 0

    def find_end_offset(self) -> int:
        """Returns the exclusive end offset of the last batch in the file, or the base offset if the file is empty.

        Reads the headers after the last index entry. Raises CorruptionError if they do not lead to the end of the file.
        """
        end_offset = self.damage[-1].end_offset if self.damage else self.base_offset
        for _, header in self.scan(self._after_damage(self.trusted_start(self.base_offset + RELATIVE_OFFSET_MAX))):
            if header.base_offset < end_offset:
                raise CorruptionError(f"{self.log_path} is damaged: two batches have the offset {header.base_offset}")
            end_offset = header.next_offset
        return end_offset

    def flush_indexes(self) -> list[str]:
        """Write both index files without a sync. Returns the changed paths.

        A small segment without index entries needs no files. This saves two files for most partitions of a large node.
        """
        if not self.offset_index.size_bytes() and not self.time_index.size_bytes():
            return []
        self.time_index.append_if_later(self.max_timestamp, self.offset_of_max_timestamp)
        return [index.path for index in (self.offset_index, self.time_index) if index.flush()]

    def seal(self) -> None:
        """Write the indexes and release their memory. Call it when no more batches will be appended."""
        self.time_index.append_if_later(self.max_timestamp, self.offset_of_max_timestamp)
        self.offset_index.seal()
        self.time_index.seal()

    @property
    def marker_path(self) -> str:
        return self.stem + MARKER_SUFFIX

    @property
    def paths(self) -> list[str]:
        paths = [self.stem + suffix for suffix in SEGMENT_SUFFIXES]
        return [*paths, self.marker_path] if self.damage else paths


def build_indexes(
    batches: Iterable[tuple[int, BatchHeader]], base_offset: int, interval_bytes: int
) -> tuple[bytes, bytes, tuple[int, int]]:
    """Returns (offset index, time index, (largest timestamp, its offset)) for a segment that contains `batches`."""
    offsets: list[bytes] = []
    times: list[bytes] = []
    since, max_timestamp, offset_of_max, noted = 0, NO_TIMESTAMP, base_offset, NO_TIMESTAMP
    for position, header in batches:
        if header.max_timestamp > max_timestamp:
            max_timestamp, offset_of_max = header.max_timestamp, header.last_offset
        if since > interval_bytes:
            offsets.append(OFFSET_ENTRY.pack(header.last_offset - base_offset, position))
            if max_timestamp > noted:
                times.append(TIME_ENTRY.pack(max_timestamp, offset_of_max - base_offset))
                noted = max_timestamp
            since = 0
        since += header.size_bytes
    if max_timestamp > noted:
        times.append(TIME_ENTRY.pack(max_timestamp, offset_of_max - base_offset))
    return b"".join(offsets), b"".join(times), (max_timestamp, offset_of_max)


def scan_headers(disk: Disk, path: str, position: int, end: int) -> Iterator[tuple[int, BatchHeader]]:
    """Yields (position, header) of each batch in [position, end) of a segment file. Checksums are not verified.

    Raises CorruptionError with the position of an invalid header."""
    chunk, chunk_start = b"", position
    while position < end:
        at = position - chunk_start
        if at + RECORD_BATCH_HEADER_SIZE > len(chunk):
            chunk, chunk_start, at = disk.pread(path, min(SCAN_CHUNK_BYTES, end - position), position), position, 0
        try:
            header = peek_batch_header(chunk, at)
        except KafkaError as error:
            raise CorruptionError(f"{path} is damaged at byte {position}: {error.message}") from error
        if position + header.size_bytes > end:
            raise CorruptionError(f"{path} is damaged at byte {position}: a batch ends after the end of the file")
        yield position, header
        position += header.size_bytes


def verified_batches(disk: Disk, path: str, position: int, end: int) -> Iterator[tuple[int, memoryview, BatchHeader]]:
    """Yields (position, bytes, header) of each batch from `position` on. Stops before the first one that is incomplete
    or has a wrong checksum."""
    data, start = memoryview(b""), position
    while position + RECORD_BATCH_HEADER_SIZE <= end:
        at = position - start
        if at + RECORD_BATCH_HEADER_SIZE > len(data):
            data, start, at = (
                memoryview(disk.pread(path, min(VERIFY_CHUNK_BYTES, end - position), position)),
                position,
                0,
            )
        try:
            header = peek_batch_header(data, at)
        except KafkaError:
            return
        size = header.size_bytes
        if position + size > end or header.last_offset_delta < 0:
            return
        if at + size > len(data):
            length = max(size, min(VERIFY_CHUNK_BYTES, end - position))
            data, start, at = memoryview(disk.pread(path, length, position)), position, 0
        batch = data[at : at + size]
        if len(batch) < size or crc32c(batch[21:]) != header.crc:
            return
        yield position, batch, header
        position += size
