"""Variable-length primitives of the protocol.

The compiled decoders and encoders handle short lengths themselves. They call these functions for lengths above 126,
nulls and tagged fields. Invalid values raise `ProtocolError`. A read beyond the end of the buffer raises `IndexError`
or returns a position beyond the end; the callers convert both into `ProtocolError`.

    unsigned varint   7 bits per byte, least significant first; bit 7 is set in all bytes but the last; up to 5 bytes
    compact length    unsigned varint of length + 1; 0 means null
    tagged fields     count; then for each field, sorted by tag: tag, size in bytes, value
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from operator import itemgetter
from typing import NoReturn

from millstream.protocol.errors import ProtocolError

Buffer = bytes | bytearray | memoryview

ZERO_UUID = bytes(16)
# The name of a topic, and the index of one of its partitions.
TopicPartition = tuple[str, int]
# The id of a topic, and the index of one of its partitions. A topic that is created again has a new id.
TopicIdPartition = tuple[bytes, int]
STRING_SIZE_MAX = 0x7FFF
"""Kafka refuses longer strings, even if the length is a varint."""
SHORT_STRING_SIZE_MAX = STRING_SIZE_MAX // 3
"""A string of this size stays within the limit even if `decode_string` replaces each of its bytes."""
TAGGED_FIELDS_MAX = 10_000
"""The limit per struct, as in Kafka."""

_tag = itemgetter(0)


def read_uvarint(buf: memoryview, pos: int) -> tuple[int, int]:
    """Read an unsigned varint. Returns the value and the next position."""
    result = byte = buf[pos]
    shift = 0
    while byte > 0x7F:
        pos, shift = pos + 1, shift + 7
        if shift > 28:
            raise ProtocolError("unsigned varint of more than five bytes")
        byte = buf[pos]
        result += (byte - 1) << shift  # the 1 is bit 7 of the previous byte
        if result > 0x7FFF_FFFF and byte <= 0x7F:
            raise ProtocolError(f"unsigned varint of {result} is out of range")
    return result, pos + 1


def put_uvarint(out: bytearray, value: int) -> None:
    while value > 0x7F:
        out.append((value & 0x7F) | 0x80)
        value >>= 7
    out.append(value)


def uvarint(value: int) -> bytes:
    """Encode `value`, which must be at least 128, as an unsigned varint. Most results have two or three bytes."""
    if value < 1 << 14:
        return (value & 0x7F | value << 1 & 0x7F00 | 0x80).to_bytes(2, "little")
    if value < 1 << 21:
        return (value & 0x7F | value << 1 & 0x7F00 | value << 2 & 0x7F0000 | 0x8080).to_bytes(3, "little")
    out = bytearray()
    put_uvarint(out, value)
    return bytes(out)


def decode_string(data: memoryview) -> str:
    """As in Kafka, bytes that are not UTF-8 become U+FFFD, which takes three bytes.

    Raises ProtocolError if the string outgrows its limit. It could not be sent, or read again from a stored record."""
    text = str(data, "utf-8", "replace")
    if len(data) > SHORT_STRING_SIZE_MAX and len(text.encode()) > STRING_SIZE_MAX:
        raise ProtocolError(f"string is not UTF-8, and is longer than {STRING_SIZE_MAX} bytes with its replacements")
    return text


def shorten_string(text: str, size_max: int = STRING_SIZE_MAX) -> str:
    """The beginning of `text` that fits into `size_max` bytes. For a string that embeds another one of any length."""
    return text.encode()[:size_max].decode(errors="ignore")


def read_long_string(buf: memoryview, pos: int) -> tuple[str, int]:
    """Read a compact string of any length. Returns the string and the next position."""
    length, pos = read_uvarint(buf, pos)
    if length == 0:
        raise ProtocolError("null for a string that is not nullable")
    if length - 1 > STRING_SIZE_MAX:
        raise ProtocolError(f"string of {length - 1} bytes is longer than {STRING_SIZE_MAX}")
    stop = pos + length - 1
    return decode_string(buf[pos:stop]), stop


def read_long_nullable_string(buf: memoryview, pos: int) -> tuple[str | None, int]:
    if buf[pos] == 0:
        return None, pos + 1
    return read_long_string(buf, pos)


def read_long_view(buf: memoryview, pos: int) -> tuple[memoryview, int]:
    """Read compact bytes of any length without a copy. Returns a view and the next position."""
    length, pos = read_uvarint(buf, pos)
    if length == 0:
        raise ProtocolError("null for bytes that are not nullable")
    stop = pos + length - 1
    if stop > len(buf):
        raise ProtocolError(f"bytes of length {length - 1} exceed the {len(buf) - pos} remaining bytes")
    return buf[pos:stop], stop


def read_long_nullable_view(buf: memoryview, pos: int) -> tuple[memoryview | None, int]:
    """Like `read_long_view`, but nullable. Has a fast path for two-byte lengths, which most record sets have."""
    first = buf[pos]
    if first == 0:
        return None, pos + 1
    second = buf[pos + 1]
    if first < 0x80 or second >= 0x80:
        return read_long_view(buf, pos)
    pos += 2
    stop = pos + (first & 0x7F | second << 7) - 1
    if stop > len(buf):
        raise ProtocolError(f"bytes of length {stop - pos} exceed the {len(buf) - pos} remaining bytes")
    return buf[pos:stop], stop


def read_long_bytes(buf: memoryview, pos: int) -> tuple[bytes, int]:
    view, pos = read_long_view(buf, pos)
    return bytes(view), pos


def read_long_nullable_bytes(buf: memoryview, pos: int) -> tuple[bytes | None, int]:
    view, pos = read_long_nullable_view(buf, pos)
    return (None if view is None else bytes(view)), pos


def read_unknown_tagged_fields(buf: memoryview, pos: int, count: int) -> tuple[list[tuple[int, bytes]], int]:
    """Read `count` tagged fields that are unknown in this version, as (tag, value)."""
    check_tagged_count(count)
    fields = []
    for _ in range(count):
        tag, pos = read_uvarint(buf, pos)
        value, pos = read_tagged_value(buf, pos)
        fields.append((tag, value))
    return fields, pos


def read_tagged_value(buf: memoryview, pos: int) -> tuple[bytes, int]:
    size, pos = read_uvarint(buf, pos)
    stop = pos + size
    if stop > len(buf):
        raise ProtocolError(f"tagged field of {size} bytes exceeds the {len(buf) - pos} remaining bytes")
    return buf[pos:stop].tobytes(), stop


def put_tagged_fields(
    out: bytearray,
    known: Sequence[tuple[int, bytes | bytearray]],
    unknown: Iterable[tuple[int, bytes]] | None,
) -> None:
    """Write the known tagged fields, which are in the order of their tags, and the preserved unknown ones."""
    fields = [*known, *unknown] if unknown else [*known]
    if len(fields) > 1:
        fields.sort(key=_tag)
    put_uvarint(out, len(fields))
    for tag, value in fields:
        out += _tag_and_size(tag, len(value))
        out += value


@lru_cache(256)
def _tag_and_size(tag: int, size_bytes: int) -> bytes:
    out = bytearray()
    put_uvarint(out, tag)
    put_uvarint(out, size_bytes)
    return bytes(out)


def check_tagged_count(count: int) -> None:
    if count > TAGGED_FIELDS_MAX:
        raise ProtocolError(f"{count} tagged fields are more than the {TAGGED_FIELDS_MAX} that a struct may have")


def refuse_length(length: int) -> NoReturn:
    raise ProtocolError("null in a field that is not nullable" if length == -1 else f"negative length {length}")


def refuse_count(count: int, left: int) -> NoReturn:
    if count < 0:
        refuse_length(count)
    raise ProtocolError(f"array of {count} items exceeds the {left} remaining bytes")


def refuse_presence(presence: int) -> NoReturn:
    raise ProtocolError(f"nullable struct starts with {presence} instead of 1 or -1")


def refuse_tagged_size(tag: int) -> NoReturn:
    raise ProtocolError(f"the value of tagged field {tag} does not have the specified size")
