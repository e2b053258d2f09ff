"""Segments that were removed or truncated while the node was down: the log is offline instead of being served with a
gap.
"""

from __future__ import annotations

import itertools
import logging
from collections.abc import Sequence
from dataclasses import replace

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from support.log import batch, keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk, append_entry

from millstream.broker.config import BrokerConfig
from millstream.broker.log import LogConfig, LogManager, journal_entries
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.log.files.partition_directory import encode_metadata
from millstream.broker.node.storage import Storage, open_storage
from millstream.wal import Entry, Journal

SMALL = LogConfig(segment_bytes=400, index_interval_bytes=50)
COMPACTED = LogConfig(segment_bytes=400, index_interval_bytes=50, cleanup_policy=("compact",))
KEY = (TOPIC, 0)


def filled(config: LogConfig = SMALL, *, seed: int = 1) -> LogOnDisk:
    """A log of several segments, all below the recovery point."""
    on_disk = LogOnDisk(config, disk=SimulatedFilesystem(seed=seed))
    for number in range(12):
        on_disk.append(keyed_batch([(b"%d" % number, bytes(100))], timestamp=NOW_MS + number))
    on_disk.logs.checkpoint(0)
    assert len(on_disk.log.segments) > 4
    return on_disk


def start(on_disk: LogOnDisk, entries: Sequence[Entry] = ()) -> LogManager:
    logs = LogManager(on_disk.disk.kill(), DIRECTORY)
    logs.load_all()
    logs.replay(entries)
    return logs


@pytest.mark.parametrize("clean", [True, False], ids=["after a clean stop", "after a crash"])
@pytest.mark.parametrize("index", [0, 2, -1], ids=["first", "middle", "last"])
def test_log_is_offline_and_names_the_file_when_a_segment_is_missing(
    index: int, clean: bool, caplog: pytest.LogCaptureFixture
) -> None:
    on_disk = filled()
    if clean:
        on_disk.logs.close()
    path = on_disk.log.segments[index].log_path
    on_disk.disk.remove(path)
    with caplog.at_level(logging.ERROR):
        logs = start(on_disk)
    if index == 0:
        assert "its first segments are missing" in logs.offline[KEY]
    elif index == 2:
        assert f"{path.rpartition('/')[2]} is missing" in logs.offline[KEY]
    else:
        assert (
            "when this node was stopped" in logs.offline[KEY] or on_disk.log.segments[-2].log_path in logs.offline[KEY]
        )
    assert "restore the files" in logs.offline[KEY]
    assert "offline" in caplog.text


def test_first_segment_is_missed_and_can_be_returned_when_a_crash_came_before_the_first_checkpoint() -> None:
    """The log was served without its first records, and the returned file was deleted."""
    on_disk = LogOnDisk(SMALL)
    for number in range(12):
        on_disk.append(batch(b"%d" % number, bytes(100)))
    end_offset = on_disk.log.log_end_offset
    path = on_disk.log.segments[0].log_path
    saved = bytes(on_disk.disk.content(path))
    on_disk.disk.remove(path)
    for _ in range(2):
        assert "should start at 0" in start(on_disk, on_disk.entries).offline[KEY]
        on_disk.disk = on_disk.disk.kill()

    on_disk.disk.open(path, create=True).append([saved])
    logs = start(on_disk, on_disk.entries)

    (log,) = logs.logs.values()
    assert (log.log_start_offset, log.log_end_offset) == (0, end_offset)


@pytest.mark.parametrize("is_checkpointed", [False, True])
def test_log_is_served_when_retention_deleted_journalled_segments(is_checkpointed: bool) -> None:
    on_disk = LogOnDisk(replace(SMALL, retention_bytes=500))
    for number in range(12):
        on_disk.append(batch(b"%d" % number, bytes(100)))
    assert apply_retention(on_disk.log, NOW_MS, on_disk.log.log_end_offset)
    if is_checkpointed:
        on_disk.logs.checkpoint(0)
        on_disk.logs.take_deleted(0)
        deleted = on_disk.logs.take_deleted(NOW_MS)
        assert deleted
        for path in deleted:
            on_disk.disk.remove(path)

    assert not start(on_disk, on_disk.entries).offline


@pytest.mark.parametrize("index", [0, 2, -1], ids=["first", "middle", "last"])
def test_records_that_are_left_are_served_without_the_creation_id(index: int) -> None:
    """This is what the message about the offline log advises."""
    on_disk = filled()
    bases = [segment.base_offset for segment in on_disk.log.segments]
    offsets = (0, bases[index]) if index else (bases[1], on_disk.log.log_end_offset)
    on_disk.logs.close()
    on_disk.disk.remove(on_disk.log.segments[index].log_path)
    assert "remove the line creation_id" in start(on_disk, on_disk.entries).offline[KEY]
    on_disk.disk = on_disk.disk.kill()
    path = f"{on_disk.log.directory}/partition.metadata"
    on_disk.disk.remove(path)
    on_disk.disk.open(path, create=True).append([encode_metadata(TOPIC_ID)])

    (log,) = start(on_disk, on_disk.entries).logs.values()

    assert (log.log_start_offset, log.log_end_offset) == offsets


def test_what_is_left_stays_when_the_journal_has_the_removal_of_an_earlier_replica():
    on_disk = filled()
    left, path = on_disk.log, f"{on_disk.log.directory}/partition.metadata"
    removed = journal_entries.REMOVED, journal_entries.encode_removed(TOPIC_ID, 0)
    came_back = journal_entries.RESTARTED, journal_entries.encode_restarted(TOPIC_ID, 0, 0, left.creation_id)
    journal = Journal.open(on_disk.disk, f"{DIRECTORY}/journal")
    for kind, payload in (removed, came_back):
        journal.enqueue(kind, [payload])
    journal.commit()
    on_disk.logs.close()
    on_disk.disk.remove(path)
    on_disk.disk.open(path, create=True).append([encode_metadata(TOPIC_ID)])

    for _ in range(2):  # the second start still has the same journal
        logs = LogManager(on_disk.disk, DIRECTORY, new_creation_id=lambda: 77)
        logs.load_all()
        logs.replay_journal(journal)
        logs.name_returned(journal)

        assert [log.log_end_offset for log in logs.logs.values()] == [12]


def killed_after_a_roll(flush: str) -> tuple[SimulatedFilesystem, str, int]:
    """A node that wrote several segments since its last checkpoint. Returns the disk, a segment in the middle, and the
    log end offset."""
    disk = SimulatedFilesystem(seed=1)
    disk.make_directory("data")
    storage = opened(disk, flush)
    log = storage.logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
    storage.logs.checkpoint(0)
    for number in range(12):
        log.appender.append_as_leader(batch(b"%d" % number, bytes(100)), leader_epoch=1, now_ms=NOW_MS)
        entry = append_entry(log)
        if flush == "commit":
            storage.journal.enqueue(journal_entries.APPEND, entry)
    storage.journal.commit()
    assert len(log.segments) > 4
    return disk.kill(), log.segments[2].log_path, log.log_end_offset


def opened(disk: SimulatedFilesystem, flush: str, boot_id: str = "first") -> Storage:
    config = BrokerConfig.from_properties({"log.dirs": "data", "flush": flush, "log.flush.interval.ms": "100"})
    new_creation_id = itertools.count(1).__next__
    return open_storage(config, disk, files_max=8, now_ms=NOW_MS, new_creation_id=new_creation_id, boot_id=boot_id)


@pytest.mark.parametrize("flush", ["os", "interval"])
def test_unsynced_records_are_read_again_when_a_segment_before_them_is_returned(flush: str) -> None:
    """Recovery deleted the segments after the missing one."""
    disk, path, end_offset = killed_after_a_roll(flush)
    saved = bytes(disk.content(path))
    disk.remove(path)
    for _ in range(2):
        assert "a segment is missing" in opened(disk, flush).logs.offline[KEY]
        disk = disk.kill()
    disk.open(path, create=True).append([saved])

    (log,) = opened(disk, flush).logs.logs.values()

    assert (log.log_start_offset, log.log_end_offset) == (0, end_offset)


def test_missing_segment_is_restored_from_the_journal() -> None:
    disk, path, end_offset = killed_after_a_roll("commit")
    disk.remove(path)
    (log,) = opened(disk, "commit").logs.logs.values()
    assert log.log_end_offset == end_offset


def test_segments_after_lost_records_are_set_aside_after_a_power_failure(caplog: pytest.LogCaptureFixture) -> None:
    disk, path, _ = killed_after_a_roll("os")
    lost_offset = int(path[-24:-4])
    del disk.content(path)[100:]

    (log,) = opened(disk, "os", "second").logs.logs.values()

    assert log.log_end_offset == lost_offset
    assert "are kept as *.set-aside" in caplog.text
    assert len([name for name in disk.list(log.directory) if name.endswith(".log.set-aside")]) >= 2


def test_damaged_topic_id_is_reported_with_what_to_do() -> None:
    on_disk = filled()
    on_disk.disk.remove(f"{on_disk.log.directory}/partition.metadata")
    assert "restore the files" in start(on_disk).offline[KEY]


def test_log_is_offline_when_all_segments_are_missing() -> None:
    on_disk = filled()
    for segment in on_disk.log.segments:
        on_disk.disk.remove(segment.log_path)
    assert "has no segment" in start(on_disk).offline[KEY]


def test_log_is_offline_when_a_segment_was_truncated_after_a_clean_shutdown() -> None:
    """The start trusted the recovery point and did not check the size of the file."""
    on_disk = filled()
    on_disk.logs.close()
    active = on_disk.log.active
    content = on_disk.disk.content(active.log_path)
    del content[-len(keyed_batch([(b"11", bytes(100))])) :]
    assert "when this node was stopped" in start(on_disk).offline[KEY]


def test_damaged_log_stays_offline_after_a_second_restart() -> None:
    on_disk = filled(COMPACTED)
    on_disk.logs.close()
    last = on_disk.log.segments[-1].log_path
    on_disk.disk.remove(last)
    assert start(on_disk).offline
    on_disk.disk = on_disk.disk.kill()
    assert start(on_disk).offline


def test_log_is_served_again_when_its_files_are_restored() -> None:
    on_disk = filled()
    on_disk.logs.close()
    path = on_disk.log.segments[2].log_path
    saved = bytes(on_disk.disk.content(path))
    on_disk.disk.remove(path)
    assert start(on_disk).offline
    disk = on_disk.disk.kill()
    disk.open(path, create=True).append([saved])
    on_disk.disk = disk
    assert not start(on_disk).offline


def test_records_are_verified_when_the_segments_have_grown_since_the_shutdown() -> None:
    """Records above the recovery point are verified, as after a crash."""
    on_disk = filled()
    on_disk.logs.close()
    on_disk.disk.content(on_disk.log.active.log_path).extend(b"garbage")
    logs = start(on_disk)
    assert not logs.offline
    (log,) = logs.logs.values()
    assert log.log_end_offset == 12


@pytest.mark.parametrize("clean", [True, False], ids=["after a clean stop", "after a crash"])
def test_missing_segment_of_a_compacted_log_is_detected(clean: bool) -> None:
    on_disk = LogOnDisk(COMPACTED)
    for number in range(40):
        on_disk.append(keyed_batch([(b"same", bytes(150))], timestamp=NOW_MS + number))
        if number % 10 == 9:
            on_disk.append(keyed_batch([(b"%d" % number, bytes(150))], timestamp=NOW_MS + number))
    assert on_disk.compact(NOW_MS + 100)
    on_disk.logs.checkpoint(0)
    if clean:
        on_disk.logs.close()
    assert len(on_disk.log.segments) > 2
    assert not start(on_disk).offline
    on_disk.disk = on_disk.disk.kill()
    on_disk.disk.remove(on_disk.log.segments[1].log_path)
    assert start(on_disk).offline


def test_log_is_served_when_it_was_restarted_at_a_higher_offset() -> None:
    """A follower that is too far behind starts at its leader's log start offset. The checkpoint files may still have
    the old offsets."""
    on_disk = filled()
    on_disk.log.truncate_fully_and_start_at(500)
    logs = start(on_disk)
    assert not logs.offline


def test_segments_join_when_the_log_was_truncated_in_an_offset_gap() -> None:
    """A follower of a compacted leader has offset gaps. After a truncation in a gap, its next segment began after the
    gap, and recovery removed that segment as a leftover."""
    on_disk = LogOnDisk(SMALL)
    for offset in (0, 1, 50):
        on_disk.log.appender.append_as_follower(batch(bytes(100), base_offset=offset, partition_leader_epoch=1))
        on_disk.log.write_out()
    on_disk.log.truncate_to(30)
    on_disk.log.roll()
    on_disk.append(batch(b"after"), leader_epoch=2)
    on_disk.disk = on_disk.disk.kill()
    (log,) = start(on_disk).logs.values()
    found = records_of(log.read(30, max_bytes=1 << 20, max_offset=log.log_end_offset).records)
    assert [record.value for record in found] == [b"after"]


def test_wrong_time_index_is_rebuilt_before_retention_uses_it() -> None:
    on_disk = filled()
    on_disk.logs.close()
    index = on_disk.log.segments[1].time_index.path
    content = on_disk.disk.content(index)
    content[-12:-4] = (1).to_bytes(8, "big")
    (log,) = start(on_disk).logs.values()
    assert log.segments[1].max_timestamp >= NOW_MS


@pytest.mark.parametrize("seed", range(12))
def test_shutdown_files_are_durably_removed_when_the_previous_start_crashed(seed: int) -> None:
    """The second start found nothing to remove and synced nothing. A power loss then restored the file with the old
    sizes."""
    on_disk = filled(seed=seed)
    on_disk.logs.close()
    died = on_disk.disk.kill()
    died.crash_at = _changes_until_synced(died.kill())
    with pytest.raises(SimulatedCrash):
        LogManager(died, DIRECTORY).load_all()
    disk = died.kill()
    logs = LogManager(disk, DIRECTORY)
    logs.load_all()
    logs.replay([])
    (log,) = logs.logs.values()
    log.truncate_to(3)
    on_disk.disk = disk.power_loss()
    assert not start(on_disk).offline


def _changes_until_synced(disk: SimulatedFilesystem) -> int:
    """Returns how many changes of the disk a start makes until it syncs its removals."""
    LogManager(disk, DIRECTORY).load_all()
    operations = [operation for operation, _ in disk.trace]
    return operations.index("sync_directory", operations.index("remove")) + 1


def test_age_of_a_damaged_segment_is_read_from_its_index() -> None:
    """Damage must not stop retention and compaction of all other logs."""
    on_disk = filled()
    on_disk.logs.close()
    segment = on_disk.log.segments[1]
    content = on_disk.disk.content(segment.log_path)
    content[:] = bytes(len(content))
    (log,) = start(on_disk).logs.values()
    assert log.segments[1].max_timestamp >= NOW_MS
