"""Finds differences between compacted partitions, where each side removes records at its own time.

A record that only one side has is no difference if a later record has its key. A comparison of everything checks that
each key has the same newest value on both sides (`NewestValues`). A sample can only search the end of the partition
for the later records (`LoneRecords`).

Sides are numbered: 0 is the source, and 1 the copy. Keys are kept as hashes, so their size does not matter.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from millstream.protocol.records import Record

# How many keys of each side are in memory at once. They need about 120 MB.
KEYS_MAX = 500_000
ALL_HASHES = range(-sys.maxsize - 1, sys.maxsize + 1)
# The limits on how much of a partition's end is searched for later records of a key, when only a sample is compared.
SEARCHED_OFFSETS_MAX = 10_000
SEARCHED_BYTES_MAX = 16 * 1024 * 1024
_OFFSET_BITS = 63


class NewestValues:
    """Collects the newest value of each key on both sides of a compacted partition, during one read of it.

    Only keys whose hash is in `hashes` are kept. With more than `keys_max` keys, the range is halved, and `postponed`
    gets the other half, which needs another read."""

    def __init__(self, hashes: range, keys_max: int) -> None:
        self.postponed: list[range] = []
        self._hashes, self._keys_max = hashes, keys_max
        # One dict for the source and one for the copy. Each maps the hash of a key to one int, with the hash of the
        # newest value in the high bits and that record's offset in the low bits.
        self._newest: list[dict[int, int]] = [{}, {}]

    def note(self, side: int, record: Record) -> None:
        key, newest = hash(record.key), self._newest[side]
        if record.value is None:
            newest.pop(key, None)
        elif key in self._hashes:
            newest[key] = hash((record.value, *record.headers)) << _OFFSET_BITS | record.offset
            if len(newest) > self._keys_max:
                self._halve()

    def forget_those_of_the_target(self) -> None:
        """Forget the keys that only the copy has. Retention may have deleted them at the source."""
        ours, theirs = self._newest
        self._newest[1] = {key: newest for key, newest in theirs.items() if key in ours}

    def differing(self) -> dict[int, int]:
        """Maps the hash of each key whose newest value differs, or is on only one side, to that record's offset."""
        ours, theirs = self._newest
        return {
            key: newest % (1 << _OFFSET_BITS)
            for one, other in ((theirs, ours), (ours, theirs))
            for key, newest in one.items()
            if key not in other or other[key] >> _OFFSET_BITS != newest >> _OFFSET_BITS
        }

    def _halve(self) -> None:
        start, stop = self._hashes.start, self._hashes.stop
        middle = (start + stop) // 2
        self._hashes = range(start, middle)
        self.postponed.append(range(middle, stop))
        self._newest = [{key: each for key, each in newest.items() if key < middle} for newest in self._newest]


class Lone(NamedTuple):
    """A record that only one side has: the source if `side` is 0, the copy if it is 1.

    `offsets` has the offset that the record has, or would have, at the source and at the copy."""

    side: int
    offsets: Sequence[int]
    may_have_expired: bool


class LoneRecords:
    """Tracks the sampled records that are only at the source or only at the copy.

    A record is dropped from here once a later record with its key is found, because compaction then explains its
    absence."""

    def __init__(self) -> None:
        self._lone: dict[int, Lone] = {}
        # For the source and for the copy: the offset from which `search` has read the partition to its end.
        self._searched = [sys.maxsize, sys.maxsize]

    def note(self, records: Sequence[Record | None], shift: int) -> None:
        """Track a pair of corresponding records of source and copy, of which one can be None.

        The copy's offsets are higher than the source's by `shift`."""
        for side, record in enumerate(records):
            if record is not None:
                self._lone.pop(hash(record.key), None)
                if records[1 - side] is None:
                    offset = record.offset - side * shift
                    # Compaction can remove a tombstone or a record without a key even if no later record replaces it.
                    is_passing = record.value is None or record.key is None
                    self._lone[hash(record.key)] = Lone(side, (offset, offset + shift), is_passing)

    def __bool__(self) -> bool:
        return bool(self._lone)

    def search_start(self, side: int, end: int) -> int:
        return max(end - SEARCHED_OFFSETS_MAX, min(lone.offsets[side] for lone in self._lone.values()))

    def search(self, side: int, start: int, records: Iterable[Record]) -> None:
        """Forget the lone records whose key has a later record on this side.

        `records` are those from `start` to the end of the partition."""
        size_bytes = 0
        for record in records:
            if (lone := self._lone.get(hash(record.key))) and lone.offsets[side] < record.offset:
                del self._lone[hash(record.key)]
            size_bytes += len(record.key or b"") + len(record.value or b"")
            if size_bytes > SEARCHED_BYTES_MAX or not self._lone:
                return
        self._searched[side] = start

    def result(self) -> tuple[list[Lone], int]:
        """The records that compaction cannot have removed from the other side, and how many are left in doubt."""
        certain = [
            lone
            for lone in self._lone.values()
            if not lone.may_have_expired and all(lone.offsets[side] >= self._searched[side] for side in (0, 1))
        ]
        return certain, len(self._lone) - len(certain)
