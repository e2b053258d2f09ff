"""The part of a log above its recovery point, which a crash may have left incomplete.

Every batch there is verified (checksum and increasing offsets). The log ends before the first invalid batch. The rest
is truncated, and the journal restores the acknowledged part of it. But the journal does not have the records of large
appends. If only the checksum of such a batch is wrong, it stays in the log as a damage, for a repair. Its header
must be intact, because the producer state is restored from it, and a repair does not change that state.
So header_repair.py corrects the headers first.

With `flush=os` and `flush=interval`, the journal may lack acknowledged records. Valid batches after an invalid one or a
gap are then set aside after a power failure. After the crash of a process, nothing explains the gap, so the partition
stays offline.

Damage above the recovery point can take the partition offline:

| `flush` | the damage is in |
|---|---|
| `commit` | a transaction marker, a producer's sequence number, or a header that cannot be corrected |
| `os`, `interval` | any part of a batch |
"""

from __future__ import annotations

import logging
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from enum import Enum, auto

from millstream.broker.log.files.disk import Disk, LogDisk
from millstream.broker.log.files.partition_directory import LogIdentity
from millstream.broker.log.log_config import LogConfig
from millstream.broker.log.producers.producer_snapshots import ProducerSnapshots
from millstream.broker.log.segments.batch_files import (
    MAGIC,
    SEARCHED_BYTES_MAX,
    VERIFY_CHUNK_BYTES,
    header_at,
    verified_batches,
)
from millstream.broker.log.segments.leader_epochs import StoredEpochs
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import LOG_SUFFIX, RELATIVE_OFFSET_MAX, Segment, segment_stem
from millstream.protocol.records import MAGIC_POSITION, BatchHeader
from millstream.wal import CorruptionError, StorageError

logger = logging.getLogger(__name__)

GIVE_UP = (
    "stop this node and restore the files, or delete the partition's directory to give up its records (they are "
    "copied again if other replicas have them)"
)
# Advice for the operator in error messages. A directory without its creation id counts as restored from a copy, so the
# next start does not expect the missing records in it.
GIVE_UP_OR_KEEP = (
    f"{GIVE_UP}, or copy it to another place and remove the line creation_id from its partition.metadata, to continue "
    "with the records that are left"
)

# File name suffix of segments that recovery takes out of the log, but does not delete.
SET_ASIDE_SUFFIX = ".set-aside"
# The end of a damaged segment is searched for valid batches, and copied, up to this size.
SET_ASIDE_BYTES_MAX = 64 * 1024 * 1024


class VerifiedBatches:
    """Base offset and fingerprint of each batch that recovery verified above the recovery point.

    The journal's replay uses them to find out whether the segment already has a batch."""

    __slots__ = ("_fingerprints", "_offsets", "start_offset")

    def __init__(self, start_offset: int) -> None:
        self.start_offset = start_offset
        self._offsets = array("q")
        self._fingerprints = array("Q")

    def add(self, header: BatchHeader) -> None:
        self._offsets.append(header.base_offset)
        self._fingerprints.append(fingerprint(header))

    def truncate_to(self, offset: int) -> None:
        kept = bisect_left(self._offsets, offset)
        del self._offsets[kept:]
        del self._fingerprints[kept:]

    def holds(self, header: BatchHeader) -> bool:
        """Returns whether the log contains this batch, which must not be below `start_offset`."""
        index = bisect_left(self._offsets, header.base_offset)
        return (
            index < len(self._offsets)
            and self._offsets[index] == header.base_offset
            and self._fingerprints[index] == fingerprint(header)
        )


def fingerprint(header: BatchHeader) -> int:
    """Returns a number that identifies a batch: its leader epoch and its checksum.

    The checksum alone is not enough. It does not cover the epoch, and two leaders may have written the same bytes."""
    return (header.partition_leader_epoch & 0xFFFF_FFFF) << 32 | header.crc


class LaterSegments(Enum):
    """What recovery does with valid records that do not continue those before them."""

    # Remove the records: the journal has all acknowledged records above the recovery point.
    REMOVE = auto()
    # Change nothing, and raise MissingRecords: no crash explains the gap.
    REFUSE = auto()
    # Keep them outside the log: a power failure took records that were not synced, or an operator accepts the loss.
    SET_ASIDE = auto()


class MissingRecords(CorruptionError):
    """Records above the recovery point are missing, although the log has later records."""


class UnsyncedTail:
    """The part of a log above its recovery point after a crash.

    `verify` truncates it before the first invalid batch. It restores the indexes, leader epochs, producer state and the
    log end offset."""

    def __init__(
        self,
        disk: LogDisk,
        identity: LogIdentity,
        config: LogConfig,
        segments: list[Segment],
        producers: ProducerSnapshots,
        epochs: StoredEpochs,
        recovery_point: int,
    ) -> None:
        first = max(0, bisect_right([segment.base_offset for segment in segments], recovery_point) - 1)
        self.segments = LogSegments(disk, identity.directory, segments[: first + 1])
        self.leader_epochs = epochs.load(self.segments)
        self.verified = VerifiedBatches(recovery_point)
        self.end_offset = max(recovery_point, segments[first].base_offset)
        self.has_changed = False
        # The base offsets of the segments with damaged batches.
        self.damaged: set[int] = set()
        self._disk = disk
        self._identity = identity
        self._index_interval_bytes = config.index_interval_bytes
        self._producers = producers
        self._recovery_point = recovery_point
        self._later = segments[first + 1 :]

    def verify(self, later_segments: LaterSegments, synced_end_offset: int = 0) -> None:
        """Verify the batches above the recovery point, and cut the log before the first invalid one.

        Raises MissingRecords. Raises CorruptionError if valid records end before `synced_end_offset`."""
        self._producers.drop_above(self._recovery_point, self.segments[0].base_offset)
        self._producers.load(self.segments, self.end_offset)
        self.segments.active_changed()
        self.segments.directory_changed()
        invalid_bytes = self._verify_active(synced_end_offset)
        for index, segment in enumerate(self._later):
            if invalid_bytes or segment.base_offset != self.end_offset:
                self._check_synced(synced_end_offset)
                self._give_up(self._later[index:], later_segments, is_damaged=invalid_bytes > 0)
                break
            self.segments.active.seal()
            self._producers.take_snapshot(self.segments, self.end_offset)
            self.segments.add(segment)
            invalid_bytes = self._verify_active(synced_end_offset)
        self._check_synced(synced_end_offset)
        if invalid_bytes:
            if later_segments is not LaterSegments.REMOVE:
                self._keep_valid_batches(invalid_bytes, later_segments)
            self._truncate_active(invalid_bytes)
        self.leader_epochs.truncate_from_end(self.end_offset)
        self.has_changed |= self.end_offset > self._recovery_point or invalid_bytes > 0

    def _check_synced(self, synced_end_offset: int) -> None:
        if self.end_offset < synced_end_offset:
            path = self.segments.active.log_path
            raise _lost_below(synced_end_offset, f"{path} has no valid records after offset {self.end_offset - 1}")

    def _verify_active(self, synced_end_offset: int) -> int:
        """Verify the last segment. Returns the number of bytes from the first invalid batch on."""
        segment, disk = self.segments.active, self._disk
        file_size = disk.size(segment.log_path)
        position, self.end_offset = _place_of_recovery_point(segment, self._recovery_point, file_size)
        segment.forget_from(self.end_offset, position)
        modified_ms = disk.modified_ms(segment.log_path)
        last_offset_max = segment.base_offset + RELATIVE_OFFSET_MAX
        for at, batch, header in self._batches(segment, position, file_size, synced_end_offset):
            if header.base_offset < self.end_offset or (at and header.last_offset > last_offset_max):
                break
            if 0 <= header.partition_leader_epoch < self.leader_epochs.latest:
                break  # left over from before a truncation: leader epochs never decrease
            # Write the batch again, so that the next sync covers it. If a sync of the previous process failed, the
            # batch may be only in the page cache; see `Disk.rewrite`.
            disk.rewrite(segment.log_path, batch, at)
            self._add(segment, batch, header)
            position = at + header.size_bytes
        # `rewrite` changed the modification time, but records without timestamps expire by it.
        disk.set_modified_ms(segment.log_path, modified_ms)
        return file_size - position

    def _batches(
        self, segment: Segment, position: int, end: int, synced_end_offset: int
    ) -> Iterator[tuple[int, memoryview, BatchHeader]]:
        """Like `verified_batches`, but also yields a synced batch with a wrong checksum if its header is plausible.

        A crash cannot have torn a synced batch, so it is damaged and stays for a repair. A damaged transaction marker
        ends the log, because its outcome cannot be read."""
        while True:
            for at, batch, header in verified_batches(self._disk, segment.log_path, position, end):
                yield at, batch, header
                position = at + header.size_bytes
            if position >= end or self.end_offset >= synced_end_offset:
                return
            try:
                _, header = next(segment.scan(position, end))
            except CorruptionError:
                return
            if header.is_control or not self.end_offset == header.base_offset < header.next_offset <= synced_end_offset:
                return
            batch = memoryview(self._disk.pread(segment.log_path, header.size_bytes, position))
            if not self._fits_its_producer(header):
                return
            self.damaged.add(segment.base_offset)
            yield position, batch, header
            position += header.size_bytes

    def _fits_its_producer(self, header: BatchHeader) -> bool:
        """Whether the header of a damaged batch is plausible, judged by its record count and producer fields.

        The batch must have no producer, start at sequence 0, or continue the sequence of its producer."""
        if not 0 < header.record_count <= header.last_offset_delta + 1:
            return False
        if header.producer_id < 0:
            return header.producer_id == -1 and not header.is_transactional
        if header.base_sequence == 0:
            return True
        assert self._producers.states is not None
        entry = self._producers.states.find(header.producer_id)
        expected = None if entry is None else (entry.producer_epoch, entry.next_sequence)
        return expected == (header.producer_epoch, header.base_sequence)

    def _truncate_active(self, invalid_bytes: int) -> None:
        path = self.segments.active.log_path
        logger.warning(
            "%s: truncated %d bytes after offset %d that a crash left incomplete",
            self._identity,
            invalid_bytes,
            self.end_offset,
        )
        self._disk.truncate(path, self._disk.size(path) - invalid_bytes)
        # Durable before new records are appended, so that a crash does not restore the truncated bytes.
        self._disk.sync(path)

    def _keep_valid_batches(self, invalid_bytes: int, later_segments: LaterSegments) -> None:
        """Copy the valid batches that follow the invalid one to a separate file, before the segment is truncated.

        With `LaterSegments.REFUSE`, raises MissingRecords instead: the crash of a process leaves no such batches."""
        disk, path = self._disk, self.segments.active.log_path
        file_size = disk.size(path)
        end = min(file_size, file_size - invalid_bytes + SET_ASIDE_BYTES_MAX)
        found = _find_valid_batch(disk, path, file_size - invalid_bytes, end, self.end_offset)
        if found is None:
            return
        position, offset = found
        # A batch within the length of a torn one is the content of a record, unless that length is damaged.
        torn = header_at(disk, path, file_size - invalid_bytes)
        is_content = torn is not None and invalid_bytes < torn.size_bytes <= SEARCHED_BYTES_MAX
        if later_segments is LaterSegments.REFUSE and not is_content:
            raise missing_records(self._identity, self.end_offset, offset, path)
        copy = disk.unused_name(segment_stem(self._identity.directory, offset) + LOG_SUFFIX, SET_ASIDE_SUFFIX)
        disk.leftovers.add(copy)
        try:
            for start in range(position, end, VERIFY_CHUNK_BYTES):
                disk.append(copy, [disk.pread(path, min(VERIFY_CHUNK_BYTES, end - start), start)])
            disk.sync(copy)
            disk.forget(copy)
            disk.sync_directory(self._identity.directory)
        except StorageError:
            disk.remove(copy)  # remove the partial copy; the next start tries again
            raise
        logger.warning(
            "%s: records are missing from offset %d on. %d of the %d bytes after them are kept in %s, and `millstream "
            "log dump` prints them",
            self._identity,
            self.end_offset,
            end - position,
            file_size - position,
            copy,
        )

    def _give_up(self, segments: list[Segment], later_segments: LaterSegments, *, is_damaged: bool) -> None:
        """Remove or set aside segments that follow an invalid batch or a gap, or that a truncation left over.

        May raise MissingRecords instead, see `LaterSegments`."""
        has_records = any(segment.size_bytes for segment in segments)
        is_gap = segments[0].base_offset > self.end_offset and (
            is_damaged or self.end_offset > self.segments[0].base_offset
        )
        if has_records and is_gap and later_segments is LaterSegments.REFUSE:
            raise missing_records(self._identity, self.end_offset, segments[0].base_offset, segments[0].log_path)
        is_kept = has_records and later_segments is not LaterSegments.REMOVE
        for segment in reversed(segments):
            if is_kept:
                kept_path = self._disk.unused_name(segment.log_path, SET_ASIDE_SUFFIX)
                self._disk.rename(segment.log_path, kept_path)
                self._disk.leftovers.add(kept_path)
            for path in segment.paths:
                self._disk.remove(path)
        # Sync the directory before new records are appended, so that a crash cannot bring these segments back.
        self._disk.sync_directory(self._identity.directory)
        self.has_changed = True
        if is_kept:
            logger.warning(
                "%s: records are missing from offset %d on. The %d segments after them are kept as *%s in %s, and "
                "`millstream log dump` prints them",
                self._identity,
                self.end_offset,
                len(segments),
                SET_ASIDE_SUFFIX,
                self._identity.directory,
            )

    def _add(self, segment: Segment, batch: memoryview, header: BatchHeader) -> None:
        self.verified.add(header)
        segment.index([(header.last_offset, header.size_bytes, header.max_timestamp)], self._index_interval_bytes)
        self.leader_epochs.assign(header.partition_leader_epoch, header.base_offset)
        self.end_offset = header.next_offset
        if header.producer_id >= 0:
            states = self._producers.states
            assert states is not None
            self._producers.update(states, batch, header, header.base_offset, self.segments)


def _find_valid_batch(disk: Disk, path: str, position: int, end: int, end_offset: int) -> tuple[int, int] | None:
    """Returns (position, base offset) of the first valid batch in this part of a segment that begins with an invalid
    one, or None. Its offset is above `end_offset`. It may be the content of a record, so it is never served."""
    while position + MAGIC_POSITION < end:
        chunk = disk.pread(path, min(VERIFY_CHUNK_BYTES, end - position), position)
        at = chunk.find(MAGIC, MAGIC_POSITION)
        while at >= 0:
            start = at - MAGIC_POSITION
            offset = int.from_bytes(chunk[start : start + 8], "big")
            # Most matches of the magic byte are not batches. Check the base offset first, to avoid their checksums.
            if end_offset < offset <= end_offset + RELATIVE_OFFSET_MAX and any(
                verified_batches(disk, path, position + start, end)
            ):
                return position + start, offset
            at = chunk.find(MAGIC, at + 1)
        position += max(1, len(chunk) - MAGIC_POSITION)
    return None


def missing_records(identity: LogIdentity, first: int, end: int, next_path: str) -> MissingRecords:
    name = next_path.rpartition("/")[2]
    return MissingRecords(
        f"{identity.directory} has no valid records with the offsets {first} to {end - 1}, although {name} has later "
        f"ones: a segment is missing, truncated or damaged; {GIVE_UP_OR_KEEP}"
    )


def _place_of_recovery_point(segment: Segment, recovery_point: int, file_size: int) -> tuple[int, int]:
    """Returns (position, offset) where the unverified part of the segment begins.

    Below it, only batch headers are read. Raises CorruptionError if they do not lead to the recovery point."""
    position, next_offset = 0, segment.base_offset
    if recovery_point > segment.base_offset:
        position = segment.trusted_start(recovery_point - 1)
        try:
            for at, header in segment.scan(position, file_size):
                position, next_offset = at + header.size_bytes, header.next_offset
                if next_offset >= recovery_point:
                    break
        except CorruptionError as error:
            raise _lost_below(recovery_point, str(error)) from error
        if next_offset < recovery_point:
            raise _lost_below(recovery_point, f"{segment.log_path} ends at offset {next_offset}")
    return position, next_offset


def _lost_below(recovery_point: int, what: str) -> CorruptionError:
    return CorruptionError(f"{what}, although it was synced up to offset {recovery_point}: {GIVE_UP_OR_KEEP}")
