"""Closed segments of a log, as the source of remote segments (KIP-405).

`SegmentSource` describes a segment. Its file is opened before the upload begins, so that the records can be read
even if retention deletes the segment in the meantime. Compacted logs must not be copied: their segments change.

A remote segment includes the producer state at its end. The log often has no snapshot there: it writes none without
producers, and only a few with many. The state then comes from the one before the segment, and the segment's batches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple

from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.producers.producer_snapshots import replay_stored_batch
from millstream.broker.log.producers.producer_state import ProducerStates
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
from millstream.protocol.records import BatchHeader
from millstream.wal import File, StorageError, storage_error


class KnownProducers(NamedTuple):
    """The producer state below `offset`, as in a remote segment. `snapshot` is empty if there are no producers."""

    offset: int
    snapshot: bytes

    def decode(self) -> ProducerStates:
        """Raises CorruptionError."""
        name = f"the producer state at offset {self.offset}"
        return ProducerStates.decode(self.snapshot, name) if self.snapshot else ProducerStates()


@dataclass(frozen=True, slots=True)
class SegmentSource:
    """A closed segment."""

    log: PartitionLog
    segment: Segment
    end_offset: int

    @property
    def base_offset(self) -> int:
        return self.segment.base_offset

    @property
    def size_bytes(self) -> int:
        return self.segment.size_bytes

    @property
    def following_bytes(self) -> int:
        """The total size of the log's later segments."""
        return self.log.segments.size_from(self.end_offset)

    @property
    def needs_earlier_producers(self) -> bool:
        """Whether the log has no producer state from within this segment, and would read older segments for one."""
        return self.log.producer_snapshots.newest_known_offset(self.end_offset) < self.base_offset

    @property
    def has_lost_earlier_producers(self) -> bool:
        """Whether the older segments would give too few producers: the log has many, and their snapshot is deleted."""
        snapshots = self.log.producer_snapshots
        known_offset = max(0, snapshots.newest_known_offset(self.end_offset))
        return snapshots.is_slow_to_load and known_offset < self.log.segments[0].base_offset

    def leader_epochs(self, start_offset: int) -> list[tuple[int, int]]:
        """Returns the epochs of the records from `start_offset` on, each with its first offset there."""
        entries = self.log.leader_epochs.entries
        ends = [first_offset for _, first_offset in entries[1:]] + [self.end_offset]
        return [
            (epoch, max(first_offset, start_offset))
            for (epoch, first_offset), end in zip(entries, ends, strict=True)
            if first_offset < self.end_offset and end > start_offset
        ]

    def open(self, earlier: KnownProducers | None = None) -> OpenSegment:
        """Open the files of the segment. Call it on the event loop; read them on any thread. Raises StorageError.

        `earlier` is a producer state from within this segment, see `needs_earlier_producers`."""
        return OpenSegment(self, earlier)


class OpenSegment:
    """The files of a segment while it is uploaded. `read` and `read_indexes` may run on any thread, one at a time."""

    def __init__(self, source: SegmentSource, earlier: KnownProducers | None) -> None:
        self.size_bytes = source.size_bytes
        self.leader_epochs = LeaderEpochs(source.leader_epochs(0)).encode()
        self._log = source.log
        self._stem = source.segment.stem
        self._base_offset = source.base_offset
        self._transactions = encode_aborted(source.log.aborted_in(source.segment))
        self._replayed_from, self._restore_producers = _start_of_replay(source, earlier)
        self._have_producers_expired = source.log.producer_snapshots.empty_until >= source.end_offset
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

        The last one is empty if there are no producers. Raises StorageError."""
        with closing(BackgroundDisk(self._log.disk, Work.UPLOAD, 8)) as disk:
            states = self._restore_producers(disk)
            # Nothing checks the indexes of a remote segment against its batches, so they are not copied from the files.
            batches = self._scan_and_replay(disk, states)
            offsets, times = build_indexes(batches, self._base_offset, self._log.config.index_interval_bytes)
        if self._log.is_closed:
            raise StorageError(f"{self._log} was closed")
        # Batches only add producers. Without this rule, each later upload would repeat those that have expired.
        is_empty = not states or (self._have_producers_expired and not states.ongoing)
        return offsets, times, self._transactions, b"" if is_empty else states.encode()

    def _scan_and_replay(self, disk: Disk, states: ProducerStates) -> Iterator[tuple[int, BatchHeader]]:
        """Yields the position and header of each batch, and adds the batches that `states` lacks to it."""
        path = self._stem + LOG_SUFFIX
        for position, header in scan_headers(disk, path, 0, self.size_bytes):
            if header.producer_id >= 0 and header.base_offset >= self._replayed_from:
                replay_stored_batch(states, header, disk, path, position)
            yield position, header

    def close(self) -> None:
        self._file.close()


def _start_of_replay(
    source: SegmentSource, earlier: KnownProducers | None
) -> tuple[int, Callable[[Disk], ProducerStates]]:
    """Returns an offset within the segment, and a function that restores the producer state below it."""
    if earlier is not None:
        assert source.base_offset <= earlier.offset < source.end_offset
        return earlier.offset, lambda _: earlier.decode()
    log = source.log
    offset = max(source.base_offset, log.producer_snapshots.newest_known_offset(source.end_offset))
    # Retention deletes the segments before the log start at any time. A snapshot from before them is of no use: they
    # may have ended its open transactions.
    segments = log.segments[log.segments.index_of(min(log.log_start_offset, source.base_offset)) :]
    return offset, log.producer_snapshots.restorer(segments, offset, snapshots_from=segments[0].base_offset)


def closed_segments(log: PartitionLog, start_offset: int, end_offset: int) -> Iterator[SegmentSource]:
    """Yields the closed segments with records from `start_offset` on, oldest first, that end at or before
    `end_offset`."""
    first = log.segments.index_of(start_offset)
    for index, segment in enumerate(log.segments[first:-1], first):
        segment_end = log.segment_end_offset(index)
        if segment_end > end_offset:
            return
        if segment_end > start_offset and segment.size_bytes:
            yield SegmentSource(log, segment, segment_end)
