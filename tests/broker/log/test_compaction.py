"""Compaction keeps only the latest record of each key and changes nothing else about the log."""

from __future__ import annotations

import asyncio
import errno
import itertools
import logging
import random
import threading
from collections import Counter
from contextlib import closing
from dataclasses import replace

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from support.groups.loop import VirtualTimeLoop
from support.log import keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import BYTES_PER_KEY, LogOnDisk, run_blocking

from millstream.broker.event_loop.background import in_interruptible_worker, run_with_worker
from millstream.broker.event_loop.slices import finish
from millstream.broker.log import AppendOrigin, LogConfig, PartitionLog
from millstream.broker.log.cleaning import checked_batches
from millstream.broker.log.cleaning.compaction import Compaction
from millstream.broker.log.cleaning.log_cleaner import RETRY_MS
from millstream.protocol.records import (
    Compression,
    ControlType,
    Record,
    build_batch,
    end_transaction_marker,
    iterate_batches,
)

DELETE_RETENTION_MS = 1000
CONFIG = LogConfig(
    segment_bytes=1200,
    cleanup_policy=("compact",),
    delete_retention_ms=DELETE_RETENTION_MS,
    min_cleanable_dirty_ratio=0.0,
)


def compactible(disk: SimulatedFilesystem | None = None, config: LogConfig = CONFIG) -> LogOnDisk:
    return LogOnDisk(config, disk=disk)


def fill(on_disk: LogOnDisk, keys: int, rounds: int) -> dict[bytes, bytes]:
    """Append `rounds` values for each of `keys` keys. Returns the latest value of each key."""
    latest: dict[bytes, bytes] = {}
    for number in range(rounds):
        for key in range(keys):
            pair = b"key-%d" % key, b"value-%d" % number
            on_disk.append(keyed_batch([pair]))
            latest[pair[0]] = pair[1]
    return latest


def everything(log: PartitionLog) -> list[tuple[int, bytes | None, bytes | None]]:
    """Returns (offset, key, value) of all records except markers, by reading the log."""
    rows: list[tuple[int, bytes | None, bytes | None]] = []
    offset = log.log_start_offset
    while offset < log.log_end_offset:
        result = log.read(offset, max_bytes=500, max_offset=log.log_end_offset)
        assert result.end_offset > offset, f"nothing at {offset}"
        data = [
            result.records[position : position + header.size_bytes]
            for position, header in iterate_batches(result.records)
            if not header.is_control
        ]
        rows += [(record.offset, record.key, record.value) for record in records_of(b"".join(data))]
        offset = result.end_offset
    return rows


def latest_of(log: PartitionLog) -> dict[bytes, bytes]:
    return {key: value for _, key, value in everything(log) if key is not None and value is not None}


def test_compaction_keeps_the_latest_value_of_each_key_at_its_offset() -> None:
    on_disk = compactible()
    latest = fill(on_disk, keys=5, rounds=10)
    before = {offset: (key, value) for offset, key, value in everything(on_disk.log)}
    end_offset = on_disk.log.log_end_offset

    assert on_disk.compact(NOW_MS)

    after = everything(on_disk.log)
    assert latest_of(on_disk.log) == latest
    assert on_disk.log.log_end_offset == end_offset
    assert all(before[offset] == (key, value) for offset, key, value in after)
    assert len(after) < len(before) / 2


def test_compaction_is_repeated_when_the_disk_has_space_again(caplog: pytest.LogCaptureFixture) -> None:
    """The incomplete segment must not stay on the full disk, and the log must not grow until the next start."""
    on_disk = compactible()
    fill(on_disk, keys=5, rounds=10)
    on_disk.logs.checkpoint(0)
    before = on_disk.disk.list(on_disk.log.directory)
    on_disk.disk.fail("write", errno.ENOSPC, path_part=".cleaned")
    assert not on_disk.compact(NOW_MS)
    assert "No space left on device" in caplog.text
    assert on_disk.disk.list(on_disk.log.directory) == before

    on_disk.disk.capacity_bytes = 1_000_000
    assert not on_disk.compact(NOW_MS + RETRY_MS)
    on_disk.disk.capacity_bytes = None
    assert not on_disk.compact(NOW_MS + RETRY_MS - 1)
    assert on_disk.compact(NOW_MS + RETRY_MS)


def test_damaged_log_is_not_compacted_until_it_is_repaired(caplog: pytest.LogCaptureFixture) -> None:
    on_disk = compactible()
    fill(on_disk, keys=5, rounds=10)
    on_disk.disk.content(on_disk.log.segments[0].log_path)[-1] ^= 1
    assert not on_disk.compact(NOW_MS)
    assert not on_disk.compact(NOW_MS + RETRY_MS)
    assert caplog.text.count("found damaged bytes in") == 1
    assert on_disk.log.segments.damaged == [on_disk.log.segments[0]]


def test_compaction_does_not_change_the_active_segment() -> None:
    on_disk = compactible()
    fill(on_disk, keys=2, rounds=20)
    active = on_disk.log.active
    content = bytes(on_disk.disk.content(active.log_path))
    on_disk.compact(NOW_MS)
    assert on_disk.log.active is active
    assert bytes(on_disk.disk.content(active.log_path)) == content


def test_compaction_stops_at_the_high_watermark() -> None:
    on_disk = compactible()
    fill(on_disk, keys=2, rounds=20)
    first_segment_end = on_disk.log.segment_end_offset(0)
    assert not on_disk.compact(NOW_MS, high_watermark=first_segment_end - 1)
    assert on_disk.compact(NOW_MS, high_watermark=first_segment_end)


def test_second_compaction_changes_no_records() -> None:
    on_disk = compactible()
    fill(on_disk, keys=3, rounds=12)
    on_disk.compact(NOW_MS)
    once = everything(on_disk.log)
    on_disk.recompact(NOW_MS)  # merges the small segments of the first compaction
    names = on_disk.disk.list(on_disk.log.directory)
    on_disk.recompact(NOW_MS)
    assert everything(on_disk.log) == once
    assert on_disk.disk.list(on_disk.log.directory) == names


def test_tombstone_is_removed_after_its_delete_horizon() -> None:
    on_disk = compactible()
    on_disk.append(keyed_batch([(b"gone", b"1")]))
    on_disk.append(keyed_batch([(b"gone", None)]))
    fill(on_disk, keys=3, rounds=12)

    on_disk.compact(NOW_MS)
    assert [row for row in everything(on_disk.log) if row[1] == b"gone"] == [(1, b"gone", None)]

    on_disk.recompact(NOW_MS + DELETE_RETENTION_MS - 1)
    assert [row for row in everything(on_disk.log) if row[1] == b"gone"] == [(1, b"gone", None)]

    on_disk.recompact(NOW_MS + DELETE_RETENTION_MS)
    assert [row for row in everything(on_disk.log) if row[1] == b"gone"] == []


def test_tombstone_stays_when_the_clock_was_set_forward_by_mistake() -> None:
    """Consumers that have read the deleted record would never learn of the deletion."""
    on_disk = compactible()
    on_disk.append(keyed_batch([(b"gone", None)]))
    fill(on_disk, keys=3, rounds=12)
    on_disk.compact(NOW_MS)

    on_disk.recompact(NOW_MS + 30 * DELETE_RETENTION_MS, expiry_ms=NOW_MS + 1)
    assert [row for row in everything(on_disk.log) if row[1] == b"gone"] == [(0, b"gone", None)]


def test_timestamps_are_kept_when_a_batch_gets_a_delete_horizon() -> None:
    on_disk = compactible()
    on_disk.append(keyed_batch([(b"gone", None), (b"kept", b"1")], timestamp=NOW_MS - 77))
    fill(on_disk, keys=3, rounds=12)
    on_disk.compact(NOW_MS)
    read = on_disk.log.read(0, max_bytes=100_000, max_offset=2)
    assert [record.timestamp for record in records_of(read.records)] == [NOW_MS - 77, NOW_MS - 77]


def test_last_batch_of_a_producer_is_kept_empty_to_preserve_its_sequence() -> None:
    on_disk = compactible()
    sent = keyed_batch([(b"key-0", b"x")], producer_id=9, producer_epoch=0, base_sequence=0)
    on_disk.append(sent)
    fill(on_disk, keys=2, rounds=20)
    on_disk.compact(NOW_MS)
    assert all(row[2] != b"x" for row in everything(on_disk.log))
    for name in on_disk.disk.list(on_disk.log.directory):
        if name.endswith(".snapshot"):
            on_disk.disk.remove(f"{on_disk.log.directory}/{name}")

    on_disk.kill()

    result = on_disk.log.appender.append_as_leader(sent, leader_epoch=1, now_ms=NOW_MS)
    assert result.is_duplicate
    assert result.base_offset == 0


def test_compaction_removes_aborted_records_before_their_marker() -> None:
    on_disk = compactible()
    on_disk.append(
        keyed_batch([(b"a", b"aborted")], producer_id=5, producer_epoch=0, base_sequence=0, transactional=True)
    )
    marker = end_transaction_marker(
        ControlType.ABORT, producer_id=5, producer_epoch=0, coordinator_epoch=1, timestamp_ms=NOW_MS
    )
    on_disk.append(marker, origin=AppendOrigin.COORDINATOR)
    fill(on_disk, keys=3, rounds=12)
    on_disk.log.last_stable_offset(on_disk.log.log_end_offset)

    on_disk.compact(NOW_MS)

    assert all(row[2] != b"aborted" for row in everything(on_disk.log))
    assert [entry.first_offset for entry in on_disk.log.aborted_transactions(0, 10)] == [0]
    headers = [h for _, h in iterate_batches(on_disk.log.read(0, max_bytes=100_000, max_offset=2).records)]
    assert any(header.is_control for header in headers)


def test_marker_is_removed_delete_retention_ms_after_its_data() -> None:
    on_disk = compactible()
    on_disk.append(
        keyed_batch([(b"key-0", b"committed")], producer_id=5, producer_epoch=0, base_sequence=0, transactional=True)
    )
    marker = end_transaction_marker(
        ControlType.COMMIT, producer_id=5, producer_epoch=0, coordinator_epoch=1, timestamp_ms=NOW_MS
    )
    on_disk.append(marker, origin=AppendOrigin.COORDINATOR)
    later = keyed_batch([(b"later", b"1")], producer_id=5, producer_epoch=0, base_sequence=1)
    on_disk.append(later)
    fill(on_disk, keys=2, rounds=20)

    def markers() -> int:
        read = on_disk.log.read(0, max_bytes=100_000, max_offset=on_disk.log.log_end_offset)
        return sum(header.is_control for _, header in iterate_batches(read.records))

    on_disk.compact(NOW_MS)
    assert markers() == 1  # this compaction still found the data
    on_disk.recompact(NOW_MS + 1)
    assert markers() == 1  # the next one did not, and set the marker's delete horizon
    on_disk.recompact(NOW_MS + 1 + DELETE_RETENTION_MS, is_replicated=False)
    assert markers() == 1  # a replica may have the data, and not the marker
    on_disk.recompact(NOW_MS + 1 + DELETE_RETENTION_MS)
    assert markers() == 0


@pytest.mark.parametrize("control_type", [ControlType.COMMIT, ControlType.ABORT])
def test_new_replica_of_a_compacted_log_has_no_open_transaction_when_its_marker_was_removed(
    control_type: ControlType,
) -> None:
    """The last batch of the producer stays, without records. It must not look like the begin of a transaction."""
    on_disk = compactible()
    on_disk.append(
        keyed_batch([(b"key-0", b"old")], producer_id=5, producer_epoch=0, base_sequence=0, transactional=True)
    )
    marker = end_transaction_marker(
        control_type, producer_id=5, producer_epoch=0, coordinator_epoch=1, timestamp_ms=NOW_MS
    )
    on_disk.append(marker, origin=AppendOrigin.COORDINATOR)
    fill(on_disk, keys=2, rounds=20)
    on_disk.compact(NOW_MS)
    for number in range(1, 3):
        on_disk.recompact(NOW_MS + number * DELETE_RETENTION_MS)
    copied = on_disk.log.read(0, max_bytes=100_000, max_offset=on_disk.log.log_end_offset).records
    assert [header.is_control for _, header in iterate_batches(copied) if header.producer_id == 5] == [False]

    replica = compactible().log
    replica.appender.append_as_follower(copied)

    assert replica.last_stable_offset(replica.log_end_offset) == replica.log_end_offset
    assert [(producer.producer_id, producer.last_sequence) for producer in replica.producers()] == [(5, 0)]


@pytest.mark.parametrize("control_type", [ControlType.COMMIT, ControlType.ABORT])
@pytest.mark.parametrize("has_later_data", [False, True])
def test_marker_stays_only_while_a_new_replica_needs_it_to_know_the_epoch(control_type, has_later_data):
    on_disk = compactible()
    on_disk.append(
        keyed_batch([(b"key-0", b"old")], producer_id=5, producer_epoch=0, base_sequence=0, transactional=True)
    )
    marker = end_transaction_marker(
        control_type, producer_id=5, producer_epoch=1, coordinator_epoch=1, timestamp_ms=NOW_MS
    )
    on_disk.append(marker, origin=AppendOrigin.COORDINATOR)
    if has_later_data:
        on_disk.append(keyed_batch([(b"key-0", b"later")], producer_id=5, producer_epoch=1, base_sequence=0))
    fill(on_disk, keys=2, rounds=20)
    on_disk.compact(NOW_MS)
    for number in range(1, 4):
        on_disk.recompact(NOW_MS + number * DELETE_RETENTION_MS)
    copied = on_disk.log.read(0, max_bytes=100_000, max_offset=on_disk.log.log_end_offset).records

    replica = compactible().log
    replica.appender.append_as_follower(copied)

    assert [(producer.producer_id, producer.producer_epoch) for producer in replica.producers()] == [(5, 1)]
    assert sum(header.is_control for _, header in iterate_batches(copied)) == (0 if has_later_data else 1)


def test_compaction_stops_at_an_open_transaction() -> None:
    on_disk = compactible()
    on_disk.append(keyed_batch([(b"a", b"open")], producer_id=5, producer_epoch=0, base_sequence=0, transactional=True))
    fill(on_disk, keys=2, rounds=20)
    assert not on_disk.compact(NOW_MS)


def test_transaction_stays_unstable_when_the_cleaner_runs_before_its_marker_is_replicated() -> None:
    on_disk, producer = compactible(), {"producer_id": 5, "producer_epoch": 0}
    on_disk.append(keyed_batch([(b"a", b"undecided")], base_sequence=0, transactional=True, **producer))
    on_disk.log.roll()
    marker = end_transaction_marker(ControlType.COMMIT, coordinator_epoch=1, timestamp_ms=NOW_MS, **producer)
    high_watermark = on_disk.append(marker, origin=AppendOrigin.COORDINATOR).base_offset

    finish(on_disk.cleaner.read_timestamps(NOW_MS, lambda _: high_watermark))

    assert on_disk.log.last_stable_offset(high_watermark) == 0


def test_compaction_merges_small_segments_up_to_segment_bytes() -> None:
    on_disk = compactible()
    fill(on_disk, keys=2, rounds=60)
    many = len(on_disk.log.segments)
    on_disk.compact(NOW_MS)
    on_disk.recompact(NOW_MS)
    assert len(on_disk.log.segments) < many / 3
    names = [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith(".log")]
    assert [int(name[:20]) for name in names] == [segment.base_offset for segment in on_disk.log.segments]


def test_compaction_needs_several_passes_when_memory_is_small() -> None:
    on_disk = LogOnDisk(CONFIG, cleaner_memory_bytes=BYTES_PER_KEY * 8)
    latest = fill(on_disk, keys=30, rounds=6)
    rounds = 0
    while on_disk.compact(NOW_MS):
        rounds += 1
    assert rounds > 1
    assert latest_of(on_disk.log) == latest


def test_records_are_not_compacted_before_min_compaction_lag() -> None:
    on_disk = compactible(config=LogConfig(segment_bytes=1200, cleanup_policy=("compact",), min_compaction_lag_ms=50))
    fill(on_disk, keys=2, rounds=20)
    assert not on_disk.compact(NOW_MS + 40)
    assert on_disk.compact(NOW_MS + 60)


def test_log_is_compacted_after_max_compaction_lag_despite_a_low_dirty_ratio() -> None:
    config = LogConfig(
        segment_bytes=1200, cleanup_policy=("compact",), min_cleanable_dirty_ratio=1.1, max_compaction_lag_ms=5000
    )
    on_disk = compactible(config=config)
    fill(on_disk, keys=2, rounds=20)
    assert not on_disk.compact(NOW_MS + 4000)
    assert on_disk.compact(NOW_MS + 6000)


def test_compaction_keeps_the_modification_time_of_segments_without_timestamps() -> None:
    on_disk = compactible(SimulatedFilesystem(seed=1, now_ms=lambda: NOW_MS))
    for _ in range(40):
        on_disk.append(keyed_batch([(b"key", b"value")], timestamp=-1))
    on_disk.disk.now_ms = lambda: NOW_MS + 10**6
    assert on_disk.compact(NOW_MS + 10**6)
    assert on_disk.log.segments[0].age_timestamp == NOW_MS


def test_compaction_changes_nothing_when_the_log_was_truncated_in_the_meantime() -> None:
    on_disk = compactible()
    fill(on_disk, keys=2, rounds=30)
    compaction = written_compaction(on_disk)
    on_disk.log.truncate_to(5)
    before = everything(on_disk.log)
    assert not run_blocking(on_disk.cleaner.swap(compaction))
    assert everything(on_disk.log) == before
    assert not [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith(".cleaned")]


def written_compaction(on_disk: LogOnDisk) -> Compaction:
    on_disk.logs.checkpoint(0)
    work = on_disk.cleaner.choose(NOW_MS, lambda log: log.log_end_offset)
    assert work is not None
    compaction = on_disk.cleaner.begin(work, NOW_MS, expiry_ms=NOW_MS, is_replicated=True)
    compaction.run()
    return compaction


def test_log_has_every_key_between_all_steps_of_a_swap() -> None:
    on_disk = compactible()
    latest = fill(on_disk, keys=3, rounds=20)
    on_disk.log.update_config(replace(CONFIG, segment_bytes=2 * CONFIG.segment_bytes))
    found = []

    assert run_blocking(on_disk.cleaner.swap(written_compaction(on_disk)), lambda: found.append(latest_of(on_disk.log)))

    assert len(found) > 6 and all(each == latest for each in found)
    assert not [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith((".deleted", ".swap"))]


@pytest.mark.parametrize("steps", range(8))
def test_swap_leaves_a_new_topic_alone_when_its_log_is_deleted_meanwhile(steps: int, caplog) -> None:
    on_disk = compactible()
    fill(on_disk, keys=3, rounds=7)
    counter = itertools.count()

    def create_again() -> None:
        if next(counter) == steps:
            on_disk.logs.delete(on_disk.log)
            on_disk.log = on_disk.logs.get_or_create(on_disk.log.topic, bytes(16), 0)
            on_disk.append(keyed_batch([(b"new", b"topic")]))

    assert not run_blocking(on_disk.cleaner.swap(written_compaction(on_disk)), create_again)

    assert everything(on_disk.log) == [(0, b"new", b"topic")]
    assert not on_disk.logs.files.cleaned_until and not on_disk.logs.begin_checkpoint(0).kept_owners
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


def test_damaged_segment_is_not_compacted(caplog: pytest.LogCaptureFixture) -> None:
    on_disk = compactible()
    fill(on_disk, keys=2, rounds=20)
    on_disk.disk.damage(on_disk.log.segments[0].log_path, 100, b"\xff\xff\xff")
    with caplog.at_level(logging.ERROR):
        assert not on_disk.compact(NOW_MS)
    assert "damaged" in caplog.text
    assert on_disk.cleaner.choose(NOW_MS, lambda log: log.log_end_offset) is None


@pytest.mark.exhaustive
@pytest.mark.parametrize("power_loss", [True, False])
def test_compaction_loses_and_restores_no_key_when_it_crashes_at_any_step(power_loss: bool) -> None:
    prepared = compactible()
    prepared.append(keyed_batch([(b"gone", b"1")]))
    prepared.append(keyed_batch([(b"gone", None)]))
    latest = fill(prepared, keys=3, rounds=20)
    prepared.compact(NOW_MS)
    fill(prepared, keys=3, rounds=20)
    end_offset = prepared.log.log_end_offset
    prepared.logs.checkpoint(0)

    steps = 0
    for step in range(1, 400):
        on_disk = compactible(prepared.disk.kill())
        on_disk.entries = list(prepared.entries)
        on_disk.disk.crash_at = on_disk.disk.operations + step
        try:
            on_disk.recompact(NOW_MS + DELETE_RETENTION_MS)
            break
        except SimulatedCrash:
            steps += 1
        on_disk.kill(power_loss=power_loss)
        assert on_disk.log.log_end_offset == end_offset
        assert latest_of(on_disk.log) == latest
        leftovers = [name for name in on_disk.disk.list(on_disk.log.directory) if name.endswith((".cleaned", ".swap"))]
        assert not leftovers
        on_disk.recompact(NOW_MS + DELETE_RETENTION_MS)
        assert latest_of(on_disk.log) == latest
    assert steps > 20


def begin_compaction(on_disk: LogOnDisk) -> Compaction:
    on_disk.logs.checkpoint(0)
    work = on_disk.cleaner.choose(NOW_MS, lambda log: log.log_end_offset)
    return on_disk.cleaner.begin(work, NOW_MS, expiry_ms=NOW_MS, is_replicated=True)


async def cancel_at(disk: SimulatedFilesystem, operation: str, work) -> list[str]:
    """Cancel `work` while its thread is in the first such operation. Returns the later operations."""
    loop, task = asyncio.get_running_loop(), asyncio.create_task(work)
    is_reached, is_cancelled, later = asyncio.Event(), threading.Event(), []

    def before_operation(name: str, path: str) -> None:
        if is_cancelled.is_set():
            later.append(name)
        elif name == operation:
            loop.call_soon_threadsafe(is_reached.set)
            is_cancelled.wait()

    disk.before_operation = before_operation
    await is_reached.wait()
    task.cancel()
    loop.call_soon(is_cancelled.set)
    await asyncio.wait([task])
    disk.before_operation = None
    assert task.cancelled()
    return later


@pytest.mark.parametrize("operation", ["read", "create", "datasync"], ids=["checking", "copying", "indexing"])
def test_cancelled_compaction_reads_no_further_and_leaves_no_files(operation: str) -> None:
    on_disk = compactible()
    fill(on_disk, keys=5, rounds=10)
    compaction = begin_compaction(on_disk)
    before = on_disk.disk.list(on_disk.log.directory)

    later = asyncio.run(cancel_at(on_disk.disk, operation, in_interruptible_worker(compaction.run)))

    assert later.count("read") <= 1
    assert on_disk.disk.list(on_disk.log.directory) == before


def test_cancelled_swap_ends_after_one_group_and_the_next_run_compacts_the_rest() -> None:
    on_disk = compactible()
    latest = fill(on_disk, keys=5, rounds=10)
    compaction = begin_compaction(on_disk)
    compaction.run()

    asyncio.run(cancel_at(on_disk.disk, "rename", run_with_worker(on_disk.cleaner.swap(compaction))))

    on_disk.logs.close()
    restarted = compactible(on_disk.disk.power_loss())
    count = len(everything(restarted.log))
    assert restarted.compact(NOW_MS)
    assert len(everything(restarted.log)) < count < 50
    assert latest_of(restarted.log) == latest


@pytest.mark.parametrize("end", ["space", "stop"])
@pytest.mark.parametrize("suffix", [".log.cleaned", ".log", ".log.swap", ".timeindex.swap"])
def test_swap_waits_while_a_rename_lacks_space(suffix: str, end: str) -> None:
    def refuse(name: str, path: str) -> None:
        if name == "rename" and path.endswith(suffix):
            raise OSError(errno.ENOSPC, "full")

    on_disk = compactible()
    latest = fill(on_disk, keys=5, rounds=10)
    compaction = written_compaction(on_disk)
    on_disk.disk.before_operation = refuse
    with closing(VirtualTimeLoop()) as loop:
        swap = loop.create_task(run_with_worker(on_disk.cleaner.swap(compaction)))
        loop.advance(500)
        assert on_disk.log.is_open and not swap.done()
        assert latest_of(on_disk.log) == latest
        on_disk.logs.checkpoint(0)

        if end == "space":
            on_disk.disk.before_operation = None
        else:
            swap.cancel()
        loop.run(asyncio.wait([swap]))

    assert on_disk.log.is_open == compaction.result.swapped == (end == "space")
    assert latest_of(compactible(on_disk.disk.power_loss()).log) == latest


@pytest.mark.parametrize("read_bytes", [61, 150, 1000])
@pytest.mark.parametrize("codec", Compression)
def test_result_is_the_same_for_any_codec_size_of_reads_and_pauses(codec, read_bytes, monkeypatch) -> None:
    monkeypatch.setattr(checked_batches, "READ_BYTES", read_bytes)
    rng, on_disk, rows = random.Random(read_bytes), compactible(), []
    keys = [b"", b"\0", b"a", *(bytes(size) + b"k" for size in (7, 63, 64, 600))]
    for number in range(30):
        pairs = [(rng.choice(keys), rng.choice((None, b"", b"%d" % number))) for _ in range(rng.choice((1, 1, 70)))]
        records = [Record(at, NOW_MS + rng.randrange(-200, 200), *pair) for at, pair in enumerate(pairs)]
        on_disk.log.update_config(replace(CONFIG, segment_bytes=20_000))
        base_offset = on_disk.append(build_batch(records, compression=codec), leader_epoch=number // 4).base_offset
        rows += [replace(record, offset=base_offset + record.offset) for record in records]
    on_disk.log.roll()
    compaction = begin_compaction(on_disk)

    while not compaction.run(1):
        continue

    assert run_blocking(on_disk.cleaner.swap(compaction))
    stored = b"".join(on_disk.disk.content(segment.log_path) for segment in on_disk.log.segments)
    assert records_of(stored) == sorted({row.key: row for row in rows}.values(), key=lambda row: row.offset)


def test_compaction_reads_new_records_twice_and_compacted_ones_once() -> None:
    on_disk = compactible()
    fill(on_disk, keys=50, rounds=1)
    on_disk.compact(NOW_MS)
    fill(on_disk, keys=10, rounds=5)
    on_disk.logs.checkpoint(0)
    work, reads = on_disk.cleaner.choose(NOW_MS, lambda log: log.log_end_offset), []
    compaction = begin_compaction(on_disk)
    on_disk.disk.before_operation = lambda name, path: name == "read" and reads.append(path)

    compaction.run()

    sealed = on_disk.log.segments[:-1]
    expected = {each.log_path: 1 + (each.base_offset >= work.first_dirty_offset) for each in sealed}
    for_summaries = {path: 2 for path in reads if path.endswith(".log.cleaned")}  # the last headers of each new file
    assert Counter(reads) == expected | for_summaries


@pytest.mark.parametrize("position", [0, 7, 8, 11, 12, 15, 16, 17, 22, 26, 60, 70])
@pytest.mark.parametrize("batch_index", [0, 1, -1])
@pytest.mark.parametrize("is_compacted", [False, True])
def test_damage_in_any_field_stops_the_compaction(position: int, batch_index: int, is_compacted: bool) -> None:
    on_disk = compactible()
    if is_compacted:
        fill(on_disk, keys=40, rounds=1)
        assert on_disk.compact(NOW_MS)
    fill(on_disk, keys=2, rounds=20)
    on_disk.logs.checkpoint(0)
    content = on_disk.disk.content(on_disk.log.segments[0].log_path)
    content[[start for start, _ in iterate_batches(bytes(content))][batch_index] + position] ^= 4

    assert not on_disk.compact(NOW_MS)

    assert on_disk.log.segments.damaged == [on_disk.log.segments[0]]
