"""Checkpoints begin in steps, one log in each. Logs may change, fail or be deleted between the steps."""

from __future__ import annotations

import errno
import threading

import pytest
from support.exhaustive import mostly_exhaustive
from support.log import batch, records_of, run_checkpoint_steps_seed
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.event_loop.slices import finish
from millstream.broker.log import PartitionLog
from millstream.broker.log.checkpoint.checkpointing import LOGS_PER_THREAD
from millstream.broker.log.checkpoint.log_checkpoint import LogCheckpoint
from millstream.broker.platform.volume import Volume
from millstream.broker.platform.volume_budget import COMMITTED_BYTES_PER_SYNC_THREAD
from millstream.wal import StorageError

TOPIC_ID = b"m" * 16


def append(log: PartitionLog, value: bytes) -> None:
    log.appender.append_as_leader(batch(value), leader_epoch=1, now_ms=NOW_MS)
    log.write_out()


def three_logs() -> tuple[LogOnDisk, list[PartitionLog]]:
    """Three logs with one record each."""
    node = LogOnDisk()
    node.logs.checkpoint(0)
    logs = [node.logs.get_or_create("many", TOPIC_ID, partition) for partition in range(3)]
    for log in logs:
        append(log, b"a")
    return node, logs


def values_after_power_loss(node: LogOnDisk) -> list[list[bytes | None]]:
    """Only records that a checkpoint synced survive, because these logs have no journal."""
    node.kill(power_loss=True)
    logs = [node.logs.get_or_create("many", TOPIC_ID, partition) for partition in range(3)]
    reads = [log.read(0, max_bytes=1 << 20, max_offset=log.log_end_offset).records for log in logs]
    return [[record.value for record in records_of(read)] for read in reads]


def test_checkpoint_begins_with_one_log_in_each_step() -> None:
    node, logs = three_logs()
    steps = node.logs.begin_checkpoint_steps(9)
    for begun in (1, 2, 3):
        next(steps)
        assert [log.is_dirty for log in logs] == [False] * begun + [True] * (3 - begun)
    checkpoint = finish(steps)
    checkpoint.run()
    assert checkpoint.sequence == 9
    assert [log.recovery_point for log in logs] == [1, 1, 1]


def test_next_checkpoint_includes_a_log_when_it_changed_between_two_steps() -> None:
    node, logs = three_logs()
    steps = node.logs.begin_checkpoint_steps(9)
    next(steps)
    append(logs[0], b"b")
    finish(steps).run()
    assert logs[0].recovery_point == 1
    node.logs.checkpoint(9)
    assert values_after_power_loss(node) == [[b"a", b"b"], [b"a"], [b"a"]]


def test_next_checkpoint_includes_all_logs_when_one_cannot_begin() -> None:
    node, logs = three_logs()
    steps = node.logs.begin_checkpoint_steps(9)
    next(steps)
    logs[1].appender.append_as_leader(batch(b"lost"), leader_epoch=1, now_ms=NOW_MS)
    node.disk.fail("write", errno.ENOSPC, path_part="many-1/")
    with pytest.raises(StorageError):
        finish(steps)
    with pytest.raises(StorageError):
        logs[1].write_out()
    assert node.logs.checkpoint(9) == 9
    assert values_after_power_loss(node) == [[b"a"], [b"a"], [b"a"]]


def test_checkpoint_keeps_the_journal_when_a_log_fails_between_two_steps() -> None:
    node, logs = three_logs()
    steps = node.logs.begin_checkpoint_steps(9)
    next(steps)
    logs[1].appender.append_as_leader(batch(b"lost"), leader_epoch=1, now_ms=NOW_MS)
    for operation in ("write", "truncate"):
        node.disk.fail(operation, errno.EIO, path_part="many-1/")
    with pytest.raises(StorageError):
        logs[1].write_out()
    assert logs[1].refusal
    checkpoint = finish(steps)
    checkpoint.run()
    assert checkpoint.kept_owners == {logs[1].topic_id + logs[1].partition.to_bytes(4)}
    assert [log.recovery_point for log in logs] == [1, 0, 1]


def test_checkpoint_skips_a_log_when_it_is_deleted_between_two_steps() -> None:
    node, logs = three_logs()
    steps = node.logs.begin_checkpoint_steps(9)
    next(steps)
    node.logs.delete(logs[0])
    node.logs.delete(logs[1])
    checkpoint = finish(steps)
    checkpoint.run()
    assert checkpoint.sequence == 9
    assert logs[2].recovery_point == 1


def test_next_checkpoint_includes_all_logs_when_the_steps_are_cancelled() -> None:
    node, _ = three_logs()
    steps = node.logs.begin_checkpoint_steps(9)
    next(steps)
    steps.close()
    node.logs.checkpoint(9)
    assert values_after_power_loss(node) == [[b"a"], [b"a"], [b"a"]]


def test_recovery_point_is_not_above_the_log_end_when_a_truncation_interrupts_its_calculation() -> None:
    """The comparison stands for a thread switch: the checkpoint's thread raises the recovery point, and the event loop
    truncates the log."""

    class TruncatesWhenCompared(int):
        def __gt__(self, other: int) -> bool:
            node.log.truncate_to(1)
            return int(self) > other

    node = LogOnDisk()
    for value in (b"a", b"b", b"c"):
        node.append(batch(value))
    checkpoint = LogCheckpoint(node.log)
    checkpoint.end_offset = TruncatesWhenCompared(checkpoint.end_offset)
    checkpoint.finish()
    assert (node.log.log_end_offset, node.log.recovery_point) == (1, 1)


@pytest.mark.exhaustive
@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 90, 30)))
def test_acknowledged_records_survive_crashes_when_logs_change_between_the_steps(first_seed: int) -> None:
    crashes = 0
    for seed in range(first_seed, first_seed + 30):
        try:
            crashes += run_checkpoint_steps_seed(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed} of run_checkpoint_steps_seed: {error}") from error
    assert crashes >= 30


def test_shutdown_is_not_clean_when_the_last_checkpoint_never_ran() -> None:
    """After a wrong clean shutdown marker, the next start ended the log at the previous checkpoint. Later records were
    duplicated or lost."""
    node = LogOnDisk()
    node.append(batch(b"a"))
    node.logs.checkpoint(0)
    node.append(batch(b"b"))
    node.logs.begin_checkpoint(0)
    node.restart()
    node.append(batch(b"c"))
    found = records_of(node.log.read(0, max_bytes=1 << 20, max_offset=3).records)
    assert [(record.offset, record.value) for record in found] == [(0, b"a"), (1, b"b"), (2, b"c")]


def test_new_file_still_needs_a_sync_when_it_was_created_during_a_checkpoint() -> None:
    node = LogOnDisk()
    checkpoint = LogCheckpoint(node.log)
    node.log.catch_up_source.begin_catch_up(2)
    checkpoint.finish()
    assert [path.rpartition("/")[2] for path in node.log.new_files.paths] == ["copy-source"]


@pytest.mark.parametrize(
    ("committed_bytes", "alone_count"),
    [(None, 0), (1, 2 * LOGS_PER_THREAD + 5), (COMMITTED_BYTES_PER_SYNC_THREAD // LOGS_PER_THREAD, LOGS_PER_THREAD)],
    ids=["idle disk", "small commits", "growing journal"],
)
def test_checkpoint_syncs_each_log_once_and_in_as_many_threads_as_the_volume_allows(
    committed_bytes: int | None, alone_count: int
) -> None:
    node, syncs = LogOnDisk(), []
    node.logs.checkpoint(0)
    logs = [node.logs.get_or_create("many", TOPIC_ID, partition) for partition in range(2 * LOGS_PER_THREAD + 5)]
    for log in logs:
        append(log, b"x")

    def commit() -> None:
        if committed_bytes is not None:
            node.logs.disk.volume.commit_ended(committed_bytes, 0.001)
            node.logs.disk.volume.commit_began()

    def note(operation: str, path: str) -> None:
        if "sync" in operation and path.endswith(".log"):
            syncs.append((path, threading.current_thread()))
            commit()

    commit()
    node.disk.before_operation = note
    node.logs.begin_checkpoint(0).run()
    assert sorted(path for path, _ in syncs) == sorted(log.active.log_path for log in logs)
    assert sum(thread is threading.current_thread() for _, thread in syncs) == alone_count


@pytest.mark.parametrize(
    ("latency_s", "has_threads", "concurrent_count"),
    [(0.008, True, 12), (0.0007, True, 1), (0.008, False, 1)],
    ids=["distant disk", "usual disk", "simulation"],
)
def test_checkpoint_syncs_few_logs_at_once_only_on_a_distant_disk(latency_s, has_threads, concurrent_count):
    node, threads, together = LogOnDisk(), set(), threading.Barrier(concurrent_count, timeout=60)
    node.logs.checkpoint(0)
    volume = node.logs.disk.volume = Volume(has_threads=has_threads)
    volume.commit_ended(100, latency_s, frame_bytes=100, is_plain=True)
    for partition in range(12):
        append(node.logs.get_or_create("few", TOPIC_ID, partition), b"x")

    def meet(operation, path):
        if "sync" in operation and path.endswith(".log"):
            threads.add(threading.current_thread())
            together.wait()

    node.disk.before_operation = meet
    node.logs.begin_checkpoint(0).run()
    assert len(threads) == concurrent_count


def test_checkpoint_syncs_each_log_when_the_system_starts_no_more_threads(monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    node, synced = LogOnDisk(), []
    node.logs.checkpoint(0)
    logs = [node.logs.get_or_create("many", TOPIC_ID, partition) for partition in range(LOGS_PER_THREAD + 1)]
    for log in logs:
        append(log, b"x")
    node.disk.before_operation = lambda operation, path: synced.append(path) if "sync" in operation else None
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        node.logs.begin_checkpoint(0).run()
    assert [synced.count(log.active.log_path) for log in logs] == [1] * len(logs)


def log_with_two_deleted_segments() -> LogOnDisk:
    node = LogOnDisk()
    for _ in range(2):
        append(node.log, b"old")
        node.log.roll()
    node.log.delete_oldest_segments(2)
    return node


def test_deleted_records_do_not_return_when_the_log_restarts_below_them_during_a_checkpoint() -> None:
    node = log_with_two_deleted_segments()
    checkpoint = node.logs.begin_checkpoint(0)

    node.log.truncate_fully_and_start_at(0)
    append(node.log, b"new")
    node.log.roll()
    append(node.log, b"new")
    checkpoint.run()

    assert [record.value for record in records_of(node.log.read(1, max_bytes=1000, max_offset=2).records)] == [b"new"]


def test_log_keeps_its_file_when_it_restarts_at_a_deleted_segment_before_a_checkpoint() -> None:
    node = log_with_two_deleted_segments()

    node.log.truncate_fully_and_start_at(0)
    node.logs.checkpoint(0)

    assert node.log.is_open


def replaced_by_checkpoint(node: LogOnDisk) -> set[str]:
    node.disk.trace.clear()
    node.logs.checkpoint(0)
    names = {path.rpartition("/")[2].removesuffix(".tmp") for action, path in node.disk.trace if action == "rename"}
    return names - {"leader-epoch-checkpoint"}


def test_checkpoint_replaces_only_the_files_that_change() -> None:
    node, logs = three_logs()
    node.logs.checkpoint(0)
    assert replaced_by_checkpoint(node) == set()

    append(logs[0], b"b")

    replaced = replaced_by_checkpoint(node)
    assert "recovery-point-offset-checkpoint" in replaced and "log-start-offset-checkpoint" not in replaced


def test_checkpoint_replaces_an_unchanged_file_that_is_damaged_or_may_not_be_durable() -> None:
    node, logs = three_logs()
    node.logs.checkpoint(0)
    node.disk.damage(f"{node.logs.data_directory}/logs-checkpoint", 3, b"?")
    assert replaced_by_checkpoint(node) == {"logs-checkpoint"}

    fault = node.disk.fail("sync_directory", errno.EMFILE, times=-1)
    node.disk.remove(f"{node.logs.data_directory}/logs-checkpoint")
    node.logs.name_directories([(TOPIC_ID, logs[0].partition)])
    fault.times = 0

    assert replaced_by_checkpoint(node) == {"logs-checkpoint"}
