"""Directories of new logs are synced by a worker, before the first write."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Iterator
from pathlib import Path

import pytest

from millstream.broker.log import LogManager, PartitionLog
from millstream.broker.partition import LogDirectorySync
from millstream.wal import OsFilesystem

TOPIC_ID = bytes(range(16))
COUNT = 120


class FailingToSync(OsFilesystem):
    """A disk where syncing a directory fails, if its path contains `part_of_path`."""

    def __init__(self, part_of_path: str) -> None:
        self._part_of_path = part_of_path

    def sync_directory(self, path: str) -> None:
        if self._part_of_path in path:
            raise OSError(errno.EIO, "Input/output error")
        super().sync_directory(path)


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[str]:
    yield str(tmp_path / "data")


def new_logs(filesystem: OsFilesystem, directory: str) -> list[PartitionLog]:
    manager = LogManager(filesystem, directory)
    manager.load_all()
    return [manager.get_or_create("orders", TOPIC_ID, index) for index in range(COUNT)]


async def sync_directories(filesystem: OsFilesystem, logs: list[PartitionLog]) -> None:
    directory_sync = LogDirectorySync(filesystem, loop=asyncio.get_running_loop())
    for log in logs:
        directory_sync.add(log)
    await directory_sync.settled()


def test_first_write_needs_no_directory_sync_when_the_worker_did_it(directory: str) -> None:
    logs = new_logs(OsFilesystem(), directory)
    assert all(log.new_files.paths for log in logs)
    asyncio.run(sync_directories(OsFilesystem(), logs))
    assert not any(log.new_files.paths for log in logs)


def test_file_still_needs_a_sync_when_it_was_created_during_another_sync(directory: str) -> None:
    logs = new_logs(OsFilesystem(), directory)

    async def with_another() -> None:
        directory_sync = LogDirectorySync(OsFilesystem(), loop=asyncio.get_running_loop())
        directory_sync.add(logs[0])
        await asyncio.sleep(0)  # the worker has started
        logs[0].new_files.add("another")
        await directory_sync.settled()

    asyncio.run(with_another())
    assert list(logs[0].new_files.paths) == ["another"]


def test_log_accepts_no_records_when_its_directory_sync_failed(directory: str) -> None:
    """A failed sync is not repeated: the kernel may report success the second time although it dropped the data."""
    logs = new_logs(OsFilesystem(), directory)
    asyncio.run(sync_directories(FailingToSync("orders-7"), logs))
    assert [log.partition for log in logs if log.refusal] == [7, *range(70, 80)]
    assert all("Input/output error" in log.refusal for log in logs if log.refusal)
    assert [log.partition for log in logs if log.new_files.paths] == [7, *range(70, 80)]
