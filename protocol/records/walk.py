"""Validation of all records of a batch. It reads each number, and copies nothing. record.py describes the format.

This module is compiled if possible, with the types in walk.pxd. It must also be fast as Python, where a call takes as
long as reading three fields. So the usual short numbers are read in place, and only the others by `_read_zigzag`.

Numbers stay in their zigzag form: twice the value if it is not negative, and odd otherwise.
"""

from __future__ import annotations

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.limits import BatchTooLarge, let_other_threads_run
from millstream.protocol.records.varint import INT64_MAX, INT64_MIN, invalid_record

_NULL = 1  # the length -1
_VARINT_BITS, _VARINT_MASK = 32, 0xFFFF_FFFF
_VARLONG_BITS, _VARLONG_MASK = 64, 0xFFFF_FFFF_FFFF_FFFF
# Compiled code does not release the GIL by itself, so the loops let other threads run after this many bytes.
_UNINTERRUPTED_BYTES = 256 * 1024


def walk_records(data: Buffer, start: int, end: int, count: int, headers_max: int) -> tuple[int, int, int]:
    """Validate that `data[start:end]` consists of `count` records, with the offset deltas 0, 1, 2, …

    Returns (lowest timestamp delta, highest timestamp delta, number of null keys).
    Raises INVALID_RECORD for malformed records, and BatchTooLarge for more than `headers_max` headers in a record.
    """
    assert 0 <= start <= end <= len(data), "the records are inside the data"
    try:
        # Compiled, each call has its own C type. Taking a view takes longer than reading a record.
        if type(data) is bytes:
            whole = data
            return _walk(whole, start, end, count, headers_max)
        view = data
        return _walk(view, start, end, count, headers_max)
    except IndexError:
        raise invalid_record("a batch ends inside a record") from None


def _walk(data: Buffer, at: int, end_of_batch: int, count: int, headers_max: int) -> tuple[int, int, int]:
    # Hot path: once per record. `at` never moves back, so one comparison at the end of a record covers all its fields.
    low, high, null_keys = INT64_MAX, INT64_MIN, 0
    previous_timestamp = 0
    pause_at = at + _UNINTERRUPTED_BYTES
    for index in range(count):
        size = data[at]
        if size < 128:
            at += 1
        elif data[at + 1] < 128:
            size += data[at + 1] * 128 - 128
            at += 2
        else:
            size, at = _read_zigzag(data, at, _VARINT_BITS)
        end = at + (size >> 1)
        if size & 1 or end > end_of_batch:
            raise invalid_record(f"a record of {_signed(size)} bytes does not fit its batch")

        timestamp = data[at + 1]  # after the attributes
        if timestamp < 128:
            at += 2
        else:
            timestamp, at = _read_zigzag(data, at + 1, _VARLONG_BITS)
        if timestamp != previous_timestamp or not index:
            previous_timestamp = timestamp
            delta = _signed(timestamp) if timestamp else 0
            low = delta if delta < low else low
            high = delta if delta > high else high

        offset = data[at]
        if offset < 128:
            at += 1
        elif data[at + 1] < 128:
            offset += data[at + 1] * 128 - 128
            at += 2
        else:
            offset, at = _read_zigzag(data, at, _VARINT_BITS)
        if offset != index + index:
            raise invalid_record(f"record {index} of a batch has offset delta {_signed(offset)}")

        key = data[at]
        if key < 128:
            at += 1
        else:
            key, at = _read_zigzag(data, at, _VARINT_BITS)
        if key == _NULL:
            null_keys += 1
        at += key >> 1

        value = data[at]
        if value < 128:
            at += 1
        elif data[at + 1] < 128:
            value += data[at + 1] * 128 - 128
            at += 2
        else:
            value, at = _read_zigzag(data, at, _VARINT_BITS)
        if (key & 1 and key != _NULL) or (value & 1 and value != _NULL):
            raise invalid_record("a key or value has a negative size")
        at += value >> 1

        # No function of its own: compiled, each call would copy the view, which takes as long as reading the record.
        if number := data[at]:
            if number < 128:
                at += 1
            else:
                number, at = _read_zigzag(data, at, _VARINT_BITS)
            headers = number >> 1
            # A header takes at least two bytes.
            if number & 1 or at + headers + headers > end:
                raise invalid_record(f"{_signed(number)} headers do not fit their record")
            if headers > headers_max:
                raise BatchTooLarge(f"a record has {headers} headers, more than {headers_max}")
            while headers:
                headers -= 1
                number = data[at]
                if number & 129:
                    number, at = _read_zigzag(data, at, _VARINT_BITS)
                    if number & 1:
                        raise invalid_record("a header has no key")
                    at += number >> 1
                else:
                    at += 1 + (number >> 1)
                number = data[at]
                if number & 129:
                    number, at = _read_zigzag(data, at, _VARINT_BITS)
                    if number & 1 and number != _NULL:
                        raise invalid_record("the value of a header has a negative size")
                    at += number >> 1
                else:
                    at += 1 + (number >> 1)
        else:
            at += 1

        if at != end:
            raise invalid_record(f"a record of {_signed(size)} bytes has {_signed(size) + at - end} bytes of fields")
        at = end  # lets the processor begin the next record before it has read the fields of this one
        if at > pause_at:
            pause_at = at + _UNINTERRUPTED_BYTES
            let_other_threads_run()
    if at != end_of_batch:
        raise invalid_record(f"{end_of_batch - at} bytes follow the {count} records of a batch")
    return low, high, null_keys


def _read_zigzag(data: Buffer, at: int, bits: int) -> tuple[int, int]:
    """Read a number of any length. Returns its lowest `bits` bits, and the next position."""
    zigzag = shift = 0
    while shift < bits:
        byte = data[at]
        at += 1
        zigzag |= (byte & 127) << shift
        if byte < 128:
            return zigzag & (_VARINT_MASK if bits == _VARINT_BITS else _VARLONG_MASK), at
        shift += 7
    raise invalid_record(f"a varint is longer than its {shift // 7} bytes")


def _signed(zigzag: int) -> int:
    half = zigzag >> 1
    return -half - 1 if zigzag & 1 else half
