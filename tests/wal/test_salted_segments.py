"""Salted segments: no payload passes for a frame, and recovery expects an intact frame behind a torn one."""

from __future__ import annotations

import random

import pytest
from crc32c import crc32c
from simulation import SimulatedFilesystem
from simulation.scenarios.journal import TINY_LIMITS, forged_frames, frame_of, run_journal_seed

from millstream.wal import CorruptionError, DumpedEntry, Journal, committed_kinds, dump, segment_file
from millstream.wal.segment_file import SegmentHeader, read_segment_header

FIRST = "journal/00000000000000000001.wal"
SALT = b"the salt"
TORN = bytes(512)


def commit(journal, payload, count=1):
    for _ in range(count):
        journal.enqueue(1, [payload])
        journal.commit()


def salts_of(disk):
    names = [name for name in disk.list("journal") if name.endswith(".wal")]
    return [read_segment_header(disk.open(f"journal/{name}"), name, int(name[:20])).salt for name in names]


def disk_with(*frames, seed=0):
    disk = SimulatedFilesystem(seed)
    Journal.open(disk, "journal").close()
    disk.damage(FIRST, 0, SegmentHeader(1, salt=SALT).encode() + b"".join(frames))
    return disk


def recovered(disk):
    committed_kinds(disk, "journal")  # the check before a start
    return [entry.sequence for entry in Journal.open(disk, "journal").replay()]


def test_each_segment_has_its_own_salt_from_the_switch_on_and_after_a_restart():
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY_LIMITS)
    commit(journal, bytes(4000), 2)
    journal.use_salts(b"the seed")
    commit(journal, b"small")

    commit(Journal.open(disk := disk.power_loss(), "journal", TINY_LIMITS), bytes(4000), 3)

    salts = salts_of(disk)
    assert salts[:2] == [b"", b""]
    assert len(set(salts[2:]) - {b""}) == 3
    assert recovered(disk) == [1, 2, 3, 4, 5, 6]


def test_salted_segment_says_whether_it_has_references():
    disk = disk_with()
    journal = Journal.open(disk, "journal")
    assert not journal.has_references
    journal.enqueue_reference(7, [b""], lambda: None, 100)
    journal.commit()
    assert Journal.open(disk, "journal").has_references
    assert all(salts_of(disk))


@pytest.mark.parametrize("forged_salt", [b"", SALT], ids=["unsalted", "salt of the file's previous use"])
def test_journal_opens_when_a_reused_file_has_payloads_that_look_like_commits(forged_salt):
    disk = disk_with()
    journal = Journal.open(disk, "journal", TINY_LIMITS)
    commit(journal, forged_frames(forged_salt), 6)
    journal.trim(4)
    commit(journal, bytes(2000))
    assert forged_frames(forged_salt)[-512:] in disk.content("journal/00000000000000000007.wal")

    assert recovered(disk.kill()) == [4, 5, 6, 7]


@pytest.mark.parametrize("salt", [b"", b"any salt"])
def test_frame_with_the_next_sequence_is_ignored_when_it_has_another_salt(salt):
    assert recovered(disk_with(frame_of(1, SALT, 0), frame_of(2, salt, 1))) == [1]


def test_open_fails_and_dump_lists_the_entries_when_the_salt_in_the_header_is_damaged():
    disk = disk_with(frame_of(1, SALT, 0))
    disk.damage(FIRST, 33, b"?")
    with pytest.raises(CorruptionError, match="damaged header"):
        Journal.open(disk, "journal")
    assert [each.sequence for each in dump(disk, "journal") if isinstance(each, DumpedEntry)] == [1]


def test_simulation_detects_a_recovery_that_accepts_frames_without_the_salt(monkeypatch):
    later_frames = segment_file.later_frames
    monkeypatch.setattr(segment_file, "later_frames", lambda file, salt, *place: later_frames(file, b"", *place))
    with pytest.raises(CorruptionError, match="were acknowledged and cannot be read"):
        for seed in range(50):
            run_journal_seed(seed, salts=True)


# --- files of a writer whose syncs overlap ---


def test_frames_behind_a_torn_one_are_removed_for_good_when_it_was_not_synced():
    disk = disk_with(frame_of(1, SALT, 0), TORN, frame_of(3, SALT, 1), frame_of(4, SALT, 1))
    assert recovered(disk) == [1]
    commit(Journal.open(disk, "journal"), b"new")
    assert recovered(disk.power_loss()) == [1, 2]


@pytest.mark.parametrize("read", [Journal.open, committed_kinds])
def test_open_fails_when_any_later_frame_says_that_the_broken_one_was_synced(read):
    disk = disk_with(frame_of(1, SALT, 0), TORN, frame_of(3, SALT, 1), frame_of(4, SALT, 2))
    with pytest.raises(CorruptionError, match="damaged at byte 1024"):
        read(disk, "journal")


def test_frames_are_read_when_they_are_padded_to_whole_blocks():
    frame = bytearray(frame_of(1, SALT, 0).rstrip(b"\0"))
    frame[40:44] = (4096 - 512 - len(frame)).to_bytes(4)
    frame[4:8] = crc32c(frame[8:]).to_bytes(4)
    assert recovered(disk_with(frame.ljust(4096 - 512, b"\0"), frame_of(2, SALT, 0))) == [1, 2]


def test_synced_frames_survive_and_recovery_is_final_when_syncs_overlap():
    for seed in range(150):
        rng, disk = random.Random(seed), disk_with(seed=seed)
        file, ends, durable = disk.open(FIRST), [512], 0
        for sequence in range(1, rng.randrange(2, 12)):
            file.append([frame_of(sequence, SALT, durable, rng.randbytes(rng.randrange(1500)))])
            ends.append(file.size())
            if rng.random() < 0.4:
                durable = rng.randint(durable, sequence)
                disk.names.content(FIRST).sync_range(0, ends[durable])
        if rng.random() < 0.5:
            disk.fail_write_back(FIRST)
        disk = rng.choice((disk.kill, disk.power_loss))()

        found = recovered(disk)

        assert found == list(range(1, max(durable, len(found)) + 1)), seed
        assert recovered(disk.power_loss()) == found, seed
