"""Entries that outlast the trimming of their segments."""

import errno
from contextlib import suppress
from dataclasses import replace

import pytest
from simulation.machines.filesystem import SimulatedCrash, SimulatedFilesystem

from millstream.wal import (
    CorruptionError,
    Journal,
    JournalLimits,
    StorageError,
    dump,
    is_journal_file,
    read_checked,
    read_committed,
)

LIMITS = JournalLimits(commit_bytes_max=1000, commit_entries_max=10, segment_bytes=1024, spare_segments_max=0)
MIB = 1 << 20
A, AB = frozenset([b"a"]), frozenset([b"a", b"b"])


def filled(disk):
    """Each of three segments has one entry of a, b and c."""
    journal = Journal.open(disk, "journal", LIMITS)
    for number in range(3):
        for owner in (b"a", b"b", b"c"):
            journal.enqueue(1, [owner, b"%d" % number])
        journal.commit()
    return journal


def text(entries):
    return b" ".join(entry.payload for entry in entries).decode()


def reopened(disk):
    return Journal.open(disk, "journal", LIMITS)


def test_entries_stay_until_a_trim_does_not_name_their_owner():
    journal = filled(disk := SimulatedFilesystem())

    assert journal.trim(10, AB) == 2
    assert text(journal.replay()) == text(dump(disk, "journal")) == "a0 b0 a1 b1 a2 b2 c2"
    assert all(map(is_journal_file, disk.list("journal")))
    journal.trim(10, A)
    assert ([entry.sequence for entry in journal.replay()], journal.first_sequence) == ([1, 4, 7, 8, 9], 1)
    journal.trim(10)
    assert (len(disk.list("journal")), journal.first_sequence) == (1, 7)


def test_no_owner_has_a_gap_or_a_duplicate_after_a_power_loss_in_a_trim():
    for step in range(1, 70):
        journal = filled(disk := SimulatedFilesystem(step))
        disk.crash_at = disk.operations + step
        with suppress(SimulatedCrash):
            journal.trim(10, AB)
            journal.trim(10, A)

        journal = reopened(disk.power_loss())

        found = {owner: text(e for e in journal.replay() if e.payload[:1] == owner) for owner in AB}
        assert found[b"a"] == "a0 a1 a2" and "b0 b1 b2".endswith(found[b"b"]), step
        journal.trim(10)
        assert text(journal.replay()) == "a2 b2 c2"


@pytest.mark.parametrize(("operation", "skip"), [("write", 0), ("sync_directory", 0), ("sync_directory", 1)])
def test_failed_trim_can_be_repeated(operation, skip):
    journal = filled(disk := SimulatedFilesystem())
    disk.fail(operation, errno.ENOSPC, skip=skip)
    with pytest.raises(StorageError):
        journal.trim(10, A)
    assert not [name for name in disk.list("journal") if name.endswith(".tmp")]

    journal.trim(10, A)

    assert text(journal.replay()) == "a0 a1 a2 b2 c2"


def add_segment(journal, owners):
    for owner in owners:
        journal.enqueue(1, [bytes([owner]), bytes(MIB // 2)])
    while journal.commit() < journal.next_sequence - 1:
        continue
    journal.end_segment()


def test_kept_entries_count_as_held_when_the_copy_of_a_later_segment_fails():
    journal = filled(disk := SimulatedFilesystem())
    disk.fail("create", errno.ENOSPC, path_part=".kept", skip=1)

    with pytest.raises(StorageError):
        journal.trim(10, A)

    assert journal.held_bytes >= disk.size(f"journal/{1:020}.kept") > 0


def with_large_segment(owners, free_bytes):
    journal = Journal.open(disk := SimulatedFilesystem(), "journal", replace(LIMITS, segment_bytes=4 * MIB))
    add_segment(journal, owners)
    add_segment(journal, b"cccc")
    disk.capacity_bytes = disk.names.used_bytes() + free_bytes
    return journal, disk


@pytest.mark.parametrize(("free_mib", "removed", "lacks_room"), [(2, 0, True), (4, 1, False), (100, 0, False)])
def test_segment_stays_when_its_copy_has_no_room_or_frees_little_and_can_wait(free_mib, removed, lacks_room):
    journal, disk = with_large_segment(b"aaa", free_mib * MIB)

    assert (journal.trim(100, A), journal.lacks_room_to_trim) == (removed, lacks_room)

    assert disk.free_bytes("journal") >= free_mib * MIB and journal.held_bytes > MIB
    disk.capacity_bytes = None
    add_segment(journal, b"b")
    assert journal.trim(100, A) == 2 - removed
    assert bytes(entry.payload[0] for entry in journal.replay()) == b"aaab"


def test_kept_file_is_rewritten_only_to_drop_entries_and_only_with_room():
    journal, disk = with_large_segment(b"aaab", 10 * MIB)
    journal.trim(100, AB)
    add_segment(journal, b"b")
    disk.capacity_bytes = disk.names.used_bytes() + MIB
    journal = reopened(disk)

    assert (journal.trim(100, A), journal.lacks_room_to_trim) == (0, True)
    assert (journal.trim(100, AB), journal.lacks_room_to_trim) == (1, False)


def test_kept_file_has_the_released_format():
    filled(disk := SimulatedFilesystem()).trim(10, A)

    assert read_checked(disk, f"journal/{1:020}.kept") == (1).to_bytes(8) + b"\x01" + (2).to_bytes(4) + b"a0"


def test_backup_has_the_kept_entries_and_notices_damage():
    filled(disk := SimulatedFilesystem()).trim(10, A)
    (copy := SimulatedFilesystem()).make_directory("journal")
    for name, parts in read_committed(disk, "journal"):
        copy.open(f"journal/{name}", create=True).append(parts)
    assert text(reopened(copy).replay()) == "a0 a1 a2 b2 c2"

    disk.damage(f"journal/{1:020}.kept", 10, b"x")

    for read in (read_committed(disk, "journal"), reopened(disk).replay()):
        with pytest.raises(CorruptionError, match="kept is damaged"):
            list(read)
