"""The Raft log: entries in storage, followed by new entries that are not durable yet.

    storage            |  unstable entries
    first_index … ─────┼──────────────── last_index
                       unstable_first

    stable_index       the last durable entry
    persisting_index   the last entry that a Ready has passed to the driver

Invariants, checked by assertions:

    unstable_first <= persisting_index + 1 <= last_index + 1
    committed <= last_index
    applying <= committed

Entries up to `committed` never change. A truncation lowers `stable_index` immediately, although storage holds the old
entries until the driver has written the new ones.
"""

from __future__ import annotations

from collections import deque

from millstream.raft.messages import Entry, SnapshotMetadata
from millstream.raft.storage import Storage, limit_bytes


class ConflictingHistory(Exception):
    """The leader lacks entries that this node knows to be committed.

    This cannot happen while nodes keep their data. It can happen if most voters were restored from old disk copies.
    """


class RaftLog:
    """Log entries of one node, whether durable or not."""

    __slots__ = (
        "_pending_writes",
        "_persisting_index",
        "_snapshot_is_persisting",
        "_storage",
        "_unstable",
        "_unstable_first",
        "applying",
        "committed",
        "last_index",
        "last_term",
        "pending_snapshot",
        "stable_index",
    )

    def __init__(self, storage: Storage) -> None:
        snapshot = storage.snapshot()
        self._storage = storage
        self._unstable: list[Entry] = []
        self.last_index = storage.last_index()
        self._unstable_first = self.last_index + 1
        self._persisting_index = self.last_index
        self.stable_index = self.last_index
        last_term = storage.term(self.last_index)
        assert last_term is not None, "storage does not know the term of its last entry"
        self.last_term = last_term
        self.committed = max(storage.hard_state().committed, snapshot.index)
        assert self.committed <= self.last_index, "storage has lost committed entries"
        self.applying = snapshot.index
        self.pending_snapshot: SnapshotMetadata | None = None
        self._snapshot_is_persisting = False
        # For each Ready that is being persisted: the index up to which it makes the log durable. A truncation lowers
        # these indexes. Otherwise an overwritten entry would count as durable if the same entry is appended again later
        # (ABA problem).
        self._pending_writes: deque[int] = deque()

    @property
    def first_index(self) -> int:
        if self.pending_snapshot is not None:
            return self.pending_snapshot.index + 1
        return self._storage.first_index()

    def term(self, index: int) -> int | None:
        """Return the term of an entry, or None if the entry is compacted or does not exist."""
        i = index - self._unstable_first
        if i >= 0:
            return self._unstable[i].term if i < len(self._unstable) else None
        if index == self.last_index:
            return self.last_term
        if self.pending_snapshot is not None:
            # Storage still has the log that the snapshot replaces, so only the snapshot's own term is valid.
            return self.pending_snapshot.term if index == self.pending_snapshot.index else None
        return self._storage.term(index) if index >= 0 else None

    def entries(self, first: int, end: int, bytes_max: int) -> list[Entry] | None:
        """Return entries [first, end), at most `bytes_max` but at least one. None if `first` is compacted."""
        if first >= end:
            return []
        if first >= self._unstable_first:
            low = first - self._unstable_first
            return limit_bytes(self._unstable[low : end - self._unstable_first], bytes_max)
        if first < self.first_index:
            return None
        stored_end = min(end, self._unstable_first)
        entries = self._storage.entries(first, stored_end, bytes_max)
        if not entries:
            return None
        if end > self._unstable_first and len(entries) == stored_end - first:
            entries = limit_bytes(entries + self._unstable[: end - self._unstable_first], bytes_max)
        return entries

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """§5.4.1: whether a log with this last entry is at least as up-to-date as this node's log."""
        return last_term > self.last_term or (last_term == self.last_term and last_index >= self.last_index)

    def has_all_committed(self, last_index: int, last_term: int) -> bool:
        """Whether a log with this last entry can have all entries that this node knows to be committed."""
        committed_term = self.term(self.committed)
        assert committed_term is not None, "a log knows the term of its last committed entry"
        return last_term > committed_term or (last_term == committed_term and last_index >= self.committed)

    def check_committed(self, index: int, term: int) -> None:
        """Raise ConflictingHistory if the leader's entry at `index`, of `term`, differs from one committed here."""
        if index > self.committed:
            return
        own_term = self.term(index)
        if own_term is None:
            # The entry at `index` is compacted, so compare with the last committed entry. Terms never decrease within a
            # log, so it is a conflict if the leader's `term` is higher than that entry's.
            is_same = term <= (self.term(self.committed) or 0)
        else:
            is_same = term == own_term
        if not is_same:
            raise ConflictingHistory(f"entry {index} of the leader has term {term}, but another one is committed here")

    def check_snapshot(self, snapshot: SnapshotMetadata) -> None:
        """Raises ConflictingHistory if the leader's snapshot has another term for this node's last committed entry.

        `snapshot` must end after that entry."""
        index, own_term = self.committed, self.term(self.committed) or 0
        term = next((term for first, term in reversed(snapshot.terms) if first <= index), None)
        if term is None:
            # The snapshot does not record the term of the entry at `index`, only those of later entries. Terms never
            # decrease within a log, so it is a conflict if `own_term` is higher than the oldest recorded term.
            term = min(own_term, snapshot.terms[0][1] if snapshot.terms else snapshot.term)
        if term != own_term:
            raise ConflictingHistory(f"entry {index} of the leader has term {term}, but another one is committed here")

    def append(self, entry: Entry) -> None:
        """Append an entry as the leader."""
        assert entry.index == self.last_index + 1, "a leader never overwrites its log"
        self._unstable.append(entry)
        self.last_index, self.last_term = entry.index, entry.term

    def first_conflict(self, entries: list[Entry]) -> int:
        """Return how many of the first `entries` the log already has, with the same terms.

        The next entry, if any, is missing in the log or conflicts with it.
        """
        for i, entry in enumerate(entries):
            if entry.index > self.last_index or self.term(entry.index) != entry.term:
                return i
        return len(entries)

    def replace_from(self, entries: list[Entry]) -> None:
        """Truncate the log at the index of the first entry and append all entries.

        The first entry must conflict with the log or follow its last entry.
        """
        first = entries[0].index
        assert first > self.committed, f"entry {first} would replace a committed one ({self.committed})"
        assert first <= self.last_index + 1, "the entries would leave a gap in the log"
        if first <= self.last_index:
            self._truncate_from(first)
        self._unstable.extend(entries)
        self.last_index, self.last_term = entries[-1].index, entries[-1].term

    def _truncate_from(self, first: int) -> None:
        if first > self._unstable_first:
            del self._unstable[first - self._unstable_first :]
        else:
            self._unstable.clear()
            self._unstable_first = first
        self._persisting_index = min(self._persisting_index, first - 1)
        self.stable_index = min(self.stable_index, first - 1)
        self._limit_pending_writes(first - 1)

    def _limit_pending_writes(self, durable_to: int) -> None:
        for i, index in enumerate(self._pending_writes):
            self._pending_writes[i] = min(index, durable_to)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the highest index up to `index` whose term is at most `term`, and the term at that index.

        The returned term is 0 if the entry is compacted. Leader and follower both use this optimization of §5.3 to skip
        all conflicting entries of a term in one round trip.
        """
        while index > 0:
            ours = self.term(index)
            if ours is None:
                return index, 0
            if ours <= term:
                return index, ours
            index -= 1
        return 0, 0

    def commit_to(self, index: int) -> None:
        if index > self.committed:
            assert index <= self.last_index, f"commit {index} is beyond the log's end {self.last_index}"
            self.committed = index

    def restore(self, snapshot: SnapshotMetadata) -> None:
        """Replace the whole log by a snapshot that is ahead of the commit index."""
        assert snapshot.index > self.committed, "the snapshot only contains committed entries"
        self.pending_snapshot = snapshot
        self._snapshot_is_persisting = False
        self._unstable.clear()
        self._unstable_first = snapshot.index + 1
        self._persisting_index = self.last_index = self.committed = self.applying = snapshot.index
        self.last_term = snapshot.term
        self.stable_index = 0
        self._limit_pending_writes(0)

    def has_unpersisted(self) -> bool:
        return self._persisting_index < self.last_index or (
            self.pending_snapshot is not None and not self._snapshot_is_persisting
        )

    def take_unpersisted(self) -> tuple[list[Entry], SnapshotMetadata | None]:
        """Return the entries and the snapshot that the next Ready must persist.

        They count as durable when `persisted` is called for that Ready.
        """
        snapshot = None if self._snapshot_is_persisting else self.pending_snapshot
        if snapshot is not None:
            self._snapshot_is_persisting = True
        entries: list[Entry] = []
        if self._persisting_index < self.last_index:
            entries = self._unstable[self._persisting_index + 1 - self._unstable_first :]
            self._persisting_index = self.last_index
        self._pending_writes.append(self.last_index if entries or snapshot is not None else 0)
        return entries, snapshot

    def persisted(self, snapshot: SnapshotMetadata | None) -> None:
        """Mark the entries of the oldest pending Ready as durable, after the driver has persisted it."""
        if snapshot is not None and snapshot is self.pending_snapshot:
            self.pending_snapshot = None
        durable_to = self._pending_writes.popleft()
        if durable_to > self.stable_index:
            self.stable_index = durable_to
            if durable_to >= self._unstable_first:
                del self._unstable[: durable_to + 1 - self._unstable_first]
                self._unstable_first = durable_to + 1

    def has_committed(self) -> bool:
        return self.committed > self.applying and self.pending_snapshot is None

    def take_committed(self, bytes_max: int) -> list[Entry]:
        """Return the next committed entries to apply. Each entry is returned once, in order.

        Returns nothing while a snapshot is being installed.
        """
        if not self.has_committed():
            return []
        entries = self.entries(self.applying + 1, self.committed + 1, bytes_max)
        assert entries, "committed entries were compacted before they were applied"
        self.applying = entries[-1].index
        return entries
