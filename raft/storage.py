"""Interface through which a Raft node reads its persistent state.

The node only reads. Its driver writes what each Ready contains. Rules for implementations:

- After `advance(ready)`, everything in that Ready can be read.
- The entries of a Ready replace all stored entries from the first one's index on.
- Compaction may increase `first_index` between calls, but never beyond the index after the newest snapshot.
- The term at the snapshot's index must stay available.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Protocol

from millstream.raft.messages import Entry, SnapshotMetadata
from millstream.raft.ready import HardState

# How many terms `SnapshotMetadata.terms` keeps. Each adds 16 bytes to every snapshot chunk that is sent.
TERMS_MAX = 256


class Storage(Protocol):
    """Persistent state of a Raft node. An index named `first` or `last` is inclusive, and `end` is exclusive."""

    def hard_state(self) -> HardState: ...

    def snapshot(self) -> SnapshotMetadata:
        """The newest complete snapshot. Initially this has index 0 and the bootstrap configuration."""
        ...

    def first_index(self) -> int:
        """Index of the first stored entry, or snapshot index + 1 if there are no entries."""
        ...

    def last_index(self) -> int:
        """Index of the last stored entry, or the snapshot index if there are no entries."""
        ...

    def term(self, index: int) -> int | None:
        """Return the term of a stored entry or of the snapshot's index. Returns None for any other index."""
        ...

    def entries(self, first: int, end: int, bytes_max: int) -> list[Entry]:
        """Return entries [first, end), limited to `bytes_max` of payload but at least one.

        Returns an empty list if `first` is compacted.
        """
        ...

    def snapshot_chunk(self, metadata: SnapshotMetadata, position: int, bytes_max: int) -> bytes | None:
        """Return part of a snapshot's content, or None if that snapshot no longer exists."""
        ...


def terms_after(previous: SnapshotMetadata, entries: Sequence[Entry]) -> tuple[tuple[int, int], ...]:
    """Returns `SnapshotMetadata.terms` for a new snapshot that consists of `previous` and the following `entries`."""
    terms = list(previous.terms)
    if not terms and previous.index:
        terms = [(previous.index, previous.term)]
    position = 0
    while position < len(entries):
        first = entries[position]
        if not terms or terms[-1][1] != first.term:
            terms.append((first.index, first.term))
        position = bisect_right(entries, first.term, position, key=attrgetter("term"))
    return tuple(terms[-TERMS_MAX:])


def limit_bytes(entries: list[Entry], bytes_max: int) -> list[Entry]:
    """Return the longest prefix with at most `bytes_max` of payload, but at least one entry."""
    total = 0
    for count, entry in enumerate(entries):
        total += len(entry.data)
        if total > bytes_max and count > 0:
            return entries[:count]
    return entries
