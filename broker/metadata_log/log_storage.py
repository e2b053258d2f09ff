"""Persistent state of Raft: log, term and vote in a journal, and a snapshot in a file. Implements `raft.Storage`.

Entries of the journal by kind. Integers are big-endian:

    2 ENTRY       term (i64), index (i64), kind (u8), data: replaces all entries from its index on
    3 HARD_STATE  term (i64), voted_for (i32), committed (i64, a hint): replaces the former state
    4 RESTORED    index (i64), term (i64): a snapshot from another node replaced all entries before this one

The state in memory is exactly what is durable. `stage` (event loop) queues a Ready for the journal, `commit` (worker
thread) makes it durable, and `written` (event loop) shows it to the Raft core. The entries since the last snapshot but
one stay in memory: a few MiB at most (see `quorum.SNAPSHOT_INTERVAL_BYTES`).
"""

from __future__ import annotations

import struct
from collections.abc import Callable

from millstream.broker.metadata_log.quorum import QuorumSettings
from millstream.broker.metadata_log.snapshot_file import Snapshot, SnapshotFile, check
from millstream.raft import Configuration, Entry, EntryKind, HardState, Ready, SnapshotChunk, SnapshotMetadata
from millstream.raft.storage import limit_bytes, terms_after
from millstream.wal import (
    Buffer,
    CorruptionError,
    Filesystem,
    Journal,
    JournalLimits,
    is_journal_file,
    make_directory_durably,
)

ENTRY, HARD_STATE, RESTORED = 2, 3, 4

_ENTRY = struct.Struct(">qqB")
_HARD_STATE = struct.Struct(">qiq")
_RESTORED = struct.Struct(">qq")


def unpack_entry(payload: Buffer) -> Entry:
    term, index, kind = _ENTRY.unpack_from(payload)
    return Entry(term, index, EntryKind(kind), bytes(payload[_ENTRY.size :]))


def unpack_hard_state(payload: Buffer) -> HardState:
    return HardState(*_HARD_STATE.unpack_from(payload))


def unpack_restored(payload: Buffer) -> tuple[int, int]:
    """The index and term of the snapshot that replaced the log."""
    index, term = _RESTORED.unpack_from(payload)
    return index, term


def is_metadata_log_file(name: str) -> bool:
    return is_journal_file(name) or name.removesuffix(".tmp") == "snapshot"


def open_log(filesystem: Filesystem, directory: str, settings: QuorumSettings) -> LogStorage:
    """Open the metadata log in `directory`. Raises StorageError."""
    return LogStorage(filesystem, directory, bootstrap=settings.bootstrap, limits=settings.limits)


def create_log(filesystem: Filesystem, directory: str, snapshot: Snapshot) -> None:
    """Create a log that continues after `snapshot`. The directory must have no log. Raises StorageError."""
    make_directory_durably(filesystem, directory)
    SnapshotFile(filesystem, directory).write(snapshot)
    journal = Journal.open(filesystem, directory)
    metadata = snapshot.metadata
    state = HardState(metadata.term, committed=metadata.index)
    journal.enqueue(HARD_STATE, [_HARD_STATE.pack(state.term, state.voted_for, state.committed)])
    journal.enqueue(RESTORED, [_RESTORED.pack(metadata.index, metadata.term)])
    journal.commit()
    journal.close()


class LogStorage:
    """Implements `raft.Storage`. `bootstrap` is the initial configuration of an empty log."""

    def __init__(
        self,
        filesystem: Filesystem,
        directory: str,
        *,
        bootstrap: Configuration,
        limits: JournalLimits,
    ):
        """Open and load the log. Raises StorageError, and CorruptionError if files are missing or damaged."""
        self._directory = directory
        self._bootstrap = bootstrap
        self._snapshot_file = SnapshotFile(filesystem, directory)
        self._hard_state = HardState()
        # `_newest_state` is the term, vote and commit index that the Raft core reported last. `_staged_state` is the
        # one that was last queued for the journal.
        self._newest_state = self._staged_state = self._hard_state
        self._entries: list[Entry] = []
        # The journal sequence of each entry. Shows how much of the journal can be trimmed.
        self._sequences: list[int] = []
        # Entries up to this index were discarded from `_entries`, because a snapshot covers them.
        self._compacted_index = 0
        # The term of the entry at `_compacted_index`, for Raft's consistency check. None if it is unknown, because the
        # log was trimmed before this start.
        self._compacted_term: int | None = 0
        self._chunks: list[bytes] = []
        self._staged_sequences: list[list[int]] = []
        self._snapshot = self._snapshot_file.read()
        # Index of the snapshot in the file. Used by the worker thread only.
        self._file_index = self.snapshot().index
        self._journal = Journal.open(filesystem, directory, limits)
        # Whether the directory had neither a log nor a vote when this node started.
        self.began_empty = self._journal.durable_sequence == 0 and self._snapshot is None
        try:
            if self.began_empty:
                # Write a first entry, so that a later start can distinguish an empty journal from a missing one.
                self._stage_hard_state(self._hard_state)
                self._journal.commit()
            self._load()
            self._newest_state = self._staged_state = self._hard_state
        except BaseException:
            self._journal.close()
            raise

    # --- opening -------------------------------------------------------------------------------------------------

    def _load(self) -> None:
        first = True
        for journalled in self._journal.replay():
            payload = journalled.payload
            if journalled.kind == ENTRY:
                entry = unpack_entry(payload)
                if first or entry.index <= self._compacted_index:
                    # The oldest segments were trimmed, and the rest may begin with entries that were replaced later.
                    self._forget_entries(entry.index - 1, 0 if entry.index == 1 else None)
                first = False
                self._place([entry], [journalled.sequence])
            elif journalled.kind == HARD_STATE:
                self._hard_state = unpack_hard_state(payload)
            elif journalled.kind == RESTORED:
                self._forget_entries(*unpack_restored(payload))
                first = False
            else:
                raise CorruptionError(
                    f"{self._directory}: entry {journalled.sequence} has kind {journalled.kind}, which this version "
                    "does not know: start the version that wrote it, or a newer one"
                )
        self._join_snapshot()

    def _join_snapshot(self) -> None:
        """Make the loaded entries consistent with the snapshot. A crash may have come between writing the two."""
        if self._snapshot is None:
            if self._compacted_index > 0:
                raise CorruptionError(f"{self._directory}/snapshot is missing: restore it from a backup")
            return
        metadata = self._snapshot.metadata
        if self._journal.durable_sequence == 0:
            raise CorruptionError(
                f"{self._directory}: there is a snapshot of entry {metadata.index}, but no journal: "
                "its files are missing, restore them"
            )
        if self._hard_state.term < metadata.term:
            # The node crashed after writing a received snapshot, and before writing the term of its leader. No vote of
            # that term is lost, because a vote is written before it is sent.
            self._hard_state = HardState(metadata.term)
        if metadata.index < self._compacted_index:
            raise CorruptionError(
                f"{self._directory}: the log begins after entry {self._compacted_index}, but the snapshot ends at "
                f"{metadata.index}: files are missing, restore them"
            )
        place = metadata.index - self._compacted_index - 1
        is_held = 0 <= place < len(self._entries) and self._entries[place].term == metadata.term
        if metadata.index == self._compacted_index:
            self._compacted_term = metadata.term
        elif not is_held:
            # The node crashed after writing a received snapshot, and before discarding the log that it replaces.
            self._forget_entries(metadata.index, metadata.term)
            self._journal.enqueue(RESTORED, [_RESTORED.pack(metadata.index, metadata.term)])
            self._journal.commit()

    # --- reading: raft.Storage -----------------------------------------------------------------------------------

    def hard_state(self) -> HardState:
        return self._hard_state

    def snapshot(self) -> SnapshotMetadata:
        if self._snapshot is None:
            return SnapshotMetadata(configuration=self._bootstrap)
        return self._snapshot.metadata

    def first_index(self) -> int:
        return self._compacted_index + 1

    def last_index(self) -> int:
        return self._compacted_index + len(self._entries)

    def term(self, index: int) -> int | None:
        place = index - self._compacted_index - 1
        if 0 <= place < len(self._entries):
            return self._entries[place].term
        if self._snapshot is not None and index == self._snapshot.metadata.index:
            return self._snapshot.metadata.term
        return self._compacted_term if place == -1 else None

    def entries(self, first: int, end: int, bytes_max: int) -> list[Entry]:
        low = first - self._compacted_index - 1
        if low < 0:
            return []
        return limit_bytes(self._entries[low : end - self._compacted_index - 1], bytes_max)

    def terms_until(self, index: int) -> tuple[tuple[int, int], ...]:
        """The value of `SnapshotMetadata.terms`, the history of the log's terms, for a new snapshot at `index`."""
        newest = self.snapshot()
        later = self._entries[newest.index - self._compacted_index : index - self._compacted_index]
        return terms_after(newest, later)

    def snapshot_chunk(self, metadata: SnapshotMetadata, position: int, bytes_max: int) -> bytes | None:
        if self._snapshot is None or metadata != self._snapshot.metadata:
            return None
        return self._snapshot.content[position : position + bytes_max]

    @property
    def newest(self) -> Snapshot | None:
        """The newest snapshot with its content. None before the first one."""
        return self._snapshot

    # --- writing -------------------------------------------------------------------------------------------------

    def make_room_with(self, make_room: Callable[[int], bool]) -> None:
        """See `Journal.make_room`."""
        self._journal.make_room = make_room

    def use_salts(self, seed: bytes) -> None:
        """See `Journal.use_salts`."""
        self._journal.use_salts(seed)

    def stage(self, ready: Ready) -> Snapshot | None:
        """Queue the entries and state of a Ready (one batch of the Raft core's output) for the journal.

        Called on the event loop, in the order of the Readies.
        Returns the received snapshot, if any. `write_snapshot` must write it before the next `commit`."""
        snapshot = self._received(ready.snapshot_chunks, ready.snapshot)
        self._newest_state = ready.hard_state or self._newest_state
        if ready.must_sync and self._newest_state != self._staged_state:
            # Write the state even if this Ready does not change it: an earlier Ready may have changed only the commit
            # index, which was not written then.
            self._stage_hard_state(self._newest_state)
        if snapshot is not None:
            metadata = snapshot.metadata
            self._journal.enqueue(RESTORED, [_RESTORED.pack(metadata.index, metadata.term)])
        enqueue = self._journal.enqueue
        self._staged_sequences.append(
            [enqueue(ENTRY, [_ENTRY.pack(e.term, e.index, e.kind), e.data]) for e in ready.entries]
        )
        return snapshot

    def append_in_new_term(self, node_id: int, data: bytes) -> None:
        """Durably append an entry, as if this node had been elected. Only for a stopped node; close the log next."""
        term = self._hard_state.term + 1
        self._stage_hard_state(HardState(term, node_id, self._hard_state.committed))
        self._journal.enqueue(ENTRY, [_ENTRY.pack(term, self.last_index() + 1, EntryKind.NORMAL), data])
        self.commit()

    def _stage_hard_state(self, hard_state: HardState) -> None:
        payload = _HARD_STATE.pack(hard_state.term, hard_state.voted_for, hard_state.committed)
        self._journal.enqueue(HARD_STATE, [payload])
        self._staged_state = hard_state

    def _received(self, chunks: list[SnapshotChunk], metadata: SnapshotMetadata | None) -> Snapshot | None:
        for chunk in chunks:
            if chunk.position == 0:
                self._chunks.clear()
            self._chunks.append(chunk.data)
        if metadata is None:
            return None
        content = b"".join(self._chunks)
        self._chunks.clear()
        check(metadata, content, "received from the leader")
        return Snapshot(metadata, content)

    def commit(self) -> None:
        """Make everything that is staged durable. Called on the worker thread. Raises StorageError."""
        last = self._journal.next_sequence - 1
        while self._journal.commit() < last:
            pass
        self._journal.require_in_place()

    def write_snapshot(self, snapshot: Snapshot) -> None:
        """Write a snapshot, unless the file has a newer one. Called on the worker thread."""
        if snapshot.metadata.index > self._file_index:
            self._snapshot_file.write(snapshot)
            self._file_index = snapshot.metadata.index

    def written(self, ready: Ready, snapshot: Snapshot | None) -> None:
        """Update the state in memory, now that this Ready is durable.

        Called on the event loop, in the order of Readies."""
        sequences = self._staged_sequences.pop(0)
        if ready.hard_state is not None:
            self._hard_state = ready.hard_state
        if snapshot is not None:
            self._snapshot = snapshot
            self._forget_entries(snapshot.metadata.index, snapshot.metadata.term)
        if ready.entries:
            self._place(ready.entries, sequences)

    def install_own(self, snapshot: Snapshot) -> int:
        """Adopt this node's own durable snapshot, and discard the entries that the previous snapshot covers.

        Called on the event loop.

        Later entries stay, so that a member that is slightly behind still gets entries instead of a snapshot.
        Returns the journal sequence below which nothing is needed."""
        previous = self.snapshot().index
        if snapshot.metadata.index > previous:
            self._snapshot = snapshot
        self._compact(previous)
        # The segments that are trimmed next may hold the newest term and vote, so write them again.
        # Use the newest state, not the durable one, which would override a newer vote that is still queued.
        self._stage_hard_state(self._newest_state)
        return self._sequences[0] if self._sequences else self._journal.next_sequence

    def commit_and_trim(self, below_sequence: int) -> None:
        """Commit what is staged, and trim the journal below `below_sequence`.

        Called on the worker thread. Raises StorageError."""
        self.commit()
        self._journal.trim(below_sequence)

    def close(self) -> None:
        self._journal.close()

    # --- entries in memory ---------------------------------------------------------------------------------------

    def _place(self, entries: list[Entry], sequences: list[int]) -> None:
        place = entries[0].index - self._compacted_index - 1
        if not 0 <= place <= len(self._entries):
            raise CorruptionError(
                f"{self._directory}: entry {entries[0].index} does not follow entry {self.last_index()}: "
                "files are missing, restore them"
            )
        self._entries[place:] = entries
        self._sequences[place:] = sequences

    def _forget_entries(self, index: int, term: int | None) -> None:
        self._entries, self._sequences = [], []
        self._compacted_index, self._compacted_term = index, term

    def _compact(self, index: int) -> None:
        if index <= self._compacted_index:
            return
        term = self.term(index)
        assert term is not None, "only entries in memory can be compacted"
        del self._entries[: index - self._compacted_index]
        del self._sequences[: index - self._compacted_index]
        self._compacted_index, self._compacted_term = index, term
