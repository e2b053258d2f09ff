"""Copies in a folder survive a power failure: the broker deletes its own segments because of them."""

import asyncio
import threading

import pytest
from simulation.machines.filesystem import SimulatedCrash, SimulatedFilesystem

from millstream.broker.config import ConfigError
from millstream.broker.extensions.tiering.cloud_store import open_object_store
from millstream.broker.extensions.tiering.folder_store import KEYS_PER_STEP, FolderStore
from millstream.broker.extensions.tiering.object_store import ObjectStoreError, get_object

FOLDER = "/srv/records"
KEY = "topic/0/0000000001-00000000000000000000-aa.log"
PARTS = [bytes([number]) * 3000 for number in range(1, 6)]


async def parts_of(parts):
    for part in parts:
        yield part


def put(disk, key=KEY):
    asyncio.run(FolderStore(FOLDER, disk).put(key, parts_of(PARTS)))


def content(disk, key=KEY):
    """The content of an object after a restart. None if there is no object."""
    store = FolderStore(FOLDER, disk)
    if asyncio.run(store.head(key)) is None:
        return None
    return asyncio.run(get_object(store, key))


def test_object_survives_a_power_failure_when_put_has_returned():
    for seed in range(50):
        disk = SimulatedFilesystem(seed)
        put(disk)
        assert content(disk.power_loss()) == b"".join(PARTS), seed


@pytest.mark.exhaustive
def test_object_is_complete_or_missing_after_a_power_failure_at_any_time():
    disk = SimulatedFilesystem()
    put(disk)
    for operation in range(1, disk.operations + 1):
        for seed in range(10):
            disk = SimulatedFilesystem(seed)
            disk.crash_at = operation
            with pytest.raises(SimulatedCrash):
                put(disk)
            assert content(disk.power_loss()) in (None, b"".join(PARTS)), (operation, seed)


def test_object_survives_when_another_broker_was_killed_before_it_synced_the_directories():
    for seed in range(50):
        disk = SimulatedFilesystem(seed)
        disk.make_directory(f"{FOLDER}/topic/0")
        disk = disk.kill()
        put(disk)
        assert content(disk.power_loss()) == b"".join(PARTS), seed


def test_deleted_objects_do_not_come_back_after_a_power_failure():
    for seed in range(50):
        disk = SimulatedFilesystem(seed)
        put(disk)
        asyncio.run(FolderStore(FOLDER, disk).delete([KEY, "topic/0/missing", "missing/0/missing"]))
        assert content(disk.power_loss()) is None, seed


def test_file_of_an_interrupted_write_is_listed_so_that_a_leader_deletes_it():
    disk = SimulatedFilesystem()
    disk.before_operation = lambda operation, path: operation == "rename" and disk.kill()
    with pytest.raises(SimulatedCrash):
        put(disk)
    store = FolderStore(FOLDER, disk.kill())
    [leftover] = asyncio.run(store.list("topic"))
    asyncio.run(store.delete([leftover]))
    assert asyncio.run(store.list("topic")) == []


@pytest.mark.parametrize("operation", ["write", "rename", "sync_directory"])
def test_failed_write_is_an_error_and_the_next_one_succeeds(operation):
    disk = SimulatedFilesystem()
    put(disk, "topic/0/first")
    disk.fail(operation, 28, path_part="topic")
    with pytest.raises(ObjectStoreError, match="No space left"):
        put(disk)
    put(disk)
    assert content(disk.power_loss()) == b"".join(PARTS)


def test_file_system_that_cannot_sync_directories_is_accepted():
    disk = SimulatedFilesystem()
    put(disk, "topic/0/first")
    disk.fail("sync_directory", 22, path_part="topic", times=-1)
    put(disk)
    assert content(disk) == b"".join(PARTS)


def test_folder_may_have_spaces_and_is_created(tmp_path):
    store = open_object_store(f"file://{tmp_path}/old%20records/", {"timeout": "30s"})
    asyncio.run(store.put(KEY, parts_of(PARTS)))
    assert (tmp_path / "old records" / KEY).read_bytes() == b"".join(PARTS)


def test_folder_that_cannot_be_used_is_refused_with_the_reason(tmp_path):
    (tmp_path / "file").write_text("")
    for url, options, reason in [
        (f"file://{tmp_path}/file/folder", {}, "file/folder cannot be used: Not a directory"),
        ("file://srv/records", {}, "a folder like file:///srv/records$"),
        ("file:///", {}, "a folder like file:///srv/records"),
        (f"file://{tmp_path}", {"region": "x"}, "rsm.config.region has no meaning for a folder"),
    ]:
        with pytest.raises(ConfigError, match=reason):
            open_object_store(url, options)


def test_listing_and_deletion_cover_more_objects_than_one_step(tmp_path):
    (tmp_path / "topic").mkdir()
    keys = [f"topic/{number:04}" for number in range(KEYS_PER_STEP + 1)]
    for key in keys:
        (tmp_path / key).touch()
    store = FolderStore(str(tmp_path))

    assert sorted(asyncio.run(store.list("topic"))) == keys
    asyncio.run(store.delete(keys))
    assert asyncio.run(store.list("topic")) == []


def test_key_is_not_written_again_while_a_step_of_its_cancelled_upload_hangs():
    disk, hangs, answers = SimulatedFilesystem(), threading.Event(), threading.Event()
    store = FolderStore(FOLDER, disk)
    disk.before_operation = lambda operation, path: operation == "rename" and (hangs.set(), answers.wait())

    async def scenario():
        upload = asyncio.create_task(store.put(KEY, parts_of(PARTS)))
        await asyncio.to_thread(hangs.wait)
        upload.cancel()
        await asyncio.wait([upload])
        with pytest.raises(ObjectStoreError, match="an earlier upload"):
            await store.put(KEY, parts_of(PARTS))

    try:
        asyncio.run(scenario())
    finally:
        answers.set()
