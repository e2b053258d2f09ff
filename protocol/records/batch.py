"""Record batches: reads and changes the header without reading the records.

The leader sets the base offset and the leader epoch, which are in the first 16 bytes and not covered by the checksum
(`stamp`). With LogAppendTime it also changes two header fields (`restamp_log_append_time`). The rest is stored and
sent as the producer wrote it.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct, error
from typing import NamedTuple

from millstream.checksum import crc32c
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.primitives import Buffer
from millstream.protocol.records.compression import Compression, compress, compression_of, decompress
from millstream.protocol.records.plain_batch import HeaderFields, read_intact_header

RECORD_BATCH_HEADER_SIZE = 61
LOG_OVERHEAD = 12  # base offset and batch length, which the batch length does not include
MAGIC_V2 = 2
MAGIC_POSITION = 16
CHECKED_FROM = 21  # The checksum covers everything from the attributes on.

_BATCH_LENGTH_MIN = RECORD_BATCH_HEADER_SIZE - LOG_OVERHEAD

COMPRESSION_MASK = 0x07
LOG_APPEND_TIME_BIT = 0x08
TRANSACTIONAL_BIT = 0x10
CONTROL_BIT = 0x20
DELETE_HORIZON_BIT = 0x40

_HEADER = Struct(">qiibIhiqqqhii")
_UNCHECKED = Struct(">qiibI")
_CHECKED = Struct(">hiqqqhii")
_STAMP = Struct(">qii")
_LENGTH = Struct(">i")
_unpack_header = _HEADER.unpack_from
# Packs (base offset, batch length, leader epoch, magic, checksum) into the 21 bytes before the checked part.
pack_unchecked = _UNCHECKED.pack


class BatchHeader(NamedTuple):
    """The 61 bytes of a batch header in wire order, with Kafka's names.

    A tuple, because `unpack` creates it directly.
    """

    base_offset: int
    batch_length: int
    partition_leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int

    @property
    def size_bytes(self) -> int:
        return LOG_OVERHEAD + self.batch_length

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record, or -1 if the batch has none.

        Sequence numbers wrap from 2^31 - 1 to 0.
        """
        if self.base_sequence < 0:
            return self.base_sequence
        return (self.base_sequence + self.last_offset_delta) & 0x7FFF_FFFF

    @property
    def compression(self) -> Compression:
        """The codec of the records. Raises INVALID_RECORD for an unknown codec."""
        return compression_of(self.attributes)

    @property
    def is_log_append_time(self) -> bool:
        return bool(self.attributes & LOG_APPEND_TIME_BIT)

    @property
    def first_timestamp(self) -> int:
        """The time of the first record."""
        return self.max_timestamp if self.is_log_append_time else self.base_timestamp

    @property
    def is_transactional(self) -> bool:
        return bool(self.attributes & TRANSACTIONAL_BIT)

    @property
    def is_control(self) -> bool:
        return bool(self.attributes & CONTROL_BIT)

    @property
    def has_delete_horizon(self) -> bool:
        """Whether the log cleaner has set a delete horizon: the time at which tombstones expire, in base_timestamp."""
        return bool(self.attributes & DELETE_HORIZON_BIT)


def read_batch_header(buf: Buffer, position: int = 0) -> BatchHeader:
    """The header of the batch at `position`. Raises CORRUPT_MESSAGE unless `buf` contains the whole batch."""
    try:
        header: BatchHeader = tuple.__new__(BatchHeader, _unpack_header(buf, position))
    except error:
        raise _corrupt(f"the {len(buf) - position} bytes at {position} are shorter than a batch header") from None
    if header[3] != MAGIC_V2 or not _BATCH_LENGTH_MIN <= header[1] <= len(buf) - position - LOG_OVERHEAD:
        peek_batch_header(buf, position)
        raise _corrupt(f"the batch at {position} is longer than the {len(buf) - position} bytes left")
    return header


def peek_batch_header(buf: Buffer, position: int = 0) -> BatchHeader:
    """The header of the batch at `position`, of which `buf` may contain only the header. Used to scan files.

    Raises CORRUPT_MESSAGE for another magic or an impossible length.
    """
    try:
        header: BatchHeader = tuple.__new__(BatchHeader, _unpack_header(buf, position))
    except error:
        raise _corrupt(f"the {len(buf) - position} bytes at {position} are shorter than a batch header") from None
    if header[3] != MAGIC_V2:
        raise _corrupt(f"the batch at {position} has magic {header[3]}, not 2")
    if header[1] < _BATCH_LENGTH_MIN:
        raise _corrupt(f"the batch at {position} has a length of {header[1]} bytes, less than its header")
    return header


def iterate_batches(buf: Buffer) -> Iterator[tuple[int, BatchHeader]]:
    """Yield (position, header) for each batch. Raises CORRUPT_MESSAGE if a batch is malformed or incomplete."""
    position = 0
    while position < len(buf):
        header = read_batch_header(buf, position)
        yield position, header
        position += LOG_OVERHEAD + header.batch_length


def iterate_checked_batches(buf: memoryview) -> Iterator[tuple[int, HeaderFields]]:
    """Yield (position, header fields) for each batch.

    Raises CORRUPT_MESSAGE for a malformed batch or a wrong checksum.

    Equivalent to `iterate_batches` with `verify_crc`, but faster.
    """
    position = 0
    while position < len(buf):
        header = read_intact_header(buf, position)
        if header is None:
            # `read_batch_header` raises all other errors.
            raise _wrong_checksum(position, read_batch_header(buf, position).crc)
        yield position, header
        position += LOG_OVERHEAD + header[1]


def verify_crc(buf: Buffer, position: int, header: BatchHeader) -> None:
    """Raise CORRUPT_MESSAGE if the checksum in the header is wrong."""
    end = position + LOG_OVERHEAD + header[1]
    if crc32c(memoryview(buf)[position + CHECKED_FROM : end]) != header[4]:
        raise _wrong_checksum(position, header[4])


def _wrong_checksum(position: int, expected: int) -> KafkaError:
    return _corrupt(f"the checksum of the batch at {position} is not {expected:#010x}")


def stamp_prefix(header: BatchHeader, base_offset: int, partition_leader_epoch: int) -> bytes:
    """The first 16 bytes of the batch with its base offset and leader epoch.

    They replace the first 16 bytes of the producer's batch. Writers that pass several buffers to the system need not
    copy the rest.
    """
    return _STAMP.pack(base_offset, header.batch_length, partition_leader_epoch)


def stamp(batch: Buffer, base_offset: int, partition_leader_epoch: int) -> bytes:
    """The batch with its base offset and leader epoch. The checksum does not cover them."""
    view = memoryview(batch)
    (length,) = _LENGTH.unpack_from(view, 8)
    assert LOG_OVERHEAD + length == len(view), "one whole batch"
    return b"".join((_STAMP.pack(base_offset, length, partition_leader_epoch), view[MAGIC_POSITION:]))


def restamp_log_append_time(batch: Buffer, now_ms: int) -> bytes:
    """The batch with LogAppendTime `now_ms` for all records. The records are not decompressed."""
    header = read_batch_header(batch)
    attributes = header.attributes | LOG_APPEND_TIME_BIT
    block = memoryview(batch)[RECORD_BATCH_HEADER_SIZE : header.size_bytes]
    return assemble(header._replace(attributes=attributes, max_timestamp=now_ms), block)


def recompress(batch: Buffer, codec: Compression, level: int | None = None, *, decompressed_bytes_max: int) -> bytes:
    """The batch with its records compressed by `codec`."""
    header = read_batch_header(batch)
    block = memoryview(batch)[RECORD_BATCH_HEADER_SIZE : header.size_bytes]
    records = decompress(header.compression, block, decompressed_bytes_max=decompressed_bytes_max)
    attributes = header.attributes & ~COMPRESSION_MASK | codec
    return assemble(header._replace(attributes=attributes), compress(codec, records, level))


def empty_batch(header: BatchHeader) -> bytes:
    """The batch without records. Compaction keeps such batches to preserve offsets and producer state."""
    attributes = header.attributes & ~COMPRESSION_MASK
    return assemble(header._replace(attributes=attributes, record_count=0), b"")


def assemble(header: HeaderFields, block: Buffer) -> bytes:
    """The bytes of a batch. The batch length and checksum are computed; those in `header` are ignored."""
    checked = _CHECKED.pack(*header[5:])
    crc = crc32c(block, crc32c(checked))
    length = RECORD_BATCH_HEADER_SIZE - LOG_OVERHEAD + len(block)
    head = _UNCHECKED.pack(header[0], length, header[2], MAGIC_V2, crc)
    return b"".join((head, checked, block))


def _corrupt(message: str) -> KafkaError:
    return KafkaError(ErrorCode.CORRUPT_MESSAGE, message)
