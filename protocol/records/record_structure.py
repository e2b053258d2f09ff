"""Validation of the records in a produced batch."""

from __future__ import annotations

from typing import NamedTuple

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.batch import RECORD_BATCH_HEADER_SIZE, BatchHeader
from millstream.protocol.records.decoding import read_outlines, read_record_block
from millstream.protocol.records.limits import HEADERS_MAX
from millstream.protocol.records.varint import INT64_MAX, INT64_MIN, invalid_record, read_varint
from millstream.protocol.records.walk import walk_records


class CheckedRecords(NamedTuple):
    """Facts about the records of a valid batch. The timestamps are those of the records, even with LogAppendTime."""

    record_count: int
    min_timestamp: int
    max_timestamp: int
    null_key_count: int
    records_bytes: int  # the decompressed size


def check_records(
    buf: Buffer, position: int, header: BatchHeader, *, decompressed_bytes_max: int, headers_max: int = HEADERS_MAX
) -> CheckedRecords:
    """Validate the records of a produced batch, as Kafka does. The offset deltas must be 0, 1, 2, … without gaps.

    Raises INVALID_RECORD for malformed records and BatchTooLarge if a limit is exceeded. Does not check the checksum
    (see `verify_crc`), the attributes or whether the timestamps are allowed.
    """
    count = header[12]
    if count < 1:
        raise invalid_record(f"a batch cannot have {count} records")
    if header.last_offset_delta != count - 1:
        raise invalid_record(f"{count} records cannot end at offset delta {header.last_offset_delta}")
    data: Buffer = memoryview(buf)[position + RECORD_BATCH_HEADER_SIZE : position + header.size_bytes]
    if header.attributes & 7:
        data = read_record_block(buf, position, header, decompressed_bytes_max)
    low, high, null_keys = walk_records(data, 0, len(data), count, headers_max)
    low += header.base_timestamp
    high += header.base_timestamp
    if low < INT64_MIN or high > INT64_MAX:
        raise invalid_record(f"timestamps {low} to {high} have more than 64 bits")
    return CheckedRecords(count, low, high, null_keys, len(data))


def null_key_indexes(buf: Buffer, position: int, header: BatchHeader, *, decompressed_bytes_max: int) -> list[int]:
    """The indexes of the records without a key, in a batch that `check_records` has accepted."""
    outlines = read_outlines(read_record_block(buf, position, header, decompressed_bytes_max), header)
    return [index for index, (_, _, key, _, _, _) in enumerate(outlines) if key is None]


def record_sizes(buf: Buffer, position: int, header: BatchHeader, *, decompressed_bytes_max: int) -> list[int]:
    """The size of each record without its length field, in a batch that `check_records` has accepted."""
    data = read_record_block(buf, position, header, decompressed_bytes_max)
    sizes: list[int] = []
    at = 0
    for _ in range(header.record_count):
        size, start = read_varint(data, at)
        sizes.append(size)
        at = start + size
    return sizes
