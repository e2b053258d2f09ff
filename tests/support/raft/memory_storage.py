"""The `Storage` of a Raft node, in memory."""

from __future__ import annotations

from collections.abc import Sequence
from zlib import crc32

from millstream.raft import Configuration, Entry, HardState, SnapshotMetadata
from millstream.raft.storage import limit_bytes, terms_after


class MemoryStorage:
    """Raft storage in memory, including the write operations that a driver needs."""

    def __init__(self, configuration: Configuration) -> None:
        self._hard_state = HardState()
        self._snapshot = SnapshotMetadata(configuration=configuration)
        self._content = b""
        self._entries: list[Entry] = []
        # Entries up to this index are compacted. Its term is still needed for the consistency check of appends.
        self._compacted_index = 0
        self._compacted_term = 0

    def hard_state(self) -> HardState:
        return self._hard_state

    def snapshot(self) -> SnapshotMetadata:
        return self._snapshot

    def first_index(self) -> int:
        return self._compacted_index + 1

    def last_index(self) -> int:
        return self._compacted_index + len(self._entries)

    def term(self, index: int) -> int | None:
        i = index - self._compacted_index - 1
        if 0 <= i < len(self._entries):
            return self._entries[i].term
        if i == -1:
            return self._compacted_term
        return self._snapshot.term if index == self._snapshot.index else None

    def entries(self, first: int, end: int, bytes_max: int) -> list[Entry]:
        low = first - self._compacted_index - 1
        if low < 0:
            return []
        return limit_bytes(self._entries[low : end - self._compacted_index - 1], bytes_max)

    def snapshot_chunk(self, metadata: SnapshotMetadata, position: int, bytes_max: int) -> bytes | None:
        if metadata != self._snapshot:
            return None
        return self._content[position : position + bytes_max]

    def set_hard_state(self, hard_state: HardState) -> None:
        assert hard_state.term >= self._hard_state.term, "the term must not decrease"
        self._hard_state = hard_state

    def append(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        i = entries[0].index - self._compacted_index - 1
        assert 0 <= i <= len(self._entries), "the entries would leave a gap in the log"
        self._entries[i:] = entries

    def create_snapshot(self, index: int, configuration: Configuration, content: bytes) -> SnapshotMetadata:
        """Store a snapshot of the state machine at `index`. The entry at `index` must be applied and not compacted."""
        term = self.term(index)
        assert term is not None, "the entry of the snapshot's index is not stored"
        assert index > self._snapshot.index, "a newer snapshot exists"
        later = self._entries[self._snapshot.index - self._compacted_index : index - self._compacted_index]
        terms = terms_after(self._snapshot, later)
        self._snapshot = SnapshotMetadata(index, term, configuration, len(content), crc32(content), terms)
        self._content = content
        return self._snapshot

    def compact(self, index: int) -> None:
        """Remove entries up to and including `index`. A snapshot must cover them."""
        assert index <= self._snapshot.index, "no snapshot covers the entries to compact"
        if index <= self._compacted_index:
            return
        term = self.term(index)
        assert term is not None, "the entry to compact to is not stored"
        del self._entries[: index - self._compacted_index]
        self._compacted_index, self._compacted_term = index, term

    def install_snapshot(self, metadata: SnapshotMetadata, content: bytes) -> None:
        """Replace everything by a snapshot received from the leader."""
        assert len(content) == metadata.size_bytes, "the snapshot is incomplete"
        assert crc32(content) == metadata.checksum, "the snapshot's checksum is wrong"
        self._snapshot, self._content = metadata, content
        self._entries = []
        self._compacted_index, self._compacted_term = metadata.index, metadata.term

    def copy(self) -> MemoryStorage:
        """Return a copy of the current state, as a disk would hold it."""
        copy = MemoryStorage(self._snapshot.configuration)
        copy._hard_state, copy._snapshot, copy._content = self._hard_state, self._snapshot, self._content
        copy._entries = self._entries.copy()
        copy._compacted_index, copy._compacted_term = self._compacted_index, self._compacted_term
        return copy
