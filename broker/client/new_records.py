"""Records on their way to a producer."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import compress
from typing import Any, NamedTuple

from millstream.protocol.records import Header


class NewRecord(NamedTuple):
    """`number` identifies the record in errors. `partition` and `timestamp` are None if the producer chooses them."""

    number: int
    key: bytes | None
    value: bytes | None
    headers: Sequence[Header] = ()
    partition: int | None = None
    timestamp: int | None = None


class NewRecords(NamedTuple):
    """A block of records, as one list for each field of `NewRecord`. Their numbers ascend."""

    numbers: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    headers: Sequence[Sequence[Header]]
    partitions: Sequence[int | None]
    timestamps: Sequence[int | None]

    @classmethod
    def of(cls, records: Iterable[NewRecord]) -> NewRecords:
        columns: list[Any] = list(map(list, zip(*records, strict=True)))
        return cls(*columns) if columns else cls([], [], [], [], [], [])

    def rows(self) -> Iterator[NewRecord]:
        return map(NewRecord, *self)

    def part(self, start: int, stop: int) -> NewRecords:
        columns: list[Any] = [column[start:stop] for column in self]
        return NewRecords(*columns)

    def where(self, are_kept: Sequence[object]) -> NewRecords:
        columns: list[Any] = [list(compress(column, are_kept)) for column in self]
        return NewRecords(*columns)

    def placed_by_key(self) -> NewRecords:
        """The same records, of which only those without a key keep their partitions."""
        if self.partitions.count(None) == len(self.partitions):
            return self
        pairs = zip(self.keys, self.partitions, strict=True)
        return self._replace(partitions=[partition if key is None else None for key, partition in pairs])

    def first_outside(self, partition_count: int) -> int | None:
        """The index of the first record that names a partition which a topic of this size lacks."""
        missing = [each for each in set(self.partitions) if each is not None and not 0 <= each < partition_count]
        return min(map(self.partitions.index, missing), default=None)
