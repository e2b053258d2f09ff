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

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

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


@dataclass(slots=True)
class RecordColumns:
    """Records as one list for each field of `Record`, so that no object is created for a record.

    Iterating over it creates these objects."""

    offsets: list[int] = field(default_factory=list)
    timestamps: list[int] = field(default_factory=list)
    keys: list[bytes | None] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)
    headers: list[Sequence[Header]] = field(default_factory=list)

    @classmethod
    def of(cls, records: Iterable[Record]) -> RecordColumns:
        rows = [(each.offset, each.timestamp, each.key, each.value, each.headers) for each in records]
        return cls(*map(list, zip(*rows, strict=True)))

    def at(self, indexes: Sequence[int]) -> RecordColumns:
        columns: list[list[Any]] = [self.offsets, self.timestamps, self.keys, self.values, self.headers]
        return RecordColumns(*[[column[index] for index in indexes] for column in columns])

    def __len__(self) -> int:
        return len(self.offsets)

    def __iter__(self) -> Iterator[Record]:
        return map(Record, self.offsets, self.timestamps, self.keys, self.values, map(list, self.headers))

    def __getitem__(self, part: slice) -> RecordColumns:
        return RecordColumns(
            self.offsets[part], self.timestamps[part], self.keys[part], self.values[part], self.headers[part]
        )
