"""Reads a sealed segment for a compaction, and checks each batch on the way, so that none is read only for a check.

Compaction must never drop damaged records. Checksums do not cover the base offset, and with a wrong one, an old record
could replace a newer one. So offsets and leader epochs are checked, too. A `SegmentCheck` judges whatever is unusual.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from operator import itemgetter

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.segments.batch_files import is_unreadable
from millstream.broker.log.segments.segment import Segment
from millstream.broker.log.segments.segment_check import DamageFound, ExpectedSegment, SegmentCheck
from millstream.broker.log.segments.validation import DECOMPRESSED_BYTES_MAX
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchCursor, peek_batch_header
from millstream.wal import CorruptionError, StorageError

READ_BYTES = 1024 * 1024
# A larger batch is read only after a check, because its length may be damaged.
UNCHECKED_BYTES_MAX = 16 * 1024 * 1024


class CheckedBatches:
    """One sealed segment. Create it on the event loop, and read it on any thread."""

    def __init__(self, segment: Segment, expected: ExpectedSegment) -> None:
        self.segment = segment
        self.expected = expected
        self._is_checked = False

    def pieces(self, disk: Disk) -> Iterator[BatchCursor]:
        """Yields a cursor for each piece of the file. The caller advances it until it returns False.

        Raises DamageFound, or another StorageError."""
        expected = self.expected
        cursor = BatchCursor(expected.base_offset, DECOMPRESSED_BYTES_MAX)
        position, data = 0, b""
        while position < expected.size_bytes:
            if len(data) < RECORD_BATCH_HEADER_SIZE:
                data = self._read(disk, READ_BYTES, position)
            try:
                header = peek_batch_header(data)
            except KafkaError:
                break
            if header.size_bytes > UNCHECKED_BYTES_MAX or not expected.has_epoch(header):
                self._check(disk)
            if header.size_bytes > len(data):
                data += self._read(disk, header.size_bytes - len(data), position + len(data))
            cursor.load(data, header.partition_leader_epoch, self._end_of_epoch(header.last_offset))
            yield cursor
            if not cursor.end:
                break
            position, data = position + cursor.end, data[cursor.end :]
        if position < expected.size_bytes or cursor.next_offset < expected.end_offset:
            self._is_checked = False
            self._check(disk)
            raise CorruptionError(f"{expected.path} is damaged at byte {position}, so the log is not compacted")

    def _read(self, disk: Disk, length: int, position: int) -> bytes:
        try:
            return disk.pread(self.expected.path, min(length, self.expected.size_bytes - position), position)
        except StorageError as error:
            if is_unreadable(error):
                self._check(disk)
            raise

    def _end_of_epoch(self, offset: int) -> int:
        epochs, end_offset = self.expected.epochs, self.expected.end_offset
        index = bisect_right(epochs, offset, key=itemgetter(1))
        return min(epochs[index][1], end_offset) if index < len(epochs) else end_offset

    def _check(self, disk: Disk) -> None:
        if not self._is_checked and (damage := SegmentCheck(self.expected).run(disk)):
            raise DamageFound(self.segment, damage)
        self._is_checked = True
