"""Corrects damaged batch headers after a crash, before recovery believes them.

Recovery takes the end of a log, its leader epochs and its producers from the headers. A wrong one would make it cut
intact batches off as a torn write. A header is changed only if something else proves the right value:

| field | proof |
|---|---|
| base offset | the batch exactly fills the offsets between the previous one and the next one, or a synced end |
| leader epoch | the journal's SYNCED entry, or the same epoch in both neighbours |
| length, magic | the checksum matches with another value of one byte, and the records are whole |
| the fields under the checksum | the checksum matches with another value of one byte of a synced batch |

Other damage is left to unsynced_tail.py and segment_check.py.

With `flush=os` and `flush=interval`, nothing proves the base offset and the leader epoch of a log's last batch at
first. They can be verified after the next checkpoint (`os`) or the next sync (`interval`).
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import partial
from itertools import zip_longest

from millstream.broker.log.recovery.unsynced_tail import GIVE_UP_OR_KEEP, LaterSegments, MissingRecords
from millstream.broker.log.segments.batch_files import (
    EPOCH_POSITION,
    LENGTH_POSITION,
    MAGIC,
    header_at,
    is_unreadable,
    proven_size,
    verified_batches,
)
from millstream.broker.log.segments.leader_epochs import UNDEFINED_EPOCH, LeaderEpochs
from millstream.broker.log.segments.segment import Segment
from millstream.broker.log.segments.synced_entries import SyncedLog
from millstream.checksum import crc32c
from millstream.protocol.records import (
    CHECKED_FROM,
    LOG_OVERHEAD,
    MAGIC_POSITION,
    RECORD_BATCH_HEADER_SIZE,
    BatchHeader,
)
from millstream.wal import StorageError

logger = logging.getLogger(__name__)


class HeaderRepair:
    """One pass over the batches that recovery reads, and that the journal cannot restore."""

    def __init__(self, recovery_point: int, synced: SyncedLog, later_segments: LaterSegments) -> None:
        self._recovery_point = recovery_point
        self._synced = synced
        self._synced_end = max(recovery_point, synced.end_offset)
        self._later_segments = later_segments
        self._epochs = LeaderEpochs(synced.epochs)
        self._previous_epoch = UNDEFINED_EPOCH
        # Offsets at which a batch is known to end.
        self._ends = {recovery_point, synced.end_offset}

    def run(self, segments: Sequence[Segment]) -> None:
        """`segments` begin with that of the recovery point.

        Raises StorageError, and MissingRecords for a wrong offset that would cut the log and cannot be corrected."""
        for segment, following in zip_longest(segments, segments[1:]):
            if following is not None:
                self._ends.add(following.base_offset)
            try:
                self._repair_segment(segment)
            except StorageError as error:
                if not is_unreadable(error):  # recovery may not need the unreadable bytes
                    raise

    def _is_in_journal(self, offset: int) -> bool:
        return offset >= self._synced_end and self._later_segments is LaterSegments.REMOVE

    def _repair_segment(self, segment: Segment) -> None:
        position, offset = 0, segment.base_offset
        if offset < self._recovery_point:
            position = segment.trusted_start(self._recovery_point - 1)
        if position:
            offset = int.from_bytes(segment.disk.pread(segment.log_path, LENGTH_POSITION, position))
        while not self._is_in_journal(offset):
            for at, _, header in verified_batches(segment.disk, segment.log_path, position, segment.size_bytes):
                if header.base_offset != offset:
                    offset = self._repair_offset(segment, at, header, offset)
                self._previous_epoch = self._repair_epoch(segment, at, header, offset)
                position, offset = at + header.size_bytes, offset + header.last_offset_delta + 1
                if self._is_in_journal(offset):
                    return
            if _repair_frame(segment, position):
                continue
            damaged = _header_at(segment, position)
            if damaged is None or offset >= self._synced_end:
                return
            if not _repair_checked_byte(segment, position, damaged):
                if offset < self._recovery_point < damaged.next_offset:
                    raise _wrong_offsets(segment, position)
                position, offset = position + damaged.size_bytes, damaged.next_offset

    def _repair_offset(self, segment: Segment, position: int, header: BatchHeader, expected: int) -> int:
        """Returns the base offset of a batch that does not continue the previous one, as is usual after compaction."""
        end, end_offset = position + header.size_bytes, expected + header.last_offset_delta + 1
        following = _header_at(segment, end)
        if following is None:
            is_proven = end_offset in self._ends
        else:
            is_proven = following.base_offset == end_offset and self._is_continued(segment, end, following)
        if is_proven:
            _correct(segment, position, expected.to_bytes(8), "base offset")
            return expected
        if following is not None and expected <= following.base_offset < header.next_offset:
            is_written = following.base_offset < self._synced_end or self._later_segments is LaterSegments.REFUSE
            if is_written and header.next_offset >= self._recovery_point:
                raise _wrong_offsets(segment, position)
        return header.base_offset

    def _is_continued(self, segment: Segment, position: int, header: BatchHeader) -> bool:
        """Whether nothing after this batch contradicts its offsets."""
        following = _header_at(segment, position + header.size_bytes)
        if following is not None:
            return following.base_offset == header.next_offset
        return header.next_offset in self._ends or header.base_offset >= self._synced_end

    def _repair_epoch(self, segment: Segment, position: int, header: BatchHeader, offset: int) -> int:
        """Returns the leader epoch of the batch at `offset`."""
        epoch = header.partition_leader_epoch
        journalled = self._epochs.epoch_of(offset) if offset < self._synced.end_offset else UNDEFINED_EPOCH
        expected = self._previous_epoch if journalled == UNDEFINED_EPOCH else journalled
        # Below the recovery point, the log has its epochs from their file.
        if epoch == expected or UNDEFINED_EPOCH in (epoch, expected) or offset < self._recovery_point:
            return epoch
        following = _header_at(segment, position + header.size_bytes)
        if journalled == UNDEFINED_EPOCH:
            if following is None or following.partition_leader_epoch != expected:
                return epoch
        elif not self._continues_as_journalled(header, following):
            # This is an older copy of the file. Its epochs show the other replicas where it diverges.
            self._epochs.clear()
            return epoch
        _correct(segment, position + EPOCH_POSITION, expected.to_bytes(4, signed=True), "leader epoch")
        return expected

    def _continues_as_journalled(self, header: BatchHeader, following: BatchHeader | None) -> bool:
        if following is None or header.next_offset >= self._synced.end_offset:
            return header.next_offset in self._ends
        return following.partition_leader_epoch == self._epochs.epoch_of(following.base_offset)


def _header_at(segment: Segment, position: int) -> BatchHeader | None:
    """Returns None unless a batch that ends within the file begins at `position`."""
    header = header_at(segment.disk, segment.log_path, position)
    return header if header is not None and position + header.size_bytes <= segment.size_bytes else None


def _repair_frame(segment: Segment, position: int) -> bool:
    """Correct the magic or the length of the batch at `position`. Returns whether one of them was wrong."""
    read = partial(segment.disk.pread, segment.log_path)
    if size_bytes := proven_size(read, position, segment.size_bytes):
        length = (size_bytes - LOG_OVERHEAD).to_bytes(4)
        for at, right, what in (MAGIC_POSITION, MAGIC, "magic"), (LENGTH_POSITION, length, "length"):
            if read(len(right), position + at) != right:
                _correct(segment, position + at, right, what)
                return True
    return False


def _repair_checked_byte(segment: Segment, position: int, header: BatchHeader) -> bool:
    """Correct the one byte of the header that explains a wrong checksum. Returns whether there is such a byte.

    A CRC is linear, so the checksums for all 256 values of a byte follow from flipping each of its 8 bits once."""
    batch = memoryview(segment.disk.pread(segment.log_path, header.size_bytes, position))
    fields, records = bytearray(batch[CHECKED_FROM:RECORD_BATCH_HEADER_SIZE]), batch[RECORD_BATCH_HEADER_SIZE:]
    found = crc32c(batch[CHECKED_FROM:])
    if found == header.crc:
        return False
    for index, stored in enumerate(bytes(fields)):
        values = {found: stored}  # by the checksum that they give
        for bit in range(8):
            fields[index] = stored ^ (1 << bit)
            change = crc32c(records, crc32c(fields)) ^ found
            values |= {crc ^ change: value ^ (1 << bit) for crc, value in values.items()}
        fields[index] = stored
        if header.crc in values:
            _correct(segment, position + CHECKED_FROM + index, bytes([values[header.crc]]), "header")
            return True
    return False


def _correct(segment: Segment, position: int, data: bytes, what: str) -> None:
    disk, path = segment.disk, segment.log_path
    found, modified_ms = disk.pread(path, len(data), position), disk.modified_ms(path)
    disk.rewrite(path, data, position)
    disk.set_modified_ms(path, modified_ms)  # records without timestamps expire by it
    disk.sync(path)
    if disk.pread(path, len(data), position) != data:
        raise StorageError(f"{path} does not keep what is written at byte {position}: check the disk")
    logger.error(
        "%s: corrected the damaged %s of a batch at byte %d from 0x%s to 0x%s. Check the disk",
        path,
        what,
        position,
        found.hex(),
        data.hex(),
    )


def _wrong_offsets(segment: Segment, position: int) -> MissingRecords:
    return MissingRecords(f"{segment.log_path} has a batch with damaged offsets at byte {position}: {GIVE_UP_OR_KEEP}")
