"""The zero-filled spare segment: when it is prepared, used and discarded."""

from __future__ import annotations

import errno
from dataclasses import replace

import pytest
from simulation import SimulatedFilesystem

from millstream.wal import Journal, JournalLimits, StorageError
from millstream.wal.directory import PIECE_BYTES, JournalDirectory
from millstream.wal.segment_file import SegmentHeader

LIMITS = JournalLimits(
    commit_bytes_max=4096, commit_entries_max=8, segment_bytes=2 * PIECE_BYTES + 512, spare_segments_max=1
)


@pytest.fixture
def disk() -> SimulatedFilesystem:
    return SimulatedFilesystem()


def written_journal(disk: SimulatedFilesystem, limits: JournalLimits = LIMITS) -> Journal:
    """A journal that has grown enough to want a spare, if its limits allow one."""
    journal = Journal.open(disk, "journal", limits)
    fill(journal, 40)
    return journal


def fill(journal: Journal, count: int) -> None:
    for _ in range(count):
        journal.enqueue(1, [bytes(4000)])
        journal.commit()


def prepare_completely(journal: Journal) -> int:
    steps = 0
    while journal.wants_spare:
        journal.prepare()
        steps += 1
    return steps


def sequences(journal: Journal) -> list[int]:
    return [entry.sequence for entry in journal.replay()]


def test_no_spare_is_wanted_when_the_journal_is_small(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", LIMITS)
    assert not journal.wants_spare
    fill(journal, 1)
    assert not journal.wants_spare


def test_next_commit_uses_the_spare_when_it_is_complete(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)

    assert prepare_completely(journal) == 3

    fill(journal, 2)
    assert disk.list("journal") == ["00000000000000000001.wal", "00000000000000000041.wal"]
    assert disk.size("journal/00000000000000000041.wal") == LIMITS.segment_bytes
    assert sequences(journal) == list(range(1, 43))


def test_commit_overwrites_all_of_a_block_that_it_begins(disk: SimulatedFilesystem) -> None:
    """To change only a part of a block, the system would have to read it."""
    journal, path = written_journal(disk), "journal/00000000000000000041.wal"
    prepare_completely(journal)
    fill(journal, 1)
    disk.damage(path, 8192, b"\xff" * 8192)

    fill(journal, 1)

    assert disk.content(path)[12287:12289] == b"\0\xff"
    assert sequences(journal) == list(range(1, 43))


def test_commits_stay_in_the_active_segment_when_the_spare_is_incomplete(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)
    journal.prepare()
    fill(journal, 1)
    assert journal.wants_spare
    assert [name for name in disk.list("journal") if name.endswith(".wal")] == ["00000000000000000001.wal"]


def test_no_second_spare_is_prepared(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)
    prepare_completely(journal)
    fill(journal, 300)
    assert not journal.wants_spare


def test_another_spare_is_prepared_when_references_need_a_new_segment(disk: SimulatedFilesystem) -> None:
    """Otherwise, each later commit would extend a file, which takes the system longer."""
    journal = written_journal(disk)
    prepare_completely(journal)
    fill(journal, 1)
    journal.enqueue_reference(7, [b"about records"], lambda: None, 5)
    journal.commit()
    fill(journal, 40)

    assert prepare_completely(journal) == 3
    for _ in range(2):
        fill(journal, 1)
        journal.enqueue_reference(7, [b"about records"], lambda: None, 5)
        journal.commit()

    *_, newest = disk.list("journal")
    assert disk.size(f"journal/{newest}") == LIMITS.segment_bytes


def test_recovery_truncates_the_unused_zeros(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)
    prepare_completely(journal)
    fill(journal, 2)

    reopened = Journal.open(disk.kill(), "journal", LIMITS)

    assert reopened.truncated_bytes > PIECE_BYTES
    assert sequences(reopened) == list(range(1, 43))


def test_recovery_truncates_nothing_when_the_journal_was_closed(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)
    prepare_completely(journal)
    fill(journal, 2)

    journal.close()

    assert Journal.open(disk, "journal", LIMITS).truncated_bytes == 0


@pytest.mark.parametrize("finished_steps", [1, 2, 3])
def test_open_deletes_the_spare_of_an_earlier_run(disk: SimulatedFilesystem, finished_steps: int) -> None:
    journal = written_journal(disk)
    for _ in range(finished_steps):
        journal.prepare()
    rebooted = disk.power_loss()
    assert sequences(Journal.open(rebooted, "journal", LIMITS)) == list(range(1, 41))
    assert rebooted.list("journal") == ["00000000000000000001.wal"]


@pytest.mark.parametrize("operation", ["create", "write", "datasync"])
def test_commits_continue_when_preparing_a_spare_fails(disk: SimulatedFilesystem, operation: str) -> None:
    journal = written_journal(disk)
    disk.fail(operation, errno.ENOSPC, path_part="zeros")

    with pytest.raises(StorageError, match="prepare a journal segment"):
        prepare_completely(journal)

    assert not journal.wants_spare
    assert disk.list("journal") == ["00000000000000000001.wal"]
    fill(journal, 200)
    assert sequences(journal) == list(range(1, 241))


def test_no_spare_is_prepared_when_the_disk_is_almost_full(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)
    disk.capacity_bytes = 5 * LIMITS.segment_bytes
    assert prepare_completely(journal) == 1
    assert disk.list("journal") == ["00000000000000000001.wal"]


def test_no_further_spare_is_prepared_when_the_disk_has_become_almost_full(disk: SimulatedFilesystem) -> None:
    journal = written_journal(disk)
    prepare_completely(journal)
    fill(journal, 1)
    journal.enqueue_reference(7, [b"about records"], lambda: None, 5)
    journal.commit()
    fill(journal, 40)
    disk.capacity_bytes = 5 * LIMITS.segment_bytes

    assert prepare_completely(journal) == 1
    assert "zeros.spare" not in disk.list("journal")


def test_no_spare_is_wanted_when_spares_are_disabled(disk: SimulatedFilesystem) -> None:
    without = JournalLimits(
        commit_bytes_max=4096, commit_entries_max=8, segment_bytes=LIMITS.segment_bytes, spare_segments_max=0
    )
    assert not written_journal(disk, without).wants_spare


@pytest.mark.parametrize("running_max", [1, 2])
def test_next_spare_is_prepared_in_advance_only_when_commits_overlap(disk, running_max) -> None:
    journal = Journal.open(disk, "journal", LIMITS)
    journal.use_salts(b"the seed")
    fill(journal, 40)
    prepare_completely(journal)

    for _ in range(40):
        journal.enqueue(1, [bytes(4000)])
        journal.write_commit(commit := journal.begin_commit(running_max))
        journal.end_commit(commit)

    assert bool(prepare_completely(journal)) == (running_max > 1)
    segments = disk.list("journal")
    fill(journal, 1)
    assert disk.list("journal") == segments, "the active segment still has room"


@pytest.mark.parametrize("release", [Journal.close, lambda journal: journal.trim(0)], ids=["close", "next trim"])
@pytest.mark.parametrize(("capacity_bytes", "kept"), [(None, 3), (100_000, 1)])
def test_busy_journal_keeps_more_spares_for_a_while_when_the_disk_has_room(disk, capacity_bytes, kept, release) -> None:
    def spare_count() -> int:
        return sum(name.endswith(".spare") for name in disk.list("journal"))

    disk.capacity_bytes = capacity_bytes
    journal = Journal.open(disk, "journal", replace(LIMITS, segment_bytes=5000, busy_spares_max=3))
    fill(journal, 6)
    journal.trim(6)
    assert spare_count() == kept
    release(journal)
    assert spare_count() == 1


def test_prepared_spare_counts_until_its_name_is_free_for_the_next(disk) -> None:
    directory, seen = JournalDirectory(disk, "journal"), set()
    directory.prepare()
    directory.add_prepared_spare(directory.create_spare(4096))
    disk.before_operation = lambda operation, path: seen.add(directory.has_spare)
    directory.create_segment(SegmentHeader(1))
    assert (seen, directory.has_spare) == ({True}, False)
