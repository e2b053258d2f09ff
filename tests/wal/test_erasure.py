"""`erase_below` removes the bytes of old entries from every file, loses no later entry, and spares a busy journal."""

from __future__ import annotations

import errno
import random
from contextlib import suppress
from dataclasses import replace

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem

from millstream.wal import Journal, JournalLimits, OutOfSpace, StorageError

LIMITS = JournalLimits(
    commit_bytes_max=4096, commit_entries_max=8, segment_bytes=16_384, spare_segments_max=1, busy_spares_max=3
)
OWNER = b"owner"


def opened(disk, limits=LIMITS):
    journal = Journal.open(disk, "journal", limits)
    journal.use_salts(b"a secret seed")
    journal.commit()
    return journal


def payload(sequence, size_bytes=0):
    return (b"<%d>" % sequence).ljust(size_bytes, b".")


def write(journal, count=1, size_bytes=400):
    for _ in range(count):
        journal.enqueue(1, [payload(journal.next_sequence, size_bytes)])
        journal.commit()


def stored(disk, end_sequence):
    """The sequences of the entries that are in any file."""
    content = b"".join(disk.content(f"journal/{name}") for name in disk.list("journal"))
    return [sequence for sequence in range(1, end_sequence) if payload(sequence) in content]


def erase(journal, sequence, kept_owners=frozenset()):
    journal.erase_below(sequence)
    journal.commit()
    journal.trim(journal.next_sequence, kept_owners)


def test_quiet_journal_erases_without_a_further_entry_and_keeps_its_sequence():
    journal = opened(disk := SimulatedFilesystem())
    write(journal, 3)

    erase(journal, 4)

    assert stored(disk, 4) == [] and not journal.must_replace_segment
    assert Journal.open(disk.power_loss(), "journal", LIMITS).next_sequence == 4


@pytest.mark.parametrize("seed", range(12))
def test_no_file_has_an_erased_entry_however_files_were_reused(seed):
    rng, journal = random.Random(seed), opened(disk := SimulatedFilesystem())
    for _ in range(60):
        write(journal, rng.choice((0, 1, 5, 40)), rng.choice((10, 10, 3000)))
        if rng.random() < 0.2:
            journal.end_segment()
        if rng.random() < 0.1:
            journal = opened(disk := disk.kill())
        while journal.wants_spare:
            journal.prepare()
        if rng.random() < 0.7:
            journal.trim(journal.next_sequence)
        else:
            sequence = max(journal.next_sequence - rng.choice((0, 3, 30, 90)), 0)
            erase(journal, sequence)
            assert stored(disk, sequence) == []


def test_busy_journal_keeps_reusing_its_files():
    def operations(is_erasing):
        journal = opened(disk := SimulatedFilesystem())
        for round_ in range(12):
            write(journal, 70, 10 + 100 * (round_ % 7))
            if is_erasing:
                journal.erase_below(max(journal.next_sequence - 5 * 70, 0))
            journal.trim(journal.next_sequence)
        return disk.trace, stored(disk, journal.next_sequence - 5 * 70)

    assert operations(True) == (operations(False)[0], [])


def test_entries_of_an_offline_owner_stay_but_hold_no_others():
    journal = opened(disk := SimulatedFilesystem())
    write(journal)
    journal.enqueue(1, [OWNER + bytes(5000)])
    journal.commit()

    erase(journal, 3, frozenset({OWNER}))

    assert stored(disk, 3) == []
    assert [entry.sequence for entry in journal.replay()] == [2]


def with_spare_and_reused_segment():
    journal = opened(disk := SimulatedFilesystem())
    for _ in range(2):
        write(journal, 80)
        journal.trim(journal.next_sequence)
    assert any(name.endswith(".spare") for name in disk.list("journal"))
    return disk, journal


@pytest.mark.parametrize("operation", ["remove", "write"])
def test_spare_is_erased_later_when_its_removal_or_reuse_has_failed(operation):
    disk, journal = with_spare_and_reused_segment()
    disk.fail(operation, errno.ENOSPC if operation == "write" else errno.EIO, path_part=".spare")
    with pytest.raises(OutOfSpace if operation == "write" else StorageError):
        write(journal, 40) if operation == "write" else erase(journal, journal.next_sequence)
    journal.commit()

    erase(journal, journal.next_sequence)

    assert stored(disk, journal.next_sequence) == []


def with_zero_filled_segment(segment_bytes=LIMITS.segment_bytes):
    """Its active segment has three entries, and zeros after them."""
    journal = opened(disk := SimulatedFilesystem(), replace(LIMITS, segment_bytes=segment_bytes))
    while not journal.wants_spare:
        write(journal, 1, 3000)
    while journal.wants_spare:
        journal.prepare()
    write(journal, 3)
    journal.trim(journal.next_sequence)
    return disk, journal


def test_quiet_journal_wipes_only_its_frames_and_keeps_a_whole_file_for_a_burst():
    disk, journal = with_zero_filled_segment(segment_bytes=1 << 20)
    for _ in range(3):
        disk.trace.clear()

        erase(journal, sequence := journal.next_sequence)

        assert stored(disk, sequence) == []
        assert sum(operation == "write" and path.endswith(".spare") for operation, path in disk.trace) == 1
        write(journal, 50, 3000)
        assert not journal.wants_spare
        assert disk.size(f"journal/{disk.list('journal')[-1]}") == 1 << 20
    replayed = Journal.open(disk.power_loss(), "journal", LIMITS).replay()
    assert [entry.sequence for entry in replayed] == list(range(sequence, journal.next_sequence))


@pytest.mark.parametrize("reason", ["mostly frames", "little space"])
def test_erased_segment_is_deleted_where_wiping_does_not_pay(reason):
    disk, journal = with_zero_filled_segment()
    if reason == "mostly frames":
        write(journal, 16)
    else:
        disk.capacity_bytes = 5 * LIMITS.segment_bytes

    erase(journal, journal.next_sequence)

    assert disk.list("journal") == [f"{journal.next_sequence:020}.wal"]


@pytest.mark.parametrize("failing", [["rename"], ["sync_directory"], ["write"], ["datasync"], ["write", "remove"]])
def test_segment_is_erased_although_wiping_it_fails(failing):
    disk, journal = with_zero_filled_segment()
    journal.erase_below(sequence := journal.next_sequence)
    journal.commit()
    faults = [disk.fail(operation, errno.EIO, path_part="journal", times=-1) for operation in failing]
    try:
        journal.trim(sequence)
    except StorageError:
        for fault in faults:
            fault.times = 0
        journal.trim(sequence)

    assert stored(disk, sequence) == []


@pytest.mark.parametrize("begin", [with_spare_and_reused_segment, with_zero_filled_segment])
@pytest.mark.parametrize("seed", range(4))
def test_power_cut_at_any_step_of_an_erasure_loses_no_untrimmed_entry(seed, begin):
    for step in range(1, 100):
        disk, journal = begin()
        first = journal.next_sequence
        disk.crash_at = disk.operations + step
        with suppress(SimulatedCrash):
            journal.erase_below(first)
            journal.commit()
            write(journal, 2)
            journal.trim(first)
            write(journal, 2)
            break
        acknowledged = list(range(first, journal.durable_sequence + 1))
        disk.rng.seed(seed)
        journal = opened(disk := disk.power_loss())
        found = [entry.sequence for entry in journal.replay() if bytes(entry.payload) == payload(entry.sequence, 400)]
        assert found == list(range(journal.first_sequence, journal.next_sequence))
        assert journal.next_sequence >= first and set(acknowledged) <= set(found)
        erase(journal, first)
        assert stored(disk, first) == []
    assert 12 < step < 99
