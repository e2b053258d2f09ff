"""The records of a share partition that must not be delivered yet, by due time.

Records whose due time is not known yet are *unchecked*. After a restart, these are all that have never been delivered:
due times are in the records, and nothing else stores them. This class has no I/O and no clock.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

from sortedcontainers import SortedList

from millstream.broker.share_partitions.due_times import Delayed
from millstream.broker.share_partitions.record_ranges import Span, without


class DelayedRecords:
    def __init__(self, unchecked: Iterable[Span] = ()) -> None:
        self.delayed_count = 0
        self._by_due_time: SortedList[Delayed] = SortedList()
        # The first offsets of the delayed ranges.
        self._firsts: SortedList[int] = SortedList()
        self._unchecked: deque[Span] = deque()
        self._unchecked_count = 0
        for span in unchecked:
            self.add_unchecked(span)

    @property
    def count(self) -> int:
        return self.delayed_count + self._unchecked_count

    def start_offset(self, end_offset: int) -> int:
        """The lowest offset of a delayed or unchecked record, or `end_offset` if there are none."""
        first = self._firsts[0] if self._firsts else end_offset
        return min(first, self._unchecked[0].first) if self._unchecked else first

    # --- checking ----------------------------------------------------------------------------------------------

    @property
    def unchecked(self) -> Iterable[Span]:
        return self._unchecked

    @property
    def next_unchecked(self) -> int | None:
        return self._unchecked[0].first if self._unchecked else None

    def add_unchecked(self, span: Span) -> None:
        """Add records whose due time is unknown. They must come after all other unchecked ones."""
        self._unchecked_count += _size(span)
        if self._unchecked and self._unchecked[-1].last + 1 == span.first:
            span = Span(self._unchecked.pop().first, span.last)
        self._unchecked.append(span)

    def check_again(self) -> None:
        """Mark all records as unchecked, so that their due times are read again."""
        unchecked = sorted(self.take_all())
        for span in unchecked:
            self.add_unchecked(span)

    def add_checked(self, last: int, delayed: Iterable[Delayed]) -> list[Span]:
        """Store the due times that were read for the unchecked records up to offset `last`.

        `delayed` has the records that are not due yet, sorted by offset. Returns the other records, which can be
        delivered now."""
        due: list[Span] = []
        remaining = deque(delayed)
        while self._unchecked and self._unchecked[0].first <= last:
            span = self._take_unchecked(last)
            next_offset = span.first
            while remaining and remaining[0].first <= span.last:
                each = remaining.popleft()
                if each.last > span.last:
                    remaining.appendleft(each._replace(first=span.last + 1))
                part = each._replace(first=max(each.first, span.first), last=min(each.last, span.last))
                if part.first > part.last:
                    continue
                self._add(part)
                if part.first > next_offset:
                    due.append(Span(next_offset, part.first - 1))
                next_offset = part.last + 1
            if next_offset <= span.last:
                due.append(Span(next_offset, span.last))
        return due

    def _take_unchecked(self, last: int) -> Span:
        """Remove the first unchecked records, up to `last`."""
        span = self._unchecked.popleft()
        if span.last > last:
            self._unchecked.appendleft(Span(last + 1, span.last))
            span = Span(span.first, last)
        self._unchecked_count -= _size(span)
        return span

    # --- delayed records ---------------------------------------------------------------------------------------

    @property
    def next_due_ms(self) -> int | None:
        return self._by_due_time[0].due_ms if self._by_due_time else None

    def take_due(self, now_ms: int, count_max: int) -> list[Span]:
        """Remove up to `count_max` records that are due, in the order of their due times."""
        taken: list[Span] = []
        while count_max > 0 and self._by_due_time and self._by_due_time[0].due_ms <= now_ms:
            delayed = self._by_due_time[0]
            span = self._remove(delayed)
            if _size(span) > count_max:
                span = Span(span.first, span.first + count_max - 1)
                self._add(delayed._replace(first=span.last + 1))
            taken.append(span)
            count_max -= _size(span)
        return taken

    def take_all(self) -> list[Span]:
        """Remove all unchecked and delayed records, and return their offset ranges."""
        taken = [*self._unchecked, *(Span(each.first, each.last) for each in self._by_due_time)]
        self._unchecked.clear()
        self._by_due_time.clear()
        self._firsts.clear()
        self.delayed_count = self._unchecked_count = 0
        return taken

    def drop_unchecked_before(self, offset: int) -> list[Span]:
        """The log now begins at `offset`. Returns the records that are lost, and whose due time is unknown."""
        lost = []
        while self._unchecked and self._unchecked[0].first < offset:
            lost.append(self._take_unchecked(offset - 1))
        return lost

    def drop_delayed_before(self, offset: int) -> list[Span]:
        """Remove and return the delayed records before `offset`, the new start of the log."""
        if not self._firsts or self._firsts[0] >= offset:
            return []
        lost = []
        for each in [each for each in self._by_due_time if each.first < offset]:
            self._remove(each)
            lost.append(Span(each.first, min(each.last, offset - 1)))
            if each.last >= offset:
                self._add(each._replace(first=offset))
        return sorted(lost)

    def drop_holes(self, holes: Sequence[Span]) -> list[Span]:
        """Remove and return the records in `holes`, which compaction has deleted. All others become unchecked."""
        spans = sorted(self.take_all())
        kept = list(without(spans, holes))
        for span in kept:
            self.add_unchecked(span)
        return list(without(spans, kept))

    def _add(self, delayed: Delayed) -> None:
        self._by_due_time.add(delayed)
        self._firsts.add(delayed.first)
        self.delayed_count += delayed.last - delayed.first + 1

    def _remove(self, delayed: Delayed) -> Span:
        self._by_due_time.remove(delayed)
        self._firsts.remove(delayed.first)
        self.delayed_count -= delayed.last - delayed.first + 1
        return Span(delayed.first, delayed.last)


def _size(span: Span) -> int:
    return span.last - span.first + 1
