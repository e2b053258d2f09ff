"""A start prepares the truncations of all logs together. It may crash or fail at any point of that."""

from __future__ import annotations

import contextlib
import errno
import itertools

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from support.exhaustive import mostly_exhaustive
from support.log.batches import NOW_MS, batch, records_of
from support.log.logs import append_entry

from millstream.broker.config import BrokerConfig
from millstream.broker.log import LogConfig, journal_entries
from millstream.broker.node.storage import open_storage
from millstream.wal import StorageError

TOPIC_ID = bytes(range(16))
# The start offset and the values of each partition, in the end.
EXPECTED = [
    (0, [b"old", b"old", b"new"]),  # truncated
    (50, [b"new"]),  # restarted at a higher offset
    (1, [b"new"]),  # restarted below its first segment
    (61, [b"new"]),  # restarted twice, and its first segment was deleted since
    (2, [b"old", b"old"]),  # not truncated
]


def opened(disk, flush):
    interval = {"log.flush.interval.ms": "1000"} if flush == "interval" else {}
    config = BrokerConfig.from_properties({"log.dirs": "data", "flush": flush, "journal.profile": "low", **interval})
    new_creation_id = itertools.count(1).__next__
    return open_storage(config, disk, files_max=8, now_ms=NOW_MS, new_creation_id=new_creation_id, boot_id="first")


def killed_after_truncations(flush):
    """A checkpoint has followed the truncations, but the journal still has them."""
    disk = SimulatedFilesystem(seed=1)
    storage = opened(disk, flush)
    logs = [storage.logs.get_or_create("t", TOPIC_ID, index, config=LogConfig()) for index in range(len(EXPECTED))]

    def journal(kind, *parts):
        storage.journal.enqueue(kind, parts)
        storage.journal.commit()

    def append(log, value):
        log.appender.append_as_leader(batch(value), leader_epoch=1, now_ms=NOW_MS)
        journal(journal_entries.APPEND, *append_entry(log))

    def restart(log, offset):
        payload = journal_entries.encode_restarted(TOPIC_ID, log.partition, offset, log.creation_id)
        journal(journal_entries.RESTARTED, payload)
        log.truncate_fully_and_start_at(offset)

    def delete_before(log, offset):
        journal(journal_entries.LOG_START, journal_entries.encode_log_start(TOPIC_ID, log.partition, offset))
        log.delete_oldest_segments(log.segments.index_of(offset))

    for log in logs:
        for _ in range(4):
            if log.log_end_offset == 2:
                log.roll()
            append(log, b"old")
    delete_before(logs[2], 2)
    delete_before(logs[4], 2)
    journal(journal_entries.TRUNCATE, journal_entries.encode_truncate(TOPIC_ID, 0, 2))
    logs[0].truncate_to(2)
    for index, offset in [(1, 50), (2, 1), (3, 0), (3, 60)]:
        restart(logs[index], offset)
    append(logs[3], b"deleted")
    logs[3].roll()
    for log in logs[:4]:
        append(log, b"new")
    delete_before(logs[3], 61)
    storage.logs.checkpoint(0)
    return disk.kill()


def content(storage):
    assert not storage.logs.offline
    found = []
    for index in range(len(EXPECTED)):
        log = storage.logs.find(TOPIC_ID, index)
        reads = [
            log.read(offset, max_bytes=1, max_offset=log.log_end_offset)
            for offset in range(log.log_start_offset, log.log_end_offset)
        ]
        found.append((log.log_start_offset, [record.value for read in reads for record in records_of(read.records)]))
    return found


@pytest.mark.parametrize("flush", ["commit", "interval"])
def test_logs_are_complete_after_the_replay_and_after_a_clean_stop(flush):
    disk = killed_after_truncations(flush)
    for _ in range(2):
        storage = opened(disk, flush)
        assert content(storage) == EXPECTED
        storage.logs.close()
        storage.journal.close()


@pytest.mark.parametrize("loses_power", mostly_exhaustive([True, False]))
def test_logs_are_complete_when_the_start_before_has_crashed(loses_power):
    killed = killed_after_truncations("commit")
    for crash_at in itertools.count(1):
        disk = killed.kill()
        disk.crash_at = crash_at
        try:
            opened(disk, "commit")
            break
        except SimulatedCrash:
            assert content(opened(disk.power_loss() if loses_power else disk.kill(), "commit")) == EXPECTED, crash_at
    assert crash_at > 20


def test_logs_are_complete_when_the_start_before_could_not_write_a_checkpoint_file():
    killed = killed_after_truncations("commit")
    for skip in itertools.count():
        disk = killed.kill()
        fault = disk.fail("rename", errno.EIO, path_part="-checkpoint", skip=skip)
        with contextlib.suppress(StorageError):
            opened(disk, "commit")
        if fault.times:
            break
        assert content(opened(disk.kill(), "commit")) == EXPECTED, skip
    assert skip > 1
