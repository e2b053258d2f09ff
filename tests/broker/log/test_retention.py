"""Retention by time, size and log start offset. Uncommitted records stay."""

from __future__ import annotations

import math

import pytest
from simulation import SimulatedFilesystem
from support.log import batch, keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import LogConfig, remove_paths
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.wire.segment_expiry import count_expired
from millstream.protocol.errors import KafkaError


def filled(config: LogConfig, count: int = 12) -> LogOnDisk:
    on_disk = LogOnDisk(config)
    for number in range(count):
        on_disk.append(batch(bytes(100), timestamp=NOW_MS + number), now_ms=NOW_MS + number)
    return on_disk


def files(on_disk: LogOnDisk) -> list[str]:
    return [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith(".log")]


def test_segments_older_than_retention_ms_are_deleted() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_ms=1000))
    youngest_of_first = on_disk.log.segments[0].max_timestamp
    assert apply_retention(on_disk.log, youngest_of_first + 1000, 12) == 0
    assert apply_retention(on_disk.log, youngest_of_first + 1001, 12) == 1
    assert on_disk.log.log_start_offset == on_disk.log.segments[0].base_offset > 0
    with pytest.raises(KafkaError):
        on_disk.log.read(0, max_bytes=100, max_offset=12)


def test_expired_active_segment_is_rolled_and_offsets_continue() -> None:
    on_disk = filled(LogConfig(retention_ms=1000))
    assert apply_retention(on_disk.log, NOW_MS + 5000, 12) == 1
    assert (on_disk.log.log_start_offset, on_disk.log.log_end_offset) == (12, 12)
    on_disk.logs.checkpoint(0)
    on_disk.entries.clear()
    on_disk.kill(power_loss=True)
    assert (on_disk.log.log_start_offset, on_disk.log.log_end_offset) == (12, 12)
    assert on_disk.append(batch(b"on")).base_offset == 12


def test_expired_segments_above_the_high_watermark_are_kept() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_ms=1))
    end_of_first = on_disk.log.segment_end_offset(0)
    assert apply_retention(on_disk.log, NOW_MS + 10**6, end_of_first - 1) == 0
    assert apply_retention(on_disk.log, NOW_MS + 10**6, end_of_first) == 1


def test_segment_of_1970_expires_with_the_next_one_when_the_device_starts_in_1970_again() -> None:
    on_disk = LogOnDisk(LogConfig(retention_ms=1000))
    for timestamp in (60_000, NOW_MS):
        on_disk.append(batch(b"reading", timestamp=timestamp))

    def dated(timestamp):
        return NOW_MS + 900 if timestamp == 60_000 else timestamp

    assert apply_retention(on_disk.log, NOW_MS + 1000, 2, dated=dated) == 0
    assert apply_retention(on_disk.log, NOW_MS + 1001, 2, dated=dated) == 2


def test_retention_keeps_at_least_retention_bytes() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_bytes=1000), count=20)
    apply_retention(on_disk.log, NOW_MS, 20)
    assert 1000 <= on_disk.log.size_bytes < 1400


@pytest.mark.parametrize("policy", [("compact",), ()])
def test_expired_segments_are_kept_when_the_cleanup_policy_is_not_delete(policy: tuple[str, ...]) -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=400, retention_ms=1, retention_bytes=1, cleanup_policy=policy))
    for _ in range(12):
        on_disk.log.appender.append_as_leader(
            batch(bytes(100)) if not policy else _keyed(), leader_epoch=0, now_ms=NOW_MS
        )
    on_disk.write_out()
    assert apply_retention(on_disk.log, NOW_MS + 10**9, 12) == 0


def _keyed() -> bytes:
    return keyed_batch([(b"k", bytes(100))])


def test_segments_never_expire_when_retention_ms_is_minus_one() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_ms=-1))
    assert apply_retention(on_disk.log, NOW_MS + 10**12, 12) == 0


def test_deleted_records_are_unreadable_before_retention_deletes_their_segments() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_ms=-1))
    on_disk.log.advance_log_start(7)
    with pytest.raises(KafkaError):
        on_disk.log.read(6, max_bytes=100, max_offset=12)
    assert apply_retention(on_disk.log, NOW_MS, 12) == 3
    assert on_disk.log.log_start_offset == 7


def test_files_are_removed_after_a_checkpoint_and_the_delay() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_ms=1000, file_delete_delay_ms=500))
    before = files(on_disk)
    apply_retention(on_disk.log, NOW_MS + 2000, 12)
    assert set(before) <= set(files(on_disk))
    on_disk.logs.checkpoint(0)
    assert not set(before) & set(files(on_disk))
    assert remove_paths(on_disk.disk, on_disk.logs.take_deleted(NOW_MS)) == 0
    deleted = [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith(".deleted")]
    assert deleted
    assert remove_paths(on_disk.disk, on_disk.logs.take_deleted(NOW_MS + 500)) == len(deleted)
    assert not [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith(".deleted")]


def test_retention_keeps_the_active_segment_when_records_are_pending() -> None:
    """All segments have expired, and a record is appended just before retention runs. It was acknowledged, but written
    to a deleted segment."""
    node = LogOnDisk(LogConfig(retention_ms=1000))
    node.append(batch(b"old", timestamp=NOW_MS))
    later_ms = NOW_MS + 10_000
    node.log.appender.append_as_leader(batch(b"new", timestamp=later_ms), leader_epoch=1, now_ms=later_ms)
    apply_retention(node.log, later_ms, 1)
    node.write_out()
    found = node.log.read(node.log.log_start_offset, max_bytes=1 << 20, max_offset=2)
    assert [record.value for record in records_of(found.records)][-1:] == [b"new"]


# --- records without timestamps, as clients of message format 0 write them -------------------------------------------


def without_timestamps(config: LogConfig, count: int = 12, *, interval_ms: int = 0) -> LogOnDisk:
    """A log with one record every `interval_ms`, starting at NOW_MS."""
    on_disk = LogOnDisk(config, disk=SimulatedFilesystem(seed=1, now_ms=lambda: NOW_MS))
    for number in range(count):
        now_ms = NOW_MS + number * interval_ms
        on_disk.disk.now_ms = lambda now_ms=now_ms: now_ms  # type: ignore[misc]
        on_disk.append(keyed_batch([(b"k", bytes(100))], timestamp=-1), now_ms=now_ms)
    return on_disk


def test_records_without_timestamps_expire_by_the_modification_time_of_the_file() -> None:
    on_disk = without_timestamps(LogConfig(segment_bytes=400, retention_ms=1000), interval_ms=100)
    last_write_to_first_ms = NOW_MS + 100 * (on_disk.log.segment_end_offset(0) - 1)
    assert apply_retention(on_disk.log, last_write_to_first_ms + 1000, 12) == 0
    assert apply_retention(on_disk.log, last_write_to_first_ms + 1001, 12) == 1


@pytest.mark.parametrize("power_loss", [False, True])
def test_restart_keeps_the_age_of_records_without_timestamps(power_loss: bool) -> None:
    on_disk = without_timestamps(LogConfig(retention_ms=1000))
    on_disk.disk.now_ms = lambda: NOW_MS + 5000
    on_disk.log.disk.sync(on_disk.log.active.log_path)
    on_disk.kill(power_loss=power_loss)
    assert apply_retention(on_disk.log, NOW_MS + 1000, 12) == 0
    assert apply_retention(on_disk.log, NOW_MS + 1001, 12) == 1


def test_segments_without_timestamps_roll_by_the_clock() -> None:
    on_disk = without_timestamps(LogConfig(segment_ms=1000, cleanup_policy=("compact",)), interval_ms=100)
    apply_retention(on_disk.log, NOW_MS + 1000, 12)
    assert len(on_disk.log.segments) == 1
    apply_retention(on_disk.log, NOW_MS + 1001, 12)
    assert [segment.base_offset for segment in on_disk.log.segments] == [0, 12]
    apply_retention(on_disk.log, NOW_MS + 10_000, 12)
    assert len(on_disk.log.segments) == 2, "an empty segment is not rolled"


def test_segment_without_timestamps_rolls_when_a_record_is_newer_by_segment_ms() -> None:
    on_disk = without_timestamps(LogConfig(segment_ms=1000), count=1)
    on_disk.append(batch(b"x", timestamp=NOW_MS + 1000))
    assert len(on_disk.log.segments) == 1
    on_disk.append(batch(b"x", timestamp=NOW_MS + 1001))
    assert len(on_disk.log.segments) == 2


def test_local_retention_deletes_only_segments_that_were_copied() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, remote_storage_enable=True, local_retention_ms=1000))
    end_of_first = on_disk.log.segment_end_offset(0)
    assert apply_retention(on_disk.log, NOW_MS + 5000, 12, end_of_first - 1) == 0
    assert apply_retention(on_disk.log, NOW_MS + 5000, 12, end_of_first) == 1
    assert on_disk.log.log_start_offset == end_of_first


def test_expired_active_segment_is_closed_so_that_it_can_be_copied() -> None:
    on_disk = filled(LogConfig(remote_storage_enable=True, local_retention_ms=1000))
    assert apply_retention(on_disk.log, NOW_MS + 500, 12, 0) == 0
    assert len(on_disk.log.segments) == 1
    assert apply_retention(on_disk.log, NOW_MS + 5000, 12, 0) == 0
    assert [segment.base_offset for segment in on_disk.log.segments] == [0, 12]


def test_local_retention_by_size_counts_the_local_segments() -> None:
    config = LogConfig(segment_bytes=400, remote_storage_enable=True, retention_bytes=-1, local_retention_bytes=1000)
    on_disk = filled(config, count=20)
    apply_retention(on_disk.log, NOW_MS, 20, 20)
    assert 1000 <= on_disk.log.size_bytes < 1400


MIB, MINUTE_MS = 1 << 20, 60_000


@pytest.mark.parametrize(
    ("settings", "roll_bytes", "roll_age_ms"),
    [
        ({"local_retention_bytes": 1, "local_retention_ms": 1}, 64 * MIB, 10 * MINUTE_MS),
        ({"local_retention_bytes": 400 * MIB, "local_retention_ms": 60 * MINUTE_MS}, 100 * MIB, 15 * MINUTE_MS),
        ({"local_retention_bytes": 1, "local_retention_ms": 1, "segment_bytes": MIB, "segment_ms": 5000}, MIB, 5000),
        ({"local_retention_bytes": 1, "retention_bytes": 8 * MIB, "retention_ms": 4 * MINUTE_MS}, 2 * MIB, MINUTE_MS),
    ],
)
def test_only_local_limits_have_a_large_minimum_segment(settings, roll_bytes, roll_age_ms) -> None:
    config = LogConfig(remote_storage_enable=True, **settings)
    assert (config.roll_bytes, config.roll_age_ms) == (roll_bytes, roll_age_ms)


def test_older_and_deleted_segments_keep_no_file_open() -> None:
    on_disk = filled(LogConfig(segment_bytes=400, retention_ms=1000))
    log = on_disk.log
    assert set(log.disk._files) == {segment.log_path for segment in log.segments[-2:]}

    apply_retention(log, NOW_MS + 5000, 12)

    assert set(log.disk._files) == {log.active.log_path}


@pytest.mark.parametrize(
    ("rule", "count"),
    [
        ({}, 0),
        ({"retention_ms": math.inf}, 0),
        ({"retention_ms": 100}, 1),
        ({"retention_ms": 99}, 3),
        ({"retention_ms": 0, "aged_end_offset": 29}, 2),
        ({"excess_bytes": 1999}, 1),
        ({"excess_bytes": 2000, "aged_end_offset": 0}, 2),
        ({"excess_bytes": 2000, "retention_ms": 100}, 3),
        ({"start_offset": 29}, 2),
    ],
)
def test_segments_expire_in_order_by_age_size_or_start_offset(rule, count) -> None:
    segments, ages_ms = [(10, 1000), (20, 1000), (30, 1000)], [300, 100, 200]
    assert count_expired(segments, ages_ms.__getitem__, **{"retention_ms": -1, "excess_bytes": 0} | rule) == count
