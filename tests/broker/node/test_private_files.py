"""Other users of the machine can read nothing that a node or a backup stores, also in a directory that existed."""

import asyncio
import os
import stat

import pytest
from support.thread_node import ThreadNode

from millstream.broker.extensions.backup.copying import create_backup
from millstream.broker.extensions.backup.restoring import restore_backup
from millstream.broker.extensions.tiering.folder_store import FolderStore


@pytest.fixture(autouse=True)
def usual_umask():
    former = os.umask(0o022)
    yield
    os.umask(former)


def readable(directory):
    """The names of the files with content that "others" can reach and read."""
    mode = directory.stat().st_mode
    if directory.is_dir():
        return [name for each in directory.iterdir() for name in readable(each)] if mode & stat.S_IXOTH else []
    return [directory.name] if mode & stat.S_IROTH and directory.stat().st_size else []


def open_to_all(directory):
    for path in (directory, *directory.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)


@pytest.fixture
def node(tmp_path):
    with ThreadNode(tmp_path) as node:
        node.create("orders")
    open_to_all(node.data)
    assert "partition.metadata" in readable(node.data)
    return node


def test_start_closes_the_directory_and_keeps_the_permissions_of_its_group(node):
    node.data.chmod(0o2777)
    with node:
        assert stat.S_IMODE(node.data.stat().st_mode) == 0o2770


@pytest.mark.parametrize(("mode", "foreign"), [(0o1777, []), (0o755, ["report.txt"])])
def test_shared_directory_stays_open_for_other_files_only(node, mode, foreign):
    node.data.chmod(mode)
    for name in foreign:
        (node.data / name).write_text("of another program")
    with node:
        node.create("payments")
    assert (stat.S_IMODE(node.data.stat().st_mode), readable(node.data)) == (mode, foreign)


def test_backup_and_restore_are_private_in_directories_that_exist(node, tmp_path):
    backup, restored = tmp_path / "backup", tmp_path / "restored"
    backup.mkdir()
    restored.mkdir()
    create_backup(str(node.data), str(backup))
    assert readable(backup) == []

    open_to_all(backup)
    restore_backup(str(backup), str(restored))
    assert readable(restored) == []


def test_upload_closes_the_objects_of_its_topic_in_a_folder(tmp_path):
    async def parts():
        yield b"records"

    folder = tmp_path / "store"
    (folder / "topic/0").mkdir(parents=True)
    for name in ("topic/0/old.log", "report.txt"):
        (folder / name).write_text("content")
    for key in ("topic/0/new.log", "other/0/new.log"):
        asyncio.run(FolderStore(str(folder)).put(key, parts()))
    assert readable(folder) == ["report.txt"]
