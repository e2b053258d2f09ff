"""Checks old batches before a read returns them.

Most clients verify no checksum, so a read does. It skips the batches that this process has written or verified, for as
long as they stay in the page cache (`Segment.verified`). The headers are checked in each read.

No checksum covers the base offset, the length and the leader epoch, so a reader would believe wrong ones.

| a batch | is confirmed by |
|---|---|
| has the expected epoch, and the next batch continues its offsets | these headers alone |
| is followed by a gap in the offsets, as after a compaction | its checksum, and neighbours that it does not overlap |
| any other | a `SegmentCheck` of its surroundings, so that a read refuses only what a repair will replace |
"""

from __future__ import annotations

from bisect import bisect_right
from functools import partial
from operator import itemgetter
from struct import Struct

from millstream.broker.log.segments.batch_files import SCAN_CHUNK_BYTES, checksum_of
from millstream.broker.log.segments.segment import Segment
from millstream.broker.log.segments.segment_check import PAGE_BYTES, CheckedLog, ExpectedSegment, SegmentCheck
from millstream.checksum import crc32c
from millstream.protocol.records import CHECKED_FROM, LOG_OVERHEAD, RECORD_BATCH_HEADER_SIZE
from millstream.wal import CorruptionError

# A read ends after this many batches, or this many that need a `SegmentCheck`, so that the event loop can go on.
BATCHES_MAX = 16 * 1024
DOUBTED_MAX = 4

_HEADER = Struct(">qiibI2xi")  # base offset, length, leader epoch, magic, checksum, last offset delta


def confirmed_bytes(
    log: CheckedLog, segment: Segment, position: int, offset: int, max_bytes: int
) -> tuple[int, int, bytes]:
    """Returns size, end offset and first header of the confirmed batches that a read of `offset` finds at `position`.

    Only the first batch may exceed `max_bytes`. Raises CorruptionError if it is damaged, and StorageError."""
    expected = ExpectedSegment.of(log, segment)
    offset = max(offset, segment.base_offset)
    if position >= expected.size_bytes:
        # The search for `offset` may have passed a last batch whose base offset is too low.
        if offset < expected.end_offset and _is_damaged(segment, expected, position, position, offset):
            raise _damaged(segment, position)
        return 0, offset, b""
    if segment.disk.before_read is not None:
        announced = min(max_bytes + RECORD_BATCH_HEADER_SIZE, expected.size_bytes - position)
        segment.disk.before_read(segment.log_path, announced, position)
    header = segment.disk.pread_cached(expected.path, RECORD_BATCH_HEADER_SIZE, position)
    end, end_offset = _confirmed_end(segment, expected, header, position, offset, position + max_bytes)
    if end == position:
        raise _damaged(segment, position)
    if end > segment.verified_end(position):
        segment.add_verified(position, end)
    return end - position, end_offset, header


def _confirmed_end(
    segment: Segment, expected: ExpectedSegment, first_header: bytes, start: int, offset: int, limit: int
) -> tuple[int, int]:
    """Hot path: runs for every old batch that is fetched. The records of large batches are read only to verify them."""
    pread, path, size_bytes, unpack = segment.disk.pread_cached, expected.path, expected.size_bytes, _HEADER.unpack_from
    position, doubted, usual_epoch, epoch_end = start, 0, -1, -1
    chunk, chunk_start, last_at = first_header, start, 0
    verified_end = segment.verified_end(start)
    if len(chunk) < RECORD_BATCH_HEADER_SIZE:
        return start, offset
    following = unpack(chunk)
    for _ in range(BATCHES_MAX):
        base_offset, length, epoch, magic, crc, last_offset_delta = following
        end, next_offset = position + LOG_OVERHEAD + length, base_offset + last_offset_delta + 1
        if magic != 2 or not position + RECORD_BATCH_HEADER_SIZE <= end <= size_bytes:
            break
        if end > limit:
            if position > start:
                break
            pread = segment.disk.pread  # the next header lies behind the announced bytes
        if end > verified_end:
            if end - chunk_start <= len(chunk):
                found = crc32c(chunk[position + CHECKED_FROM - chunk_start : end - chunk_start])
            else:
                found = checksum_of(partial(pread, path), position + CHECKED_FROM, end)
            if found != crc:
                break
        if end - chunk_start > last_at:
            ahead = min(SCAN_CHUNK_BYTES, max(0, limit - end)) if length < PAGE_BYTES else 0
            chunk, chunk_start = pread(path, min(ahead + RECORD_BATCH_HEADER_SIZE, size_bytes - end), end), end
            last_at = len(chunk) - RECORD_BATCH_HEADER_SIZE
        following = unpack(chunk, end - chunk_start) if last_at >= 0 else (expected.end_offset, 0, 0, 0, 0, 0)
        if next_offset > epoch_end:
            usual_epoch, epoch_end = _epoch_and_end(expected, next_offset - 1)
        if following[0] == next_offset and (last_at >= 0 or end == size_bytes):
            is_plain = base_offset <= offset or position > start
        else:
            is_between = position > start and offset <= base_offset and next_offset < following[0]
            is_plain = is_between and (end > verified_end or _has_checksum(segment, position, end, crc))
        if not is_plain or epoch != usual_epoch:
            doubted += 1
            if doubted > DOUBTED_MAX or _is_damaged(segment, expected, position, end, offset):
                break
            usual_epoch = epoch  # the log's epochs may be wrong or incomplete
        position, offset = end, next_offset
    return position, offset


def _epoch_and_end(expected: ExpectedSegment, offset: int) -> tuple[int, int]:
    if expected.epochs and offset >= expected.epochs[-1][1]:
        return expected.epochs[-1][0], expected.end_offset
    index = bisect_right(expected.epochs, offset, key=itemgetter(1))
    return expected.epoch_of(offset), expected.epochs[index][1] if index < len(expected.epochs) else expected.end_offset


def _has_checksum(segment: Segment, position: int, end: int, crc: int) -> bool:
    return checksum_of(partial(segment.disk.pread, segment.log_path), position + CHECKED_FROM, end) == crc


def _is_damaged(segment: Segment, expected: ExpectedSegment, position: int, end: int, offset: int) -> bool:
    """Whether the batch in [position, end) is damaged, or an earlier one that may have held `offset`."""
    start, start_offset = segment.start_for(offset - 1), segment.base_offset
    if start:
        start_offset = int.from_bytes(segment.disk.pread(segment.log_path, 8, start))
    for known in segment.damage:
        if start < known.end_position <= position:
            start, start_offset = known.end_position, known.end_offset
    check = SegmentCheck(expected, start, start_offset)
    while not check.is_done and check.position <= end and not check.has_damage(position, offset):
        check.step(segment.disk, 1)
    return check.has_damage(position, offset)


def _damaged(segment: Segment, position: int) -> CorruptionError:
    return CorruptionError(f"{segment.log_path} is damaged at byte {position}: a batch has a wrong header or checksum")
