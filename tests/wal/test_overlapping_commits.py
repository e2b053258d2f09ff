"""Commits that begin before earlier ones have ended."""

from __future__ import annotations

import errno
from contextlib import closing
from dataclasses import replace

import pytest
from simulation import SimulatedFilesystem
from support.log.cold_files import evict

from millstream.broker.platform.page_cache import is_cached
from millstream.wal import RUNNING_COMMITS_MAX, Journal, JournalPoisoned, OsFilesystem, StorageError
from millstream.wal.filesystem import BLOCK_BYTES

FIRST = "journal/00000000000000000001.wal"


def begin(journal, payload=b"entry"):
    journal.enqueue(1, [payload])
    return journal.begin_commit(RUNNING_COMMITS_MAX)


def finish(journal, commit):
    journal.write_commit(commit)
    return journal.end_commit(commit)


def salted(disk, directory="journal"):
    journal = Journal.open(disk, directory)
    journal.use_salts(b"the seed")
    journal.commit()
    return journal


def ready(disk, directory="journal"):
    """Its first commit has opened the descriptors."""
    journal = salted(disk, directory)
    finish(journal, begin(journal))
    return journal


def test_commits_share_no_block_or_descriptor_and_become_durable_in_order(tmp_path):
    payloads = [bytes([number]) * 900 * number for number in range(RUNNING_COMMITS_MAX)]
    with closing(ready(OsFilesystem(), str(tmp_path))) as journal:
        first, *later = commits = [begin(journal, payload) for payload in payloads]
        assert begin(journal) is None
        assert len({commit.frame.file.descriptor() for commit in commits}) == len(commits)
        assert not any(commit.frame.position % BLOCK_BYTES for commit in later)

        assert {finish(journal, commit) for commit in reversed(later)} == {1}
        journal.write_commit(first)
        assert len(list(journal.replay())) == 1
        assert journal.end_commit(first) == 1 + len(commits)
        journal.commit()

    assert {commit.frame.file.descriptor() for commit in commits} == {-1}
    with closing(Journal.open(OsFilesystem(), str(tmp_path))) as journal:
        assert [entry.payload for entry in journal.replay()] == [b"entry", *payloads, b"entry"]


def test_commit_waits_when_the_running_frame_ends_inside_a_block():
    journal = ready(SimulatedFilesystem())
    journal.enqueue(1, [b"not padded"])
    assert journal.begin_commit() is not None
    assert begin(journal) is None


@pytest.mark.parametrize("failing", [0, 1])
def test_no_running_commit_is_acknowledged_when_one_fails(failing):
    journal = ready(disk := SimulatedFilesystem())
    commits = [begin(journal), begin(journal)]
    journal.write_commit(commits[1 - failing])
    disk.fail("datasync", errno.EIO)
    with pytest.raises(StorageError):
        journal.write_commit(commits[failing])

    assert journal.end_commit(commits[1 - failing]) == 1
    with pytest.raises(JournalPoisoned):
        journal.begin_commit()


@pytest.mark.parametrize("obstacle", ["no descriptors", "replaced file"])
def test_commits_run_one_at_a_time_when_the_segment_cannot_be_opened_again(obstacle):
    journal = salted(disk := SimulatedFilesystem())
    if obstacle == "no descriptors":
        disk.fail("open", errno.EMFILE, times=-1)
    else:
        disk.remove(FIRST)
        disk.open(FIRST, create=True)
    finish(journal, begin(journal))

    running = begin(journal)

    assert begin(journal) is None
    assert (finish(journal, running), journal.commit()) == (2, 3)


def test_segment_leaves_the_page_cache_only_when_commits_are_to_overlap(tmp_path):
    """Frames in one large folio would be synced one at a time."""
    with closing(salted(OsFilesystem(), str(tmp_path))) as journal, next(tmp_path.iterdir()).open() as file:
        evict(str(tmp_path))
        for payload in (bytes(1 << 20), b"alone"):
            journal.enqueue(1, [payload])
            journal.commit()
        assert is_cached(file.fileno(), 1 << 19, 1)
        finish(journal, begin(journal))
        assert not is_cached(file.fileno(), 1 << 19, 1)


@pytest.mark.parametrize(("free_bytes", "bytes_max"), [(200_000, 1 << 30), (1 << 40, 20_000)])
def test_commits_are_not_padded_until_a_trim_when_the_journal_takes_too_much_space(monkeypatch, free_bytes, bytes_max):
    monkeypatch.setattr("millstream.wal.journal._OVERLAP_BYTES_MAX", bytes_max)
    journal = ready(SimulatedFilesystem())
    journal.limits = replace(journal.limits, segment_bytes=30_000)
    for payload in (bytes(60_000), b"in the next segment"):
        finish(journal, begin(journal, payload))
    running = begin(journal)

    journal.note_free_space(free_bytes)

    assert begin(journal) is None
    finish(journal, running)
    finish(journal, alone := begin(journal))
    assert alone.frame.end_position - alone.frame.position < BLOCK_BYTES
    journal.trim(journal.next_sequence)
    journal.note_free_space(free_bytes)
    assert None not in (begin(journal), begin(journal))
