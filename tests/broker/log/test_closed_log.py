"""A closed log reaches no file by name, because another log may have the same names."""

from __future__ import annotations

import errno

import pytest
from support.log import batch, records_of
from support.log.batches import NOW_MS, keyed_batch
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk, append_entry

from millstream.broker.log import FullTruncation, LogConfig, PartitionLog, Truncation, apply_retention
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.partition_directory import DelayedDeletions
from millstream.wal import StorageError

NEW_ID = b"n" * 16
PATH = f"{DIRECTORY}/{TOPIC}-0"


def create_again(on_disk: LogOnDisk) -> PartitionLog:
    """Delete the topic and create it again. Returns the new log, which has one record."""
    on_disk.logs.delete(on_disk.log, NOW_MS)
    new = on_disk.logs.get_or_create(TOPIC, NEW_ID, 0)
    new.appender.append_as_leader(keyed_batch([(b"key", b"new")]), leader_epoch=1, now_ms=NOW_MS)
    new.write_out()
    return new


def files(on_disk: LogOnDisk) -> dict[str, bytes]:
    return {name: bytes(on_disk.disk.content(f"{PATH}/{name}")) for name in on_disk.disk.list(PATH)}


def values(log: PartitionLog) -> list[bytes | None]:
    found = records_of(log.read(0, max_bytes=1 << 20, max_offset=log.log_end_offset).records)
    return [record.value for record in found]


def test_pending_records_are_dropped_when_the_log_is_closed() -> None:
    on_disk = LogOnDisk()
    on_disk.log.appender.append_as_leader(batch(b"old"), leader_epoch=1, now_ms=NOW_MS)
    new = create_again(on_disk)
    assert append_entry(on_disk.log) == []
    assert values(new) == [b"new"]


@pytest.mark.parametrize("change", ["roll", "truncate", "restart", "read", "write"])
def test_closed_log_does_not_access_the_files_of_a_new_log_with_its_name(change: str) -> None:
    on_disk = LogOnDisk()
    for _ in range(3):
        on_disk.append(batch(b"old"))
    old = on_disk.log
    new = create_again(on_disk)
    before = files(on_disk)
    with pytest.raises(StorageError):
        match change:
            case "roll":
                old.roll()
            case "truncate":
                Truncation(old, 1).make()
            case "restart":
                FullTruncation(old, 7).make()
            case "read":
                old.disk.pread(old.active.log_path, 10, 0)
            case "write":
                old.disk.append(old.active.log_path, [b"x"])
    assert files(on_disk) == before
    assert values(new) == [b"new"]


def test_checkpoint_of_a_deleted_log_keeps_the_segments_of_a_new_log() -> None:
    """The old log had deleted its first segment. The first segment of the new log has the same name."""
    on_disk = LogOnDisk(LogConfig(segment_bytes=200, retention_bytes=0))
    for _ in range(4):
        on_disk.append(batch(b"old" * 30))
    assert apply_retention(on_disk.log, NOW_MS, 3)
    checkpoint = on_disk.logs.begin_checkpoint(0)
    new = create_again(on_disk)
    before = files(on_disk)

    [work] = checkpoint.work
    assert f"{PATH}/00000000000000000000.log" in work._changed.deleted
    work.discard_files(DelayedDeletions())
    checkpoint.run()

    assert files(on_disk) == before
    assert values(new) == [b"new"]


def test_truncation_of_a_deleted_log_keeps_the_checkpointed_start_of_a_new_log() -> None:
    on_disk = LogOnDisk()
    for _ in range(9):
        on_disk.append(batch(b"old"))
    on_disk.logs.checkpoint(0)
    cut = Truncation(on_disk.log, 1)
    new = create_again(on_disk)
    for _ in range(5):
        new.appender.append_as_leader(batch(b"new"), leader_epoch=1, now_ms=NOW_MS)
    new.write_out()
    new.advance_log_start(4)
    on_disk.logs.checkpoint(0)

    cut.prepare(Disk(on_disk.disk, 1))

    assert on_disk.logs.files.log_starts[TOPIC, 0] == 4
    assert on_disk.logs.files.recovery_points[TOPIC, 0] == 6


def test_compaction_ends_without_failure_when_the_log_was_deleted(caplog: pytest.LogCaptureFixture) -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=200, cleanup_policy=("compact",), min_cleanable_dirty_ratio=0.0))
    for _ in range(4):
        on_disk.append(keyed_batch([(b"key", b"old" * 30)]))
    on_disk.logs.checkpoint(0)
    work = on_disk.cleaner.choose(NOW_MS, lambda log: log.log_end_offset)
    assert work is not None
    compaction = on_disk.cleaner.begin(work, NOW_MS, expiry_ms=NOW_MS, is_replicated=True)
    create_again(on_disk)
    before = files(on_disk)

    with pytest.raises(StorageError) as refused:
        compaction.run()
    on_disk.cleaner.failed(work.log, refused.value, NOW_MS)

    assert files(on_disk) == before
    assert caplog.text == ""


def test_new_topic_starts_empty_when_an_earlier_deletion_failed() -> None:
    """The new log starts at offset 0, and must not continue after the old records."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"old"))
    on_disk.disk.fail("rename", errno.EIO, path_part=f"{TOPIC}-0")
    with pytest.raises(StorageError):
        on_disk.logs.delete(on_disk.log, NOW_MS)
    new = on_disk.logs.get_or_create(TOPIC, NEW_ID, 0)
    new.appender.append_as_leader(batch(b"new"), leader_epoch=1, now_ms=NOW_MS)
    new.write_out()
    assert values(new) == [b"new"]


def test_new_topic_is_served_when_a_deleted_topic_with_its_name_is_offline() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"old"))
    on_disk.logs.checkpoint(0)
    on_disk.disk = on_disk.disk.kill()
    on_disk.disk.remove(f"{PATH}/00000000000000000000.log")
    with pytest.raises(StorageError):
        on_disk.start()
    new = on_disk.logs.get_or_create(TOPIC, NEW_ID, 0)
    assert new.log_end_offset == 0
    assert not on_disk.logs.offline
    assert [name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-stray")]


def test_directory_of_an_offline_replica_is_renamed_when_it_is_not_assigned() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"old"))
    on_disk.logs.checkpoint(0)
    on_disk.disk = on_disk.disk.kill()
    on_disk.disk.remove(f"{PATH}/00000000000000000000.log")
    with pytest.raises(StorageError):
        on_disk.start()
    on_disk.logs.set_aside_strays({(TOPIC_ID, 0)})
    assert on_disk.logs.offline
    on_disk.logs.set_aside_strays(set())
    assert not on_disk.logs.offline
