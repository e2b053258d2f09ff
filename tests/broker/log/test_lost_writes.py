"""Unsynced work is forgotten only after a sync that could have reported its failure."""

from __future__ import annotations

import errno
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from simulation import SimulatedFilesystem
from simulation.machines.filesystem import SimulatedFile
from support.exhaustive import mostly_exhaustive
from support.log.batches import NOW_MS, batch, keyed_batch
from support.log.logs import DIRECTORY, LogOnDisk
from support.log.lost_writes import run_lost_writes_seed

from millstream.broker.log import LogConfig
from millstream.broker.log.checkpoint.checkpointing import Checkpoint
from millstream.broker.log.files.disk import Disk, LogDisk
from millstream.broker.log.files.written_file import WrittenFile
from millstream.protocol import KafkaError
from millstream.wal import OsFile, OsFilesystem, StorageError, SyncFailed, linux

only_linux = pytest.mark.skipif(not linux.IS_LINUX, reason="only Linux needs to watch closed files")


def node_with_a_record():
    node = LogOnDisk()
    node.logs.checkpoint(0)
    node.append(batch(b"acknowledged"))
    return node, node.log.active.log_path


@pytest.mark.parametrize("closes", [0, 1, 2])
@pytest.mark.parametrize("first_sync", ["checkpoint", "large append", "truncation"])
def test_no_checkpoint_succeeds_after_a_failed_write_back(closes, first_sync):
    node, path = node_with_a_record()
    if closes:
        node.log.disk.forget(path)
    node.disk.fail_write_back(path)
    node.append(batch(b"later"))
    if closes == 2:
        node.log.disk.forget(path)
    syncs = {
        "checkpoint": lambda: node.logs.checkpoint(9),
        "large append": node.log.prepare_sync(),
        "truncation": lambda: node.log.truncate_to(1),
    }

    for sync in (syncs[first_sync], syncs["checkpoint"]):
        with pytest.raises(SyncFailed):
            sync()
    assert node.log.recovery_point == 0


def node_whose_compaction_could_not_sync_the_directory(error):
    """The name of its active segment is not durable yet."""
    node = LogOnDisk(LogConfig(cleanup_policy=("compact",)))
    node.append(keyed_batch([(b"key", b"compacted")]))
    node.log.roll()
    node.logs.checkpoint(0)
    work = node.cleaner.choose(NOW_MS, lambda log: log.log_end_offset)
    compaction = node.cleaner.begin(work, NOW_MS, expiry_ms=NOW_MS, is_replicated=True)
    node.append(keyed_batch([(b"key", b"acknowledged")]))
    node.log.roll()
    node.disk.fail("sync_directory", error)
    with pytest.raises(StorageError, match="sync directory"):
        compaction.run()
    return node


def test_no_checkpoint_succeeds_until_a_restart_when_another_sync_of_the_directory_has_failed():
    node = node_whose_compaction_could_not_sync_the_directory(errno.EIO)
    with pytest.raises(SyncFailed, match="EIO"):
        node.logs.checkpoint(9)
    node.kill(power_loss=True)
    assert (node.logs.checkpoint(9), node.log.recovery_point) == (9, 2)


@pytest.mark.parametrize("error", [errno.EMFILE, errno.EACCES])
def test_checkpoint_succeeds_when_another_sync_could_not_open_the_directory(error):
    assert node_whose_compaction_could_not_sync_the_directory(error).logs.checkpoint(9) == 9


def test_error_at_close_fails_the_sync_of_its_file_and_no_other_write():
    filesystem = SimulatedFilesystem()
    disk = Disk(filesystem, 1)
    disk.append("first", [b"lost"])
    filesystem.fail("close", errno.EDQUOT)

    disk.append("second", [b"kept"])

    assert disk.sync("second")
    with pytest.raises(SyncFailed, match="EDQUOT"):
        disk.sync("first")


def test_file_can_be_synced_when_it_was_written_again_after_an_error():
    filesystem = SimulatedFilesystem()
    disk = Disk(filesystem, 1)
    filesystem.fail("close", errno.ENOSPC)
    with pytest.raises(StorageError, match="ENOSPC"):
        disk.write_new("file", [b"lost"])

    disk.write_new("file", [b"kept"])

    assert disk.sync("file")


def test_checkpoint_succeeds_when_the_lost_writes_belong_to_a_deleted_topic_of_the_same_name():
    node, path = node_with_a_record()
    node.disk.fail_write_back(path)
    node.logs.delete(node.log)
    node.log = node.logs.get_or_create(node.log.topic, b"another topic id", 0)
    node.append(batch(b"new"))
    assert node.logs.checkpoint(9) == 9
    assert node.disk.names.content(path).is_durable


@pytest.mark.parametrize("runs", [False, True], ids=["is cancelled", "has an unexpected error"])
def test_stop_syncs_all_segments_when_the_previous_checkpoint(runs):
    node, path = node_with_a_record()
    node.log.roll()
    checkpoint = node.logs.begin_checkpoint(9)
    if runs:
        node.disk.before_operation = lambda operation, path: 1 / 0
        with pytest.raises(ZeroDivisionError):
            checkpoint.run()
        node.disk.before_operation = None

    node.logs.close()

    assert node.disk.names.content(path).is_durable
    assert node.disk.exists(f"{DIRECTORY}/.kafka_cleanshutdown")


def test_descriptor_stays_open_when_it_is_evicted_during_the_sync_of_another_thread(tmp_path, monkeypatch):
    disk, path = LogDisk(Disk(OsFilesystem(), 1), str(tmp_path)), f"{tmp_path}/file"
    disk.append(path, [b"data"])
    meeting, used = threading.Barrier(2), []

    def slow_sync(file):
        meeting.wait()
        meeting.wait()
        used.append((file, file.pread(10, 0)))

    monkeypatch.setattr(OsFile, "datasync", slow_sync)
    with ThreadPoolExecutor(1) as thread:
        syncing = thread.submit(Disk(disk.filesystem).sync, path)
        meeting.wait()
        disk.append(f"{tmp_path}/other", [b"other"])
        meeting.wait()
        assert syncing.result()
    assert [(file.descriptor(), data) for file, data in used] == [(-1, b"data")]
    disk.close()


@only_linux
@pytest.mark.parametrize("end", ["sync", "remove", "rename", "close"])
def test_closed_file_is_watched_without_a_descriptor_until(end, tmp_path):
    """A watch that stayed would keep the space of a deleted file."""
    disk, path = LogDisk(Disk(OsFilesystem()), str(tmp_path)), f"{tmp_path}/file"
    disk.write_new(path, [b"data"])
    assert path in Path("/proc/self/maps").read_text()
    assert path not in map(os.path.realpath, Path("/proc/self/fd").iterdir())

    getattr(disk, end)(*{"rename": (path, f"{path}.deleted"), "close": ()}.get(end, (path,)))

    assert path not in Path("/proc/self/maps").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 120, 20)))
def test_acknowledged_records_survive_lost_writes_and_cancelled_checkpoints(first_seed):
    assert sum(map(run_lost_writes_seed, range(first_seed, first_seed + 20))) >= 20


def _close_quietly(written, file):
    with suppress(OSError):
        file.close()


MUTANTS = {
    "syncs use a new descriptor": (WrittenFile, "sync", lambda written, open_file: open_file().datasync()),
    "closed files are not watched": (SimulatedFile, "watch", lambda file: None),
    "errors at close are ignored": (WrittenFile, "_close", _close_quietly),
    "a cancelled checkpoint is forgotten": (Checkpoint, "return_work", lambda checkpoint: None),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS)
def test_simulation_detects_that(mutant, monkeypatch):
    monkeypatch.setattr(*MUTANTS[mutant])
    with pytest.raises((AssertionError, KafkaError, StorageError)):
        for seed in range(120):
            run_lost_writes_seed(seed)
