"""Fast validation of the most common batches: of moderate size, in magic 2, with no attributes but a codec.

Clients that do not linger send batches of one record. For these, the general validation takes longer than the checksum.
`read_plain_batch` accepts only batches that `record_structure.py` accepts. For the others, the caller uses
`record_structure.py`, which also reports what is wrong.

This module is compiled if possible, with the types in plain_batch.pxd.
"""

from __future__ import annotations

from struct import Struct

from millstream.checksum import crc32c
from millstream.protocol.errors import KafkaError
from millstream.protocol.records.compression import Compression, borrow_buffer, decompress_into, return_buffer
from millstream.protocol.records.varint import INT64_MIN
from millstream.protocol.records.walk import walk_records

# The fields of a `BatchHeader` as a plain tuple.
HeaderFields = tuple[int, int, int, int, int, int, int, int, int, int, int, int, int]

_unpack = Struct(">qiibIHiqqqhii").unpack_from
_IS_COMPILED = not __file__.endswith((".py", ".pyc"))
_HEADER_BYTES = 61
_CHECKED_FROM = 21
_UINT32_COUNT = 1 << 32
PLAIN_BATCH_BYTES_MIN = _HEADER_BYTES
PLAIN_BATCH_BYTES_MAX = 128 * 1024
# Batches up to this size are copied out of the request. That is faster than creating a memoryview and passing it to a
# system call.
COPIED_BYTES_MAX = 8192

_CODECS = tuple(Compression)  # by the attributes of a plain batch
# Limits on the work of `read_plain_batch`. Batches that exceed them, or that do not fit the reused decompression
# buffer, are validated by `record_structure.py` instead.
_RECORDS_MAX = 2048
_HEADERS_MAX = 16

# The result of `read_plain_batch`: (bytes covered by the checksum, checksum, max timestamp, producer id, producer
# epoch, base sequence, last offset delta). The bytes are a memoryview if the batch is larger than COPIED_BYTES_MAX.
PlainBatch = tuple[bytes | memoryview, int, int, int, int, int, int]


def read_plain_batch(data: bytes, start: int, end: int, needs_keys: bool = False) -> PlainBatch | None:
    """Validate the batch from `start` to `end`, including its checksum and records.

    Returns None if the batch is invalid or too unusual for this fast path. The caller then uses `record_structure.py`.
    The batch must have PLAIN_BATCH_BYTES_MIN to PLAIN_BATCH_BYTES_MAX bytes.
    """
    # Hot path: once per batch of almost every produce request.
    header = read_header_fields(data, start)
    (
        base_offset, length, _, magic, crc, attributes, last_offset_delta, base_timestamp, max_timestamp,
        producer_id, producer_epoch, sequence, count,
    ) = header  # fmt: skip
    # Attributes above 4 mean an unknown codec, a transaction, a control batch or timestamps of the broker.
    if base_offset or magic != 2 or length != end - start - 12 or attributes > 4:
        return None
    if count != last_offset_delta + 1 or not 0 < count <= _RECORDS_MAX:
        return None
    checked: bytes | memoryview
    if end - start > COPIED_BYTES_MAX:
        checked = memoryview(data)[start + _CHECKED_FROM : end]
    else:
        checked = data[start + _CHECKED_FROM : end]
    if crc32c(checked) != crc:
        return None
    try:
        if attributes:
            low, high, keyless = _walk_compressed(
                _CODECS[attributes], memoryview(data)[start + _HEADER_BYTES : end], count
            )
        else:
            low, high, keyless = walk_records(data, start + _HEADER_BYTES, end, count, _HEADERS_MAX)
    except KafkaError:
        return None
    if needs_keys and keyless:
        return None
    if base_timestamp + high != max_timestamp or (low < 0 and base_timestamp + low < INT64_MIN):
        return None
    return checked, crc, max_timestamp, producer_id, producer_epoch, sequence, last_offset_delta


def read_header_fields(data: bytes, at: int) -> HeaderFields:
    """The unchecked header of the batch at `at`, which must be within `data`. Hot path."""
    if not _IS_COMPILED:  # `_unpack` creates an object for each field, but without a compiler it is far faster
        return _unpack(data, at)
    return (
        _int64(data, at), _int32(data, at + 8), _int32(data, at + 12), (data[at + 16] ^ 128) - 128,
        _uint32(data, at + 17), 256 * data[at + 21] + data[at + 22], _int32(data, at + 23),
        _int64(data, at + 27), _int64(data, at + 35),
        _int64(data, at + 43), _int32(data, at + 51) >> 16, _int32(data, at + 53), _int32(data, at + 57),
    )  # fmt: skip


def read_intact_header(batches: memoryview, start: int) -> HeaderFields | None:
    """The header of the batch at `start`. None unless the batch is whole, in magic 2, and has the right checksum."""
    bytes_left = len(batches) - start
    if bytes_left < _HEADER_BYTES:
        return None
    header: HeaderFields = _unpack(batches, start)
    size = header[1] + 12
    if header[3] != 2 or not _HEADER_BYTES <= size <= bytes_left:
        return None
    return header if crc32c(batches[start + _CHECKED_FROM : start + size]) == header[4] else None


def _uint32(data: bytes, at: int) -> int:
    first = data[at]
    return ((first * 256 + data[at + 1]) * 256 + data[at + 2]) * 256 + data[at + 3]


def _int32(data: bytes, at: int) -> int:
    return _uint32(data, at) - (_UINT32_COUNT if data[at] > 127 else 0)


def _int64(data: bytes, at: int) -> int:
    return _int32(data, at) * _UINT32_COUNT + _uint32(data, at + 4)


def _walk_compressed(codec: Compression, block: memoryview, count: int) -> tuple[int, int, int]:
    records = borrow_buffer()
    try:
        return walk_records(records, 0, decompress_into(codec, block, records), count, _HEADERS_MAX)
    finally:
        return_buffer(records)
