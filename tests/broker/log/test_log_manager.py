"""The logs of a node: directories, topic ids, deletion and failed checkpoints."""

from __future__ import annotations

import errno
import itertools
import logging
import os
from pathlib import Path

import pytest
from simulation import SimulatedFilesystem
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk

from millstream.broker.log import LogConfig, LogManager, journal_entries, remove_paths
from millstream.broker.log.files.own_files import parse_directory_name
from millstream.broker.log.files.partition_directory import decode_metadata, encode_metadata, renamed
from millstream.protocol.records import iterate_batches, read_records
from millstream.wal import CorruptionError, Entry, OsFilesystem, StorageError


def test_data_directory_has_kafkas_layout() -> None:
    on_disk = LogOnDisk(LogConfig(index_interval_bytes=1))
    on_disk.append(batch(b"a"))
    on_disk.append(batch(b"b"))
    on_disk.logs.close()
    assert on_disk.disk.list(f"{DIRECTORY}/{TOPIC}-0") == [
        "00000000000000000000.index",
        "00000000000000000000.log",
        "00000000000000000000.summary",
        "00000000000000000000.timeindex",
        "leader-epoch-checkpoint",
        "partition.metadata",
    ]
    assert bytes(on_disk.disk.content(f"{DIRECTORY}/{TOPIC}-0/partition.metadata")) == (
        b"version: 0\ntopic_id: AAECAwQFBgcICQoLDA0ODw\ncreation_id: 1\nchecksums: 2c497f61 5fa3ec41 7a3ee0bd\n"
    )
    assert bytes(on_disk.disk.content(f"{DIRECTORY}/recovery-point-offset-checkpoint")) == b"0\n1\norders 0 2\n"


@pytest.mark.parametrize(
    ("name", "parsed"),
    [("a-0", ("a", 0)), ("a-b-12", ("a-b", 12)), ("journal", None), ("a-", None), ("-1", None), ("a-01", None)],
)
def test_directory_names_are_parsed(name: str, parsed: tuple[str, int] | None) -> None:
    assert parse_directory_name(name) == parsed


def test_name_of_a_deleted_directory_is_shortened_when_too_long() -> None:
    name = renamed("t" * 249, 99999, TOPIC_ID, "-delete")
    assert len(name) == 255
    assert parse_directory_name(name) is None


@pytest.mark.parametrize("data", [b"", b"version: 1\ntopic_id: AAECAwQFBgcICQoLDA0ODw\n", b"version: 0\n", b"\xff"])
def test_damaged_partition_metadata_is_rejected(data: bytes) -> None:
    assert decode_metadata(encode_metadata(TOPIC_ID), "x") == TOPIC_ID
    with pytest.raises(CorruptionError):
        decode_metadata(data, "x")


def test_files_of_a_deleted_log_are_removed_after_the_delay() -> None:
    on_disk = LogOnDisk(LogConfig(file_delete_delay_ms=1000))
    on_disk.append(batch(b"a"))
    on_disk.logs.delete(on_disk.log, NOW_MS)
    assert on_disk.logs.find(TOPIC_ID, 0) is None
    assert f"{TOPIC}-0" not in on_disk.disk.list(DIRECTORY)
    assert remove_paths(on_disk.disk, on_disk.logs.take_deleted(NOW_MS + 999)) == 0
    assert remove_paths(on_disk.disk, on_disk.logs.take_deleted(NOW_MS + 1000)) == 1
    assert not [name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-delete")]
    with pytest.raises(StorageError, match="was deleted"):
        on_disk.log.appender.append_as_leader(batch(b"b"), leader_epoch=1, now_ms=NOW_MS)


def test_deleted_logs_are_removed_although_one_of_them_cannot_be(caplog: pytest.LogCaptureFixture) -> None:
    """Otherwise the others would take disk space until the next start, too."""
    on_disk = LogOnDisk()
    for index in range(3):
        on_disk.logs.delete(on_disk.logs.get_or_create(TOPIC, TOPIC_ID, index), NOW_MS)
    on_disk.disk.fail("remove", errno.EACCES, path_part=f"{TOPIC}-0.")
    due = on_disk.logs.take_deleted(NOW_MS + on_disk.config.file_delete_delay_ms)

    assert remove_paths(on_disk.disk, due) == 2

    assert [name[:8] for name in on_disk.disk.list(DIRECTORY) if name.endswith("-delete")] == [f"{TOPIC}-0"]
    assert "it takes disk space until the next start" in caplog.text


def test_topic_is_empty_when_created_again_with_the_same_name() -> None:
    on_disk = LogOnDisk()
    for _ in range(5):
        on_disk.append(batch(b"old"))
    on_disk.logs.checkpoint(0)
    on_disk.logs.delete(on_disk.log, NOW_MS)
    again = on_disk.logs.get_or_create(TOPIC, b"n" * 16, 0)
    assert again.log_end_offset == 0
    on_disk.entries.clear()
    on_disk.disk = on_disk.disk.kill()
    logs = LogManager(on_disk.disk, DIRECTORY)
    logs.load_all()
    logs.replay([])
    assert [log.topic_id for log in logs.logs.values()] == [b"n" * 16]
    assert not logs.offline


def test_replay_skips_deleted_partitions_and_repeats_removals() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    stranger = journal_entries.encode_append_header(b"s" * 16, 3, 0, -1) + batch(b"x")
    on_disk.entries.append(Entry(2, journal_entries.APPEND, memoryview(stranger)))
    on_disk.entries.append(Entry(3, journal_entries.REMOVED, memoryview(journal_entries.encode_removed(TOPIC_ID, 0))))
    logs = LogManager(on_disk.disk.kill(), DIRECTORY)
    logs.load_all()
    assert logs.replay(on_disk.entries) == 2
    assert logs.logs == {}


@pytest.mark.parametrize("checkpointed", [False, True])
@pytest.mark.parametrize("is_kill", [False, True], ids=["power loss", "kill"])
def test_replica_keeps_its_records_when_it_was_removed_and_assigned_again(checkpointed: bool, is_kill: bool) -> None:
    """The replica keeps its topic id. The removal in the journal affects only earlier records."""
    on_disk = LogOnDisk()
    for _ in range(5):
        on_disk.append(batch(b"former"))
    on_disk.logs.delete(on_disk.log, NOW_MS)
    on_disk.entries.append(Entry(6, journal_entries.REMOVED, memoryview(journal_entries.encode_removed(TOPIC_ID, 0))))
    on_disk.log = on_disk.logs.get_or_create(TOPIC, TOPIC_ID, 0)
    for _ in range(2):
        on_disk.append(batch(b"since"))
    if checkpointed:
        on_disk.logs.checkpoint(0)
    on_disk.append(batch(b"last"))

    logs = LogManager(on_disk.disk.kill() if is_kill else on_disk.disk.power_loss(), DIRECTORY)
    logs.load_all()
    logs.replay(on_disk.entries)

    log = logs.logs[TOPIC_ID, 0]
    records = log.read(0, max_bytes=1 << 20, max_offset=log.log_end_offset).records
    values = [
        record.value
        for position, header in iterate_batches(records)
        for record in read_records(records, position, header, decompressed_bytes_max=1000)
    ]
    assert values == [b"since", b"since", b"last"]


def test_unassigned_replicas_are_renamed_with_their_files() -> None:
    on_disk = LogOnDisk()
    on_disk.logs.set_aside_strays({(TOPIC_ID, 0)})
    assert on_disk.logs.find(TOPIC_ID, 0) is on_disk.log
    on_disk.logs.set_aside_strays({(TOPIC_ID, 1)})
    assert on_disk.logs.find(TOPIC_ID, 0) is None
    assert [name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-stray")]


def test_unknown_replica_stays_and_is_not_replaced_when_the_metadata_may_be_old() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    before = on_disk.disk.list(DIRECTORY)
    on_disk.logs.keeps_unassigned = True

    assert not on_disk.logs.set_aside_former(TOPIC, b"n" * 16, 0)
    on_disk.logs.set_aside_strays(set())
    with pytest.raises(StorageError, match="records of another topic with this name"):
        on_disk.logs.get_or_create(TOPIC, b"n" * 16, 0)

    assert on_disk.logs.unassigned == [f"{TOPIC}-0"]
    assert on_disk.disk.list(DIRECTORY) == before


@pytest.mark.parametrize("fails", [False, True])
def test_only_the_log_of_an_earlier_topic_makes_room_and_its_files_are_kept(fails: bool) -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.checkpoint(1)
    assert not on_disk.logs.set_aside_former(TOPIC, TOPIC_ID, 0)
    if fails:
        on_disk.disk.fail("rename", errno.EIO)

    assert on_disk.logs.set_aside_former(TOPIC, b"n" * 16, 0)

    assert on_disk.logs.get_or_create(TOPIC, b"n" * 16, 0).log_end_offset == 0
    assert len([name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-stray")]) == 1


def test_failed_sync_is_final(caplog: pytest.LogCaptureFixture) -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.disk.fail("datasync", errno.EIO, path_part=".log")
    with pytest.raises(StorageError):
        on_disk.logs.checkpoint(1)
    assert on_disk.log.recovery_point == 0
    # The kernel has marked the pages as clean. A second sync would succeed without writing them.
    with pytest.raises(StorageError, match="failed sync cannot be repeated"):
        on_disk.logs.checkpoint(1)
    with caplog.at_level(logging.INFO):
        assert on_disk.append(batch(b"b")).base_offset == 1


def test_recovery_point_stays_below_a_truncation_during_a_checkpoint() -> None:
    on_disk = LogOnDisk()
    for _ in range(10):
        on_disk.append(batch(b"a"))
    checkpoint = on_disk.logs.begin_checkpoint(1)
    on_disk.log.truncate_to(4)
    on_disk.append(batch(b"b"))
    checkpoint.run()
    assert on_disk.log.recovery_point == 4


@pytest.mark.parametrize("operation", ["open", "create"])
def test_creating_a_log_reports_the_error_of_the_disk(operation: str) -> None:
    on_disk = LogOnDisk()
    on_disk.disk.fail(operation, errno.EACCES, path_part="other-0")
    with pytest.raises(StorageError, match="other-0"):
        on_disk.logs.get_or_create("other", b"o" * 16, 0)


def test_files_are_closed_when_no_descriptor_is_free() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.disk.fail("open", errno.EMFILE, path_part="other-0")
    other = on_disk.logs.get_or_create("other", b"o" * 16, 0)
    assert other.log_end_offset == 0


def test_truncation_below_the_log_start_lowers_it_durably() -> None:
    """The checkpoint file kept the old log start offset. The next start then treated newly appended records as
    deleted."""
    on_disk = LogOnDisk(LogConfig(segment_bytes=400))
    for number in range(8):
        on_disk.append(batch(b"%d" % number))
    on_disk.log.advance_log_start(8)
    on_disk.logs.checkpoint(0)
    on_disk.log.truncate_to(7)
    on_disk.append(batch(b"again"))
    on_disk.log.roll()
    on_disk.append(batch(b"and more"))
    logs = LogManager(on_disk.disk.kill(), DIRECTORY)
    logs.load_all()
    logs.replay([])
    (log,) = logs.logs.values()
    assert (log.log_start_offset, log.log_end_offset) == (7, 9)


def test_set_aside_directory_keeps_its_records_when_it_is_renamed_back() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.set_aside_strays(set())
    (stray,) = [name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-stray")]
    on_disk.disk = on_disk.disk.kill()
    on_disk.disk.rename(f"{DIRECTORY}/{stray}", f"{DIRECTORY}/{TOPIC}-0")
    on_disk.start()
    assert on_disk.log.log_end_offset == 1


def test_former_strays_are_kept_when_the_same_replica_is_set_aside_again() -> None:
    on_disk = LogOnDisk()
    for value in (b"first", b"second"):
        on_disk.append(batch(value))
        on_disk.logs.set_aside_strays(set())
        on_disk.log = on_disk.logs.get_or_create(TOPIC, TOPIC_ID, 0)
    strays = [name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-stray")]
    kept = {bytes(on_disk.disk.content(f"{DIRECTORY}/{name}/{0:020d}.log"))[-6:] for name in strays}
    assert len(kept) == 2


def test_directory_is_set_aside_when_it_appears_while_the_node_runs() -> None:
    """An operator may have put it there, so it is not deleted."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    other = f"{DIRECTORY}/{TOPIC}-1"
    on_disk.disk.make_directory(other)
    on_disk.disk.open(f"{other}/{0:020d}.log", create=True).append([batch(b"returned")])
    on_disk.logs.get_or_create(TOPIC, TOPIC_ID, 1)
    (stray,) = [name for name in on_disk.disk.list(DIRECTORY) if name.endswith("-stray")]
    assert b"returned" in on_disk.disk.content(f"{DIRECTORY}/{stray}/{0:020d}.log")


class IgnoresCase(OsFilesystem):
    """Finds files by names in upper or lower case, as macOS does."""

    def exists(self, path: str) -> bool:
        directory, name = os.path.split(path)
        return os.path.isdir(directory) and name.lower() in [each.lower() for each in os.listdir(directory)]


def test_topic_is_refused_when_its_directory_belongs_to_one_in_another_case(tmp_path: Path) -> None:
    logs = LogManager(IgnoresCase(), str(tmp_path), config_of=lambda topic: LogConfig(), open_files_max=8)
    logs.load_all()
    logs.replay([])
    logs.get_or_create("orders", TOPIC_ID, 0)

    with pytest.raises(StorageError, match="Orders-0 needs the same directory as orders-0"):
        logs.get_or_create("Orders", bytes(16), 0)
    assert (tmp_path / "orders-0" / "partition.metadata").exists()
    logs.get_or_create("Orders", bytes(16), 1)


def test_manager_knows_which_directories_were_put_back() -> None:
    """The high watermarks and other offsets on the disk describe the directory that replaced them."""
    disk, ids = SimulatedFilesystem(seed=1), itertools.count(1)

    def start() -> LogManager:
        logs = LogManager(disk, DIRECTORY, new_creation_id=ids.__next__)
        logs.load_all()
        logs.replay([])
        logs.get_or_create(TOPIC, TOPIC_ID, 0)
        logs.checkpoint(0)
        return logs

    start()
    disk.rename(f"{DIRECTORY}/{TOPIC}-0", f"{DIRECTORY}/kept")
    assert not start().put_back
    assert not start().put_back
    disk.remove_directory(f"{DIRECTORY}/{TOPIC}-0")
    disk.rename(f"{DIRECTORY}/kept", f"{DIRECTORY}/{TOPIC}-0")
    assert start().put_back == {(TOPIC_ID, 0)}
    assert not start().put_back


def test_journal_applies_to_a_new_directory_when_the_node_was_killed_before_its_first_checkpoint() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"former"))
    on_disk.logs.checkpoint(0)
    on_disk.disk.remove_directory(f"{DIRECTORY}/{TOPIC}-0")
    on_disk.entries.clear()
    on_disk.kill()
    restarted = journal_entries.encode_restarted(TOPIC_ID, 0, 0, on_disk.log.creation_id)
    on_disk.entries.append(Entry(1, journal_entries.RESTARTED, memoryview(restarted)))
    on_disk.append(batch(b"first"))
    on_disk.kill()
    on_disk.logs.checkpoint(0)
    on_disk.entries.clear()  # as after a trim

    on_disk.append(batch(b"second"))
    on_disk.kill(power_loss=True)

    assert on_disk.log.log_end_offset == 2
    assert not on_disk.logs.put_back


@pytest.mark.parametrize("checkpoint", ["none", "began before", "ended between", "began between"])
def test_replica_that_comes_back_is_opened_when_the_node_was_killed_before_the_journal_had_the_removal(
    checkpoint: str,
) -> None:
    """The records in the journal follow those of the former directory. In the new one, they would leave a gap."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"first"))
    on_disk.logs.checkpoint(0)
    on_disk.entries.clear()  # as after a trim
    on_disk.append(batch(b"second"))

    began = on_disk.logs.begin_checkpoint(0)
    on_disk.logs.delete(on_disk.log)
    if checkpoint == "ended between":
        began.run()
    if checkpoint == "began between":
        on_disk.logs.begin_checkpoint(0)  # it waits for the journal
    on_disk.logs.get_or_create(TOPIC, TOPIC_ID, 0)
    if checkpoint == "began before":
        began.run()
    on_disk.kill()

    assert not on_disk.logs.offline
    assert on_disk.log.log_end_offset == 0


@pytest.mark.parametrize("is_large", [False, True])
def test_records_of_a_removed_replica_are_not_kept_when_it_comes_back(is_large: bool) -> None:
    """The node was killed before the journal named the new directory. It only refers to large records."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"first"))
    on_disk.logs.checkpoint(0)
    on_disk.append(batch(b"second"))
    if is_large:
        synced = journal_entries.encode_synced(TOPIC_ID, 0, 2, 0, on_disk.log.creation_id)
        on_disk.entries = [Entry(2, journal_entries.SYNCED, memoryview(synced))]
    removed = journal_entries.encode_removed(TOPIC_ID, 0)
    on_disk.entries.append(Entry(3, journal_entries.REMOVED, memoryview(removed)))
    on_disk.logs.delete(on_disk.log)
    on_disk.logs.get_or_create(TOPIC, TOPIC_ID, 0)
    on_disk.kill()

    assert on_disk.log.log_end_offset == 0
    assert not [name for name in on_disk.disk.list(DIRECTORY) if "-stray" in name]
    assert not on_disk.logs.replaced_ends


@pytest.mark.parametrize(
    ("name", "is_checkpointed"), [("a_copy-0", True), (f"{TOPIC}_old-0", True), (f"{TOPIC}_old-0", False)]
)
def test_copy_of_a_directory_is_not_served_instead_of_it(
    name: str, is_checkpointed: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """New records were written to the copy, and were lost when the operator deleted it."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"old"))
    if is_checkpointed:
        on_disk.logs.checkpoint(0)
    disk, original = on_disk.disk, on_disk.log.directory
    disk.make_directory(f"{DIRECTORY}/{name}")
    for file in disk.list(original):
        disk.open(f"{DIRECTORY}/{name}/{file}", create=True).append([bytes(disk.content(f"{original}/{file}"))])
    on_disk.append(batch(b"new"))

    on_disk.kill()

    assert (on_disk.log.directory, on_disk.log.log_end_offset) == (original, 2)
    assert f"{DIRECTORY}/{name} is a copy of {original}" in caplog.text
    assert on_disk.disk.exists(f"{DIRECTORY}/{name}")


def test_replica_of_a_deleted_topic_stays_when_the_metadata_may_be_old() -> None:
    """A mirror may have brought the id back since."""
    on_disk = LogOnDisk()
    on_disk.logs.deleted_topic_ids, on_disk.logs.keeps_unassigned = {TOPIC_ID}, True
    on_disk.logs.set_aside_strays(set())
    assert on_disk.disk.exists(f"{DIRECTORY}/{TOPIC}-0")


def test_stray_is_not_deleted_with_the_topic_that_only_took_its_place() -> None:
    on_disk, other_id = LogOnDisk(), b"o" * 16
    on_disk.append(batch(b"a"))
    on_disk.logs.set_aside_strays(set())
    on_disk.logs.deleted_topic_ids = {TOPIC_ID}
    [stray] = on_disk.logs.leftovers_of_deleted_topics()
    on_disk.disk.rename(stray, f"{DIRECTORY}/{TOPIC}-0")

    on_disk.logs.get_or_create(TOPIC, other_id, 0)
    on_disk.logs.deleted_topic_ids = {other_id}

    assert [name for name in on_disk.disk.list(DIRECTORY) if name.endswith(f"{other_id.hex()}-stray")]
    assert not on_disk.logs.leftovers_of_deleted_topics()
