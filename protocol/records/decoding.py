"""Decoding of the records in a record batch. record.py describes their format.

This module is compiled if possible, with the types in decoding.pxd.
"""

from __future__ import annotations

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.batch import RECORD_BATCH_HEADER_SIZE, BatchHeader
from millstream.protocol.records.compression import decompress
from millstream.protocol.records.limits import let_other_threads_run
from millstream.protocol.records.record import Header, Outline, Record, RecordColumns
from millstream.protocol.records.varint import INT64_MAX, INT64_MIN, invalid_record

_VARINT_BITS, _VARINT_MASK = 32, 0xFFFF_FFFF
_VARLONG_BITS, _VARLONG_MASK = 64, 0xFFFF_FFFF_FFFF_FFFF
# Compiled code does not release the GIL by itself, so the loops let other threads run after this many bytes.
_UNINTERRUPTED_BYTES = 64 * 1024


def read_record_block(buf: Buffer, position: int, header: BatchHeader, decompressed_bytes_max: int) -> bytes:
    """The decompressed records of the batch at `position`. Raises INVALID_RECORD if they cannot be decompressed."""
    block = memoryview(buf)[position + RECORD_BATCH_HEADER_SIZE : position + header.size_bytes]
    if not header.attributes & 7:
        return bytes(block)
    return decompress(header.compression, block, decompressed_bytes_max=decompressed_bytes_max)


def read_records(buf: Buffer, position: int, header: BatchHeader, *, decompressed_bytes_max: int) -> list[Record]:
    """Decode the records of the batch at `position`. Their offsets ascend and may have gaps (compaction).

    Raises INVALID_RECORD if records are malformed, out of order or beyond the last offset of the batch, or if their
    number is not that in the header. Does not check the checksum.
    """
    return _read_all(_Cursor(read_record_block(buf, position, header, decompressed_bytes_max), header))


def _read_all(cursor: _Cursor) -> list[Record]:
    records = []
    while cursor.begin_record():
        key, value = cursor.read_field(), cursor.read_field()
        headers = cursor.read_headers(cursor.read_header_count())
        records.append(Record(cursor.offset, cursor.timestamp, key, value, headers))
    return records


def read_columns(block: bytes, header: BatchHeader, into: RecordColumns, with_headers: bool = True) -> None:
    """Like `read_records`, but appends to `into`. `block` is from `read_record_block`.

    Without `with_headers`, the headers are checked, and each record seems to have none."""
    cursor = _Cursor(block, header)
    offsets, timestamps, keys, values, headers = into.offsets, into.timestamps, into.keys, into.values, into.headers
    while cursor.begin_record():
        offsets.append(cursor.offset)
        timestamps.append(cursor.timestamp)
        keys.append(cursor.read_field())
        values.append(cursor.read_field())
        count = cursor.read_header_count()
        if count and not with_headers:
            cursor.skip_headers(count)
            count = 0
        headers.append(cursor.read_headers(count) if count else ())


def read_outlines(block: bytes, header: BatchHeader) -> list[Outline]:
    """Like `read_records`, but without copying values and headers. `block` is from `read_record_block`."""
    cursor = _Cursor(block, header)
    outlines = []
    while cursor.begin_record():
        key, has_value = cursor.read_field(), cursor.skip_field() >= 0
        cursor.skip_headers(cursor.read_header_count())
        outlines.append((cursor.offset, cursor.timestamp, key, has_value, cursor.offset_at, cursor.end))
    return outlines


class _Cursor:
    """Reads a batch's records in order. `offset`, `timestamp`, `offset_at` and `end` describe the current record."""

    def __init__(self, data: bytes, header: BatchHeader) -> None:
        if header.record_count < 0 or header.last_offset > INT64_MAX:
            raise invalid_record(f"a batch cannot have {header.record_count} records to {header.last_offset}")
        self.data, self.size = data, len(data)
        self.at = self.offset_at = self.end = self.timestamp_delta = 0
        self.pause_at = _UNINTERRUPTED_BYTES
        self.count = self.records_left = header.record_count
        self.offset_delta = -1
        self.last_offset_delta = header.last_offset_delta
        self.offset = self.base_offset = header.base_offset
        self.is_log_append_time = header.is_log_append_time
        self.timestamp = self.base_timestamp = header.first_timestamp

    def begin_record(self) -> bool:
        """Check that the current record was read to its end, and read the next up to its key. False if none is left."""
        if self.at != self.end:
            raise invalid_record("the fields of a record do not match its size")
        if not self.records_left:
            if self.at != self.size:
                raise invalid_record(f"{self.size - self.at} bytes follow the {self.count} records of a batch")
            return False
        self.records_left -= 1
        if self.at > self.pause_at:
            self.pause_at = self.at + _UNINTERRUPTED_BYTES
            let_other_threads_run()
        size = self.read_number(_VARINT_BITS)
        self.end = self.at + size
        if size < 0 or self.end > self.size:
            raise invalid_record(f"a record of {size} bytes does not fit its batch")
        self.at += 1  # the attributes
        timestamp_delta = self.read_number(_VARLONG_BITS)
        if timestamp_delta != self.timestamp_delta and not self.is_log_append_time:
            self.timestamp_delta = timestamp_delta
            self.timestamp = self.base_timestamp + timestamp_delta
            if not INT64_MIN <= self.timestamp <= INT64_MAX:
                raise invalid_record(f"timestamp {self.timestamp} has more than 64 bits")
        self.offset_at = self.at
        delta = self.read_number(_VARINT_BITS)
        if not self.offset_delta < delta <= self.last_offset_delta:
            raise invalid_record(f"offset delta {delta} follows {self.offset_delta}")
        self.offset_delta = delta
        self.offset = self.base_offset + delta
        return True

    def read_field(self) -> bytes | None:
        """Read a size and that many bytes. The size -1 means null."""
        size = self.read_number(_VARINT_BITS)
        if size == -1:
            return None
        start = self.at
        self.at = end = start + size
        if size < 0 or end > self.end:
            raise invalid_record(f"a field of {size} bytes does not fit its record")
        return self.data[start:end]

    def skip_field(self) -> int:
        """Skip a size and that many bytes. Returns the size, which is -1 for null."""
        size = self.read_number(_VARINT_BITS)
        if size != -1:
            self.at += size
            if size < 0 or self.at > self.end:
                raise invalid_record(f"a field of {size} bytes does not fit its record")
        return size

    def read_header_count(self) -> int:
        count = self.read_number(_VARINT_BITS)
        # A header takes at least two bytes.
        if count < 0 or self.at + count + count > self.end:
            raise invalid_record(f"{count} headers do not fit their record")
        return count

    def read_headers(self, count: int) -> list[Header]:
        headers = []
        for _ in range(count):
            name = self.read_field()
            if name is None:
                raise invalid_record("a header has no key")
            headers.append((name.decode("utf-8", "surrogateescape"), self.read_field()))
        return headers

    def skip_headers(self, count: int) -> None:
        for _ in range(count):
            if self.skip_field() < 0:
                raise invalid_record("a header has no key")
            self.skip_field()

    def read_number(self, bits: int) -> int:
        """Read a varint or varlong, as varint.py describes them."""
        # No `try` for the end of the data: compiled, it would take longer than reading the number.
        if self.at >= self.size:
            raise invalid_record("a batch ends inside a record")
        zigzag = self.data[self.at]
        self.at += 1
        if zigzag > 127:
            zigzag, byte, shift = zigzag & 127, 128, 7
            while byte > 127:
                if shift >= bits:
                    raise invalid_record(f"a varint is longer than its {shift // 7} bytes")
                if self.at >= self.size:
                    raise invalid_record("a batch ends inside a record")
                byte = self.data[self.at]
                self.at += 1
                zigzag |= (byte & 127) << shift
                shift += 7
            zigzag &= _VARINT_MASK if bits == _VARINT_BITS else _VARLONG_MASK
        half = zigzag >> 1
        return -half - 1 if zigzag & 1 else half
