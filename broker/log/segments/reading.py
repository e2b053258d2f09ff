"""Reads of a log: slices of segment files that end with a whole batch.

The positions where reads ended are remembered. A consumer that continues there, as almost every fetch does, needs
neither an index lookup nor a scan. A few start positions are remembered too, for other followers and consumers that
read the same records.

A slice ends before a damage that is known (segment_check.py), and before a damaged batch (header_check.py).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain
from struct import Struct
from typing import Protocol

from millstream.broker.log.segments.header_check import confirmed_bytes
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import Segment, TimeSearch, TimestampOffset
from millstream.broker.log.segments.segment_check import CheckedLog
from millstream.broker.log.segments.stored_slices import SliceCheck, StoredSlice
from millstream.broker.log.segments.validation import stored_outlines
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchHeader, Buffer, Outline, peek_batch_header
from millstream.wal import CorruptionError

# How many bytes after an offset index entry are read to find the last whole batch of a response that is sent from the
# file. This covers one index interval and the next batch header.
BEHIND_ENTRY_BYTES = 8 * 1024
# The lag in time is exact in batches of so many records. In larger ones, it may be this much too high.
DECODED_RECORDS_MAX, SAME_TIME_MS = 100, 1000

_WALK = Struct(">qi4xb6xi")  # fields of a batch header: base offset, length, magic, last offset delta
_unpack_walk = _WALK.unpack_from


@dataclass(slots=True)
class ReadResult:
    """Whole batches as stored in the segment. `end_offset` is exclusive: the offset of the next read.

    If `stored` is set, the batches were not read and `records` is empty."""

    records: bytes | memoryview
    end_offset: int
    stored: StoredSlice | None = None


class BatchFile(Protocol):
    """A file of batches: a local or a remote segment."""

    @property
    def base_offset(self) -> int: ...

    @property
    def log_path(self) -> str: ...


def read(
    log: CheckedLog,
    offset: int,
    max_bytes: int,
    end_offset: int,
    at_least_one_batch: bool,
    stored_bytes_min: int,
    uses_trust: bool,
) -> ReadResult:
    """Read whole batches from `offset` on, see `PartitionLog.read`.

    Records must exist at `offset` and be written up to `end_offset`. Raises StorageError."""
    segments = log.segments
    place = segments.read_positions.use(offset) or _locate(segments, offset)
    segment, position = place
    if segment.damage:
        # Called only for its check: it raises KnownDamage if `position` is damaged. That includes the end of a file
        # that has lost its last batches, where the code below would skip to the next segment.
        segment.intact_bytes(position)
    if position >= segment.size_bytes:
        # The remembered position was the end of a segment, or compaction removed everything after it. Continue in the
        # next segment.
        confirmed_bytes(log, segment, position, offset, 0)
        following = _segment_after(segments, segment)
        if following is None:
            return ReadResult(b"", offset)
        segment, position = following, 0
    available = segment.intact_bytes(position) if segment.damage else segment.size_bytes - position
    if available > max_bytes and not at_least_one_batch:
        # Often, other partitions have nearly filled the response. So check first whether the next batch fits.
        header = segments.disk.pread(segment.log_path, RECORD_BATCH_HEADER_SIZE, position)
        if not whole_batches(header, end_offset, segment, position, max_bytes)[0]:
            segments.read_positions.remember(offset, segment, position)
            return ReadResult(b"", offset)
    # Read before the check, so that a slice is never trusted for longer than the check that it relies on.
    expires_s = segment.trusted().expires_s
    length = min(available, max_bytes)
    confirmed, next_offset, header = confirmed_bytes(log, segment, position, offset, length, uses_trust)
    # Where the batches end, unless only some of the confirmed ones may be returned.
    known = (position + confirmed, next_offset, header) if confirmed <= length and next_offset <= end_offset else None
    available, length = min(available, confirmed), min(length, confirmed)
    if length >= stored_bytes_min:
        found = known or _stored_end(segment, position, position + length, end_offset)
        found = found or _first_batch_end(segment, position, length, end_offset)
        if found is not None and found[0] - position >= stored_bytes_min:
            return _stored(segments, segment, position, *found, expires_s)
    if length < RECORD_BATCH_HEADER_SIZE:
        length = min(available, RECORD_BATCH_HEADER_SIZE)
    data = segments.disk.pread(segment.log_path, length, position)
    if len(data) < length:
        raise CorruptionError(f"{segment.log_path} is shorter than the {segment.size_bytes} bytes written to it")
    if known is None:
        whole, next_offset = whole_batches(data, end_offset, segment, position, length)
    else:
        whole, next_offset = confirmed, known[1]
    if whole > max_bytes:
        whole = 0  # the read exceeded `max_bytes` only to get a whole header; the batch does not fit
    if not whole:
        if not at_least_one_batch:
            return ReadResult(b"", offset)
        found = _first_batch_end(segment, position, available, end_offset) if available >= stored_bytes_min else None
        if found is not None and found[0] - position >= stored_bytes_min:
            return _stored(segments, segment, position, *found, expires_s)
        data, whole, next_offset = _first_batch(segment, position, data)
        if next_offset > end_offset:
            return ReadResult(b"", offset)
    segments.read_positions.remember(next_offset, segment, position + whole)
    if whole == len(data):
        return ReadResult(data, next_offset)
    # Return a view without copying, unless it would keep a much larger buffer in memory.
    return ReadResult(memoryview(data)[:whole] if whole > len(data) // 2 else data[:whole], next_offset)


def _locate(segments: LogSegments, offset: int) -> tuple[Segment, int]:
    index = segments.index_of(offset)
    segment = segments[index]
    found = segment.find_batch(offset) if segment.size_bytes else None
    return (segment, segment.size_bytes if found is None else found[0])


def _stored(
    segments: LogSegments, segment: Segment, position: int, end: int, next_offset: int, header: bytes, expires_s: float
) -> ReadResult:
    segments.read_positions.remember(next_offset, segment, end)
    check = SliceCheck(position, end, header, next_offset, expires_s)
    return ReadResult(b"", next_offset, segments.stored_slices.add(segment.log_path, position, check))


def _first_batch_end(segment: Segment, position: int, max_bytes: int, end_offset: int) -> tuple[int, int, bytes] | None:
    """Like `_stored_end`, for the batch at `position` alone. So the readers of a large batch need no copies."""
    disk, path = segment.disk, segment.log_path
    header = disk.pread(path, RECORD_BATCH_HEADER_SIZE, position)
    size, next_offset = whole_batches(header, end_offset, segment, position, max_bytes)
    if not size or position + size > disk.size(path):
        return None
    if disk.before_read is not None:
        disk.before_read(path, size, position)
    return position + size, next_offset, header


def _stored_end(segment: Segment, position: int, limit: int, end_offset: int) -> tuple[int, int, bytes] | None:
    """Returns (end position, next offset, first header) of a slice from `position` on that is sent from the file.

    The slice consists of whole batches that end at or before `limit` and `end_offset`. The end is found with the offset
    index and the headers after one index entry, without reading the other batches.

    Returns None if the index has no suitable entry or a wrong one; the batches must then be read. Raises
    CorruptionError if no batch begins at `position`."""
    index = segment.offset_index
    last_offset, start = index.last_at(limit - RECORD_BATCH_HEADER_SIZE, segment.size_bytes)
    if last_offset >= end_offset:
        last_offset, start = index.floor(end_offset - 1)
    if not position < start <= limit - RECORD_BATCH_HEADER_SIZE:
        return None
    length = min(limit - start, BEHIND_ENTRY_BYTES)
    data = segment.disk.pread(segment.log_path, length, start)
    if len(data) < length:
        return None
    try:
        if peek_batch_header(data).last_offset != last_offset:
            return None
        whole, next_offset = whole_batches(data, end_offset, segment, start, limit - start)
    except (KafkaError, CorruptionError):
        return None
    header = segment.disk.pread(segment.log_path, RECORD_BATCH_HEADER_SIZE, position)
    first, _ = whole_batches(header, end_offset, segment, position, start - position)
    if not first:
        return None
    return start + whole, next_offset if whole else _unpack_walk(data)[0], header


def _segment_after(segments: LogSegments, segment: Segment) -> Segment | None:
    later = range(segments.index_of(segment.base_offset) + 1, len(segments))
    return next((segments[index] for index in later if segments[index].size_bytes), None)


def _first_batch(segment: Segment, position: int, data: bytes) -> tuple[bytes, int, int]:
    """Returns (bytes, size, next offset) of the batch at `position`. Reads all of it if `data` has only a part."""
    if len(data) < RECORD_BATCH_HEADER_SIZE:
        raise CorruptionError(f"{segment.log_path} ends inside a batch at byte {position}")
    base_offset, length, _, last_offset_delta = _unpack_walk(data)
    size = length + 12
    if position + size > segment.size_bytes:
        raise CorruptionError(
            f"{segment.log_path} is damaged at byte {position}: a batch ends after the end of the file"
        )
    if size > len(data):
        data = segment.disk.pread(segment.log_path, size, position)
    return data, size, base_offset + last_offset_delta + 1


def whole_batches(
    data: bytes | memoryview, end_offset: int, segment: BatchFile, position: int, size: int
) -> tuple[int, int]:
    """Returns the size of the whole batches in `data` that end at or before `end_offset`, and the next offset.

    `size` is the number of available bytes. `data` may have only the first part of them; headers after it are not read.

    Hot path: runs for every fetched batch. Raises CorruptionError if the first batch is invalid. A later invalid batch
    ends the slice, so that the records before it are still served."""
    at = 0
    next_offset = segment.base_offset
    last_start = len(data) - RECORD_BATCH_HEADER_SIZE
    while at <= last_start:
        base_offset, length, magic, last_offset_delta = _unpack_walk(data, at)
        if magic != 2 or length < 49 or base_offset < next_offset or last_offset_delta < 0:
            if at:
                break
            raise CorruptionError(f"{segment.log_path} is damaged at byte {position}: no valid batch header")
        end = at + 12 + length
        following = base_offset + last_offset_delta + 1
        if end > size or following > end_offset:
            break
        at = end
        next_offset = following
    return at, next_offset


# Searches by timestamp: the first record at or after a time, and the record with the largest timestamp (KIP-734).


def offset_for_timestamp(
    log: CheckedLog, timestamp: int, *, start_offset: int, max_offset: int
) -> TimestampOffset | None:
    segments = log.segments
    for index in range(segments.index_of(start_offset), len(segments)):
        segment = segments[index]
        if segment.base_offset >= max_offset:
            return None
        if segment.max_timestamp < timestamp or not segment.size_bytes:
            continue
        try:
            found = _first_at_or_after(log, segment, timestamp, start_offset)
        except CorruptionError:
            log.suspect(segment.base_offset)
            raise
        if found is not None:
            return found if found.offset < max_offset else None
    return None


def timestamp_at(segments: LogSegments, offset: int) -> int | None:
    """The time of the first record at or after `offset`. None if there is none."""
    for index in range(segments.index_of(offset), len(segments)):
        segment = segments[index]
        found = segment.find_batch(offset) if segment.size_bytes else None
        if found is not None:
            return time_in_batch(found[1], offset, partial(segment.read_verified, *found))
    return None


def time_in_batch(header: BatchHeader, offset: int, read: Callable[[], Buffer]) -> int:
    """The time of a batch's first record at or after `offset`.

    A large batch is not read if its records are at most `SAME_TIME_MS` newer than its first one."""
    if header.is_log_append_time:
        return header.max_timestamp
    is_close = (
        header.record_count > DECODED_RECORDS_MAX and header.max_timestamp - header.first_timestamp <= SAME_TIME_MS
    )
    if offset <= header.base_offset or is_close:
        return header.first_timestamp
    with suppress(KafkaError):
        return next((each[1] for each in stored_outlines(read(), header) if each[0] >= offset), header.max_timestamp)
    return header.first_timestamp


def _first_at_or_after(log: CheckedLog, segment: Segment, timestamp: int, start_offset: int) -> TimestampOffset | None:
    if (last := segment.last_search) is not None:
        asked, former_start_offset, found = last
        if asked <= timestamp <= found.timestamp and former_start_offset <= start_offset <= found.offset:
            return found
    next_offset = max(segment.time_floor(timestamp - 1), start_offset)
    start = segment.find_batch(next_offset)
    if start is None:
        return None
    for position, header in chain([start], segment.scan(start[0] + start[1].size_bytes)):
        expected_offset, next_offset = next_offset, header.next_offset
        if header.max_timestamp < timestamp or header.last_offset < start_offset:
            continue
        confirmed_bytes(log, segment, position, expected_offset, 0)  # raises if the header is damaged
        for offset, record_timestamp, _, _, _, _ in _outlines(segment, position, header):
            if record_timestamp >= timestamp and offset >= start_offset:
                found = TimestampOffset(offset, record_timestamp, header.partition_leader_epoch)
                segment.last_search = TimeSearch(timestamp, start_offset, found)
                return found
    return None


def offset_of_max_timestamp(segments: LogSegments, *, start_offset: int, max_offset: int) -> TimestampOffset | None:
    visible = [each for each in segments[segments.index_of(start_offset) :] if each.base_offset < max_offset]
    best: TimestampOffset | None = None
    # Of several records with the largest timestamp, the client gets the first one.
    for segment in sorted(visible, key=lambda each: -each.max_timestamp):
        if best is not None and (segment.max_timestamp, -segment.base_offset) < (best.timestamp, -best.offset):
            break
        found = _newest_in(segment, start_offset, max_offset) if segment.size_bytes else None
        if found is not None and (best is None or (found.timestamp, -found.offset) > (best.timestamp, -best.offset)):
            best = found
    return best


def _newest_in(segment: Segment, start_offset: int, end_offset: int) -> TimestampOffset | None:
    """Returns the first record with the largest timestamp in [start_offset, end_offset)."""
    # All batches before the one with `offset` are older than `timestamp`.
    timestamp, offset = segment.max_timestamp, segment.offset_of_max_timestamp
    if offset >= end_offset:
        timestamp, offset = segment.newest_before(end_offset)
    if offset > max(start_offset, segment.base_offset):
        found = _scan_for_newest(segment, offset, start_offset, end_offset)
        if found is not None and found.timestamp >= timestamp:  # otherwise, that record was deleted
            return found
    return _scan_for_newest(segment, start_offset, start_offset, end_offset)


def _scan_for_newest(segment: Segment, first: int, start_offset: int, end_offset: int) -> TimestampOffset | None:
    """Like `_newest_in`, for the batches from the one with the offset `first` on."""
    start = segment.find_batch(first)
    best: TimestampOffset | None = None
    if start is None:
        return None
    for position, header in segment.scan(start[0]):
        if header.base_offset >= end_offset:
            break
        if best is not None and header.max_timestamp <= best.timestamp:
            continue
        for offset, timestamp, _, _, _, _ in _outlines(segment, position, header):
            if start_offset <= offset < end_offset and (best is None or timestamp > best.timestamp):
                best = TimestampOffset(offset, timestamp, header.partition_leader_epoch)
        if best is not None and best.timestamp == segment.max_timestamp:
            break
    return best


def _outlines(segment: Segment, position: int, header: BatchHeader) -> list[Outline]:
    if not header.record_count:
        return []
    return stored_outlines(segment.read_verified(position, header), header)
