"""Opening logs: no reads after a clean shutdown, only unsynced records after a crash, and clear errors for damage."""

from __future__ import annotations

import logging

import pytest
from simulation import SimulatedFilesystem
from support.log import batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import DIRECTORY, TOPIC_ID, LogOnDisk

from millstream.broker.log import LogConfig, LogManager
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import StorageError


class Watched(SimulatedFilesystem):
    """Counts the bytes that are read from segment files."""

    segment_reads: int = 0

    def step(self, operation: str, path: str) -> None:
        if operation == "read" and path.endswith(".log"):
            self.segment_reads += 1
        super().step(operation, path)


def values(on_disk: LogOnDisk) -> list[bytes | None]:
    log = on_disk.log
    found: list[bytes | None] = []
    offset = log.log_start_offset
    while offset < log.log_end_offset:
        result = log.read(offset, max_bytes=1000, max_offset=log.log_end_offset)
        found += [record.value for record in records_of(result.records)]
        offset = result.end_offset
    return found


def test_start_reads_no_records_after_a_clean_shutdown() -> None:
    disk = Watched(seed=1)
    on_disk = LogOnDisk(LogConfig(segment_bytes=500), disk=disk)
    for number in range(30):
        on_disk.append(batch(b"%d" % number, producer_id=1, producer_epoch=0, base_sequence=number))
    on_disk.logs.close()
    disk.segment_reads = 0
    on_disk.start()
    assert disk.segment_reads == 0
    assert on_disk.log.log_end_offset == 30
    assert values(on_disk) == [b"%d" % number for number in range(30)]


def test_clean_shutdown_marker_is_used_only_once() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.close()
    assert on_disk.disk.exists(f"{DIRECTORY}/.kafka_cleanshutdown")
    on_disk.start()
    assert not on_disk.disk.exists(f"{DIRECTORY}/.kafka_cleanshutdown")
    assert not on_disk.disk.power_loss().exists(f"{DIRECTORY}/.kafka_cleanshutdown")


def test_journal_restores_acknowledged_records_after_an_incomplete_write() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.append(batch(b"b"))
    path = on_disk.log.active.log_path
    on_disk.disk.damage(path, len(on_disk.disk.content(path)) - 5, b"xxxxx")
    acknowledged = on_disk.entries
    on_disk.entries = []
    on_disk.kill()
    assert values(on_disk) == [b"a"]
    on_disk.entries = acknowledged
    on_disk.kill()
    assert values(on_disk) == [b"a", b"b"]


def test_second_replay_of_the_journal_appends_no_duplicates() -> None:
    on_disk = LogOnDisk()
    for number in range(5):
        on_disk.append(batch(b"%d" % number))
    on_disk.kill()
    on_disk.kill()
    assert values(on_disk) == [b"%d" % number for number in range(5)]


def test_only_records_above_the_recovery_point_are_verified() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(bytes(200)))
    on_disk.append(batch(bytes(200)))
    on_disk.logs.checkpoint(0)
    on_disk.append(batch(b"c"))
    # Damage in the records below the recovery point is not detected at the start.
    on_disk.disk.damage(on_disk.log.active.log_path, 150, b"damage")
    on_disk.kill()
    assert on_disk.log.log_end_offset == 3


def test_partition_is_offline_when_a_segment_is_shorter_than_its_synced_part(
    caplog: pytest.LogCaptureFixture,
) -> None:
    on_disk = LogOnDisk()
    other = on_disk.logs.get_or_create("other", b"2" * 16, 0)
    on_disk.append(batch(b"a"))
    other.appender.append_as_leader(batch(b"served"), leader_epoch=1, now_ms=NOW_MS)
    other.write_out()
    on_disk.logs.checkpoint(0)
    del on_disk.disk.content(on_disk.log.active.log_path)[10:]
    logs = LogManager(on_disk.disk, DIRECTORY)
    with caplog.at_level(logging.ERROR):
        logs.load_all()
        logs.replay([])
    assert "synced up to offset 1" in caplog.text
    with pytest.raises(StorageError, match="damaged at byte 0"):
        logs.get_or_create("orders", TOPIC_ID, 0)
    served = logs.find(b"2" * 16, 0)
    assert served is not None
    assert served.log_end_offset == 1


def test_journal_keeps_entries_that_could_not_be_replayed_on_a_full_disk() -> None:
    """After a power loss before a checkpoint, the disk was too full for a replay. The next checkpoint then trimmed the
    journal, which had the only copy of acknowledged records."""
    on_disk = LogOnDisk()
    for _ in range(5):
        on_disk.append(batch(bytes(1000)))
    on_disk.disk = on_disk.disk.power_loss()
    on_disk.disk.capacity_bytes = 2000
    logs = LogManager(on_disk.disk, DIRECTORY)
    logs.load_all()
    logs.replay(on_disk.entries)
    assert ("orders", 0) in logs.offline
    on_disk.disk.capacity_bytes = 1 << 20  # the files of a checkpoint need space
    kept_from = logs.checkpoint(len(on_disk.entries) + 1)
    on_disk.disk = on_disk.disk.kill()
    on_disk.entries = [entry for entry in on_disk.entries if entry.sequence >= kept_from]
    on_disk.start()
    assert on_disk.log.log_end_offset == 5


def test_offline_partition_is_verified_again_after_a_clean_shutdown() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.checkpoint(0)
    del on_disk.disk.content(on_disk.log.active.log_path)[10:]
    logs = LogManager(on_disk.disk, DIRECTORY)
    logs.load_all()
    logs.replay([])
    logs.close()
    logs = LogManager(on_disk.disk, DIRECTORY)
    logs.load_all()
    assert ("orders", 0) in logs.offline


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
@pytest.mark.parametrize("damage", ["removed", "zeros", "garbage", "half"])
def test_damaged_index_is_rebuilt_from_its_segment(suffix: str, damage: str) -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=3000, index_interval_bytes=100))
    for number in range(60):
        on_disk.append(batch(b"%d" % number, timestamp=NOW_MS + number), now_ms=NOW_MS + number)
    on_disk.logs.close()
    path = on_disk.log.segments[0].stem + suffix
    if damage == "removed":
        on_disk.disk.remove(path)
    else:
        content = on_disk.disk.content(path)
        if damage == "half":
            del content[len(content) // 2 + 1 :]
        else:
            content[:] = bytes(len(content)) if damage == "zeros" else b"\x7f\x13" * (len(content) // 2)
    on_disk.start()
    for offset in (0, 7, 20, 29):
        read = on_disk.log.read(offset, max_bytes=80, max_offset=60)
        assert records_of(read.records)[0].value == b"%d" % offset
    if suffix == ".index":
        found = on_disk.log.offset_for_timestamp(NOW_MS + 12, max_offset=60)
        assert found is not None
        assert found.offset == 12


def test_read_reports_a_damaged_segment_and_other_records_are_served(caplog: pytest.LogCaptureFixture) -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=500))
    for number in range(20):
        on_disk.append(batch(b"%d" % number))
    on_disk.logs.close()
    on_disk.disk.damage(on_disk.log.segments[1].log_path, 0, bytes(40))
    on_disk.start()
    damaged = on_disk.log.segments[1].base_offset
    with caplog.at_level(logging.ERROR), pytest.raises(KafkaError) as refused:
        on_disk.log.read(damaged, max_bytes=100, max_offset=20)
    assert refused.value.code is ErrorCode.CORRUPT_MESSAGE
    assert "is damaged at byte 0" in caplog.text
    after = on_disk.log.segments[2].base_offset
    assert records_of(on_disk.log.read(after, max_bytes=100, max_offset=20).records)[0].offset == after
    assert on_disk.append(batch(b"20")).base_offset == 20


def test_leader_epochs_are_restored_from_batches_when_their_file_is_damaged() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"), leader_epoch=3)
    on_disk.append(batch(b"b"), leader_epoch=5)
    on_disk.logs.close()
    on_disk.disk.content(f"{on_disk.log.directory}/leader-epoch-checkpoint")[:] = b"nonsense"
    on_disk.start()
    assert on_disk.log.leader_epochs.entries == [(3, 0), (5, 1)]


@pytest.mark.parametrize("content", [b"", b"0\n7\n", b"garbage\xff\n"])
def test_all_records_are_verified_when_the_recovery_point_file_is_damaged(content: bytes) -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.close()
    on_disk.disk.content(f"{DIRECTORY}/recovery-point-offset-checkpoint")[:] = content
    on_disk.entries = []
    on_disk.start()
    assert values(on_disk) == [b"a"]


def test_partition_is_offline_when_records_are_missing_before_the_journal() -> None:
    on_disk = LogOnDisk()
    for number in range(4):
        on_disk.append(batch(b"%d" % number))
    del on_disk.entries[1:3]
    on_disk.disk.remove(on_disk.log.active.log_path)
    logs = LogManager(on_disk.disk, DIRECTORY)
    logs.load_all()
    logs.replay(on_disk.entries)
    assert "offsets 1 to 3 are missing" in logs.offline[("orders", 0)]


def test_directory_is_created_again_when_its_creation_was_interrupted() -> None:
    on_disk = LogOnDisk()
    on_disk.disk.content(f"{on_disk.log.directory}/partition.metadata")[:] = b""
    on_disk.kill()
    assert on_disk.append(batch(b"a")).base_offset == 0


def damaged_in_the_middle(on_disk):
    """Returns the last segment's content."""
    for number in range(30):
        on_disk.append(batch(b"%d" % number))
    on_disk.disk.damage(on_disk.log.segments[1].log_path, 65, b"xx")
    return on_disk.disk.content(on_disk.log.active.log_path)


def set_aside(on_disk):
    paths = [f"{on_disk.log.directory}/{name}" for name in on_disk.disk.list(on_disk.log.directory)]
    return [on_disk.disk.content(path) for path in paths if path.endswith(".set-aside")]


@pytest.mark.parametrize("deleted_segments", [0, 1])
def test_records_after_a_damage_are_not_deleted_when_the_checkpoint_files_are_lost(deleted_segments):
    on_disk = LogOnDisk(LogConfig(segment_bytes=500))
    last = damaged_in_the_middle(on_disk)
    if deleted_segments:
        on_disk.log.delete_oldest_segments(deleted_segments)
    start_offset = on_disk.log.log_start_offset
    on_disk.logs.close()
    on_disk.entries = []
    for name in on_disk.disk.list(DIRECTORY):
        if name.endswith("-checkpoint"):
            on_disk.disk.remove(f"{DIRECTORY}/{name}")

    on_disk.start()

    assert last in set_aside(on_disk)
    assert on_disk.log.log_start_offset == start_offset


def test_nothing_is_set_aside_when_the_journal_has_the_records_of_a_new_log():
    on_disk = LogOnDisk(LogConfig(segment_bytes=500))
    damaged_in_the_middle(on_disk)

    on_disk.kill()

    assert len(values(on_disk)) == 30
    assert not set_aside(on_disk)
