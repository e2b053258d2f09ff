"""`RaftLog` and `MemoryStorage`, based on etcd's log, log_unstable and storage tests."""

from __future__ import annotations

import pytest
from support.raft.members import entries, storage_with
from support.raft.memory_storage import MemoryStorage

from millstream.raft import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from millstream.raft.log import RaftLog

ONE = Configuration.of(1)


def log_of(*terms: int, committed: int = 0) -> RaftLog:
    """A log whose entries are all durable."""
    log = RaftLog(storage_with(ONE, *terms))
    log.commit_to(committed)
    return log


def unstable_log(*terms: int) -> RaftLog:
    """A log whose entries are all unstable."""
    log = log_of()
    for entry in entries(*terms):
        log.append(entry)
    return log


def terms_of(log: RaftLog) -> list[int]:
    held = log.entries(log.first_index, log.last_index + 1, 1 << 30)
    assert held is not None
    return [entry.term for entry in held]


def compacted(last: int, to: int) -> RaftLog:
    storage = storage_with(ONE, *range(1, last + 1))
    storage.create_snapshot(to, ONE, b"")
    storage.compact(to)
    return RaftLog(storage)


@pytest.mark.parametrize(
    ("first", "terms", "position"),
    [
        (1, [1, 2, 3], 3),
        (2, [2, 3], 2),
        (3, [3], 1),
        (1, [1, 2, 3, 4, 4], 3),
        (2, [2, 3, 4, 5], 2),
        (3, [3, 4, 4], 1),
        (4, [4, 4], 0),
        (1, [4, 4], 0),
        (2, [1, 4, 4], 0),
        (3, [1, 2, 4, 4], 0),
    ],
)
def test_first_conflict_finds_the_first_conflicting_or_new_entry(first: int, terms: list[int], position: int) -> None:
    assert log_of(1, 2, 3).first_conflict(entries(*terms, first=first)) == position


@pytest.mark.parametrize(
    ("log_terms", "index", "term", "found"),
    [
        ((2, 2, 5, 5, 5), 5, 5, 5),
        ((2, 2, 5, 5, 5), 5, 4, 2),
        ((2, 2, 5, 5, 5), 5, 2, 2),
        ((2, 2, 5, 5, 5), 2, 2, 2),
        ((2, 2, 5, 5, 5), 2, 1, 0),
        ((2, 2, 5, 5, 5), 5, 1, 0),
        ((2, 4, 4, 6), 4, 5, 3),
    ],
)
def test_find_conflict_by_term_skips_whole_terms(log_terms: tuple[int, ...], index: int, term: int, found: int) -> None:
    assert log_of(*log_terms).find_conflict_by_term(index, term)[0] == found


def test_find_conflict_by_term_returns_term_zero_when_the_entry_is_compacted() -> None:
    assert compacted(5, 4).find_conflict_by_term(3, 1) == (3, 0)


@pytest.mark.parametrize(
    ("index", "term", "up_to_date"),
    [
        (2, 4, True),
        (3, 4, True),
        (4, 4, True),
        (2, 2, False),
        (3, 2, False),
        (4, 2, False),
        (2, 3, False),
        (3, 3, True),
        (4, 3, True),
    ],
)
def test_logs_are_compared_by_last_term_and_then_length(index: int, term: int, up_to_date: bool) -> None:
    assert log_of(1, 2, 3).is_up_to_date(index, term) is up_to_date


@pytest.mark.parametrize(
    ("first", "terms", "result", "stable"),
    [
        (3, [2], [1, 2, 2], 2),
        (1, [2], [2], 0),  # conflicts with index 1
        (2, [3, 3], [1, 3, 3], 1),  # conflicts with index 2
    ],
)
def test_replace_from_truncates_conflicting_entries_and_lowers_stable_index(
    first: int, terms: list[int], result: list[int], stable: int
) -> None:
    log = log_of(1, 2)
    log.replace_from(entries(*terms, first=first))
    assert terms_of(log) == result
    assert log.stable_index == stable
    assert [entry.index for entry in log.take_unpersisted()[0]] == list(range(first, len(result) + 1))


def test_replace_from_truncates_unstable_entries() -> None:
    log = unstable_log(1, 1, 1)
    log.replace_from(entries(2, 2, first=2))
    assert terms_of(log) == [1, 2, 2]


def test_replace_from_fails_when_it_would_replace_committed_entries() -> None:
    log = log_of(1, 1, 1, committed=2)
    with pytest.raises(AssertionError, match="replace a committed one"):
        log.replace_from(entries(2, first=2))


def test_replace_from_fails_when_it_would_leave_a_gap() -> None:
    with pytest.raises(AssertionError, match="gap"):
        log_of(1).replace_from(entries(1, first=3))


def test_commit_to_only_increases_the_commit_index_within_the_log() -> None:
    log = log_of(1, 1, 1, committed=2)
    log.commit_to(1)
    assert log.committed == 2
    with pytest.raises(AssertionError, match="beyond the log's end"):
        log.commit_to(4)


def test_term_is_known_from_the_snapshots_index_to_the_last_entry() -> None:
    log = compacted(5, 3)
    log.append(Entry(9, 6, EntryKind.NORMAL, b""))
    assert [log.term(index) for index in range(1, 8)] == [None, None, 3, 4, 5, 9, None]


def test_entries_combines_stable_and_unstable_entries_up_to_the_limit() -> None:
    storage = storage_with(ONE)
    storage.append(entries(1, 1, data=b"x" * 10))
    log = RaftLog(storage)
    for entry in entries(1, 1, first=3, data=b"y" * 10):
        log.append(entry)

    def indexes(first: int, end: int, bytes_max: int) -> list[int] | None:
        found = log.entries(first, end, bytes_max)
        return None if found is None else [entry.index for entry in found]

    assert indexes(1, 5, 1000) == [1, 2, 3, 4]
    assert indexes(2, 4, 1000) == [2, 3]
    assert indexes(1, 5, 30) == [1, 2, 3]
    assert indexes(1, 5, 20) == [1, 2]
    assert indexes(1, 5, 0) == [1]  # at least one entry, otherwise replication would stop
    assert indexes(3, 5, 10) == [3]
    assert indexes(5, 5, 10) == []


def test_entries_returns_none_when_the_first_is_compacted() -> None:
    assert compacted(5, 3).entries(3, 6, 1000) is None


class TestPersisting:
    def test_each_entry_is_passed_to_the_driver_once(self) -> None:
        log = unstable_log(1, 1)
        assert [entry.index for entry in log.take_unpersisted()[0]] == [1, 2]
        assert log.take_unpersisted()[0] == []
        log.append(Entry(1, 3, EntryKind.NORMAL, b""))
        assert [entry.index for entry in log.take_unpersisted()[0]] == [3]

    def test_entry_is_stable_only_after_its_ready_is_persisted(self) -> None:
        log = unstable_log(1, 1)
        log.take_unpersisted()
        log.append(Entry(1, 3, EntryKind.NORMAL, b""))
        assert log.stable_index == 0
        log.persisted(None)
        assert log.stable_index == 2

    def test_overwritten_entry_is_not_stable_when_the_same_entry_is_appended_again(self) -> None:
        """Index 2 is written with term 1, then with term 2, then with term 1 again (by the leader of term 3).

        Only the first write is complete. On disk, the second write will still replace its entry.
        """
        log = unstable_log(1, 1)
        log.take_unpersisted()
        log.replace_from(entries(2, first=2))
        log.take_unpersisted()
        log.replace_from(entries(1, first=2))
        log.take_unpersisted()
        log.persisted(None)
        assert log.stable_index == 1
        log.persisted(None)
        assert log.stable_index == 1
        log.persisted(None)
        assert log.stable_index == 2

    def test_snapshot_replaces_entries_that_are_being_persisted(self) -> None:
        log = unstable_log(1, 1)
        log.take_unpersisted()
        snapshot = SnapshotMetadata(9, 3, ONE)
        log.restore(snapshot)
        log.persisted(None)
        assert (log.stable_index, log.last_index, log.first_index, log.committed) == (0, 9, 10, 9)
        assert log.take_unpersisted() == ([], snapshot)
        log.persisted(snapshot)
        assert log.stable_index == 9

    def test_stored_entries_are_hidden_while_a_snapshot_is_pending(self) -> None:
        log = log_of(1, 1, 1)
        log.restore(SnapshotMetadata(9, 3, ONE))
        assert log.term(2) is None
        assert log.term(9) == 3
        assert log.entries(2, 4, 100) is None

    def test_restore_fails_when_the_snapshot_is_below_the_commit_index(self) -> None:
        with pytest.raises(AssertionError, match="only contains committed entries"):
            log_of(1, 1, committed=2).restore(SnapshotMetadata(2, 1, ONE))


class TestApplying:
    def test_committed_entries_are_returned_once_and_in_limited_batches(self) -> None:
        storage = storage_with(ONE)
        storage.append(entries(1, 1, 1, data=b"x" * 10))
        log = RaftLog(storage)
        log.commit_to(3)
        portions = []
        while log.has_committed():
            portions.append([entry.index for entry in log.take_committed(20)])
        assert portions == [[1, 2], [3]]

    def test_uncommitted_entries_are_not_applied(self) -> None:
        log = log_of(1, 1, committed=1)
        log.take_committed(100)
        assert not log.has_committed()
        assert log.take_committed(100) == []

    def test_no_entry_is_applied_before_the_snapshot_is_installed(self) -> None:
        log = log_of()
        log.restore(SnapshotMetadata(5, 1, ONE))
        log.append(Entry(1, 6, EntryKind.NORMAL, b""))
        log.commit_to(6)
        assert not log.has_committed()
        _, snapshot = log.take_unpersisted()
        log.persisted(snapshot)
        assert log.has_committed()


class TestRestart:
    def test_log_is_unchanged_after_a_restart(self) -> None:
        log = RaftLog(storage_with(ONE, 1, 2, committed=1))
        assert (log.first_index, log.last_index, log.last_term, log.committed, log.applying) == (1, 2, 2, 1, 0)

    def test_log_starts_after_the_snapshot_when_restarted(self) -> None:
        log = compacted(5, 3)
        assert (log.first_index, log.last_index, log.committed, log.applying) == (4, 5, 3, 3)

    def test_start_fails_when_committed_entries_are_missing(self) -> None:
        """The node may have acknowledged the missing entries. It may only rejoin with an empty disk and a new directory
        id.
        """
        storage = storage_with(ONE, 1, 1)
        storage.set_hard_state(HardState(1, 1, 7))
        with pytest.raises(AssertionError, match="lost committed entries"):
            RaftLog(storage)


class TestMemoryStorage:
    def storage(self) -> MemoryStorage:
        storage = storage_with(ONE, 3, 4, 5)
        storage.create_snapshot(1, ONE, b"one")
        storage.compact(1)
        return storage

    def test_term_is_none_when_the_entry_does_not_exist(self) -> None:
        assert [self.storage().term(index) for index in (0, 1, 2, 3, 4)] == [None, 3, 4, 5, None]

    @pytest.mark.parametrize(
        ("appended", "terms"),
        [
            (entries(4, 5, first=2), [4, 5]),
            (entries(6, 6, first=2), [6, 6]),
            (entries(4, 5, 5, first=2), [4, 5, 5]),
            (entries(5, first=2), [5]),
            (entries(5, first=4), [4, 5, 5]),
        ],
    )
    def test_append_replaces_stored_entries_from_the_first_index(self, appended: list[Entry], terms: list[int]) -> None:
        storage = self.storage()
        storage.append(appended)
        assert [entry.term for entry in storage.entries(2, 9, 1000)] == terms

    def test_append_fails_when_it_leaves_a_gap_or_starts_at_a_compacted_entry(self) -> None:
        for first in (1, 5):
            with pytest.raises(AssertionError):
                self.storage().append(entries(9, first=first))

    def test_compact_fails_when_no_snapshot_covers_the_entries(self) -> None:
        with pytest.raises(AssertionError, match="no snapshot covers"):
            self.storage().compact(2)

    def test_compact_does_nothing_when_the_entries_are_already_compacted(self) -> None:
        storage = self.storage()
        storage.compact(0)
        assert storage.first_index() == 2

    def test_snapshot_chunk_reads_only_the_newest_snapshot(self) -> None:
        storage = self.storage()
        old = storage.snapshot()
        assert storage.snapshot_chunk(old, 1, 10) == b"ne"
        storage.create_snapshot(2, ONE, b"two")
        assert storage.snapshot_chunk(old, 0, 10) is None

    def test_install_snapshot_fails_when_the_content_is_damaged(self) -> None:
        metadata = MemoryStorage(ONE)
        metadata.append(entries(1))
        sent = metadata.create_snapshot(1, ONE, b"content")
        for content in (b"conten", b"CONTENT"):
            with pytest.raises(AssertionError):
                MemoryStorage(ONE).install_snapshot(sent, content)

    def test_install_snapshot_removes_all_entries(self) -> None:
        storage, other = self.storage(), storage_with(ONE, *[1] * 9)
        storage.install_snapshot(other.create_snapshot(9, ONE, b"nine"), b"nine")
        assert (storage.first_index(), storage.last_index(), storage.term(9)) == (10, 9, 1)
