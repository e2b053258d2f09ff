"""Logs that could not be opened at the start are opened later, with all their journal entries, while others are
served."""

from __future__ import annotations

import errno
import logging

import pytest
from simulation import SimulatedFilesystem
from support.exhaustive import mostly_exhaustive
from support.log import batch, run_late_opening_seed
from support.log.batches import NOW_MS, records_of
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk, append_entry

from millstream.broker.log import LogConfig, LogManager, PartitionLog, apply_retention, journal_entries
from millstream.broker.log.recovery.opening import FREE_BYTES_MIN
from millstream.wal import CorruptionError, Entry

KEY = (TOPIC, 0)
VALUES = [b"%d" % number * 3000 for number in range(5)]
SEEDS = 200
SEEDS_PER_TEST = 40


def start(on_disk: LogOnDisk, *, opens_later: bool = True) -> LogManager:
    logs = LogManager(on_disk.disk, DIRECTORY, config_of=lambda topic: on_disk.config, opens_later=opens_later)
    logs.load_all()
    logs.replay(on_disk.entries)
    return logs


def open_later(logs: LogManager, entries: list[Entry]) -> None:
    for key in logs.reopenable_partitions():
        logs.reopen(*key)
    for entry in entries:
        logs.replay_entry(entry)
    logs.finish_reopening(NOW_MS)


def journalled_only() -> LogOnDisk:
    """A power loss before a checkpoint: the journal has the records, the segments are empty."""
    on_disk = LogOnDisk(LogConfig(segment_bytes=10_000))
    for value in VALUES:
        on_disk.append(batch(value))
    lose_segments(on_disk)
    return on_disk


def lose_segments(on_disk: LogOnDisk) -> None:
    """A power loss may do this if no segment was synced."""
    on_disk.disk = on_disk.disk.kill()
    for log in on_disk.logs.logs.values():
        for segment in log.segments:
            del on_disk.disk.content(segment.log_path)[:]


def started_without_room(*, segment_bytes_left: int = 2000) -> tuple[LogOnDisk, LogManager]:
    on_disk = journalled_only()
    on_disk.disk.capacity_bytes = on_disk.disk.names.used_bytes() + segment_bytes_left
    logs = start(on_disk)
    assert KEY in logs.offline
    return on_disk, logs


def values_of(log: PartitionLog) -> list[bytes | None]:
    read = log.read(0, max_bytes=1 << 20, max_offset=log.log_end_offset, at_least_one_batch=True)
    values = [record.value for record in records_of(bytes(read.records))]
    if read.end_offset < log.log_end_offset:
        read = log.read(read.end_offset, max_bytes=1 << 20, max_offset=log.log_end_offset, at_least_one_batch=True)
        values += [record.value for record in records_of(bytes(read.records))]
    return values


def test_log_is_complete_when_opened_after_disk_space_was_freed(caplog: pytest.LogCaptureFixture) -> None:
    on_disk, logs = started_without_room()
    assert logs.will_reopen(*KEY)
    open_later(logs, on_disk.entries)  # the disk is still full
    assert logs.find(TOPIC_ID, 0) is None and KEY in logs.offline

    on_disk.disk.capacity_bytes = None
    open_later(logs, on_disk.entries)

    log = logs.find(TOPIC_ID, 0)
    assert log is not None and values_of(log) == VALUES
    assert not logs.offline and not logs.will_reopen(*KEY)
    assert caplog.text.count("orders-0 is offline and will be opened when the disk allows it") == 1


def test_journal_is_trimmed_only_after_all_logs_are_open() -> None:
    on_disk, logs = started_without_room()
    assert logs.checkpoint(len(on_disk.entries) + 1) == 0
    on_disk.disk.capacity_bytes = None
    open_later(logs, on_disk.entries)

    trimmed_below = logs.checkpoint(len(on_disk.entries) + 1)

    assert trimmed_below == len(on_disk.entries) + 1
    on_disk.entries.clear()
    on_disk.disk = on_disk.disk.power_loss()
    log = start(on_disk).find(TOPIC_ID, 0)
    assert log is not None and values_of(log) == VALUES


def test_log_stays_offline_until_its_journal_entries_fit_on_the_disk(caplog: pytest.LogCaptureFixture) -> None:
    """A replay without enough space would fill the disk, and the journal would then fail until the next restart."""
    on_disk, logs = started_without_room()
    used_bytes = on_disk.disk.names.used_bytes()
    on_disk.disk.capacity_bytes = used_bytes + FREE_BYTES_MIN + 1000
    assert logs.reopenable_partitions() == []

    on_disk.disk.capacity_bytes = used_bytes + FREE_BYTES_MIN + 20_000

    assert logs.reopenable_partitions() == [KEY]


def test_as_many_offline_logs_are_opened_as_fit_on_the_disk() -> None:
    on_disk = LogOnDisk()
    others = [on_disk.log, on_disk.logs.get_or_create("other", b"o" * 16, 0)]
    for log in others:
        log.appender.append_as_leader(batch(bytes(9000)), leader_epoch=1, now_ms=NOW_MS)
        entry = memoryview(b"".join(append_entry(log)))
        on_disk.entries.append(Entry(len(on_disk.entries) + 1, journal_entries.APPEND, entry))
    lose_segments(on_disk)
    on_disk.disk.capacity_bytes = on_disk.disk.names.used_bytes()
    logs = start(on_disk)
    assert len(logs.offline) == 2

    on_disk.disk.capacity_bytes = on_disk.disk.names.used_bytes() + FREE_BYTES_MIN + 10_000

    assert len(logs.reopenable_partitions()) == 1


def test_replay_leaves_enough_disk_space_for_the_node() -> None:
    """Replay used the last byte of the disk. Then the node stopped because of its metadata log, or acknowledged
    nothing."""
    on_disk = journalled_only()
    on_disk.disk.capacity_bytes = on_disk.disk.names.used_bytes() + FREE_BYTES_MIN + 5000

    logs = start(on_disk)

    assert logs.will_reopen(*KEY) and "must stay free" in logs.offline[KEY]
    assert on_disk.disk.free_bytes(DIRECTORY) >= FREE_BYTES_MIN


def test_log_is_not_found_until_its_replay_is_complete() -> None:
    on_disk, logs = started_without_room()
    on_disk.disk.capacity_bytes = None
    logs.reopen(*KEY)
    for entry in on_disk.entries:
        logs.replay_entry(entry)
        assert logs.find(TOPIC_ID, 0) is None and KEY in logs.offline
        assert logs.checkpoint(100) == 0, "the journal would be trimmed"


def test_next_start_recovers_when_the_node_stops_during_a_replay() -> None:
    on_disk, logs = started_without_room()
    on_disk.disk.capacity_bytes = None
    logs.reopen(*KEY)
    logs.replay_entry(on_disk.entries[0])
    logs.close()

    log = start(on_disk).find(TOPIC_ID, 0)

    assert log is not None and values_of(log) == VALUES


def test_log_is_opened_later_when_no_descriptor_was_free() -> None:
    on_disk = journalled_only()
    on_disk.disk.fail("open", errno.EMFILE, path_part=f"{TOPIC}-0/", times=-1)
    logs = start(on_disk)
    assert KEY in logs.offline
    on_disk.disk.forget_faults()

    open_later(logs, on_disk.entries)

    log = logs.find(TOPIC_ID, 0)
    assert log is not None and values_of(log) == VALUES


def test_damaged_log_is_not_opened_later() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.checkpoint(0)
    del on_disk.disk.content(on_disk.log.active.log_path)[10:]

    logs = start(on_disk)

    assert KEY in logs.offline and not logs.will_reopen(*KEY) and logs.reopenable_partitions() == []


def test_log_is_not_opened_later_when_a_sync_failed(caplog: pytest.LogCaptureFixture) -> None:
    """A second sync would succeed without writing anything."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.log.active.append([b"torn"], [(1, 4, 0)], 4096)
    on_disk.disk = on_disk.disk.kill()
    on_disk.disk.fail("datasync", errno.EIO, path_part=f"{TOPIC}-0/")

    logs = start(on_disk)

    assert KEY in logs.offline and not logs.will_reopen(*KEY)
    assert "is offline until this node is restarted" in caplog.text


def test_log_is_not_opened_later_when_appends_bypass_the_journal(caplog: pytest.LogCaptureFixture) -> None:
    on_disk = journalled_only()
    on_disk.disk.capacity_bytes = on_disk.disk.names.used_bytes() + 2000
    logs = start(on_disk, opens_later=False)
    on_disk.disk.capacity_bytes = None

    assert KEY in logs.offline and logs.reopenable_partitions() == []
    assert "is offline until this node is restarted" in caplog.text


def test_no_log_is_opened_when_the_journal_cannot_be_read_completely() -> None:
    on_disk, logs = started_without_room()
    on_disk.disk.capacity_bytes = None
    logs.reopen(*KEY)
    logs.replay_entry(on_disk.entries[0])

    logs.finish_reopening(NOW_MS, CorruptionError("the journal is damaged"))

    assert logs.find(TOPIC_ID, 0) is None
    assert logs.offline[KEY] == "the journal is damaged" and not logs.will_reopen(*KEY)


def test_log_is_removed_when_a_later_journal_entry_removes_it() -> None:
    on_disk, logs = started_without_room()
    on_disk.disk.capacity_bytes = None
    removed = memoryview(journal_entries.encode_removed(TOPIC_ID, 0))

    open_later(logs, [*on_disk.entries, Entry(99, journal_entries.REMOVED, removed)])

    assert not logs.offline and logs.find(TOPIC_ID, 0) is None
    assert f"{TOPIC}-0" not in on_disk.disk.list(DIRECTORY)


def test_records_missing_in_the_journal_are_synced_before_the_log_is_served() -> None:
    """A second crash removed these records although the journal referred to offsets after them. This left a gap."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.disk = on_disk.disk.kill()
    on_disk.entries.clear()
    on_disk.disk.fail("open", errno.EMFILE, path_part=f"{TOPIC}-0/", times=-1)
    logs = start(on_disk)
    on_disk.disk.forget_faults()

    open_later(logs, on_disk.entries)

    on_disk.disk = on_disk.disk.power_loss()
    log = start(on_disk).find(TOPIC_ID, 0)
    assert log is not None and values_of(log) == [b"a"]


def test_log_stays_offline_when_its_records_cannot_be_synced() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.disk = on_disk.disk.kill()
    on_disk.entries.clear()
    on_disk.disk.fail("write", errno.ENOSPC, path_part="recovery-point", times=-1)

    logs = start(on_disk)

    assert logs.will_reopen(*KEY) and logs.find(TOPIC_ID, 0) is None
    on_disk.disk.forget_faults()
    open_later(logs, on_disk.entries)
    log = logs.find(TOPIC_ID, 0)
    assert log is not None and values_of(log) == [b"a"]


def test_sizes_of_the_last_shutdown_are_ignored_after_a_late_opening() -> None:
    """Retention deleted segments. After a crash, the log was smaller than at the last clean shutdown."""
    on_disk = LogOnDisk(LogConfig(segment_bytes=500))
    for number in range(20):
        on_disk.append(batch(b"%d" % number, timestamp=NOW_MS))
    on_disk.logs.close()
    on_disk.entries.clear()
    on_disk.disk.fail("open", errno.EMFILE, path_part=f"{TOPIC}-0/", times=-1)
    logs = start(on_disk)
    assert KEY in logs.offline
    on_disk.disk.forget_faults()
    open_later(logs, [])
    log = logs.find(TOPIC_ID, 0)
    assert log is not None
    log.update_config(LogConfig(segment_bytes=500, retention_ms=1))
    assert apply_retention(log, NOW_MS + 1000, log.log_end_offset) > 0
    logs.checkpoint(0)

    on_disk.disk = on_disk.disk.power_loss()

    assert not start(on_disk).offline


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, SEEDS, SEEDS_PER_TEST)))
def test_acknowledged_records_survive_crashes_and_late_openings(first_seed: int) -> None:
    logging.disable(logging.CRITICAL)  # each fault writes a log line
    try:
        late_openings = sum(map(run_late_opening_seed, range(first_seed, first_seed + SEEDS_PER_TEST)))
        assert late_openings > SEEDS_PER_TEST // 10
    finally:
        logging.disable(logging.NOTSET)


def test_free_bytes_returns_the_free_space_of_the_disk() -> None:
    disk = SimulatedFilesystem(seed=1)
    disk.capacity_bytes = 1000

    assert LogManager(disk, "data").disk.free_bytes("data") == 1000
