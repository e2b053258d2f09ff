"""Access to files by path, with a limit on open files."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from millstream.broker.log.files.disk import Disk
from millstream.wal import OsFilesystem, StorageError
from millstream.wal.filesystem import OsFile


class NoDescriptorLeft(OsFilesystem):
    def open(self, path: str, *, create: bool = False) -> OsFile:
        raise OSError(errno.EMFILE, "Too many open files", path)


class Opened(OsFilesystem):
    """A file system that counts how often each path was opened."""

    def __init__(self) -> None:
        self.paths: list[str] = []

    def open(self, path: str, *, create: bool = False) -> OsFile:
        self.paths.append(path)
        return super().open(path, create=create)


def test_open_file_is_reused(tmp_path: Path) -> None:
    opened = Opened()
    disk = Disk(opened, 2)
    first, second = str(tmp_path / "first"), str(tmp_path / "second")
    for path in (first, second, first, second):
        disk.append(path, [b"data"])
    assert opened.paths == [first, second]


def test_least_recently_used_file_is_closed_at_the_limit(tmp_path: Path) -> None:
    opened = Opened()
    disk = Disk(opened, 2)
    first, second, third = (str(tmp_path / name) for name in ("first", "second", "third"))
    for path in (first, second, first, third, first, second):
        disk.append(path, [b"data"])
    assert opened.paths == [first, second, third, second]
    assert disk.read_all(first) == b"data" * 3


def test_forget_directory_closes_only_its_own_files(tmp_path: Path) -> None:
    opened = Opened()
    disk = Disk(opened)
    gone, stays = tmp_path / "topic-1", tmp_path / "topic-10"
    gone.mkdir()
    stays.mkdir()
    paths = [str(gone / "a"), str(gone / "b"), str(stays / "a")]
    for path in paths:
        disk.append(path, [b"data"])
    disk.forget_directory(str(gone))
    disk.forget_directory(str(gone))
    opened.paths.clear()
    for path in paths:
        disk.pread(path, 4, 0)
    assert opened.paths == paths[:2]


def test_missing_file_is_detected_when_no_descriptor_is_free(tmp_path: Path) -> None:
    disk = Disk(NoDescriptorLeft())
    there = tmp_path / "there"
    there.write_bytes(b"data")
    assert disk.read_if_exists(str(tmp_path / "missing")) is None
    with pytest.raises(StorageError, match="Too many open files"):
        disk.read_if_exists(str(there))
