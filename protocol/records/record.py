"""The records in a record batch.

A record:

    varint   length of the rest
    int8     attributes (0, unused)
    varlong  timestamp delta to the batch's base timestamp
    varint   offset delta to the batch's base offset
    varint   key length (-1: null), key
    varint   value length (-1: null), value
    varint   number of headers, each: varint key length, key (utf-8), varint value length (-1: null), value
"""

from __future__ import annotations

from dataclasses import dataclass, field

from millstream.protocol.records.varint import NULL_LENGTH, encode_varint

Header = tuple[str, bytes | None]
# A record without its value and headers: (offset, timestamp, key, whether the value is not null, position of the offset
# delta in the batch's records, position of the record's end). A plain tuple, because it is created for each record.
Outline = tuple[int, int, bytes | None, bool, int, int]


@dataclass(slots=True)
class Record:
    """One record. `offset` and `timestamp` (ms) are absolute.

    Header keys that are not valid UTF-8 are decoded with surrogate escapes, so that encoding them restores the same
    bytes.
    """

    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list[Header] = field(default_factory=list)


def encode_headers(headers: list[Header]) -> bytes:
    """Encode the header count and the headers."""
    parts = [encode_varint(len(headers))]
    for key, value in headers:
        encoded = key.encode("utf-8", "surrogateescape")
        parts += (encode_varint(len(encoded)), encoded)
        parts += (NULL_LENGTH,) if value is None else (encode_varint(len(value)), value)
    return b"".join(parts)
