"""Checkpoints that fail halfway. The next one must not trim journal entries whose records were never synced.

The simulated disk loses unsynced data at a power loss.
"""

from __future__ import annotations

import errno

import pytest
from simulation import SimulatedFilesystem
from support.log.batches import NOW_MS, batch, records_of

from millstream.broker.log import LogConfig, LogManager, PartitionLog
from millstream.wal import StorageError, SyncFailed

VALUES = [b"%d" % number * 500 for number in range(40)]
# Each batch gets an index entry, so every checkpoint has to flush the index.
CONFIG = LogConfig(index_interval_bytes=0)
TOPIC_IDS = {"first": b"1" * 16, "second": b"2" * 16}


def open_logs(disk: SimulatedFilesystem) -> tuple[LogManager, list[PartitionLog]]:
    manager = LogManager(disk, "data", config_of=lambda topic: CONFIG)
    manager.load_all()
    manager.replay([])
    return manager, [manager.get_or_create(topic, topic_id, 0, config=CONFIG) for topic, topic_id in TOPIC_IDS.items()]


def appended(disk: SimulatedFilesystem) -> tuple[LogManager, list[PartitionLog]]:
    manager, logs = open_logs(disk)
    for log in logs:
        for value in VALUES:
            log.appender.append_as_leader(batch(value), leader_epoch=1, now_ms=NOW_MS)
            log.write_out()
    return manager, logs


def values_of(log: PartitionLog) -> list[bytes | None]:
    read = log.read(0, max_bytes=1 << 20, max_offset=log.log_end_offset, at_least_one_batch=True)
    return [record.value for record in records_of(bytes(read.records))]


@pytest.mark.parametrize("refused", TOPIC_IDS)
def test_checkpoint_syncs_all_logs_when_the_previous_one_failed(refused: str) -> None:
    """Logs that come before the failed one still count as unsynced."""
    disk = SimulatedFilesystem(seed=1)
    manager, _ = appended(disk)
    disk.fail("write", errno.ENOSPC, path_part=f"{refused}-0/00000000000000000000.index")
    with pytest.raises(StorageError):
        manager.begin_checkpoint(1000)

    trimmed_below = manager.checkpoint(1000)

    assert trimmed_below == 1000
    _, reopened = open_logs(disk.power_loss())
    assert [values_of(log) for log in reopened] == [VALUES, VALUES]


@pytest.mark.parametrize(
    ("operation", "path_part"),
    [
        ("write", "first-0/leader-epoch-checkpoint"),
        ("write", "recovery-point-offset-checkpoint"),
        ("write", "log-start-offset-checkpoint"),
        ("datasync", "recovery-point-offset-checkpoint"),
        ("open", "second-0/00000000000000000000.log"),
        ("rename", "empty-producer-state-checkpoint"),
    ],
)
def test_checkpoint_succeeds_again_when_its_files_can_be_written(operation: str, path_part: str) -> None:
    """One failure must not make all later checkpoints fail, because the journal would grow."""
    disk = SimulatedFilesystem(seed=1)
    manager, logs = appended(disk)
    if operation == "open":
        manager.disk.close()  # so that the checkpoint has to open the file
    fault = disk.fail(operation, errno.EMFILE if operation == "open" else errno.ENOSPC, path_part=path_part, times=-1)
    for _ in range(2):
        with pytest.raises(StorageError):
            manager.checkpoint(1000)
    fault.times = 0
    for log in logs:
        log.appender.append_as_leader(batch(b"later"), leader_epoch=1, now_ms=NOW_MS)
        log.write_out()

    assert manager.checkpoint(2000) == 2000

    _, reopened = open_logs(disk.power_loss())
    assert [values_of(log) for log in reopened] == [[*VALUES, b"later"]] * 2
    assert [log.leader_epochs.entries for log in reopened] == [[(1, 0)]] * 2


@pytest.mark.parametrize(
    ("operation", "path_part"),
    [("datasync", "first-0/00000000000000000000.log"), ("sync_directory", "first-0"), ("sync_directory", "data")],
)
def test_checkpoint_is_refused_after_a_failed_sync(operation: str, path_part: str) -> None:
    """The kernel may drop data that it could not write. A second sync would then succeed without it."""
    disk = SimulatedFilesystem(seed=1)
    manager, _ = appended(disk)
    manager.get_or_create("third", b"3" * 16, 0)
    disk.fail(operation, errno.EIO, path_part=path_part)
    with pytest.raises(SyncFailed):
        manager.checkpoint(1000)
    with pytest.raises(SyncFailed, match="restart this node"):
        manager.checkpoint(1000)


def test_truncation_lowers_the_recovery_point_when_the_last_checkpoint_failed() -> None:
    disk = SimulatedFilesystem(seed=1)
    manager, (first, _) = appended(disk)
    disk.fail("write", errno.ENOSPC, path_part="recovery-point-offset-checkpoint")
    with pytest.raises(StorageError):
        manager.checkpoint(1000)
    first.truncate_to(5)
    first.appender.append_as_leader(batch(b"other"), leader_epoch=2, now_ms=NOW_MS)
    first.write_out()
    manager.checkpoint(2000)
    _, (reopened, _) = open_logs(disk.power_loss())
    assert values_of(reopened) == [*VALUES[:5], b"other"]


def test_second_truncation_lowers_the_recovery_point_when_the_first_could_not() -> None:
    """Otherwise the log ends below the recovery point in the file, and the partition is offline after a restart."""
    disk = SimulatedFilesystem(seed=1)
    manager, (first, _) = appended(disk)
    manager.checkpoint(0)
    disk.fail("write", errno.ENOSPC, path_part="recovery-point-offset-checkpoint")
    with pytest.raises(StorageError):
        first.truncate_to(5)
    first.truncate_to(5)
    reopened = LogManager(disk.power_loss(), "data", config_of=lambda topic: CONFIG)
    reopened.load_all()
    reopened.replay([])
    assert not reopened.offline


def test_checkpoint_of_a_deleted_log_does_not_change_a_new_log_with_its_name() -> None:
    """The leader epoch file of the deleted log must not be written into the directory of the new topic."""
    disk = SimulatedFilesystem(seed=1)
    manager, (first, _) = appended(disk)
    checkpoint = manager.begin_checkpoint(1000)
    manager.delete(first)
    successor = manager.get_or_create("first", b"9" * 16, 0, config=CONFIG)
    checkpoint.run()
    assert successor.leader_epochs.entries == []


def test_journal_keeps_the_entries_of_a_log_that_has_failed() -> None:
    """A log fails if it cannot remove a torn write. It is not synced any more, so the journal must keep its records."""
    disk = SimulatedFilesystem(seed=1)
    manager, (first, second) = open_logs(disk)
    for log in (first, second):
        log.appender.append_as_leader(batch(VALUES[0]), leader_epoch=1, now_ms=NOW_MS)
        log.write_out()
    first.appender.append_as_leader(batch(VALUES[1]), leader_epoch=1, now_ms=NOW_MS)
    disk.fail("write", errno.EIO, path_part="first-0/")
    disk.fail("truncate", errno.EIO, path_part="first-0/")
    with pytest.raises(StorageError):
        first.write_out()
    assert first.refusal

    assert manager.checkpoint(1000) == 0
    checkpoint = manager.begin_checkpoint(1000)
    assert (checkpoint.sequence, checkpoint.kept_owners) == (1000, {first.topic_id + bytes(4)})
