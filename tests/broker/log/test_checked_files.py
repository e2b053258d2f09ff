"""Only checked bytes decide a deletion, also in files that were written without checksums."""

from __future__ import annotations

import errno
import os

import pytest
from simulation import SimulatedFilesystem
from support.log.batches import NOW_MS, batch, keyed_batch
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk, remove_checked_files
from support.processes.data_node import DataNode
from support.processes.metadata_node import MetadataNode

from millstream.broker.log import (
    ALL_TABLES,
    BOOT_ID,
    TIME_ENTRY,
    AppendOrigin,
    LogConfig,
    LogManager,
    apply_retention,
    decode_metadata,
)
from millstream.broker.log.checkpoint.checkpoint_files import EMPTY_PRODUCER_STATES, CheckpointFiles
from millstream.broker.log.files.partition_directory import LogIdentity, decode_creation_id, encode_metadata
from millstream.broker.partition import HIGH_WATERMARKS, HighWatermarkCheckpoint
from millstream.protocol.records import ControlType, end_transaction_marker
from millstream.wal import CorruptionError, Journal, OsFilesystem, StorageError

HOUR_MS = 3_600_000


def filled(*, has_checksums=True):
    on_disk = LogOnDisk(LogConfig(segment_bytes=100_000, retention_ms=HOUR_MS), has_checksums=has_checksums)
    for number in range(100):
        on_disk.append(batch(bytes(5000), timestamp=NOW_MS + number))
    on_disk.entries.clear()
    return on_disk


def test_start_keeps_the_segments_when_a_log_start_offset_without_a_checksum_is_wrong():
    on_disk = filled(has_checksums=False)
    on_disk.log.advance_log_start(10)
    on_disk.logs.close()
    on_disk.disk.remove(f"{DIRECTORY}/{ALL_TABLES}")
    path = f"{DIRECTORY}/log-start-offset-checkpoint"
    on_disk.disk.content(path)[-3:] = b"90\n"
    logs = LogManager(on_disk.disk, DIRECTORY)
    logs.load_all()
    logs.replay([])
    assert logs.offline
    logs.close()
    on_disk.disk.content(path)[-3:] = b"10\n"
    on_disk.start()
    assert (on_disk.log.log_start_offset, on_disk.log.log_end_offset) == (10, 100)


def test_start_warns_of_a_changed_checkpoint_file_but_not_of_a_new_replica(caplog):
    on_disk = filled()
    logs = on_disk.logs
    logs.checkpoint(0)
    logs.files.begin_log(logs.disk, LogIdentity(f"{DIRECTORY}/{TOPIC}-7", TOPIC, TOPIC_ID, 7, creation_id=1))
    logs.name_directories([(TOPIC_ID, 7)])

    CheckpointFiles(DIRECTORY).read(logs.disk)
    assert "is not used" not in caplog.text

    on_disk.disk.content(f"{DIRECTORY}/{EMPTY_PRODUCER_STATES}")[-2:] = b"9\n"
    CheckpointFiles(DIRECTORY).read(logs.disk)
    assert f"{EMPTY_PRODUCER_STATES} is not used" in caplog.text


def test_next_checkpoint_deletes_the_segments_that_a_start_has_skipped():
    on_disk = filled()
    first = on_disk.log.segments[0].log_path
    on_disk.log.advance_log_start(50)
    on_disk.restart()
    assert on_disk.disk.exists(first)
    on_disk.logs.checkpoint(0)
    assert not on_disk.disk.exists(first)


@pytest.mark.parametrize("position", [6, 25], ids=["base offset", "last offset delta"])
def test_interrupted_compaction_removes_no_later_segments_when_its_file_has_a_damaged(position):
    on_disk = LogOnDisk(LogConfig(cleanup_policy=("compact",)))
    for number in range(3):
        if number:
            on_disk.log.roll()
        on_disk.append(keyed_batch([(b"key", b"value")]))
    directory, paths = on_disk.log.directory, [segment.log_path for segment in on_disk.log.segments]
    on_disk.disk.fail("rename", errno.EIO, path_part=paths[1])
    assert not on_disk.compact(NOW_MS)
    on_disk.entries.clear()
    on_disk.disk.content(f"{paths[0]}.swap")[position] ^= 1

    with pytest.raises(StorageError, match="where no segment begins"):
        on_disk.kill()

    for name in on_disk.disk.list(directory):
        if name.endswith(".swap"):
            on_disk.disk.remove(f"{directory}/{name}")
    on_disk.kill()
    assert ([segment.log_path for segment in on_disk.log.segments], on_disk.log.log_end_offset) == (paths, 3)


def test_retention_reads_no_records_when_summaries_have_the_ages():
    on_disk, lengths = filled(), []
    on_disk.restart()
    on_disk.log.disk.before_read = lambda path, length, position: lengths.append(length)
    assert apply_retention(on_disk.log, NOW_MS + HOUR_MS + 95, 100) == 5
    assert sum(lengths) < 5000


@pytest.mark.parametrize("has_young_record", [True, False])
def test_retention_checks_the_batches_when_only_the_time_index_has_the_age(has_young_record):
    with MetadataNode() as metadata:
        before = DataNode(metadata, has_journal=False)
        partition, now_ms = before.create(TOPIC), before.services.clock.now_ms()
        partition.log.update_config(LogConfig(segment_ms=2**63 - 1))
        for number in range(20):
            timestamp = now_ms if has_young_record and number == 10 else 1000
            partition.append(batch(bytes(5000), timestamp=timestamp), now_ms=now_ms)
        before.run_loop()
        before.services.logs.close()
        del before.disk.content(partition.log.active.time_index.path)[TIME_ENTRY.size :]
        remove_checked_files(before.disk, before.services.logs.data_directory)
        node = DataNode(metadata, filesystem=before.disk, has_journal=False)
        log = node.partitions.find(TOPIC, 0).log
        assert log.active.max_timestamp == 1000

        metadata.run(node.housekeeping(Journal.open(node.disk, "other"), is_backup=lambda: True).apply_retention())

        assert log.log_start_offset == (0 if has_young_record else 20)


@pytest.mark.parametrize(("retention_bytes", "high_watermark", "start"), [(0, 100, 100), (0, 99, 95), (1, 100, 95)])
def test_only_retention_bytes_of_zero_deletes_the_active_segment(retention_bytes, high_watermark, start):
    on_disk = filled()
    on_disk.log.update_config(LogConfig(retention_bytes=retention_bytes))
    apply_retention(on_disk.log, NOW_MS, high_watermark)
    on_disk.restart()
    assert (on_disk.log.log_start_offset, on_disk.append(batch(b"next")).base_offset) == (start, 100)


def test_recovery_succeeds_when_the_files_belong_to_another_user(tmp_path, monkeypatch):
    def refuse(*arguments, **options):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    killed = LogManager(OsFilesystem(), str(tmp_path))
    log = killed.get_or_create(TOPIC, TOPIC_ID, 0)
    log.appender.append_as_leader(batch(b"a"), leader_epoch=1, now_ms=NOW_MS)
    log.write_out()
    killed.disk.close()
    monkeypatch.setattr(os, "utime", refuse)
    logs = LogManager(OsFilesystem(), str(tmp_path))
    logs.load_all()
    logs.replay([])
    assert logs.find(TOPIC_ID, 0).log_end_offset == 1
    logs.close()


def test_log_without_a_journal_is_served_when_a_torn_batch_has_a_batch_in_a_record():
    on_disk = LogOnDisk()
    on_disk.logs.disk.write_atomically(f"{DIRECTORY}/{BOOT_ID}", b"same boot")
    on_disk.append(batch(b"acknowledged"))
    on_disk.append(batch(batch(b"inner", base_offset=5) + bytes(100)))
    del on_disk.disk.content(on_disk.log.active.log_path)[-50:]
    on_disk.entries.clear()
    on_disk.kill()
    assert on_disk.log.log_end_offset == 1


def test_truncated_abort_does_not_return_when_a_power_failure_follows_a_kill():
    producer = {"producer_id": 7, "producer_epoch": 0}
    abort, commit = (
        end_transaction_marker(outcome, coordinator_epoch=0, timestamp_ms=NOW_MS, **producer)
        for outcome in (ControlType.ABORT, ControlType.COMMIT)
    )
    for seed in range(10):
        on_disk = LogOnDisk(disk=SimulatedFilesystem(seed), has_checksums=False)
        on_disk.append(batch(b"a", base_sequence=0, transactional=True, **producer))
        on_disk.append(abort, origin=AppendOrigin.COORDINATOR)
        on_disk.logs.checkpoint(0)
        on_disk.log.truncate_to(1)
        on_disk.entries.clear()
        on_disk.kill()
        on_disk.append(commit, origin=AppendOrigin.COORDINATOR)
        on_disk.logs.checkpoint(0)
        on_disk.kill(power_loss=True)
        assert on_disk.log.aborted_transactions(0, 2) == [], seed


def flips(data):
    for position, byte in enumerate(data):
        for bit in range(8):
            yield data[:position] + bytes([byte ^ 1 << bit]) + data[position + 1 :]


def test_no_flipped_bit_changes_the_identity_of_a_partition():
    for data in flips(encode_metadata(TOPIC_ID, 1234)):
        try:
            topic_id = decode_metadata(data, "the file")
        except CorruptionError:
            continue
        assert (topic_id, decode_creation_id(data)) == (TOPIC_ID, 1234), data


def test_high_watermarks_are_not_used_when_any_bit_is_flipped():
    disk = LogOnDisk().disk
    checkpoint = HighWatermarkCheckpoint(disk, DIRECTORY)
    checkpoint.write({(TOPIC_ID, 0): 1000})
    assert HighWatermarkCheckpoint(disk, DIRECTORY).read() == {(TOPIC_ID, 0): 1000}
    content = disk.content(f"{DIRECTORY}/{HIGH_WATERMARKS}")
    for data in flips(bytes(content)):
        content[:] = data
        assert HighWatermarkCheckpoint(disk, DIRECTORY).read() == {}, data
