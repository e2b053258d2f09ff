"""Crash recovery: which data is truncated as a torn commit, and which is reported as damage (see `wal.recovery`)."""

from __future__ import annotations

import pytest
from crc32c import crc32c
from simulation import SimulatedCrash, SimulatedFilesystem

from millstream.wal import CorruptionError, Journal, JournalLimits
from millstream.wal.segment_file import SegmentHeader

TINY = JournalLimits(commit_bytes_max=4096, commit_entries_max=8, segment_bytes=4096, spare_segments_max=1)
FIRST = "journal/00000000000000000001.wal"
SECOND = "journal/00000000000000000004.wal"
LAST = "journal/00000000000000000007.wal"

# Each commit holds one entry of 600 bytes and occupies two sectors. A segment is one header sector and three commits.
FRAME_BYTES = 1024
HEADER_BYTES = 512


@pytest.fixture(params=["unsalted", "salted"])
def disk(request) -> SimulatedFilesystem:
    """A closed journal with entries 1 to 9 in three segments."""
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    if request.param == "salted":
        journal.use_salts(b"the seed")
    for number in range(1, 10):
        journal.enqueue(number, [bytes([number]) * 600])
        journal.commit()
    journal.close()
    return disk


def frame_position(frame_index: int) -> int:
    return HEADER_BYTES + frame_index * FRAME_BYTES


def reopen(disk: SimulatedFilesystem) -> list[int]:
    return [entry.sequence for entry in Journal.open(disk, "journal", TINY).replay()]


def truncate_file(disk: SimulatedFilesystem, path: str, size: int) -> None:
    file = disk.open(path)
    file.truncate(size)
    file.datasync()


def test_last_commit_is_truncated_when_the_file_ends_inside_it(disk: SimulatedFilesystem) -> None:
    # The frame has 629 or 649 bytes of header and body. The padding after them is not significant.
    for size in (*range(frame_position(2) + 600, frame_position(2), -97), frame_position(2)):
        truncate_file(disk, LAST, size)
        assert reopen(disk) == [1, 2, 3, 4, 5, 6, 7, 8]
        assert disk.size(LAST) == frame_position(2)


def test_last_commit_is_kept_when_only_its_padding_is_missing(disk: SimulatedFilesystem) -> None:
    truncate_file(disk, LAST, len(disk.content(LAST).rstrip(b"\0")))
    assert reopen(disk) == [1, 2, 3, 4, 5, 6, 7, 8, 9]


@pytest.mark.parametrize("sector", [0, 1])
def test_last_commit_is_truncated_when_one_of_its_sectors_is_zero(disk: SimulatedFilesystem, sector: int) -> None:
    disk.damage(LAST, frame_position(2) + sector * 512, bytes(512))
    assert reopen(disk) == [1, 2, 3, 4, 5, 6, 7, 8]


def test_zeros_after_the_last_commit_are_truncated(disk: SimulatedFilesystem) -> None:
    disk.damage(LAST, disk.size(LAST), bytes(100_000))
    assert reopen(disk) == [1, 2, 3, 4, 5, 6, 7, 8, 9]
    assert disk.size(LAST) == frame_position(3)


def test_garbage_after_the_last_commit_is_truncated(disk: SimulatedFilesystem) -> None:
    disk.damage(LAST, disk.size(LAST), b"MSWF" * 3000)
    assert reopen(disk) == [1, 2, 3, 4, 5, 6, 7, 8, 9]
    assert disk.size(LAST) == frame_position(3)


def test_last_commit_is_truncated_when_it_has_a_flipped_bit(disk: SimulatedFilesystem) -> None:
    disk.damage(LAST, frame_position(2) + 300, b"\xff")
    assert reopen(disk) == [1, 2, 3, 4, 5, 6, 7, 8]


@pytest.mark.parametrize("frame_index", [0, 1])
@pytest.mark.parametrize("offset", [0, 5, 9, 14, 20, 30, 39, 43, 600])
def test_open_fails_without_changes_when_a_commit_before_the_last_is_damaged(
    disk: SimulatedFilesystem, frame_index: int, offset: int
) -> None:
    """A commit is written only after the previous one was synced, so the damaged commit had been acknowledged."""
    disk.damage(LAST, frame_position(frame_index) + offset, b"\xee")
    before = bytes(disk.content(LAST))
    sequence = 7 + frame_index

    with pytest.raises(
        CorruptionError, match=rf"{LAST} is damaged at byte {frame_position(frame_index)}: entries {sequence} "
    ):
        Journal.open(disk, "journal", TINY)

    assert disk.content(LAST) == before


def test_open_fails_when_a_commit_before_the_last_is_missing(disk: SimulatedFilesystem) -> None:
    disk.damage(LAST, frame_position(1), bytes(FRAME_BYTES))
    with pytest.raises(CorruptionError, match="entries 8 to 8 were acknowledged"):
        Journal.open(disk, "journal", TINY)


def test_replay_fails_when_an_older_segment_is_damaged(disk: SimulatedFilesystem) -> None:
    disk.damage(SECOND, frame_position(2) + 100, b"\xee")
    replay = Journal.open(disk, "journal", TINY).replay()
    assert [next(replay).sequence for _ in range(5)] == [1, 2, 3, 4, 5]
    with pytest.raises(CorruptionError, match=rf"{SECOND} ends at entry 5, but the next segment begins with entry 7"):
        next(replay)


def test_replay_fails_when_an_older_segment_is_too_short(disk: SimulatedFilesystem) -> None:
    truncate_file(disk, FIRST, frame_position(2))
    with pytest.raises(CorruptionError, match="ends at entry 2, but the next segment begins with entry 4"):
        reopen(disk)


def test_replay_fails_when_a_middle_segment_is_missing(disk: SimulatedFilesystem) -> None:
    disk.remove(SECOND)
    with pytest.raises(CorruptionError, match="a segment is missing"):
        reopen(disk)


def test_replay_starts_at_the_oldest_segment_when_earlier_ones_were_trimmed(disk: SimulatedFilesystem) -> None:
    disk.remove(FIRST)
    assert reopen(disk) == [4, 5, 6, 7, 8, 9]


def test_open_fails_when_a_segment_was_renamed(disk: SimulatedFilesystem) -> None:
    disk.rename(FIRST, SECOND)
    with pytest.raises(CorruptionError, match="contains the segment that starts at sequence 1; the file was renamed"):
        Journal.open(disk, "journal", TINY)


@pytest.mark.parametrize("path", [FIRST, LAST])
def test_open_fails_when_a_segment_header_is_damaged_or_missing(disk: SimulatedFilesystem, path: str) -> None:
    """A segment file gets its name only after its header is durable, so a crash cannot cause this."""
    disk.damage(path, 3, b"?")
    with pytest.raises(CorruptionError, match="does not begin with a journal header"):
        Journal.open(disk, "journal", TINY)
    truncate_file(disk, path, 0)
    with pytest.raises(CorruptionError, match="truncated inside its header"):
        Journal.open(disk, "journal", TINY)


def test_open_fails_when_the_format_version_is_newer(disk: SimulatedFilesystem) -> None:
    checked = (4).to_bytes(4, "big") + (7).to_bytes(8, "big")
    disk.damage(LAST, 8, crc32c(checked).to_bytes(4, "big") + checked)
    with pytest.raises(CorruptionError, match="journal format 4, but this version reads only up to 3"):
        Journal.open(disk, "journal", TINY)


def test_open_deletes_leftover_files_and_keeps_unknown_files(disk: SimulatedFilesystem) -> None:
    for name in ("00000000000000000010.wal.tmp", "00000000000000000002.spare", "notes.txt", "7.wal"):
        disk.open(f"journal/{name}", create=True).append([b"half"])

    assert reopen(disk) == list(range(1, 10))

    assert [name for name in disk.list("journal") if not name.startswith("0000")] == ["7.wal", "notes.txt"]
    assert not any(name.endswith((".tmp", ".spare")) for name in disk.list("journal"))


def test_journal_continues_in_the_last_segment_when_it_is_empty(disk: SimulatedFilesystem) -> None:
    """The process crashed between rolling and the first commit in the new segment."""
    disk.open("journal/00000000000000000010.wal", create=True).append([SegmentHeader(10).encode()])
    journal = Journal.open(disk, "journal", TINY)
    assert journal.enqueue(1, [b"next"]) == 10
    journal.commit()
    assert [entry.sequence for entry in journal.replay()] == list(range(1, 11))


def test_recovered_commits_survive_a_power_loss_when_they_were_never_synced(disk: SimulatedFilesystem) -> None:
    """The process was killed between write and sync. The restarted process reads the commit from the page cache, so it
    must make the commit durable.
    """
    for seed in range(100):
        disk.rng.seed(seed)
        before = disk.kill()
        journal = Journal.open(before, "journal", TINY)
        journal.enqueue(1, [b"unsynced"])
        before.crash_at = before.operations + seed % 8 + 1
        with pytest.raises(SimulatedCrash):
            while True:
                journal.commit()
                journal.enqueue(1, [b"more"])
        killed = before.kill()
        kept = reopen(killed)
        assert reopen(killed.power_loss()) == kept


def test_recovery_reads_a_large_segment_in_blocks() -> None:
    limits = JournalLimits(
        commit_bytes_max=1 << 16, commit_entries_max=100, segment_bytes=1 << 24, spare_segments_max=0
    )
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", limits)
    for number in range(300):
        journal.enqueue(1, [number.to_bytes(4, "big"), bytes(20_000)])
        journal.commit()
    journal.close()
    reads: list[int] = []
    disk.before_operation = lambda operation, path: reads.append(1) if operation == "read" else None
    journal = Journal.open(disk, "journal", limits)
    found = [int.from_bytes(entry.payload[:4], "big") for entry in journal.replay()]

    assert found == list(range(300))
    assert len(reads) < 40, "6 MiB are read twice, in blocks of 1 MiB"
