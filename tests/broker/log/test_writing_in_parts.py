"""Megabytes of pending batches go to the segment in parts, and a large batch is sent from its file."""

from __future__ import annotations

import errno
import random

import pytest
from support.log import batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import LogConfig
from millstream.broker.log.replica.appending import PART_BYTES
from millstream.wal import StorageError

VALUES = [random.Random(size).randbytes(size) for size in (10, 2 * PART_BYTES, 100, PART_BYTES, 1)]
CONFIG = LogConfig(max_message_bytes=4 * PART_BYTES, segment_bytes=5 * PART_BYTES)


@pytest.fixture
def on_disk():
    """A log with one record, and the first part of `VALUES`."""
    on_disk = LogOnDisk(CONFIG)
    on_disk.append(batch(b"kept"))
    for value in VALUES:
        on_disk.log.appender.append_as_leader(batch(value), leader_epoch=1, now_ms=NOW_MS)
    assert on_disk.log.appender.write_part()
    return on_disk


def values(on_disk):
    return [record.value for record in records_of(on_disk.log.read(0, max_bytes=1 << 30, max_offset=100).records)]


def test_records_are_readable_and_in_the_journal_after_the_last_part(on_disk):
    log = on_disk.log
    assert [log.appender.write_part() for _ in range(3)] == [True, True, False]
    assert log.disk.size(log.active.log_path) == log.active.size_bytes + 3 * PART_BYTES
    assert values(on_disk) == [b"kept"]

    on_disk.write_out()
    assert values(on_disk) == [b"kept", *VALUES]
    on_disk.kill(power_loss=True)
    assert values(on_disk) == [b"kept", *VALUES]


def test_clean_stop_completes_the_parts(on_disk):
    on_disk.restart()
    assert values(on_disk) == [b"kept", *VALUES]


def test_crash_between_two_parts_leaves_whole_batches(on_disk):
    on_disk.kill()
    on_disk.append(batch(b"next"))
    assert values(on_disk) == [b"kept", VALUES[0], b"next"]


def test_earlier_parts_are_removed_when_the_disk_refuses_one(on_disk):
    on_disk.disk.fail("write", errno.ENOSPC, path_part=".log")
    assert not on_disk.log.appender.write_part()
    with pytest.raises(StorageError, match="No space left"):
        on_disk.write_out()
    on_disk.append(batch(b"next"))
    assert values(on_disk) == [b"kept", b"next"]


def test_roll_is_slow_only_while_several_parts_are_unwritten(on_disk):
    appender = on_disk.log.appender
    assert appender.would_roll_slowly(batch(VALUES[1]))
    assert not appender.would_roll_slowly(batch(VALUES[3]))
    assert appender.write_part() and appender.write_part()
    assert not appender.would_roll_slowly(batch(VALUES[1]))


@pytest.mark.parametrize("max_bytes", [0, PART_BYTES, 3 * PART_BYTES])
def test_single_large_batch_stays_in_its_file_for_a_reader(on_disk, max_bytes):
    on_disk.write_out()
    read = on_disk.log.read(2, max_bytes=max_bytes, max_offset=3, at_least_one_batch=True, stored_bytes_min=PART_BYTES)
    assert (read.records, read.end_offset) == (b"", 3)
    assert [record.value for record in records_of(read.stored.read())] == [VALUES[1]]


def test_roll_by_time_is_slow_too(on_disk):
    appender = on_disk.log.appender
    assert appender.would_roll_slowly(batch(b"late", timestamp=appender.pending.roll_timestamp + 1))
    assert not appender.would_roll_slowly(batch(b"in time", timestamp=appender.pending.roll_timestamp))
