"""Closed segments of a log, as the source of remote segments (KIP-405).

`SegmentSource` describes a segment. Its file is opened before the upload begins, so that the records can be read
even if retention deletes the segment in the meantime. Compacted logs must not be copied: their segments change.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import scan_headers
from millstream.broker.log.segments.indexes import encode_aborted
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.broker.log.segments.segment import (
    LOG_SUFFIX,
    Segment,
    build_indexes,
)
from millstream.broker.platform.page_cache import is_cached
from millstream.broker.platform.volume_budget import Work
from millstream.wal import File, StorageError, storage_error


@dataclass(frozen=True, slots=True)
class SegmentSource:
    """A closed segment. `following_bytes` is the total size of the log's later segments."""

    log: PartitionLog
    segment: Segment
    end_offset: int
    following_bytes: int

    @property
    def base_offset(self) -> int:
        return self.segment.base_offset

    @property
    def size_bytes(self) -> int:
        return self.segment.size_bytes

    def leader_epochs(self, start_offset: int) -> list[tuple[int, int]]:
        """Returns the epochs of the records from `start_offset` on, each with its first offset there."""
        entries = self.log.leader_epochs.entries
        ends = [first_offset for _, first_offset in entries[1:]] + [self.end_offset]
        return [
            (epoch, max(first_offset, start_offset))
            for (epoch, first_offset), end in zip(entries, ends, strict=True)
            if first_offset < self.end_offset and end > start_offset
        ]

    def open(self) -> OpenSegment:
        """Open the files of the segment. Call it on the event loop; read them on any thread. Raises StorageError."""
        return OpenSegment(self)


class OpenSegment:
    """The files of a segment while it is uploaded. `read` and `read_indexes` may run on any thread, one at a time."""

    def __init__(self, source: SegmentSource) -> None:
        self.size_bytes = source.size_bytes
        self.leader_epochs = LeaderEpochs(source.leader_epochs(0)).encode()
        self._log = source.log
        self._stem = source.segment.stem
        self._base_offset = source.base_offset
        self._transactions = encode_aborted(source.log.aborted_in(source.segment))
        self._restore_producers = source.log.producer_snapshots.restorer(source.log.segments, source.end_offset)
        path = self._stem + LOG_SUFFIX
        try:
            self._file: File = source.log.disk.filesystem.open(path)
        except OSError as error:
            raise storage_error(error, "read", path) from error

    def read(self, length: int, position: int) -> bytes:
        """Read `length` bytes of the segment file at `position`. Raises StorageError."""
        descriptor = self._file.descriptor()
        try:
            if descriptor is None or is_cached(descriptor, position, length):
                return self._file.pread(length, position)
            return self._log.disk.volume.read(Work.UPLOAD, self._file.pread, length, position)
        except OSError as error:
            raise storage_error(error, "read", self._stem + LOG_SUFFIX) from error

    def read_indexes(self) -> tuple[bytes, bytes, bytes, bytes]:
        """Returns offset index, time index, transaction index, and the producer state at the end of the segment.

        The last one is empty if there are no producers. Usually it is a snapshot file. After a crash, the headers of
        some batches are read, too. Raises StorageError."""
        with closing(BackgroundDisk(self._log.disk, Work.UPLOAD, 8)) as disk:
            # Nothing checks the indexes of a remote segment against its batches, so they are not copied from the files.
            batches = scan_headers(disk, self._stem + LOG_SUFFIX, 0, self.size_bytes)
            offsets, times = build_indexes(batches, self._base_offset, self._log.config.index_interval_bytes)
            states = self._restore_producers(disk)
        if self._log.is_closed:
            raise StorageError(f"{self._log} was closed")
        return offsets, times, self._transactions, states.encode() if states else b""

    def close(self) -> None:
        self._file.close()


def closed_segments(log: PartitionLog, start_offset: int, end_offset: int) -> Iterator[SegmentSource]:
    """Yields the closed segments with records from `start_offset` on, oldest first, that end at or before
    `end_offset`."""
    following_bytes = log.size_bytes
    for index, segment in enumerate(log.segments[:-1]):
        segment_end = log.segment_end_offset(index)
        following_bytes -= segment.size_bytes
        if segment_end > end_offset:
            return
        if segment_end > start_offset and segment.size_bytes:
            yield SegmentSource(log, segment, segment_end, following_bytes)
