"""Checks batches before a read returns them.

Most clients verify no checksum, so a read does. It skips only the batches that were just checked (trusted_ranges.py).

No checksum covers the base offset, the length and the leader epoch, so a reader would believe wrong ones. A follower
would even store them. So a follower that catches up and a repair rely on no earlier check.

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

from millstream.broker.log.segments.batch_files import RUN_BATCH_BYTES_MAX, RUN_BYTES, checksum_of
from millstream.broker.log.segments.segment import Segment
from millstream.broker.log.segments.segment_check import CheckedLog, ExpectedSegment, SegmentCheck
from millstream.protocol.records import CHECKED_FROM, LOG_OVERHEAD, RECORD_BATCH_HEADER_SIZE, verify_run
from millstream.wal import CorruptionError

# A read ends after this many batches, or this many that need a `SegmentCheck`, so that the event loop can go on.
BATCHES_MAX = 16 * 1024
DOUBTED_MAX = 4

_HEADER = Struct(">qiibI2xi")  # base offset, length, leader epoch, magic, checksum, last offset delta


def confirmed_bytes(
    log: CheckedLog, segment: Segment, position: int, offset: int, max_bytes: int, uses_trust: bool = True
) -> tuple[int, int, bytes]:
    """Returns size, end offset and first header of the confirmed batches that a read of `offset` finds at `position`.

    The size exceeds `max_bytes` if the first batch does, or if more batches are trusted. The end offset is LONG_MAX if
    the segment is trusted to its end. Raises CorruptionError if the first batch is damaged, and StorageError."""
    offset, size_bytes, disk = max(offset, segment.base_offset), segment.size_bytes, segment.disk
    if position >= size_bytes:
        # The search for `offset` may have passed a last batch whose base offset is too low.
        expected = ExpectedSegment.of(log, segment)
        if offset < expected.end_offset and _is_damaged(segment, expected, position, position, offset):
            raise _damaged(segment, position)
        return 0, offset, b""
    if disk.before_read is not None:
        disk.before_read(segment.log_path, min(max_bytes + RECORD_BATCH_HEADER_SIZE, size_bytes - position), position)
    trusted, limit = segment.trusted(), position + max_bytes
    header = disk.pread_cached(segment.log_path, RECORD_BATCH_HEADER_SIZE, position)
    # If the batch begins after `offset`, the search may have passed a damaged one.
    known = trusted.end_from(position) if uses_trust and int.from_bytes(header[:8]) <= offset else None
    end, end_offset = known or (position, offset)
    if known is None or end < min(limit, size_bytes):
        end, end_offset = _confirmed_end(segment, ExpectedSegment.of(log, segment), position, end, end_offset, limit)
        if end == position:
            raise _damaged(segment, position)
        trusted.add(position, end, end_offset)
    return min(end, size_bytes) - position, end_offset, header


def _confirmed_end(
    segment: Segment, expected: ExpectedSegment, start: int, position: int, offset: int, limit: int
) -> tuple[int, int]:
    """Check the batches from `position` on, for a read that begins at `start`. Returns their end position and offset.

    Hot path. Each round judges one batch, and leaves the ordinary ones after it to `verify_run`."""
    read, size_bytes = partial(segment.disk.pread_cached, expected.path), expected.size_bytes
    count, doubted, usual_epoch, epoch_end, uses_runs = 0, 0, -1, -1, True
    header = read(min(RECORD_BATCH_HEADER_SIZE, size_bytes - position), position)
    while count < BATCHES_MAX and len(header) == RECORD_BATCH_HEADER_SIZE:
        base_offset, length, epoch, magic, crc, last_offset_delta = _HEADER.unpack_from(header)
        end, next_offset = position + LOG_OVERHEAD + length, base_offset + last_offset_delta + 1
        if magic != 2 or not position + RECORD_BATCH_HEADER_SIZE <= end <= size_bytes:
            break
        if end > limit:
            if position > start:
                break
            read = partial(segment.disk.pread, expected.path)  # the batch exceeds the announced bytes
        if checksum_of(read, position + CHECKED_FROM, end) != crc:
            break
        ahead = min(RUN_BYTES, max(0, limit - end)) if uses_runs and length <= RUN_BATCH_BYTES_MAX else 0
        chunk = read(min(ahead + RECORD_BATCH_HEADER_SIZE, size_bytes - end), end)
        has_next = len(chunk) >= RECORD_BATCH_HEADER_SIZE
        following_offset = _HEADER.unpack_from(chunk)[0] if has_next else expected.end_offset
        if next_offset > epoch_end:
            usual_epoch, epoch_end = _epoch_and_end(expected, next_offset - 1)
        if following_offset == next_offset and (has_next or end == size_bytes):
            is_plain = offset <= base_offset if position > start else base_offset <= offset
        else:
            is_plain = position > start and offset <= base_offset and next_offset < following_offset
        if not is_plain or epoch != usual_epoch:
            doubted += 1
            if doubted > DOUBTED_MAX or _is_damaged(segment, expected, position, end, offset):
                break
            usual_epoch = epoch  # the log's epochs may be wrong or incomplete
        run = verify_run(chunk, next_offset, epoch_end, usual_epoch, BATCHES_MAX - count - 1) if ahead else None
        uses_runs &= run is not None or not ahead  # the next rounds find the batch with the wrong checksum
        run_bytes, offset, run_count = run or (0, next_offset, 0)
        position, count = end + run_bytes, count + run_count + 1
        header = chunk[run_bytes : run_bytes + RECORD_BATCH_HEADER_SIZE]
    return position, offset


def _epoch_and_end(expected: ExpectedSegment, offset: int) -> tuple[int, int]:
    if expected.epochs and offset >= expected.epochs[-1][1]:
        return expected.epochs[-1][0], expected.end_offset
    index = bisect_right(expected.epochs, offset, key=itemgetter(1))
    return expected.epoch_of(offset), expected.epochs[index][1] if index < len(expected.epochs) else expected.end_offset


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
