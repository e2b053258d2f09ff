"""Walks the batches of a segment file. Only the hot paths of a fetch have loops of their own.

A batch begins at the start of the file, at the end of another batch, or at an entry of the offset index. Bytes anywhere
else are never taken for one, whatever their checksum: a record can contain whole batches.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from millstream.broker.log.files.disk import Buffer, Disk
from millstream.broker.log.segments.validation import stored_outlines
from millstream.checksum import crc32c
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import (
    CHECKED_FROM,
    LOG_OVERHEAD,
    MAGIC_POSITION,
    RECORD_BATCH_HEADER_SIZE,
    BatchHeader,
    peek_batch_header,
    verify_run,
)
from millstream.wal import CorruptionError, StorageError

# Bytes for each read of a header scan. Larger batches are skipped without reading their records.
SCAN_CHUNK_BYTES = 64 * 1024

# Bytes for each read of a verification. A larger batch is read as a whole.
VERIFY_CHUNK_BYTES = 1024 * 1024

# Bytes for each call of `verify_run`. They and their copy should fit into the processor's cache.
RUN_BYTES = 192 * 1024
# After a larger batch, the next one is verified alone, because a run would hold too few.
RUN_BATCH_BYTES_MAX = 48 * 1024

# The right length of a damaged batch is searched up to this size.
SEARCHED_BYTES_MAX = 128 * 1024 * 1024

LENGTH_POSITION, EPOCH_POSITION = 8, 12
MAGIC = b"\x02"

# Reads a length at a position of one file.
Read = Callable[[int, int], Buffer]


def scan_headers(disk: Disk, path: str, position: int, end: int) -> Iterator[tuple[int, BatchHeader]]:
    """Yields (position, header) of each batch in [position, end) of a segment file. Checksums are not verified.

    Raises CorruptionError with the position of an invalid header."""
    chunk, chunk_start = b"", position
    while position < end:
        at = position - chunk_start
        if at + RECORD_BATCH_HEADER_SIZE > len(chunk):
            chunk, chunk_start, at = disk.pread(path, min(SCAN_CHUNK_BYTES, end - position), position), position, 0
        try:
            header = peek_batch_header(chunk, at)
        except KafkaError as error:
            raise CorruptionError(f"{path} is damaged at byte {position}: {error.message}") from error
        if position + header.size_bytes > end:
            raise CorruptionError(f"{path} is damaged at byte {position}: a batch ends after the end of the file")
        yield position, header
        position += header.size_bytes


def verified_batches(disk: Disk, path: str, position: int, end: int) -> Iterator[tuple[int, memoryview, BatchHeader]]:
    """Yields (position, bytes, header) of each batch from `position` on. Stops before the first one that is incomplete
    or has a wrong checksum."""
    data, start = memoryview(b""), position
    while position + RECORD_BATCH_HEADER_SIZE <= end:
        at = position - start
        if at + RECORD_BATCH_HEADER_SIZE > len(data):
            data, start, at = (
                memoryview(disk.pread(path, min(VERIFY_CHUNK_BYTES, end - position), position)),
                position,
                0,
            )
        try:
            header = peek_batch_header(data, at)
        except KafkaError:
            return
        size = header.size_bytes
        if position + size > end or header.last_offset_delta < 0:
            return
        if at + size > len(data):
            length = max(size, min(VERIFY_CHUNK_BYTES, end - position))
            data, start, at = memoryview(disk.pread(path, length, position)), position, 0
        batch = data[at : at + size]
        if len(batch) < size or crc32c(batch[CHECKED_FROM:]) != header.crc:
            return
        yield position, batch, header
        position += size


def header_at(disk: Disk, path: str, position: int) -> BatchHeader | None:
    """Returns None unless the bytes at `position` have the form of a header. The batch may be incomplete."""
    try:
        return peek_batch_header(disk.pread(path, RECORD_BATCH_HEADER_SIZE, position))
    except KafkaError:
        return None


def checksum_of(read: Read, start: int, end: int, crc: int = 0) -> int:
    """Returns the checksum of a range of a file. `crc` is that of the bytes before it."""
    for at in range(start, end, RUN_BYTES):
        crc = crc32c(read(min(RUN_BYTES, end - at), at), crc)
    return crc


def are_intact(read: Callable[[int, int], bytes], position: int, end: int, end_offset: int) -> bool:
    """Whether [position, end) consists of intact batches, whose offsets rise and stay below `end_offset`.

    The last batch may end before `end_offset`, because compaction leaves gaps."""
    offset = 0
    while position < end:
        try:
            header = peek_batch_header(read(RECORD_BATCH_HEADER_SIZE, position))
        except KafkaError:
            return False
        checked_from, position = position + CHECKED_FROM, position + header.size_bytes
        if position > end or not offset <= header.base_offset < header.next_offset <= end_offset:
            return False
        if checksum_of(read, checked_from, position) != header.crc:
            return False
        chunk = read(min(RUN_BYTES, end - position), position) if header.size_bytes <= RUN_BATCH_BYTES_MAX else b""
        run = verify_run(chunk, header.next_offset, end_offset, header.partition_leader_epoch, len(chunk))
        if run is None:
            return False
        position, offset = position + run[0], run[1]
    return True


def proven_size(read: Read, position: int, end: int) -> int:
    """Returns the size of the batch at `position` by its checksum and its records, or 0 if they prove none up to `end`.

    Its magic and one byte of its length may be damaged."""
    prefix = bytes(read(CHECKED_FROM, position))
    stored, crc = int.from_bytes(prefix[LENGTH_POSITION:EPOCH_POSITION]), int.from_bytes(prefix[MAGIC_POSITION + 1 :])
    size_max = min(SEARCHED_BYTES_MAX, end - position)
    if size_max < RECORD_BATCH_HEADER_SIZE or not any(prefix):
        return 0
    found, start = 0, position + CHECKED_FROM
    for length in sorted({stored ^ (change << shift) for shift in (0, 8, 16, 24) for change in range(256)}):
        if RECORD_BATCH_HEADER_SIZE <= (size := LOG_OVERHEAD + length) <= size_max:
            found, start = checksum_of(read, start, position + size, found), position + size
            if found == crc and _has_whole_records(bytearray(read(size, position))):
                return size
    return 0


def _has_whole_records(batch: bytearray) -> bool:
    """A producer can give a part of its batch the checksum of the whole, but that part ends within a record."""
    batch[LENGTH_POSITION:EPOCH_POSITION] = (len(batch) - LOG_OVERHEAD).to_bytes(4)
    batch[:LENGTH_POSITION], batch[MAGIC_POSITION] = bytes(LENGTH_POSITION), MAGIC[0]
    try:
        header = peek_batch_header(batch)
        return not header.record_count or len(stored_outlines(bytes(batch), header)) == header.record_count
    except KafkaError:
        return False


def is_unreadable(error: StorageError) -> bool:
    """Whether `error` is an I/O error of the disk (EIO). Bytes that cannot be read count as damaged."""
    return isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EIO


@contextmanager
def unless_damaged() -> Iterator[None]:
    """Leave the block at damaged or unreadable bytes. A read or a check of these records reports them."""
    try:
        yield
    except StorageError as error:
        if not isinstance(error, CorruptionError) and not is_unreadable(error):
            raise
