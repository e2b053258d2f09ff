"""Compares the committed records of a partition and its copy: key, value, headers and timestamp.

Source and copy clean their logs at different times, so not every missing record is a difference. In a compacted topic,
either side may have removed a record that the other still has (`compacted.py`). And retention may have deleted
records from the copy that the source is about to delete.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, filterfalse, islice, repeat, zip_longest
from typing import NamedTuple

from millstream.broker.client.comparing import Log, has_same_content
from millstream.broker.extensions.mirrors.outgoing.records import Run
from millstream.broker.extensions.mirrors.verify.compacted import ALL_HASHES, KEYS_MAX, LoneRecords, NewestValues
from millstream.protocol.records import Record

CHANGED = "{count} records differ, the first at offset {offset} of the source"
MISSING = "the copy lacks {count} records, the first at offset {offset} of the source"
EXTRA = "only the copy has {count} records, the first at its offset {offset}"
OTHER_VALUES = "{count} keys have another newest value, or none. One of them is at offset {offset}"

# A record of the source and its copy.
_Pair = tuple[Record | None, Record | None]


class Stretch(NamedTuple):
    """A range of offsets at the source and one at the copy that must have the same records, in the same order.

    If `is_aligned`, corresponding offsets differ by the constant `shift`. Otherwise only the order is known, and the
    source may have deleted the first records."""

    source: range
    target: range
    is_aligned: bool = True

    @property
    def shift(self) -> int:
        return self.target.start - self.source.start

    def part(self, first: int, count: int) -> Stretch:
        return Stretch(self.source[first : first + count], self.target[first : first + count])


class Side(NamedTuple):
    """A partition, with its first offset and its last stable offset."""

    log: Log
    start: int
    end: int
    has_open_transaction: bool


def stretches_of(runs: Sequence[Run], start: int) -> list[Stretch]:
    """The pairs of offset ranges to compare for an outgoing mirror, whose copy has other offsets than the source.

    Each of `runs` says that some consecutive source offsets were copied to consecutive target offsets. The source has
    deleted the records before `start`."""
    found, source, target = [], start, runs[0].target if runs else 0
    for run in runs:
        if max(start, source) < run.source or (start <= source and target < run.target):
            found.append(Stretch(range(source, max(source, run.source)), range(target, run.target), is_aligned=False))
        source, target = run.source + run.records, run.target + run.records
        if source > start:
            found.append(
                Stretch(range(run.source, source), range(run.target, target)).part(
                    max(0, start - run.source), run.records
                )
            )
    return found


def sampled(stretches: Sequence[Stretch], count: int, offsets: int) -> list[Stretch]:
    """Choose up to `count` ranges of `offsets` offsets each: at the start, at the end, and the rest at random."""
    aligned = [each for each in stretches if each.is_aligned and each.source]
    if not aligned:
        return []
    chosen = random.choices(aligned, [len(each.source) for each in aligned], k=max(0, count - 2))
    places = [(each, random.randrange(len(each.source))) for each in chosen]
    places += [(aligned[0], 0), (aligned[-1], max(0, len(aligned[-1].source) - offsets))]
    found: list[Stretch] = []
    for part in sorted((each.part(first, offsets) for each, first in places), key=lambda part: part.source.start):
        overlap = max(0, found[-1].source.stop - part.source.start) if found else 0
        if overlap < len(part.source):
            found.append(part.part(overlap, offsets))
    return found


class Cleanup(NamedTuple):
    """Which records a topic's cleanup policy may have removed.

    Retention may have deleted records with a timestamp before `expired_before_ms`. If `is_compacted`, compaction may
    have removed replaced values that are older than `compaction_lag_ms`."""

    is_compacted: bool = False
    expired_before_ms: float = -math.inf
    compaction_lag_ms: int = 0


class Comparison:
    """Compares the records of one partition and its copy.

    All methods raise ClientError or KafkaError. The copy may lack the source's records from offset `late_from` on,
    because those were committed after its promotion."""

    def __init__(
        self,
        source: Side,
        target: Side,
        cleanup: Cleanup,
        late_from: int | None = None,
        match: Callable[[Record, Record], bool] = has_same_content,
    ) -> None:
        self.compared = 0
        # How many records retention has deleted at the copy, but not yet at the source.
        self.expired = 0
        # How many sampled records are only at the source or only at the copy, where it is unknown whether compaction
        # explains their absence.
        self.in_doubt = 0
        self._match = match
        self._sides = source, target
        self._is_compacted, self._expired_before_ms, self._compaction_lag_ms = cleanup
        self._late_from = source.end if late_from is None else late_from
        # For each kind of difference, keyed by its message template: the count, and the first offset.
        self._found: dict[str, tuple[int, int]] = {}
        self._are_all_equal = True

    def of_all(self, stretches: Sequence[Stretch], keys_max: int = KEYS_MAX) -> list[str]:
        """Compare all records in these consecutive offset ranges, and return the differences as sentences.

        A compacted partition with more than `keys_max` keys is read several times, unless all records are equal."""
        if not stretches:
            return []
        postponed, expired = self._pass(stretches, NewestValues(ALL_HASHES, keys_max), self._compare), self.expired
        while postponed and not self._are_all_equal:
            postponed += self._pass(stretches, NewestValues(postponed.pop(), keys_max), lambda *_: None)
        self.expired = expired
        return self._sentences()

    def of_sample(self, stretches: Sequence[Stretch]) -> list[str]:
        lone = LoneRecords()
        for stretch in stretches:
            for pair in filterfalse(self._is_late, self._paired(stretch, *self._read(stretch))):
                self._compare(stretch, *pair)
                if self._is_compacted and not self._is_lost(stretch, *pair):
                    lone.note(pair, stretch.shift)
        for number, side in enumerate(self._sides):
            if lone:
                end = side.log.end()
                start = lone.search_start(number, end)
                lone.search(number, start, side.log.records(max(start, side.start), end))
        certain, self.in_doubt = lone.result()
        for each in certain:
            self._add((MISSING, EXTRA)[each.side], each.offsets[each.side])
        return self._sentences()

    def _pass(
        self,
        stretches: Sequence[Stretch],
        newest: NewestValues,
        compare: Callable[[Stretch, Record | None, Record | None], None],
    ) -> list[range]:
        """Read both sides once. Returns the hashes of the keys whose newest values were not compared."""
        source = _Cursor(self._sides[0], stretches[0].source.start, stretches[-1].source.stop)
        target = _Cursor(self._sides[1], stretches[0].target.start, stretches[-1].target.stop)
        for stretch in stretches:
            pairs = self._paired(stretch, source.until(stretch.source.stop), target.until(stretch.target.stop))
            for pair in filterfalse(self._is_late, pairs):
                compare(stretch, *pair)
                for number, record in enumerate(pair if self._is_compacted else ()):
                    if record is not None:
                        newest.note(number, record)
            if stretch.source.start < self._sides[0].start:
                newest.forget_those_of_the_target()
        self._add_other_values(newest.differing(), stretches[-1])
        return newest.postponed

    def _is_late(self, pair: _Pair) -> bool:
        ours, theirs = pair
        return theirs is None and ours is not None and ours.offset >= self._late_from

    def _compare(self, stretch: Stretch, ours: Record | None, theirs: Record | None) -> None:
        self.compared += ours is not None
        if ours is not None and theirs is not None and self._match(ours, theirs):
            return
        self._are_all_equal = False
        if ours is not None and theirs is not None:
            if stretch.is_aligned or not self._is_compacted:
                self._add(CHANGED, ours.offset)
        elif (only := ours or theirs) and (not self._is_compacted or self._is_lost(stretch, ours, theirs)):
            self._add(MISSING if theirs is None else EXTRA, only.offset)

    def _is_lost(self, stretch: Stretch, ours: Record | None, theirs: Record | None) -> bool:
        """Whether the copy lacks a source record that compaction cannot have removed.

        Compaction keeps all records that are younger than min.compaction.lag.ms."""
        if ours is None or theirs is not None or not stretch.is_aligned or not self._compaction_lag_ms:
            return False
        return ours.timestamp > time.time() * 1000 - self._compaction_lag_ms

    def _paired(self, stretch: Stretch, source: Iterator[Record], target: Iterator[Record]) -> Iterator[_Pair]:
        """Pair the records of both sides.

        Leaves out those that the source has deleted, and those that the copy may have deleted."""
        shift, deleted = stretch.shift, self._sides[1].start
        if stretch.is_aligned:
            if stretch.target.start < deleted:
                source = (each for each in source if each.offset + shift >= deleted or not self._may_lack(each))
            return _by_offset(source, target, shift)
        target_is_cut, source_is_cut = stretch.target.start < deleted, stretch.source.start < self._sides[0].start
        if self._is_compacted and target_is_cut:
            return zip_longest(filterfalse(self._is_expired, source), filterfalse(self._is_expired, target))
        if self._is_compacted or not (target_is_cut or source_is_cut):
            return zip_longest(source, target)
        # The source or the copy has deleted the first records of this range, and the records cannot be paired by
        # offset. Both ranges end with the same record, so count their records and skip the surplus at the start.
        ours, theirs = (sum(1 for _ in records) for records in self._read(stretch))
        if theirs > ours and source_is_cut:
            target = islice(target, theirs - ours, None)
        lacking = islice(source, max(0, ours - theirs) if target_is_cut else 0)
        return chain(zip(filterfalse(self._may_lack, lacking), repeat(None)), zip_longest(source, target))

    def _read(self, stretch: Stretch) -> Iterator[Iterator[Record]]:
        for side, offsets in zip(self._sides, stretch[:2], strict=True):
            yield _Cursor(side, offsets.start, offsets.stop).until(offsets.stop)

    def _is_expired(self, record: Record) -> bool:
        return record.timestamp < self._expired_before_ms

    def _may_lack(self, record: Record) -> bool:
        """Whether the copy may lack this record, because it has expired. If so, it is counted."""
        self.expired += (is_expired := self._is_expired(record))
        return is_expired

    def _add_other_values(self, differing: dict[int, int], last: Stretch) -> None:
        """Report the keys whose newest values still differ.

        Keys with a record after the compared range are ignored, because compaction may have removed their older value
        on one side."""
        for side, start in zip(self._sides, (min(last.source.stop, self._late_from), last.target.stop), strict=True):
            for record in side.log.records(max(start, side.start), side.log.end()) if differing else ():
                differing.pop(hash(record.key), None)
        for offset in differing.values():
            self._add(OTHER_VALUES, offset)

    def _add(self, sentence: str, offset: int) -> None:
        count, first = self._found.get(sentence, (0, offset))
        self._found[sentence] = count + 1, min(first, offset)

    def _sentences(self) -> list[str]:
        return [sentence.format(count=count, offset=offset) for sentence, (count, offset) in self._found.items()]


class _Cursor:
    """Reads the records of a partition once, in order. Each call of `until` continues where the last one ended."""

    def __init__(self, side: Side, start: int, end: int) -> None:
        self._records = side.log.records(max(start, side.start), min(end, side.end))
        self._next = next(self._records, None)

    def until(self, end: int) -> Iterator[Record]:
        while (record := self._next) is not None and record.offset < end:
            self._next = next(self._records, None)
            yield record


def _by_offset(source: Iterable[Record], target: Iterator[Record], shift: int) -> Iterator[_Pair]:
    """Pairs the records whose offsets differ by `shift`."""
    theirs = next(target, None)
    for ours in source:
        while theirs is not None and theirs.offset < ours.offset + shift:
            yield None, theirs
            theirs = next(target, None)
        if theirs is not None and theirs.offset == ours.offset + shift:
            yield ours, theirs
            theirs = next(target, None)
        else:
            yield ours, None
    while theirs is not None:
        yield None, theirs
        theirs = next(target, None)
