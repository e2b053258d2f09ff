"""Encoding of the records in a record batch. record.py describes their format.

This module is compiled if possible, with the types in encoding.pxd.
"""

from __future__ import annotations

from collections.abc import Sequence

from millstream.protocol.records.limits import let_other_threads_run
from millstream.protocol.records.record import Header, Record

_NULL = 1  # the length -1, in its zigzag form
_VARLONG_MASK = 0xFFFF_FFFF_FFFF_FFFF
# Compiled code does not release the GIL by itself, so the loops let other threads run after this many records.
_UNINTERRUPTED_RECORDS = 1024


def encode_records(records: list[Record], base_offset: int, base_timestamp: int) -> bytearray:
    """Encode the records of a batch without compression."""
    encoder, last_delta = RecordEncoder(base_timestamp, 0), -1
    for index, record in enumerate(records, 1):
        delta = record.offset - base_offset
        assert delta > last_delta, "offsets ascend"
        last_delta = delta
        encoder.append(delta, record.timestamp, record.key, record.value, record.headers)
        if not index % _UNINTERRUPTED_RECORDS:
            let_other_threads_run()
    return encoder.data


def distribute(
    encoders: dict[int, RecordEncoder],
    start: int,
    partitions: Sequence[int],
    numbers: Sequence[int],
    timestamps: Sequence[int],
    keys: Sequence[bytes | None],
    values: Sequence[bytes | None],
    headers: Sequence[Sequence[Header]],
) -> int:
    """Append records to the encoders of their partitions. The sequences have one item for each record.

    Begins at the index `start`. Returns the index of the first record whose encoder is missing or full, or else the
    number of records. An empty encoder accepts a record of any size."""
    for index in range(start, len(partitions)):
        encoder = encoders.get(partitions[index])
        if encoder is None:
            return index
        size, count, timestamp = len(encoder.data), len(encoder.numbers), timestamps[index]
        encoder.append(count, timestamp, keys[index], values[index], headers[index])
        if count and len(encoder.data) > encoder.bytes_max:
            del encoder.data[size:]
            return index
        encoder.numbers.append(numbers[index])
        if timestamp is not encoder.max_timestamp and timestamp > encoder.max_timestamp:
            encoder.max_timestamp = timestamp
        if index % _UNINTERRUPTED_RECORDS == _UNINTERRUPTED_RECORDS - 1:
            let_other_threads_run()
    return len(partitions)


class RecordEncoder:
    """The records of one new batch, in `data`.

    `distribute` keeps `data` within `bytes_max`, notes the caller's number of each record, and sets `max_timestamp`."""

    def __init__(self, base_timestamp: int, bytes_max: int) -> None:
        self.data = bytearray()
        self.bytes_max = bytes_max
        self.numbers: list[int] = []
        self.base_timestamp = self.max_timestamp = self._timestamp = base_timestamp
        self._timestamp_zigzag = 0

    def append(
        self, offset_delta: int, timestamp: int, key: bytes | None, value: bytes | None, headers: Sequence[Header]
    ) -> None:
        if timestamp is not self._timestamp and timestamp != self._timestamp:
            delta = timestamp - self.base_timestamp
            self._timestamp, self._timestamp_zigzag = timestamp, (delta << 1 ^ delta >> 63) & _VARLONG_MASK
        out = self.data
        start = len(out)
        out.extend(b"\0\0\0")  # two bytes for the size, which most records need, and the attributes
        _put(out, self._timestamp_zigzag)
        _put(out, 2 * offset_delta)
        _put_field(out, key)
        _put_field(out, value)
        if headers:
            _put(out, 2 * len(headers))
            for name, content in headers:
                _put_field(out, name.encode("utf-8", "surrogateescape"))
                _put_field(out, content)
        else:
            out.append(0)
        size = len(out) - start - 2
        if size < 64:
            out[start + 1] = 2 * size
            del out[start]
        elif size < 8192:
            out[start], out[start + 1] = 2 * size & 127 | 128, size >> 6
        else:
            longer = bytearray()
            _put(longer, 2 * size)
            out[start : start + 2] = longer


def _put_field(out: bytearray, data: bytes | None) -> None:
    if data is None:
        out.append(_NULL)
        return
    zigzag = 2 * len(data)
    while zigzag > 127:  # as in `_put`, whose call would slow the source down
        out.append(zigzag & 127 | 128)
        zigzag >>= 7
    out.append(zigzag)
    out.extend(data)


def _put(out: bytearray, zigzag: int) -> None:
    while zigzag > 127:
        out.append(zigzag & 127 | 128)
        zigzag >>= 7
    out.append(zigzag)
