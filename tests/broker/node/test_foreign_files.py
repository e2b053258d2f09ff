"""Files that the node did not make stay as they are, are named once, and have no effect."""

from __future__ import annotations

import itertools
import os
import shutil

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import append_entry

from millstream.broker.cluster.formatting import was_used
from millstream.broker.config import BrokerConfig
from millstream.broker.log import journal_entries, remove_paths
from millstream.broker.node.start_checks import check_data_directory
from millstream.broker.node.storage import open_storage
from millstream.wal import OsFilesystem

TOPIC_ID = bytes(range(16))
STEM = f"{0:020d}"
CONTENT = "7\nnot of the node"
ON_THE_VOLUME = [
    "backup-do-not-delete/orders.json",
    "file-delete",
    "backup-2026-11-30/notes.txt",
    ".Trash-1000/files/old",
    "core-1234",
    "square-²/a",
    "training-checkpoint",
]
IN_THE_JOURNAL = ["journal/upload.tmp", "journal/wheel.spare", "journal/folder.tmp/a"]
IN_THE_PARTITION = [
    f"orders-0/{name}"
    for name in ("gc.log", "vm.snapshot", "a.deleted", "a.swap", "a.cleaned", f"{STEM} copy.log", f"{9:020d}.old.index")
]


def config_of(data, flush="commit"):
    return BrokerConfig.from_properties({"log.dirs": str(data), "flush": flush})


def start(data, flush="commit"):
    """Returns the storage and its only log, which gets one more record."""
    ids = itertools.count(1).__next__
    storage = open_storage(
        config_of(data, flush), OsFilesystem(), files_max=8, now_ms=1, new_creation_id=ids, boot_id=""
    )
    log = storage.logs.get_or_create("orders", TOPIC_ID, 0)
    storage.logs.set_aside_strays({(TOPIC_ID, 0)})
    log.appender.append_as_leader(batch(b"kept"), leader_epoch=1, now_ms=NOW_MS)
    storage.journal.enqueue(journal_entries.APPEND, append_entry(log))
    storage.journal.commit()
    return storage, log


def stop(storage):
    remove_paths(OsFilesystem(), storage.logs.take_deleted(NOW_MS, at_once=True))
    assert not storage.logs.offline
    storage.logs.close()
    storage.journal.close()


def put(data, names):
    for name in names:
        (data / name).parent.mkdir(parents=True, exist_ok=True)
        (data / name).write_text(CONTENT)


@pytest.mark.parametrize("flush", ["commit", "os"])
def test_foreign_files_stay_and_are_named_once(tmp_path, caplog, flush):
    stop(start(tmp_path)[0])
    names = ON_THE_VOLUME + IN_THE_JOURNAL + IN_THE_PARTITION
    put(tmp_path, names)
    (tmp_path / "empty-1").mkdir()

    storage, log = start(tmp_path, flush)
    stop(storage)

    assert (log.log_end_offset, len(log.segments)) == (2, 1)
    assert (tmp_path / "empty-1").is_dir()
    for name in names:
        assert (tmp_path / name).read_text() == CONTENT
        assert caplog.text.count(repr(name.split("/")[name not in ON_THE_VOLUME])) == 1


def test_volume_with_foreign_files_is_new(tmp_path):
    put(tmp_path, ON_THE_VOLUME)
    (tmp_path / "unreadable-1").symlink_to("nowhere")

    assert not check_data_directory(config_of(tmp_path), OsFilesystem()).partitions
    assert not was_used(str(tmp_path))
    stop(start(tmp_path)[0])


@pytest.mark.parametrize("without", ["nothing", "partition.metadata"])
def test_copy_of_a_partition_with_another_number_is_left_alone(tmp_path, without):
    stop(start(tmp_path)[0])
    copy = shutil.copytree(
        tmp_path / "orders-0", tmp_path / "orders-2026-11-30", ignore=shutil.ignore_patterns(without)
    )
    before = {path: path.read_bytes() for path in copy.iterdir()}

    stop(start(tmp_path)[0])

    assert {path: path.read_bytes() for path in copy.iterdir()} == before


def test_deletion_of_a_partition_removes_only_its_own_files(tmp_path):
    for _ in range(2):
        storage, log = start(tmp_path)
        put(tmp_path, ["orders-0/notes.txt"])
        log.roll()
        storage.logs.checkpoint(0)
        storage.logs.delete(log)
        stop(storage)

    assert [os.listdir(path) for path in tmp_path.glob("orders-0*")] == [["notes.txt"]] * 2


@pytest.mark.parametrize("what", ["directory", f"{STEM}.log", "partition.metadata", "replaced"])
def test_journal_is_kept_when_the_files_of_a_partition_are_not_in_place(tmp_path, what):
    storage, log = start(tmp_path)
    directory = tmp_path / "orders-0"
    if what == "replaced":
        shutil.copytree(directory.rename(tmp_path / "moved"), directory)
    elif what == "directory":
        shutil.rmtree(directory)
    else:
        (directory / what).unlink()
    log.appender.append_as_leader(batch(b"later"), leader_epoch=1, now_ms=NOW_MS)
    log.write_out()

    assert storage.logs.checkpoint(storage.journal.next_sequence) == 0
    assert "while it was in use" in log.refusal
    storage.logs.close()
    storage.journal.close()
