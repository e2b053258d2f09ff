"""The journal without failures: enqueue, commit, replay, rolling, trimming and spare segments."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from itertools import pairwise

import pytest
from simulation import SimulatedFilesystem

from millstream.wal import PROFILES, Journal, JournalLimits, JournalPoisoned, OsFilesystem
from millstream.wal.filesystem import Filesystem
from millstream.wal.recovery import SealedSegment

TINY = JournalLimits(commit_bytes_max=4096, commit_entries_max=8, segment_bytes=4096, spare_segments_max=1)


@pytest.fixture
def disk() -> SimulatedFilesystem:
    return SimulatedFilesystem()


def entries(journal: Journal) -> list[tuple[int, int, bytes]]:
    return [(entry.sequence, entry.kind, bytes(entry.payload)) for entry in journal.replay()]


def fill(journal: Journal, count: int, *, payload_bytes: int = 500) -> None:
    for _ in range(count):
        journal.enqueue(1, [bytes(payload_bytes)])
        journal.commit()


def test_new_journal_is_empty(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    assert journal.durable_sequence == 0
    assert journal.next_sequence == 1
    assert journal.commit() == 0
    assert entries(journal) == []


def test_enqueue_returns_consecutive_sequences(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    assert [journal.enqueue(5, [b"a"]), journal.enqueue(6, [b"b", b"c"]), journal.enqueue(7, [])] == [1, 2, 3]


def test_entry_is_not_durable_before_commit(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    journal.enqueue(5, [b"a"])
    assert journal.durable_sequence == 0
    assert entries(journal) == []


def test_commit_writes_and_syncs_once_for_all_queued_entries(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    for _ in range(64):
        journal.enqueue(5, [b"header", b"batch"])
    before = len(disk.trace)

    assert journal.commit() == 64

    assert [operation for operation, _ in disk.trace[before:]] == ["write", "datasync"]


def test_replay_returns_committed_entries_after_reopening(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    journal.enqueue(5, [b"a", memoryview(b"b"), bytearray(b"c")])
    journal.enqueue(0, [])
    journal.commit()
    journal.close()

    reopened = Journal.open(disk, "journal")

    assert entries(reopened) == [(1, 5, b"abc"), (2, 0, b"")]
    assert reopened.durable_sequence == 2
    assert reopened.enqueue(1, [b"next"]) == 3


def test_commit_leaves_entries_queued_when_it_reaches_its_limits(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    for _ in range(20):
        journal.enqueue(1, [b"x"])
    assert [journal.commit(), journal.commit(), journal.commit(), journal.commit()] == [8, 16, 20, 20]


def test_new_segment_is_named_after_its_first_entry_when_the_last_is_full(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 9)
    assert disk.list("journal") == [
        "00000000000000000001.wal",
        "00000000000000000004.wal",
        "00000000000000000007.wal",
    ]
    assert [sequence for sequence, _, _ in entries(journal)] == list(range(1, 10))


def test_entry_gets_its_own_segment_when_larger_than_segment_bytes(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 1)
    payload = bytes(range(256)) * 100
    journal.enqueue(9, [payload])
    journal.commit()
    fill(journal, 1)
    assert len(disk.list("journal")) == 3
    assert entries(journal)[1] == (2, 9, payload)


def test_trim_keeps_segments_that_hold_later_entries(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 9)

    assert journal.trim(6) == 1

    assert [sequence for sequence, _, _ in entries(journal)] == [4, 5, 6, 7, 8, 9]


def test_trim_keeps_the_active_segment_when_all_entries_are_trimmed(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 8)
    assert journal.trim(1_000_000) == 2
    fill(journal, 1)
    journal.close()
    assert [sequence for sequence, _, _ in entries(Journal.open(disk, "journal", TINY))] == [7, 8, 9]


def test_all_entries_can_be_trimmed_when_their_segment_was_ended(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    journal.enqueue(2, [b"a truncation"])
    journal.end_segment()
    journal.commit()
    assert journal.trim(2) == 0, "the segment is still in use"
    fill(journal, 2)
    assert journal.first_sequence == 1

    assert journal.trim(2) == 1

    assert journal.first_sequence == 2
    assert [sequence for sequence, _, _ in entries(journal)] == [2, 3]


def test_trimmed_segment_is_reused_when_the_journal_rolls(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 9)
    journal.trim(7)
    before = len(disk.trace)

    fill(journal, 3)

    assert "create" not in [operation for operation, _ in disk.trace[before:]]
    assert [sequence for sequence, _, _ in entries(journal)] == [7, 8, 9, 10, 11, 12]


def test_old_frames_are_not_replayed_when_a_segment_was_reused(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 9)
    journal.trim(7)
    fill(journal, 1)
    path = "journal/00000000000000000010.wal"
    assert disk.size(path) > 2000, "the reused file keeps its blocks"

    reopened = Journal.open(disk.kill(), "journal", TINY)

    assert [sequence for sequence, _, _ in entries(reopened)] == [7, 8, 9, 10]
    assert reopened.truncated_bytes > 0


def test_spare_segments_are_deleted_when_the_journal_opens(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 9)
    journal.trim(7)
    assert any(name.endswith(".spare") for name in disk.list("journal"))
    journal.close()

    Journal.open(disk, "journal", TINY)

    assert disk.list("journal") == ["00000000000000000007.wal"]


def test_trim_deletes_a_segment_when_it_is_much_larger_than_segment_bytes(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue(1, [bytes(50_000)])
    journal.commit()
    fill(journal, 1)
    journal.trim(2)
    assert disk.list("journal") == ["00000000000000000002.wal"]


def test_enqueue_and_commit_fail_when_the_journal_is_closed(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal")
    journal.close()
    with pytest.raises(JournalPoisoned, match="closed"):
        journal.enqueue(1, [b"late"])
    with pytest.raises(JournalPoisoned, match="closed"):
        journal.commit()


def test_size_bytes_counts_segment_headers_and_frames(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    assert journal.size_bytes == 512
    fill(journal, 9)
    assert journal.size_bytes == 3 * 512 + 9 * 1024
    journal.trim(7)
    assert journal.size_bytes == 512 + 3 * 1024


def test_replay_has_every_entry_when_a_commit_begins_a_segment_at_the_same_time(disk: SimulatedFilesystem) -> None:
    journal = Journal.open(disk, "journal", TINY)
    fill(journal, 6)

    class ReadSlowly(list[SealedSegment]):
        """The committer's thread continues after this list was read."""

        def __iter__(self) -> Iterator[SealedSegment]:
            found = self[:]
            journal._sealed = found[:]
            fill(journal, 1)
            return iter(found)

    journal._sealed = ReadSlowly(journal._sealed)
    assert [sequence for sequence, _, _ in entries(journal)] == list(range(1, 7))


def test_every_limit_grows_with_the_profile() -> None:
    profiles = [JournalLimits.named(name) for name in ("low", "medium", "high", "ultra")]
    for smaller, larger in pairwise(profiles):
        assert smaller.commit_bytes_max < larger.commit_bytes_max < larger.segment_bytes
        assert smaller.commit_entries_max < larger.commit_entries_max
        assert smaller.segment_bytes < larger.segment_bytes
    assert set(PROFILES) == {"low", "medium", "high", "ultra"}


@pytest.mark.parametrize(("disk_mib", "segment_mib"), [(24, 16), (224, 16), (512, 32), (1024, 64), (1 << 20, 64)])
def test_segments_are_smaller_only_on_a_small_disk(disk_mib: int, segment_mib: int) -> None:
    assert JournalLimits.named("medium").for_disk(disk_mib << 20).segment_bytes == segment_mib << 20


def test_error_lists_the_known_profiles_when_the_name_is_unknown() -> None:
    with pytest.raises(ValueError, match="low, medium, high, ultra"):
        JournalLimits.named("turbo")


def test_no_entry_is_lost_when_three_threads_enqueue_commit_and_trim(tmp_path: object) -> None:
    """The same three threads as in a broker, on a real disk. Every entry is read back exactly once, in order."""
    filesystem: Filesystem = OsFilesystem()
    limits = JournalLimits(commit_bytes_max=20_000, commit_entries_max=64, segment_bytes=40_000, spare_segments_max=1)
    journal = Journal.open(filesystem, f"{tmp_path}/journal", limits)
    total = 5000
    failures: list[BaseException] = []

    def commit_all() -> None:
        try:
            while journal.commit() < total:
                pass
        except BaseException as error:
            failures.append(error)
            raise

    def trim_until_committed() -> None:
        try:
            while journal.durable_sequence < total:
                journal.trim(journal.durable_sequence - 500)
        except BaseException as error:
            failures.append(error)
            raise

    threads = [threading.Thread(target=commit_all), threading.Thread(target=trim_until_committed)]
    for thread in threads:
        thread.start()
    for number in range(1, total + 1):
        assert journal.enqueue(number % 256, [b"%d:" % number, bytes(200)]) == number
    for thread in threads:
        thread.join()
    journal.close()

    assert not failures
    found = entries(Journal.open(filesystem, f"{tmp_path}/journal", limits))
    assert found[0][0] <= total - 500
    assert found == [(n, n % 256, b"%d:" % n + bytes(200)) for n in range(found[0][0], total + 1)]
