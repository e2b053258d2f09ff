"""Replaces damaged segments by new files, which get the missing batches from other replicas.

A new file is written beside the old one, checked, and put in place like the result of a compaction (see
compaction_swap.py). The damaged file is kept as `<base offset>.log.damaged`. After a crash at any point, the log has
either the damaged segment, which is still known as such, or the repaired one.

The files of two replicas need not have the same batches at the same positions, so a damage is filled by its offsets.

The base offset of a single intact batch between two damaged ranges cannot be verified, so the batch is not served.
`partitions check --give-up` keeps it, unless its offsets overlap those of a neighbour, or the file is truncated.

A repair does not change the producer state. After a crash or a truncation, that state is read from batch headers, so a
damaged header can leave it wrong.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from struct import Struct

from millstream.broker.event_loop.background import WorkerSteps
from millstream.broker.log.files.disk import Buffer, Disk
from millstream.broker.log.recovery.opening import FREE_BYTES_MIN
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import scan_headers
from millstream.broker.log.segments.compaction_swap import (
    CLEANED_SUFFIX,
    begin_swapping_all,
    complete_cleaned,
    end_swapping_all,
    remove_cleaned,
    swap_segment,
    with_space,
)
from millstream.broker.log.segments.indexes import NO_TIMESTAMP, AbortedTransaction
from millstream.broker.log.segments.segment import RELATIVE_OFFSET_MAX, Damage, Segment, build_indexes
from millstream.broker.log.segments.segment_check import ExpectedSegment, SegmentCheck, read_or_zeros
from millstream.checksum import crc32c
from millstream.protocol.records import CHECKED_FROM, BatchHeader, empty_batch, iterate_batches
from millstream.wal import CorruptionError, StorageError

# Intact bytes are copied in parts of this size.
PART_BYTES = 4 * 1024 * 1024
# Disk space that must stay free when a segment is repaired, so that clients can still append.
FREE_BYTES_KEPT = 4 * FREE_BYTES_MIN

_PREFIX = Struct(">qiibI")  # base offset, length, leader epoch, magic, checksum


class NewSegment:
    """The file that will replace a closed segment. Create it on the event loop. Its methods run on a worker thread,
    one at a time, and raise StorageError."""

    def __init__(self, log: PartitionLog, segment: Segment, disk: Disk) -> None:
        assert segment is not log.active, "only closed segments are replaced"
        self.old = segment
        self.expected = ExpectedSegment.of(log, segment)
        self.size_bytes = 0
        self.disk = disk
        self._log = log
        self._path = segment.log_path + CLEANED_SUFFIX
        self._index_interval_bytes = log.config.index_interval_bytes

    def begin(self) -> None:
        self.discard()
        self.disk.create(self._path)
        self.size_bytes = 0

    def copy(self, position: int, end: int) -> int:
        """Copy at most PART_BYTES of the old file's range [position, end). Returns where the next copy starts."""
        self._require_room(end - position)
        length = min(PART_BYTES, end - position)
        self.append([read_or_zeros(self.disk, self.old.log_path, length, position)])
        return position + length

    def append(self, buffers: Sequence[Buffer]) -> None:
        size_bytes = sum(map(len, buffers))
        if self.size_bytes + size_bytes > RELATIVE_OFFSET_MAX:
            raise StorageError(
                f"the records for {self.old.log_path} do not fit into one segment until they are compacted"
            )
        self._require_room(size_bytes)
        if size_bytes:
            self.size_bytes += self.disk.append(self._path, buffers)

    def _require_room(self, size_bytes: int) -> None:
        if self.disk.free_bytes(self._log.directory) - size_bytes < FREE_BYTES_KEPT:
            raise StorageError(f"the disk has no space for a second copy of {self.old.log_path}")

    def certain_damage(self) -> Sequence[Damage]:
        """Returns the damaged ranges of the old file, without batches whose only flaw is an unverifiable base offset.

        Such a batch has a valid checksum, but lies between an offset gap and damaged bytes."""
        known = self.old.damage
        found = SegmentCheck(self.expected, trusts_gaps=True).run(self.disk)
        # Damage outside the known ranges means that a batch that was trusted after a gap overlaps later ones. Its base
        # offset is wrong then.
        is_inside = all(
            any(outer.position <= each.position and each.end_position <= outer.end_position for outer in known)
            for each in found
        )
        return found if found and is_inside else known

    def finish(self, aborted: Sequence[AbortedTransaction]) -> None:
        """Check the new segment file, index it, and make it durable. Raises CorruptionError if it is damaged."""
        disk = self.disk
        self._keep_end_offset()
        if damage := SegmentCheck(
            replace(self.expected, path=self._path, size_bytes=self.size_bytes, offset_index=None)
        ).run(disk):
            raise CorruptionError(f"the new copy of {self.old.log_path} is damaged at offset {damage[0].start_offset}")
        headers = scan_headers(disk, self._path, 0, self.size_bytes)
        indexes = build_indexes(headers, self.old.base_offset, self._index_interval_bytes)
        complete_cleaned(disk, [self.old], aborted, indexes)
        disk.sync_directory(self._log.directory)

    def _keep_end_offset(self) -> None:
        """Append an empty batch if the last offsets have no records, so that no gap precedes the next segment."""
        end_offset, last_offset = self.old.base_offset, self.expected.end_offset - 1
        for _, header in scan_headers(self.disk, self._path, 0, self.size_bytes):
            end_offset = header.next_offset
        if end_offset <= last_offset:
            epoch = self.expected.epoch_of(last_offset)
            header = BatchHeader(last_offset, 0, epoch, 2, 0, 0, 0, NO_TIMESTAMP, NO_TIMESTAMP, -1, -1, -1, 0)
            self.append([empty_batch(header)])

    def discard(self) -> None:
        remove_cleaned(self.disk, self.old)


def swap_repaired(log: PartitionLog, news: Sequence[NewSegment]) -> WorkerSteps[list[str]]:
    """Put finished files in place, atomically as a whole. Returns where each old one is kept, or "" if it was intact.

    Raises StorageError after it has failed the log. The next start completes the swap."""
    disk, kept_paths = Disk(log.disk.filesystem, 1), []
    with log.segments.swapping():
        try:
            if len(news) > 1:
                yield from with_space(log.segments, partial(begin_swapping_all, disk, log.directory), blocks=True)
            for new in news:
                kept_paths.append((yield from swap_segment(log.segments, [new.old])))
            if len(news) > 1:
                yield from with_space(log.segments, partial(end_swapping_all, disk, log.directory), blocks=True)
        except StorageError as error:
            log.fail(f"repaired segments could not be put in place: {error}")
            raise
    return kept_paths


def looks_compacted(disk: Disk, path: str, base_offset: int, size_bytes: int) -> bool:
    """Whether some offsets of a segment have no record. Runs on any thread. Raises StorageError."""
    next_offset = base_offset
    for _, header in scan_headers(disk, path, 0, size_bytes):
        if header.record_count < header.next_offset - next_offset:
            return True
        next_offset = header.next_offset
    return False


class DamageFilling:
    """Fills one damaged range: appends its batches to the new file. Several replicas may each have some of them.

    A compacted log only takes batches that it recognizes in its damaged bytes. Any other one could bring back a record
    that this replica has removed together with its tombstone or marker."""

    def __init__(self, new: NewSegment, damage: Damage, log_start_offset: int) -> None:
        self.damage = damage
        # The offset from which batches are needed. Deleted records are not needed.
        self.next_offset = max(damage.start_offset, log_start_offset)
        self._new = new
        self._written_end_offset = damage.start_offset
        # Position in the damaged file up to which the bytes were recognized as batches that other replicas sent. None
        # once that position is unknown: an unrecognized batch was appended, or records were skipped.
        self._position: int | None = damage.position

    @property
    def is_done(self) -> bool:
        is_recognized = self.damage.position < self.damage.end_position == self._position
        return is_recognized or self.next_offset >= self.damage.end_offset

    def skip_to(self, offset: int) -> None:
        """Give up the records before `offset`."""
        self.next_offset, self._position = max(offset, self.next_offset + 1), None

    def take(self, records: Buffer, *, accepts_gaps: bool = False) -> bool:
        """Append the batches of `records` that belong into the damaged range. They must be intact.

        Returns False if a batch cannot follow the previous one. Runs on a worker thread. Raises StorageError."""
        expected, taken, fits = self._new.expected, [], True
        for position, header in iterate_batches(records):
            if self.is_done or header.base_offset >= self.damage.end_offset:
                break
            batch = records[position : position + header.size_bytes]
            is_inside = header.base_offset >= self._written_end_offset and header.next_offset <= self.damage.end_offset
            if is_inside and self._is_next_in_file(header):
                assert self._position is not None
                self._position += header.size_bytes
            elif expected.is_compacted and not accepts_gaps:
                continue
            elif is_inside and expected.has_epoch(header) and (accepts_gaps or header.base_offset <= self.next_offset):
                self._position = None
            else:
                fits = False
                break
            taken.append(batch)
            self.next_offset = self._written_end_offset = header.next_offset
        self._new.append(taken)
        return fits

    def _is_next_in_file(self, header: BatchHeader) -> bool:
        """Whether another replica's batch is the one that was stored at `_position` in the damaged file.

        It is if the bytes there still have the same base offset and checksum, or the same content."""
        position, new = self._position, self._new
        if position is None or position + header.size_bytes > self.damage.end_position:
            return False
        prefix = read_or_zeros(new.disk, new.old.log_path, CHECKED_FROM, position)
        base_offset, length, epoch, _, crc = _PREFIX.unpack(prefix)
        if epoch != header.partition_leader_epoch and not new.expected.has_epoch(header):
            return False
        if (base_offset, crc) == (header.base_offset, header.crc):
            return True
        if length != header.batch_length:
            return False
        content = read_or_zeros(new.disk, new.old.log_path, header.size_bytes - CHECKED_FROM, position + CHECKED_FROM)
        return crc32c(content) == header.crc
