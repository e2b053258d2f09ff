"""Finds damaged bytes in a segment, and reports them to its log. The repairs are in `replication/`.

The checksum of a batch does not cover its first 21 bytes, so each of their fields has its own check:

| field | is damaged if |
|---|---|
| base offset | the batch overlaps a neighbour or leaves its segment, or a closed segment ends before the next one |
| length, checksum | the checksum of the other bytes differs |
| leader epoch | the log's leader epochs have another one at this offset |
| magic | it is not 2 |

Bytes that the disk cannot read, or that the file has lost, are damaged too. A wrong base offset is not found if the
batch stays within a gap that compaction has left. For example, between neighbours at offsets 10 and 20, a batch of one
record can move from offset 12 to 15 unnoticed.

After a damaged batch, the check continues at its end. If its length is lost, it continues at the next entry of the
offset index: what looks like a batch before that may be the content of a record.
"""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from operator import itemgetter
from typing import Protocol

from millstream.broker.event_loop.background import in_interruptible_worker, in_worker
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.disk import Disk, LogDisk
from millstream.broker.log.log_config import LogConfig
from millstream.broker.log.segments.batch_files import checksum_of, header_at, is_unreadable, proven_size
from millstream.broker.log.segments.indexes import NO_TIMESTAMP, OFFSET_ENTRY, OffsetIndex
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import Damage, KnownDamage, Segment, newer, offsets_text
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    CHECKED_FROM,
    RECORD_BATCH_HEADER_SIZE,
    BatchHeader,
    peek_batch_header,
)
from millstream.wal import CorruptionError, StorageError

logger = logging.getLogger(__name__)

# One call of `SegmentCheck.step` begins no further batch after this many bytes or batches, so that it holds the GIL
# only briefly. A larger batch is still checked in one call.
STEP_BYTES = 256 * 1024
STEP_BATCHES = 128
# The unit in which a disk loses data.
PAGE_BYTES = 4096


class CheckedLog(Protocol):
    """What a check needs from its log. `PartitionLog` implements it."""

    config: LogConfig
    disk: LogDisk
    segments: LogSegments

    @property
    def leader_epochs(self) -> LeaderEpochs: ...

    def segment_end_offset(self, index: int) -> int: ...

    def suspect(self, offset: int) -> None: ...


class DamageFound(CorruptionError):
    """A check on a worker thread has found damage, which the log does not know yet."""

    def __init__(self, segment: Segment, damage: Sequence[Damage]) -> None:
        super().__init__(f"{segment.log_path} is damaged at byte {damage[0].position}")
        self.segment = segment
        self.damage = damage


@dataclass(slots=True)  # not frozen, which is slow to create: each read that checks batches needs one
class ExpectedSegment:
    """What a log knows of a segment without reading it. `epochs` are pairs of leader epoch and start offset."""

    path: str
    size_bytes: int
    base_offset: int
    end_offset: int
    is_closed: bool
    is_compacted: bool
    epochs: Sequence[tuple[int, int]]
    offset_index: OffsetIndex | None = None

    @classmethod
    def of(cls, log: CheckedLog, segment: Segment) -> ExpectedSegment:
        """Returns what `log` knows of `segment`. Call it on the event loop. Raises StorageError."""
        try:
            epochs = log.leader_epochs.entries
        except CorruptionError:
            epochs = []  # the leader epoch file is missing, and damaged batches prevent rebuilding it
        end_offset = log.segment_end_offset(log.segments.index_of(segment.base_offset))
        is_closed = segment is not log.segments.active
        return cls(
            segment.log_path,
            segment.size_bytes,
            segment.base_offset,
            end_offset,
            is_closed,
            log.config.compact,
            epochs,
            segment.offset_index,
        )

    def epoch_of(self, offset: int) -> int:
        """Returns the leader epoch of `offset`, or -1 if it is not known."""
        index = bisect_right(self.epochs, offset, key=itemgetter(1))
        return self.epochs[index - 1][0] if index else -1

    def has_epoch(self, header: BatchHeader) -> bool:
        """Whether the batch has the leader epoch that the log expects at its offsets. True if either is unknown."""
        epoch, expected = header.partition_leader_epoch, self.epoch_of(header.last_offset)
        return epoch == expected or -1 in (epoch, expected)


class SegmentCheck:
    """One pass over a segment, in steps that may run on any thread. `damage` is complete when `is_done`."""

    def __init__(
        self, expected: ExpectedSegment, position: int = 0, offset: int = 0, *, trusts_gaps: bool = False
    ) -> None:
        """`position` is that of the first batch to check, and `offset` its base offset.

        The base offset of a batch that follows an offset gap and precedes damaged bytes cannot be verified. Such a
        batch counts as intact only with `trusts_gaps`."""
        self._trusts_gaps = trusts_gaps
        self.damage: list[Damage] = []
        self.position = position
        self.is_done = False
        # The size of the intact batches, and their largest timestamp with its offset.
        self.intact_bytes = 0
        self.newest = (NO_TIMESTAMP, expected.base_offset)
        self._expected = expected
        # The entries of the offset index, read at the first damage.
        self._index: bytes | None = None
        # The offset after the last intact batch.
        self._next_offset = max(offset, expected.base_offset)
        # Where the damage began, while the check looks for the next intact batch.
        self._damaged_from: int | None = None
        # Set if the previous batch follows a gap in the offsets, so that its base offset may be wrong: (its position,
        # first offset of the gap, number of offsets in the batch).
        self._after_gap: tuple[int, int, int] | None = None
        # The leader epoch of the last batch, if the log expected another one.
        self._unexpected_epoch: int | None = None
        self._chunk, self._chunk_start = b"", 0

    @property
    def has_found_damage(self) -> bool:
        """Whether the check has found damage, even if its end is not known yet."""
        return bool(self.damage) or self._damaged_from is not None

    def has_damage(self, position: int, offset: int) -> bool:
        """Whether a damage was found that begins at or before `position`, and ends after `offset`."""
        if self._damaged_from is not None and self._damaged_from <= position < self.position:
            return True
        return any(each.position <= position and each.end_offset > offset for each in self.damage)

    def run(self, disk: Disk) -> list[Damage]:
        """Do all steps. Raises StorageError."""
        while not self.is_done:
            self.step(disk)
        return self.damage

    def step(self, disk: Disk, batches_max: int = STEP_BATCHES) -> None:
        """Check the next batches. Raises StorageError if the file cannot be opened."""
        limit = min(self.position + STEP_BYTES, self._expected.size_bytes)
        for _ in range(batches_max):
            if self.position >= limit:
                break
            header = self._intact_header(disk, self.position)
            if header is not None and header.base_offset >= self._next_offset:
                self._accept(header)
            elif header is not None:
                self._overlap(header)
            else:
                self._skip_damage(disk)
        if self.position >= self._expected.size_bytes:
            self._finish()

    def _accept(self, header: BatchHeader) -> None:
        base_offset = header.base_offset
        if self._damaged_from is not None:
            self.damage.append(Damage(self._damaged_from, self.position, self._next_offset, base_offset))
            self._damaged_from = None
        has_gap = base_offset > self._next_offset
        self._after_gap = (self.position, self._next_offset, header.last_offset_delta + 1) if has_gap else None
        self._next_offset = header.next_offset
        self.newest = newer(self.newest, header)
        self.intact_bytes += header.size_bytes
        self.position += header.size_bytes

    def _overlap(self, header: BatchHeader) -> None:
        """Handle a batch whose offsets overlap those of the previous batch: one of the two has a wrong base offset.

        The previous batch is trusted unless it follows a gap in the offsets."""
        after_gap = self._after_gap
        self._doubt_last_batch()
        if after_gap is not None and header.base_offset == after_gap[1] + after_gap[2]:
            # The previous batch has the wrong base offset: moved to the start of its gap, it would end exactly where
            # this batch begins.
            self._accept(header)
        else:
            self.position += header.size_bytes

    def _doubt_last_batch(self) -> None:
        """Start a damaged range at the current position, or at the previous batch if that follows an offset gap.

        The checksum does not cover the base offset, so a gap may mean that the batch after it has a damaged one."""
        if self._after_gap is not None:
            self._damaged_from, self._next_offset, _ = self._after_gap
            self._after_gap = None
            if self.damage and self.damage[-1].end_position == self._damaged_from:
                self._damaged_from = self.damage.pop().position
        elif self._damaged_from is None:
            self._damaged_from = self.position

    def _skip_damage(self, disk: Disk) -> None:
        """Continue at the next position at which a batch is known to begin."""
        if self._damaged_from is None:
            if self._trusts_gaps:
                self._after_gap = None
            self._doubt_last_batch()
        position, limit = self.position, self._next_indexed_position(disk)
        size_bytes = proven_size(partial(self._read, disk), position, limit)
        if not size_bytes:
            # The length counts if the base offset before it and the magic after it have survived.
            header = self._header(disk, position)
            if header is not None and self._next_offset <= header.base_offset < self._expected.end_offset:
                size_bytes = header.size_bytes
        self.position = min(position + size_bytes, limit) if size_bytes else limit

    def _next_indexed_position(self, disk: Disk) -> int:
        """Returns the next position at which the offset index and a header agree, or the end of the segment."""
        expected, size = self._expected, OFFSET_ENTRY.size
        if self._index is None:
            self._index = b"" if expected.offset_index is None else expected.offset_index.content(disk)
        index = memoryview(self._index)
        slot = bisect_right(
            range(0, len(index), size), self.position, key=lambda at: OFFSET_ENTRY.unpack_from(index, at)[1]
        )
        for relative, position in OFFSET_ENTRY.iter_unpack(index[slot * size :]):
            header = self._header(disk, position) if self.position < position < expected.size_bytes else None
            if header is not None and header.last_offset == expected.base_offset + relative:
                return int(position)
        return expected.size_bytes

    def _finish(self) -> None:
        expected = self._expected
        if self._damaged_from is None and expected.is_closed and self._next_offset < expected.end_offset:
            self._doubt_last_batch()
        if self._damaged_from is not None:
            self.damage.append(Damage(self._damaged_from, expected.size_bytes, self._next_offset, expected.end_offset))
        self.is_done, self._chunk = True, b""

    # --- one batch -------------------------------------------------------------------------------------------------

    def _header(self, disk: Disk, position: int) -> BatchHeader | None:
        """Returns the header at `position`, or None unless a batch that fits into this segment begins there."""
        try:
            header = peek_batch_header(self._read(disk, RECORD_BATCH_HEADER_SIZE, position))
        except KafkaError:
            return None
        return header if position + header.size_bytes <= self._expected.size_bytes else None

    def _intact_header(self, disk: Disk, position: int) -> BatchHeader | None:
        header, expected = self._header(disk, position), self._expected
        if (
            header is None
            or header.base_offset < 0
            or not header.base_offset < header.next_offset <= expected.end_offset
        ):
            return None
        end = position + header.size_bytes
        if checksum_of(partial(self._read, disk), position + CHECKED_FROM, end) != header.crc:
            return None
        if expected.has_epoch(header):
            self._unexpected_epoch = None
        elif self._is_epoch_confirmed(header, self._header(disk, end)):
            self._unexpected_epoch = header.partition_leader_epoch
        else:
            return None
        return header

    def _is_epoch_confirmed(self, header: BatchHeader, following: BatchHeader | None) -> bool:
        """Whether a batch's unexpected leader epoch is right, and the log's epochs are wrong or incomplete."""
        epoch, expected = header.partition_leader_epoch, self._expected
        if epoch == self._unexpected_epoch:
            return True
        if following is not None and following.partition_leader_epoch == epoch and not expected.has_epoch(following):
            return True
        # In a compacted log, also accept an epoch between the expected one and the next. A replica that copied such a
        # log may have recorded the epoch's start too late, and a repair may have added earlier batches of that epoch.
        next_epoch = expected.epoch_of(expected.end_offset) if following is None else following.partition_leader_epoch
        return expected.is_compacted and expected.epoch_of(header.last_offset) < epoch <= next_epoch

    def _read(self, disk: Disk, length: int, position: int) -> memoryview:
        """Read `length` bytes through a cached chunk. Returns fewer only at the end of the segment."""
        length = min(length, self._expected.size_bytes - position)
        at = position - self._chunk_start
        if at < 0 or at + length > len(self._chunk):
            size = min(max(STEP_BYTES, length), self._expected.size_bytes - position)
            self._chunk, self._chunk_start, at = read_or_zeros(disk, self._expected.path, size, position), position, 0
        return memoryview(self._chunk)[at : at + length]


def read_or_zeros(disk: Disk, path: str, length: int, position: int) -> bytes:
    """Read `length` bytes of a file that may be damaged.

    Returns zeros for pages that the disk cannot read, and after the end of the file. Raises StorageError."""
    try:
        return disk.pread(path, length, position).ljust(length, b"\0")
    except StorageError as error:
        if not is_unreadable(error):
            raise
    first_length = PAGE_BYTES - position % PAGE_BYTES
    if length <= first_length:
        return bytes(length)
    starts = [position, *range(position + first_length, position + length, PAGE_BYTES)]
    ends = [*starts[1:], position + length]
    return b"".join([read_or_zeros(disk, path, end - start, start) for start, end in zip(starts, ends, strict=True)])


def _closed(segment: Segment, end_offset: int) -> ExpectedSegment:
    return ExpectedSegment(
        segment.log_path, segment.size_bytes, segment.base_offset, end_offset, True, False, (), segment.offset_index
    )


def has_damaged_end(segment: Segment, end_offset: int) -> bool:
    """Whether the last batch of a closed segment is damaged, so that its offsets say nothing about missing files."""
    damage = SegmentCheck(replace(_closed(segment, end_offset), is_closed=False)).run(segment.disk)
    return bool(damage) and damage[-1].end_position == segment.size_bytes


def is_truncated(segment: Segment, end_offset: int) -> bool:
    """Whether a closed segment has lost the end of its file, as opposed to having a damaged batch header.

    Call it when following the batch lengths does not lead exactly to the end of the file."""
    path, size_bytes = segment.log_path, segment.size_bytes
    damage = SegmentCheck(_closed(segment, end_offset)).run(segment.disk)
    if not damage or damage[-1].end_position < size_bytes:
        return False
    position = damage[-1].position
    if (header := header_at(segment.disk, path, position)) is None:
        return size_bytes - position < RECORD_BATCH_HEADER_SIZE
    crc = checksum_of(partial(segment.disk.pread, path), position + CHECKED_FROM, size_bytes)
    return position + header.size_bytes > size_bytes and crc != header.crc


async def check_segment(
    log: CheckedLog, segment: Segment, after_step: Callable[[int], Awaitable[None]] | None = None
) -> bool:
    """Check what is written to a segment, on a worker thread, and let the log record the result in `segment.damage`.

    `after_step` gets the number of bytes that a step has checked.
    Returns False if the segment was truncated, replaced or deleted in the meantime. Raises StorageError."""
    truncations, path, known = log.segments.truncations, segment.log_path, segment.damage

    def is_current() -> bool:
        is_unchanged = log.segments.truncations == truncations and segment.log_path == path
        return is_unchanged and not log.disk.is_closed and log.segments.has(segment)

    if not is_current():
        return False
    check = SegmentCheck(ExpectedSegment.of(log, segment))
    with closing(BackgroundDisk(log.disk, Work.CHECK, 1)) as disk:
        while not check.is_done and is_current():
            position = check.position
            try:
                await in_interruptible_worker(check.step, disk)
            except StorageError:
                if is_current():
                    raise
            if after_step is not None:
                await after_step(check.position - position)
    if not is_current():
        return False
    segment.confirm_age(check.newest, check.intact_bytes)
    # If `segment.damage` has changed meanwhile, another check has reported a newer result. Keep that one.
    if segment.damage == known:
        report_damage(log, segment, check.damage)
        if segment.damage != known:
            await in_worker(sync_damage_markers, log)
            if segment.damage:
                log.suspect(segment.damage[0].start_offset)  # this begins the repair
    return True


def is_damaged_at(log: CheckedLog, offset: int) -> bool:
    """Whether a check finds new damage in the first batch that ends at or after `offset`, or in its neighbours."""
    segment = log.segments[log.segments.index_of(offset)]
    if segment.damage:
        return False  # the segment's damage is known already, and reads skip it
    before = segment.find_batch(offset - 1) if offset > segment.base_offset else None
    position = 0 if before is None else before[0]
    expected = ExpectedSegment.of(log, segment)
    check = SegmentCheck(expected, position, 0 if before is None else min(offset, before[1].base_offset))
    for _ in range(3):
        if not check.is_done:
            check.step(log.disk, 1)
    return check.has_found_damage


def report_failed_read(log: CheckedLog, offset: int, error: StorageError) -> KafkaError:
    """Log a failed read, and have the segment checked if it may be damaged. Returns the error for the client."""
    is_damaged = isinstance(error, CorruptionError)
    if not isinstance(error, KnownDamage):
        logger.error("cannot read %s at offset %d: %s", log, offset, error)
        if is_damaged or is_unreadable(error):
            log.suspect(offset)
    code = ErrorCode.CORRUPT_MESSAGE if is_damaged else ErrorCode.KAFKA_STORAGE_ERROR
    return KafkaError(code, f"{log} cannot be read at offset {offset}: {error}")


def report_damage(log: CheckedLog, segment: Segment, damage: Sequence[Damage]) -> None:
    """Log and record the result of a check of `segment`. `damage` is empty if it is intact.

    `sync_damage_markers` must follow."""
    if tuple(damage) == segment.damage:
        return
    if damage:
        logger.error(
            "%s: found damaged bytes in %s, from byte %d on. The offsets %s are not sent until they are repaired",
            log,
            segment.log_path,
            damage[0].position,
            offsets_text(damage),
        )
    else:
        logger.warning("%s: %s is intact again", log, segment.log_path)
    try:
        log.segments.set_damage(segment, damage)
    except StorageError as error:
        logger.error("%s; after a restart, only the next check finds out whether %s is damaged", error, log)


def sync_damage_markers(log: CheckedLog) -> None:
    """Make the markers of `report_damage` survive a power failure. Any thread may call this."""
    try:
        Disk(log.disk.filesystem, 1).sync_directory(log.segments.directory)
    except StorageError as error:
        logger.error("%s; after a restart, only the next check finds out whether %s is damaged", error, log)
