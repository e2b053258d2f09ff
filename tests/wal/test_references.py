"""Entries about data in other files."""

from __future__ import annotations

import errno

import pytest
from simulation import SimulatedFilesystem

from millstream.wal import Journal, JournalLimits, JournalPoisoned, SyncFailed, read_committed
from millstream.wal.segment_file import FIRST_VERSION, REFERENCES_VERSION

TINY = JournalLimits(commit_bytes_max=4096, commit_entries_max=8, segment_bytes=4096, spare_segments_max=1)


def versions(disk: SimulatedFilesystem) -> list[int]:
    """The format versions in the headers of all segments."""
    paths = [f"journal/{name}" for name in disk.list("journal") if name.endswith(".wal")]
    return [int.from_bytes(disk.content(path)[12:16], "big") for path in paths]


def test_data_is_synced_before_the_entry_about_it_is_written() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue(1, [b"before"])
    journal.commit()
    file = disk.open("records", create=True)
    file.append([b"large"])
    began = len(disk.trace)

    journal.enqueue_reference(7, [b"about records"], file.datasync, 5)
    journal.enqueue(1, [b"after"])
    assert journal.commit() == 3

    operations = [operation for operation in disk.trace[began:] if operation[0] in ("write", "datasync")]
    assert operations[0] == ("datasync", "records")
    assert [(entry.kind, bytes(entry.payload)) for entry in journal.replay()] == [
        (1, b"before"),
        (7, b"about records"),
        (1, b"after"),
    ]


def test_entries_with_the_same_sync_share_it() -> None:
    syncs: list[str] = []

    def sync() -> None:
        syncs.append("synced")

    journal = Journal.open(SimulatedFilesystem(), "journal", TINY)
    for _ in range(3):
        journal.enqueue_reference(7, [b""], sync, 100)
    journal.commit()
    assert syncs == ["synced"]


def test_optional_entry_is_acknowledged_before_it_is_written() -> None:
    """The data can be found without it, so nobody has to wait for a second sync."""
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    syncs: list[str] = []
    journal.enqueue_reference(7, [b"first"], lambda: syncs.append("first"), 5)
    assert journal.commit() == 1
    journal.enqueue_reference(7, [b"second"], lambda: syncs.append("second"), 5, is_optional=True)
    began = len(disk.trace)
    assert journal.commit() == 2
    assert (syncs, disk.trace[began:]) == (["first", "second"], [])
    assert journal.commit() == journal.durable_sequence == 2
    assert [bytes(entry.payload) for entry in journal.replay()] == [b"first", b"second"]


def test_optional_entry_waits_when_an_earlier_one_must_be_written() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue_reference(7, [b"required"], lambda: None, 5)
    journal.enqueue_reference(7, [b"optional"], lambda: None, 5, is_optional=True)
    assert journal.commit() == journal.durable_sequence == 2


def test_optional_entries_are_written_after_a_while() -> None:
    """Without them, the next start would not notice that their data is damaged."""
    journal = Journal.open(SimulatedFilesystem(), "journal", TINY)
    for _ in range(100):
        journal.enqueue_reference(7, [b"optional"], lambda: None, 5, is_optional=True)
        journal.commit()
    assert journal.durable_sequence > 50


def test_nothing_more_is_acknowledged_when_the_data_cannot_be_synced() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)

    def sync() -> None:
        raise SyncFailed("the disk is broken")

    journal.enqueue_reference(7, [b""], sync, 100)
    with pytest.raises(SyncFailed):
        journal.commit()
    with pytest.raises(JournalPoisoned, match="the disk is broken"):
        journal.enqueue(1, [b"next"])
    assert list(Journal.open(disk.kill(), "journal", TINY).replay()) == []


def test_the_newer_format_ends_one_segment_after_the_last_such_entry() -> None:
    """A reader without references refuses it. It would skip the entries, and replay older ones over newer data."""
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    assert not journal.has_references
    journal.enqueue(1, [b"before"])
    journal.commit()
    journal.enqueue_reference(7, [b"about records"], lambda: None, 100)
    journal.commit()
    assert versions(disk) == [FIRST_VERSION, REFERENCES_VERSION]
    while len(versions(disk)) < 4:
        journal.enqueue(1, [bytes(500)])
        journal.commit()
    assert versions(disk) == [FIRST_VERSION, REFERENCES_VERSION, REFERENCES_VERSION, FIRST_VERSION]

    again = Journal.open(disk.kill(), "journal", TINY)
    assert again.has_references
    again.trim(again.durable_sequence + 1)
    assert not again.has_references


def test_new_journal_can_begin_with_such_an_entry() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue_reference(7, [b"about records"], lambda: None, 100)
    journal.commit()
    assert versions(disk) == [REFERENCES_VERSION]
    assert [bytes(entry.payload) for entry in Journal.open(disk.power_loss(), "journal").replay()] == [b"about records"]


def test_size_includes_the_data_until_its_entries_are_trimmed() -> None:
    """Checkpoints depend on the size: recovery reads the data, too."""
    journal = Journal.open(SimulatedFilesystem(), "journal", TINY)
    before = journal.size_bytes
    journal.enqueue_reference(7, [b""], lambda: None, 1_000_000)
    journal.commit()
    assert journal.size_bytes >= before + 1_000_000
    for _ in range(10):
        journal.enqueue(1, [bytes(500)])
        journal.commit()
    journal.trim(journal.durable_sequence)
    assert journal.size_bytes < 1_000_000


def test_copy_has_the_format_of_the_original() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue_reference(7, [b"about records"], lambda: None, 100)
    journal.commit()
    (_, header), *_ = read_committed(disk, "journal")
    assert bytes(header[0][12:16]) == REFERENCES_VERSION.to_bytes(4, "big")


def test_failed_roll_to_the_newer_format_acknowledges_nothing() -> None:
    disk = SimulatedFilesystem()
    journal = Journal.open(disk, "journal", TINY)
    journal.enqueue_reference(7, [b"about records"], lambda: None, 100)
    disk.fail("rename", errno.EIO)
    with pytest.raises(Exception, match="write the journal"):
        journal.commit()
    assert list(Journal.open(disk.kill(), "journal", TINY).replay()) == []
