"""Raft's persistent state on a disk that crashes: everything that was written is read again, in order."""

from __future__ import annotations

import random

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem

from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log import log_storage
from millstream.broker.metadata_log.log_storage import LogStorage
from millstream.broker.metadata_log.quorum import LIMITS
from millstream.broker.metadata_log.snapshot_file import snapshot_of
from millstream.raft import Configuration, Entry, EntryKind, HardState, Ready, SnapshotChunk
from millstream.wal import CorruptionError, Filesystem, JournalLimits

DIRECTORY = "metadata"
SMALL = JournalLimits(commit_bytes_max=1 << 20, commit_entries_max=4096, segment_bytes=2048, spare_segments_max=1)
MEMBERS = Configuration.of(1, 2, 3)


def open_log(disk: Filesystem, limits: JournalLimits = LIMITS) -> LogStorage:
    return LogStorage(disk, DIRECTORY, bootstrap=MEMBERS, limits=limits)


def entry(index: int, term: int) -> Entry:
    return Entry(term, index, EntryKind.NORMAL, f"{index} of {term}".encode())


def write(log: LogStorage, ready: Ready) -> None:
    """Write one Ready as the driver does."""
    snapshot = log.stage(ready)
    if snapshot is not None:
        log.write_snapshot(snapshot)
    log.commit()
    log.written(ready, snapshot)


def append(log: LogStorage, first: int, last: int, term: int) -> None:
    state = HardState(term, 1, 0)
    write(log, Ready(1, hard_state=state, entries=[entry(i, term) for i in range(first, last + 1)], must_sync=True))


def own_snapshot(log: LogStorage, index: int) -> None:
    term = log.term(index)
    assert term is not None
    snapshot = snapshot_of(MetadataImage(metadata_offset=index), index=index, term=term, configuration=MEMBERS)
    log.write_snapshot(snapshot)
    log.commit_and_trim(log.install_own(snapshot))


def receive(log: LogStorage, index: int, term: int) -> None:
    """Receive a snapshot from the leader, in two chunks."""
    sent = snapshot_of(MetadataImage(metadata_offset=index), index=index, term=term, configuration=MEMBERS)
    half = len(sent.content) // 2
    chunks = [
        SnapshotChunk(term, 2, 1, sent.metadata, position, part)
        for position, part in ((0, sent.content[:half]), (half, sent.content[half:]))
    ]
    ready = Ready(1, hard_state=HardState(term, -1, 0), snapshot_chunks=chunks, snapshot=sent.metadata, must_sync=True)
    write(log, ready)


def held(log: LogStorage) -> list[tuple[int, int]]:
    """(index, term) of all entries in the log."""
    return [(e.index, e.term) for e in log.entries(log.first_index(), log.last_index() + 1, 1 << 20)]


def reopened(log: LogStorage, disk: Filesystem, limits: JournalLimits = LIMITS) -> LogStorage:
    log.close()
    return open_log(disk, limits)


def test_new_log_has_only_the_bootstrap_configuration() -> None:
    log = open_log(SimulatedFilesystem())
    assert (log.first_index(), log.last_index(), log.term(0), log.term(1)) == (1, 0, 0, None)
    assert log.snapshot().configuration == MEMBERS
    assert log.hard_state() == HardState()


def test_new_entries_replace_all_entries_from_their_index_on() -> None:
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 6, 1)
    append(log, 4, 5, 2)
    append(log, 6, 6, 3)
    for now in (log, reopened(log, disk)):
        assert held(now) == [(1, 1), (2, 1), (3, 1), (4, 2), (5, 2), (6, 3)]
        assert now.hard_state() == HardState(3, 1, 0)


def test_snapshot_keeps_the_entries_after_the_former_snapshot() -> None:
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 10, 1)
    own_snapshot(log, 6)
    assert log.first_index() == 1
    append(log, 11, 20, 2)
    own_snapshot(log, 15)
    for now in (log, reopened(log, disk)):
        assert (now.snapshot().index, now.snapshot().term) == (15, 2)
        assert held(now)[-14:] == [(i, 1 if i < 11 else 2) for i in range(7, 21)]
        assert now.hard_state().term == 2
    assert log.term(6) == 1, "the last discarded entry keeps its term, for the consistency check"


def test_vote_and_entries_are_kept_when_segments_are_trimmed() -> None:
    disk = SimulatedFilesystem()
    log = open_log(disk, SMALL)
    last = 0
    for _ in range(12):
        append(log, last + 1, last + 20, 1)
        last += 20
        own_snapshot(log, last - 5)
    files = len([name for name in disk.list(DIRECTORY) if name.endswith(".wal")])
    assert files < 6, "most of the log was trimmed"
    log = reopened(log, disk, SMALL)
    assert log.hard_state() == HardState(1, 1, 0)
    assert (log.snapshot().index, log.last_index()) == (last - 5, last)
    append(log, last + 1, last + 1, 2)
    assert held(reopened(log, disk, SMALL))[-1] == (last + 1, 2)


def test_received_snapshot_replaces_the_whole_log() -> None:
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 8, 1)
    receive(log, 20, 3)
    append(log, 21, 23, 3)
    for now in (log, reopened(log, disk)):
        assert (now.first_index(), now.term(20), now.term(8)) == (21, 3, None)
        assert held(now) == [(21, 3), (22, 3), (23, 3)]


def test_received_snapshot_replaces_a_longer_log_that_conflicts() -> None:
    """Entries after the snapshot were never compared with the leader's log, even if the next index matches."""
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 30, 1)
    receive(log, 20, 3)
    assert held(reopened(log, disk)) == []


def test_own_snapshot_is_not_written_when_a_newer_one_was_received() -> None:
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 8, 1)
    own = snapshot_of(MetadataImage(metadata_offset=5), index=5, term=1, configuration=MEMBERS)
    receive(log, 20, 3)
    log.write_snapshot(own)
    assert reopened(log, disk).snapshot().index == 20


def test_received_snapshot_is_refused_when_its_checksum_is_wrong() -> None:
    log = open_log(SimulatedFilesystem())
    sent = snapshot_of(MetadataImage(metadata_offset=9), index=9, term=1, configuration=MEMBERS)
    chunk = SnapshotChunk(1, 2, 1, sent.metadata, 0, bytes(len(sent.content)))
    with pytest.raises(CorruptionError, match="is damaged"):
        log.stage(Ready(1, snapshot_chunks=[chunk], snapshot=sent.metadata, must_sync=True))


def test_start_is_refused_when_there_is_a_snapshot_but_no_log() -> None:
    """The log had the node's vote. Without it the node could vote twice in one term."""
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 8, 1)
    own_snapshot(log, 6)
    log.close()
    for name in disk.list(DIRECTORY):
        if name.endswith(".wal"):
            disk.remove(f"{DIRECTORY}/{name}")
    with pytest.raises(CorruptionError, match="restore them"):
        open_log(disk)


class Model:
    """The expected state: everything that was written before `write` returned."""

    def __init__(self) -> None:
        self.snapshot_index = 0
        self.entries: dict[int, int] = {}
        self.term = 1

    def last(self) -> int:
        return max(self.entries, default=self.snapshot_index)


def live(log: LogStorage, model: Model, rng: random.Random) -> None:
    """Write until the simulated crash."""
    while True:
        choice = rng.random()
        last = model.last()
        if choice < 0.65:
            first = last + 1 if rng.random() < 0.7 else rng.randint(model.snapshot_index + 1, last + 1)
            model.term += first <= last
            end = first + rng.randint(0, 4)
            append(log, first, end, model.term)
            model.entries = {i: t for i, t in model.entries.items() if i < first}
            model.entries |= dict.fromkeys(range(first, end + 1), model.term)
        elif choice < 0.85:
            if last > model.snapshot_index:
                index = rng.randint(model.snapshot_index + 1, last)
                own_snapshot(log, index)
                model.snapshot_index = index
        else:
            model.term += 1
            index = last + rng.randint(1, 5)
            receive(log, index, model.term)
            model.snapshot_index, model.entries = index, {}


def check(log: LogStorage, model: Model) -> None:
    """The log has everything acknowledged, and at most one unfinished write."""
    assert log.hard_state().term >= max(model.entries.values(), default=0)
    assert log.snapshot().index >= model.snapshot_index
    if log.snapshot().index > model.last():
        return  # the snapshot that was being received became durable
    known = dict(held(log))
    for index, term in model.entries.items():
        if index >= log.first_index():
            assert known.get(index, log.term(index)) is not None
            if known.get(index) != term:
                # Replaced by the unfinished write, which had a higher term.
                assert known.get(index, model.term + 1) >= term
                break


@pytest.mark.parametrize("seed", range(60))
def test_log_has_everything_acknowledged_after_a_crash(seed: int) -> None:
    rng = random.Random(seed)
    disk = SimulatedFilesystem(seed)
    model = Model()
    for _ in range(4):
        disk.crash_at = disk.operations + rng.randrange(5, 150)
        log: LogStorage | None = None
        try:
            log = open_log(disk, SMALL)
            check(log, model)
            model = after_crash(log, model)
            live(log, model, rng)
        except SimulatedCrash:
            pass
        disk = disk.power_loss() if rng.random() < 0.8 else disk.kill()
    check(open_log(disk, SMALL), model)


def after_crash(log: LogStorage, model: Model) -> Model:
    """The expected state after a restart. The unfinished write may be included."""
    fresh = Model()
    fresh.snapshot_index = log.snapshot().index
    fresh.entries = {index: term for index, term in held(log) if index > fresh.snapshot_index}
    fresh.term = max(log.hard_state().term, model.term, log.snapshot().term) + 1
    return fresh


def test_bytes_of_journal_entries_stay_the_same() -> None:
    """Stored metadata logs have these bytes. A change needs a new kind of entry."""
    number = bytes(7) + b"\5"
    assert (log_storage.ENTRY, log_storage.HARD_STATE, log_storage.RESTORED) == (2, 3, 4)
    assert log_storage.unpack_entry(number + bytes(7) + b"\x09" + b"\0data") == Entry(5, 9, EntryKind.NORMAL, b"data")
    assert log_storage.unpack_hard_state(number + b"\0\0\0\2" + number) == HardState(5, 2, 5)
    assert log_storage.unpack_restored(number + bytes(7) + b"\x09") == (5, 9)


def test_commit_index_is_written_with_the_next_entries_when_it_rose_between_them() -> None:
    """A leader learns only after the sync what is committed. Otherwise, it would not notice a leader without that."""
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 3, 1)
    write(log, Ready(1, hard_state=HardState(1, 1, 3)))
    write(log, Ready(1, entries=[entry(4, 1)], must_sync=True))
    assert reopened(log, disk).hard_state() == HardState(1, 1, 3)


def test_vote_is_not_forgotten_when_a_snapshot_is_completed_before_it_is_durable() -> None:
    """Otherwise, the node could vote twice in a term after a crash."""
    disk = SimulatedFilesystem()
    log = open_log(disk)
    append(log, 1, 6, 1)
    vote = Ready(1, hard_state=HardState(2, 3, 6), must_sync=True)
    log.stage(vote)
    own_snapshot(log, 5)
    log.written(vote, None)
    assert reopened(log, disk).hard_state() == HardState(2, 3, 6)
