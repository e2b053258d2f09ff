"""Compares the committed records of a partition and its copy: key, value, headers and timestamp.

Compaction removes records on each side at its own time. So in a compacted topic, a record that only one side has is no
difference, as long as each key has the same newest value on both sides. Likewise, the copy may have deleted records
that the source is about to delete.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterable, Iterator, Sequence
from itertools import filterfalse, zip_longest
from typing import NamedTuple

from millstream.broker.client.comparing import Log, has_same_content
from millstream.broker.client.errors import ClientError
from millstream.broker.mirrors.outgoing_records import Run
from millstream.protocol.records import Record

# The keys of one compacted partition whose newest values are kept in memory.
KEYS_MAX = 2_000_000
CHANGED = "{count} records differ, the first at offset {offset} of the source"
MISSING = "the copy lacks {count} records, the first at offset {offset} of the source"
EXTRA = "only the copy has {count} records, the first at its offset {offset}"
OTHER_VALUES = "{count} keys have another newest value, or none. One of them is at offset {offset}"


class Stretch(NamedTuple):
    """Offsets of the source and of the copy that must have the same records, in the same order.

    `is_aligned`: they also have the same distances."""

    source: range
    copy: range
    is_aligned: bool = True

    def part(self, first: int, count: int) -> Stretch:
        return Stretch(self.source[first : first + count], self.copy[first : first + count])


class Side(NamedTuple):
    """A partition, with its first offset and its last stable offset."""

    log: Log
    start: int
    end: int


def stretches_of(runs: Sequence[Run], start: int) -> list[Stretch]:
    """From the table of an outgoing mirror. The source has deleted the records before `start`."""
    found, source, copy = [], start, runs[0].target if runs else 0
    for run in runs:
        if start <= source < run.source or (start <= source and copy < run.target):
            found.append(Stretch(range(source, max(source, run.source)), range(copy, run.target), is_aligned=False))
        source, copy = run.source + run.records, run.target + run.records
        if source > start:
            found.append(
                Stretch(range(run.source, source), range(run.target, copy)).part(
                    max(0, start - run.source), run.records
                )
            )
    return found


def sampled(stretches: Sequence[Stretch], count: int, offsets: int) -> list[Stretch]:
    """The first and the last `offsets` offsets, and as many at random places, in `count` stretches."""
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
    """What a topic may remove: older values of a key, and the records before a time."""

    is_compacted: bool = False
    expired_before_ms: float = -math.inf


class Comparison:
    """All methods raise ClientError or KafkaError. Records from `late_from` on are not missed in the copy."""

    def __init__(self, source: Side, copy: Side, cleanup: Cleanup, late_from: int | None = None) -> None:
        self.compared = 0
        self._sides = source, copy
        self._is_compacted, self._expired_before_ms = cleanup
        self._late_from = source.end if late_from is None else late_from
        # By sentence: how many, and the first offset.
        self._found: dict[str, tuple[int, int]] = {}
        # By key: the offset and a hash of its newest value, for each side.
        self._newest: tuple[dict[bytes | None, tuple[int, int]], ...] = ({}, {})

    def of_all(self, stretches: Sequence[Stretch]) -> list[str]:
        """The differences, as sentences. The stretches must follow each other."""
        if stretches:
            source = _Cursor(self._sides[0], stretches[0].source.start, stretches[-1].source.stop)
            copy = _Cursor(self._sides[1], stretches[0].copy.start, stretches[-1].copy.stop)
            for stretch in stretches:
                self._compare(stretch, source.until(stretch.source.stop), copy.until(stretch.copy.stop))
            self._compare_newest(stretches[-1])
        return self._sentences()

    def of_sample(self, stretches: Sequence[Stretch]) -> list[str]:
        for stretch in stretches:
            source, copy = (
                _Cursor(side, offsets.start, offsets.stop).until(offsets.stop)
                for side, offsets in zip(self._sides, stretch[:2], strict=True)
            )
            self._compare(stretch, source, copy)
        return self._sentences()

    def _compare(self, stretch: Stretch, source: Iterator[Record], copy: Iterator[Record]) -> None:
        shift = stretch.copy.start - stretch.source.start
        deleted = self._sides[1].start
        if stretch.copy.start < deleted and stretch.is_aligned:
            source = (each for each in source if each.offset + shift >= deleted or not self._is_expired(each))
        elif stretch.copy.start < deleted:
            source, copy = (filterfalse(self._is_expired, records) for records in (source, copy))
        for ours, theirs in _by_offset(source, copy, shift) if stretch.is_aligned else zip_longest(source, copy):
            if theirs is None and ours is not None and ours.offset >= self._late_from:
                continue
            self.compared += ours is not None
            if self._is_compacted:
                self._note_newest(ours, theirs)
            if ours is not None and theirs is not None:
                if not has_same_content(ours, theirs) and (stretch.is_aligned or not self._is_compacted):
                    self._add(CHANGED, ours.offset)
            elif not self._is_compacted and (only := ours or theirs) is not None:
                self._add(MISSING if theirs is None else EXTRA, only.offset)

    def _is_expired(self, record: Record) -> bool:
        return record.timestamp < self._expired_before_ms

    def _note_newest(self, *records: Record | None) -> None:
        for newest, record in zip(self._newest, records, strict=True):
            if record is not None and record.value is None:
                newest.pop(record.key, None)
            elif record is not None:
                newest[record.key] = record.offset, hash(record.value)
                if len(newest) > KEYS_MAX:
                    raise ClientError(f"it has more than {KEYS_MAX} keys. Compare it with --sample")

    def _compare_newest(self, last: Stretch) -> None:
        ours, theirs = self._newest
        absent = (-1, None)
        keys = {key for key in ours.keys() | theirs.keys() if ours.get(key, absent)[1] != theirs.get(key, absent)[1]}
        # A later record of the key can have replaced it on one side.
        for side, start in zip(self._sides, (min(last.source.stop, self._late_from), last.copy.stop), strict=True):
            if keys:
                keys.difference_update(record.key for record in _Cursor(side, start, side.end).until(side.end))
        for offset in sorted((ours.get(key) or theirs[key])[0] for key in keys):
            self._add(OTHER_VALUES, offset)

    def _add(self, sentence: str, offset: int) -> None:
        count, first = self._found.get(sentence, (0, offset))
        self._found[sentence] = count + 1, first

    def _sentences(self) -> list[str]:
        return [sentence.format(count=count, offset=offset) for sentence, (count, offset) in self._found.items()]


class _Cursor:
    """Reads a partition once, stretch by stretch."""

    def __init__(self, side: Side, start: int, end: int) -> None:
        self._records = side.log.records(max(start, side.start), min(end, side.end))
        self._next = next(self._records, None)

    def until(self, end: int) -> Iterator[Record]:
        while (record := self._next) is not None and record.offset < end:
            self._next = next(self._records, None)
            yield record


def _by_offset(
    source: Iterable[Record], copy: Iterator[Record], shift: int
) -> Iterator[tuple[Record | None, Record | None]]:
    """Pairs the records whose offsets differ by `shift`."""
    theirs = next(copy, None)
    for ours in source:
        while theirs is not None and theirs.offset < ours.offset + shift:
            yield None, theirs
            theirs = next(copy, None)
        if theirs is not None and theirs.offset == ours.offset + shift:
            yield ours, theirs
            theirs = next(copy, None)
        else:
            yield ours, None
    while theirs is not None:
        yield None, theirs
        theirs = next(copy, None)
