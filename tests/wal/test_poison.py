"""Failed writes and syncs: the failed commit raises, and the journal acknowledges nothing after it."""

from __future__ import annotations

import errno

import pytest
from simulation import SimulatedFilesystem

from millstream.wal import Journal, JournalLimits, JournalPoisoned, OutOfSpace, StorageError

TINY = JournalLimits(commit_bytes_max=4096, commit_entries_max=8, segment_bytes=4096, spare_segments_max=1)
FAILURES = [
    ("write", errno.EIO, "EIO.*disk reports a hardware error"),
    ("datasync", errno.EIO, "EIO"),
    ("datasync", errno.ENOSPC, "ENOSPC"),
    ("datasync", errno.EDQUOT, "quota"),
]
ROLL_FAILURES = [
    ("create", errno.EMFILE, "limit on open files"),
    ("datasync", errno.ENOSPC, "free space"),
    ("sync_directory", errno.ENOSPC, "free space"),
    ("datasync", errno.EIO, "EIO"),
    ("rename", errno.EROFS, "read-only"),
    ("sync_directory", errno.EIO, "EIO"),
]


def journal_with(disk: SimulatedFilesystem, count: int) -> Journal:
    journal = Journal.open(disk, "journal", TINY)
    for _ in range(count):
        journal.enqueue(1, [bytes(600)])
        journal.commit()
    return journal


def recovered_sequences(disk: SimulatedFilesystem) -> list[int]:
    return [entry.sequence for entry in Journal.open(disk, "journal", TINY).replay()]


@pytest.mark.parametrize(("operation", "error", "message"), FAILURES)
def test_error_names_file_cause_and_remedy_when_a_commit_fails(operation: str, error: int, message: str) -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, 1)
    journal.enqueue(1, [b"lost"])
    disk.fail(operation, error)
    with pytest.raises(StorageError, match=f"cannot write the journal journal/0{{19}}1.wal: .*{message}") as raised:
        journal.commit()
    assert not isinstance(raised.value, JournalPoisoned)
    assert isinstance(raised.value.__cause__, OSError)


@pytest.mark.parametrize(("operation", "error", "_message"), FAILURES)
def test_journal_stays_poisoned_when_the_disk_works_again(operation: str, error: int, _message: str) -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, 2)
    journal.enqueue(1, [b"lost"])
    disk.fail(operation, error)
    with pytest.raises(StorageError):
        journal.commit()

    with pytest.raises(JournalPoisoned, match="no entry is acknowledged until the journal is reopened"):
        journal.commit()
    with pytest.raises(JournalPoisoned):
        journal.enqueue(1, [b"later"])
    assert journal.durable_sequence == 2


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize(("count", "operation"), [(1, "write"), (3, "write"), (3, "create"), (3, "rename")])
@pytest.mark.parametrize("is_reference", [False, True])
def test_commit_that_lacked_space_is_repeated_before_later_entries(count, operation, error, is_reference) -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, count)
    if is_reference:
        journal.enqueue_reference(1, [bytes(600)], lambda: None, 1000)
    else:
        journal.enqueue(1, [bytes(600)])
    disk.fail(operation, error, times=2)
    for _ in range(2):
        with pytest.raises(OutOfSpace, match="cannot write the journal"):
            journal.commit()
        journal.enqueue(1, [b"later"])
    assert journal.lacks_space
    assert journal.durable_sequence == count

    assert [journal.commit(), journal.commit()] == [count + 1, count + 3]

    assert not journal.lacks_space
    assert journal.has_references == is_reference
    assert recovered_sequences(disk.power_loss()) == list(range(1, count + 4))


@pytest.mark.parametrize(("count", "operation"), [(1, "datasync"), (3, "datasync"), (3, "sync_directory")])
def test_sync_that_lacked_space_is_final_although_room_can_be_made(count, operation) -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, count)
    journal.make_room = lambda size_bytes: True
    journal.enqueue(1, [bytes(600)])
    disk.fail(operation, errno.ENOSPC)

    with pytest.raises(StorageError, match="ENOSPC"):
        journal.commit()

    with pytest.raises(JournalPoisoned):
        journal.commit()


def test_queued_entries_are_not_written_when_an_earlier_commit_failed() -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, 1)
    for _ in range(20):
        journal.enqueue(1, [b"x"])
    disk.fail("datasync", errno.EIO)
    with pytest.raises(StorageError):
        journal.commit()
    before = disk.operations
    with pytest.raises(JournalPoisoned):
        journal.commit()
    assert disk.operations == before


@pytest.mark.parametrize(("operation", "error", "message"), ROLL_FAILURES)
def test_committed_entries_survive_when_rolling_fails(operation: str, error: int, message: str) -> None:
    for seed in range(20):
        disk = SimulatedFilesystem(seed)
        journal = journal_with(disk, 3)
        journal.enqueue(1, [bytes(600)])
        disk.fail(operation, error)
        with pytest.raises(StorageError, match=message):
            journal.commit()
        with pytest.raises(JournalPoisoned):
            journal.commit()
        assert recovered_sequences(disk.kill() if seed % 2 else disk.power_loss()) == [1, 2, 3]


@pytest.mark.parametrize(("operation", "error", "_message"), FAILURES)
def test_failed_commit_is_recovered_completely_or_not_at_all(operation: str, error: int, _message: str) -> None:
    for seed in range(40):
        disk = SimulatedFilesystem(seed)
        journal = journal_with(disk, 2)
        for _ in range(3):
            journal.enqueue(1, [bytes(600)])
        disk.fail(operation, error)
        with pytest.raises(StorageError):
            journal.commit()
        disk = disk.kill() if seed % 2 else disk.power_loss()

        assert recovered_sequences(disk) in ([1, 2], [1, 2, 3, 4, 5])


def test_recovery_makes_a_commit_durable_when_its_sync_had_failed() -> None:
    """Linux marks the pages as clean after a failed fsync, so a second fsync succeeds without writing them."""
    kept = 0
    for seed in range(60):
        disk = SimulatedFilesystem(seed)
        journal = journal_with(disk, 1)
        journal.enqueue(1, [bytes(900)])
        disk.fail("datasync", errno.EIO)
        with pytest.raises(StorageError):
            journal.commit()
        disk = disk.kill()
        journal = Journal.open(disk, "journal", TINY)
        recovered = journal.durable_sequence
        journal.enqueue(1, [b"after recovery"])
        journal.commit()
        kept += recovered == 2

        assert recovered_sequences(disk.power_loss()) == list(range(1, recovered + 2))
    assert kept > 0


def test_reopened_journal_accepts_commits_when_a_full_disk_has_space_again() -> None:
    disk = SimulatedFilesystem()
    disk.capacity_bytes = 20_000
    journal = Journal.open(disk, "journal", TINY)
    committed = 0
    with pytest.raises(StorageError, match="ENOSPC"):
        while True:
            journal.enqueue(1, [bytes(600)])
            committed = journal.commit()
    journal.close()
    assert committed > 10
    assert recovered_sequences(disk)[-1] == committed

    disk.capacity_bytes = 40_000
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue(1, [b"again"])
    assert journal.commit() == committed + 1


def test_recovery_succeeds_when_the_disk_is_full() -> None:
    disk = SimulatedFilesystem()
    journal_with(disk, 5).close()
    disk.damage("journal/00000000000000000004.wal", disk.size("journal/00000000000000000004.wal"), b"torn")
    disk.capacity_bytes = 0
    assert recovered_sequences(disk) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("operation", ["open", "read", "truncate", "datasync", "write", "sync_directory"])
def test_open_succeeds_on_retry_when_an_operation_failed_once(operation: str) -> None:
    disk = SimulatedFilesystem()
    journal_with(disk, 5).close()
    disk.damage("journal/00000000000000000004.wal", disk.size("journal/00000000000000000004.wal"), b"torn")
    disk.fail(operation, errno.EIO)
    with pytest.raises(StorageError, match=r"journal.*EIO"):
        Journal.open(disk, "journal", TINY)
    assert recovered_sequences(disk) == [1, 2, 3, 4, 5]


def test_replay_raises_storage_error_when_a_read_fails() -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, 5)
    disk.fail("read", errno.EIO)
    with pytest.raises(StorageError, match=r"cannot read journal/.*EIO"):
        list(journal.replay())


@pytest.mark.parametrize("operation", ["rename", "sync_directory"])
def test_commits_continue_when_a_trim_fails(operation: str) -> None:
    disk = SimulatedFilesystem()
    journal = journal_with(disk, 9)
    disk.fail(operation, errno.EIO)
    with pytest.raises(StorageError, match="cannot remove the trimmed segment"):
        journal.trim(7)
    journal.enqueue(1, [bytes(600)])
    assert journal.commit() == 10
    assert journal.trim(7) == 2
    journal.close()
    assert recovered_sequences(disk) == [7, 8, 9, 10]


def test_journal_is_poisoned_when_a_commit_raises_an_unexpected_error() -> None:
    """A buffer of the wrong type is a bug in the caller. The entries of that commit are lost, so later ones must not be
    acknowledged.
    """
    journal = Journal.open(SimulatedFilesystem(), "journal", TINY)
    journal.enqueue(1, [7])  # type: ignore[list-item]
    with pytest.raises(TypeError):
        journal.commit()
    with pytest.raises(JournalPoisoned, match="interrupted"):
        journal.commit()


def test_entry_is_in_the_next_commit_when_enqueued_during_a_sync() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue(1, [b"first"])

    def while_syncing(operation: str, path: str) -> None:
        if operation == "datasync":
            journal.enqueue(1, [b"meanwhile"])

    disk.before_operation = while_syncing
    assert journal.commit() == 1
    disk.before_operation = None
    assert journal.commit() == 2
