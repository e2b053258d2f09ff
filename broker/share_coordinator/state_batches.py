"""Ranges of records that share their delivery state and delivery count, and how new ranges change old ones."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import IntEnum
from itertools import pairwise
from typing import NamedTuple

from sortedcontainers import SortedDict


class RecordState(IntEnum):
    """The delivery state of a record. The numbers are Kafka's. ACQUIRED is never stored.

    ARCHIVING records are archived when their dead letter is written. Only share.version 2 has them."""

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    ARCHIVING = 3
    ARCHIVED = 4


class StateBatch(NamedTuple):
    """A range of records with the same delivery state and count. `last_offset` is inclusive, as in Kafka's records."""

    first_offset: int
    last_offset: int
    delivery_state: int
    delivery_count: int


class StateBatches:
    """Sorted, disjoint batches. `add` joins neighbours with equal state and count."""

    def __init__(self, batches: Iterable[StateBatch] = ()) -> None:
        """The initial `batches` must be sorted and must not overlap."""
        self._by_first_offset: SortedDict[int, StateBatch] = SortedDict({each.first_offset: each for each in batches})

    def __len__(self) -> int:
        return len(self._by_first_offset)

    def __iter__(self) -> Iterator[StateBatch]:
        return iter(self._by_first_offset.values())

    def part(self, start_offset: int, count: int) -> list[StateBatch]:
        """Up to `count` batches from `start_offset` on."""
        known = self._by_first_offset
        begin = known.bisect_left(start_offset)
        if begin and known.peekitem(begin - 1)[1].last_offset >= start_offset:
            begin -= 1
        return _from([known[first_offset] for first_offset in known.keys()[begin : begin + count]], start_offset)

    def add(self, batches: Iterable[StateBatch], start_offset: int) -> None:
        """Add batches, which may overlap each other and the present ones. Records before `start_offset` are left out.

        For records that have a state already, the higher delivery count wins, and then the higher state."""
        known = self._by_first_offset
        while known and known.peekitem(0)[0] < start_offset:
            _, first = known.popitem(0)
            known.update((rest.first_offset, rest) for rest in _from([first], start_offset))
        for batch in _from(batches, start_offset):
            # Find the known batches that overlap `batch`. Include directly adjacent ones, which may be merged with it.
            begin = known.bisect_left(batch.first_offset)
            if begin and known.peekitem(begin - 1)[1].last_offset >= batch.first_offset - 1:
                begin -= 1
            touched = known.keys()[begin : known.bisect_right(batch.last_offset + 1)]
            for piece in _overlay([known.pop(first_offset) for first_offset in touched], batch):
                known[piece.first_offset] = piece


def merge(batches: Iterable[StateBatch], start_offset: int = 0) -> tuple[StateBatch, ...]:
    """Sorted, disjoint batches with the states of `batches`, which may overlap each other."""
    found = _from(batches, start_offset)
    # Usually the batches are already sorted and disjoint, and need no merging.
    if any(_touches(before, after) for before, after in pairwise(found)):
        merged = StateBatches()
        merged.add(found, start_offset)
        return tuple(merged)
    return tuple(found)


def _touches(before: StateBatch, after: StateBatch) -> bool:
    """Whether these two are not sorted, overlap, or can be one batch."""
    gap = after.first_offset - before.last_offset
    return gap < 1 or (gap == 1 and _priority(before) == _priority(after))


def _from(batches: Iterable[StateBatch], start_offset: int) -> list[StateBatch]:
    return [
        batch if batch.first_offset >= start_offset else batch._replace(first_offset=start_offset)
        for batch in batches
        if batch.last_offset >= start_offset
    ]


def _overlay(below: Iterable[StateBatch], batch: StateBatch) -> list[StateBatch]:
    """Combine `batch` with the batches that it overlaps or touches."""
    pieces: list[StateBatch] = []
    # The first offset of `batch` that `pieces` does not cover yet.
    position = batch.first_offset
    for old in below:
        if _priority(old) >= _priority(batch):
            _append(pieces, batch, position, min(old.first_offset - 1, batch.last_offset))
            _append(pieces, old, old.first_offset, old.last_offset)
            position = max(position, old.last_offset + 1)
            continue
        _append(pieces, old, old.first_offset, min(old.last_offset, batch.first_offset - 1))
        if old.last_offset > batch.last_offset:
            _append(pieces, batch, position, batch.last_offset)
            position = batch.last_offset + 1
            _append(pieces, old, max(old.first_offset, position), old.last_offset)
    _append(pieces, batch, position, batch.last_offset)
    return pieces


def _priority(batch: StateBatch) -> tuple[int, int]:
    return batch.delivery_count, batch.delivery_state


def _append(pieces: list[StateBatch], batch: StateBatch, first_offset: int, last_offset: int) -> None:
    """Append a part of `batch`, unless it is empty."""
    if first_offset > last_offset:
        return
    _, _, state, count = batch
    if pieces:
        before_first, before_last, before_state, before_count = pieces[-1]
        if before_last + 1 == first_offset and before_state == state and before_count == count:
            pieces[-1] = StateBatch(before_first, last_offset, state, count)
            return
    pieces.append(StateBatch(first_offset, last_offset, state, count))
