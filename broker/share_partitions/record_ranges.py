"""The unfinished records of a share partition, as ranges of neighbours with the same state.

`RecordLocks` decides what happens to the records. `RecordRanges` finds, divides and joins their ranges, and counts the
records in them.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from sortedcontainers import SortedDict

from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch

FINISHED = (RecordState.ACKNOWLEDGED, RecordState.ARCHIVED)

# Higher than any offset.
_NOWHERE = 1 << 63


class Span(NamedTuple):
    """A range of offsets. `last` is inclusive."""

    first: int
    last: int


@dataclass(slots=True)
class RecordRange:
    """Neighbouring records with the same state. `last` is inclusive.

    `deadline_ms` is when the lock of acquired records expires, or when released records can be acquired again.
    `change` and `next_state` are set while the next state is being stored."""

    first: int
    last: int
    state: RecordState = RecordState.AVAILABLE
    delivery_count: int = 0
    member_id: str = ""
    deadline_ms: int = 0
    change: object | None = None
    next_state: RecordState = RecordState.AVAILABLE

    @property
    def is_free(self) -> bool:
        return self.state is RecordState.AVAILABLE and self.change is None and not self.deadline_ms

    @property
    def is_locked(self) -> bool:
        return self.state is RecordState.ACQUIRED and self.change is None

    @property
    def is_in_backoff(self) -> bool:
        return self.state is RecordState.AVAILABLE and bool(self.deadline_ms)

    @property
    def unfinished_count(self) -> int:
        """The number of its records, or 0 if they will be finished when the next state is stored."""
        return 0 if self.change is not None and self.next_state in FINISHED else self.last - self.first + 1

    def continues(self, before: RecordRange) -> bool:
        """Whether these records can be merged with those before them."""
        return (
            before.last + 1 == self.first
            and before.state is self.state
            and before.delivery_count == self.delivery_count
            and before.change is self.change
            and before.member_id == self.member_id
            and before.deadline_ms == self.deadline_ms
            and before.next_state is self.next_state
        )


class RecordRanges:
    """The ranges of unfinished records, in the order of their offsets.

    Ranges must not be added or removed during an iteration."""

    def __init__(self) -> None:
        # The number of records in all ranges, except those whose final state is being stored.
        self.unfinished_count = 0
        self._by_first: SortedDict[int, RecordRange] = SortedDict()
        # The search for a free record starts here, because no earlier record can be acquired.
        self._free_from = _NOWHERE

    def __iter__(self) -> Iterator[RecordRange]:
        return iter(self._by_first.values())

    def first_offset(self, end_offset: int) -> int:
        """The offset of the first record, or `end_offset` if there are none."""
        return self._by_first.peekitem(0)[0] if self._by_first else end_offset

    @property
    def last(self) -> RecordRange | None:
        return self._by_first.peekitem()[1] if self._by_first else None

    def next_free(self) -> RecordRange | None:
        for first in self._by_first.irange(self._free_from):
            records = self._by_first[first]
            if records.is_free:
                self._free_from = first
                return records
        self._free_from = _NOWHERE
        return None

    def within(self, span: Span) -> Sequence[RecordRange]:
        """The ranges that overlap `span`."""
        begin = self._by_first.bisect_right(span.first)
        if begin and self._by_first.peekitem(begin - 1)[1].last >= span.first:
            begin -= 1
        firsts = self._by_first.keys()[begin : self._by_first.bisect_right(span.last)]
        return [self._by_first[first] for first in firsts]

    def select(self, span: Span) -> Sequence[RecordRange]:
        """Ranges with exactly the unfinished records of `span`."""
        self.split(span.first)
        self.split(span.last + 1)
        return self.within(span)

    # --- changes -----------------------------------------------------------------------------------------------

    def add(self, records: RecordRange) -> None:
        self._by_first[records.first] = records
        self.unfinished_count += records.unfinished_count
        self._free_from = min(self._free_from, records.first)

    def remove(self, records: RecordRange) -> None:
        del self._by_first[records.first]
        self.unfinished_count -= records.unfinished_count

    def change(
        self,
        records: RecordRange,
        state: RecordState,
        change: object | None = None,
        next_state: RecordState = RecordState.AVAILABLE,
    ) -> None:
        self.unfinished_count -= records.unfinished_count
        records.state, records.change, records.next_state = state, change, next_state
        self.unfinished_count += records.unfinished_count

    def settle(self, records: RecordRange, state: RecordState, deadline_ms: int = 0) -> None:
        """Give records their next state when no member has them any more. Finished ones are removed."""
        if state in FINISHED:
            self.remove(records)
            return
        self.change(records, state)
        records.member_id, records.deadline_ms = "", deadline_ms
        self._free_from = min(self._free_from, records.first)

    def split(self, offset: int) -> None:
        """Split the range that contains `offset`, if any, so that a range begins at `offset`."""
        if offset in self._by_first:
            return
        place = self._by_first.bisect_left(offset)
        if place and (records := self._by_first.peekitem(place - 1)[1]).last >= offset:
            self._by_first[offset] = replace(records, first=offset)
            records.last = offset - 1

    def join(self, span: Span) -> None:
        """Join equal neighbours in `span` and at its borders."""
        before: RecordRange | None = None
        for records in self.within(Span(span.first - 1, span.last + 1)):
            if before is not None and records.continues(before):
                before.last = records.last
                del self._by_first[records.first]
            else:
                before = records


def record_count(ranges: Iterable[Span | StateBatch]) -> int:
    return sum(each[1] - each[0] + 1 for each in ranges)


def without(spans: Sequence[Span], removed: Sequence[Span]) -> Iterator[Span]:
    """The parts of `spans` that are not in `removed`. Both are sorted."""
    for first, last in spans:
        offset, place = first, bisect_left(removed, first, key=lambda span: span.last)
        while place < len(removed) and removed[place].first <= last:
            if removed[place].first > offset:
                yield Span(offset, removed[place].first - 1)
            offset, place = removed[place].last + 1, place + 1
        if offset <= last:
            yield Span(offset, last)
