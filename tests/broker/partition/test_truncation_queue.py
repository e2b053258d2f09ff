"""Truncations whose disk syncs run on a worker thread."""

from __future__ import annotations

import asyncio
import errno
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.groups.loop import VirtualTimeLoop
from support.log.batches import NOW_MS, batch
from support.log.logs import LogOnDisk
from support.processes.partition_host import StandaloneHost

from millstream.broker.durability import PageCache
from millstream.broker.log import LogConfig, LogManager, Truncation
from millstream.broker.partition import Partition, TruncationQueue, truncate_to_leader
from millstream.broker.partition.truncation_queue import truncate_now
from millstream.wal.filesystem import OsFile, OsFilesystem

TOPIC_ID = bytes(range(16))
COUNT = 60
KEPT = 3


class Host(StandaloneHost):
    """Passes truncations to `run`."""

    run: Callable[[Partition, Truncation], None]

    def run_truncation(self, partition: Partition, steps: Truncation) -> None:
        self.run(partition, steps)


class SyncsInWorkers(OsFilesystem):
    """Records the files that worker threads sync. They cannot sync a path that contains `refused`."""

    def __init__(self, refused: str = "") -> None:
        self._refused = refused
        self._loop_thread = threading.get_ident()
        self.synced_by_workers: list[str] = []

    def open(self, path: str, *, create: bool = False) -> OsFile:
        before_sync = self._before_sync

        class File(OsFile):
            def datasync(self) -> None:
                before_sync(path)
                super().datasync()

        return File(super().open(path, create=create).descriptor())

    def _before_sync(self, path: str) -> None:
        if threading.get_ident() != self._loop_thread:
            self.synced_by_workers.append(path)
            if self._refused and self._refused in path:
                raise OSError(errno.EIO, "Input/output error", path)


@contextmanager
def followers(filesystem: OsFilesystem, directory: Path) -> Iterator[tuple[Host, list[Partition]]]:
    """Partitions that follow node 2, with six records each. Call it on the event loop."""
    logs = LogManager(filesystem, str(directory / "data"), open_files_max=8)
    logs.load_all()
    host = Host(PageCache(loop=asyncio.get_running_loop()), lambda partition: None)
    host.run = truncate_now
    partitions = []
    for index in range(COUNT):
        log = logs.get_or_create("orders", TOPIC_ID, index)
        for _ in range(6):
            log.appender.append_as_leader(batch(b"v"), leader_epoch=1, now_ms=NOW_MS)
        log.write_out()
        partitions.append(Partition(log, host))
        partitions[-1].follow(2, 5)
    try:
        yield host, partitions
    finally:
        logs.disk.close()


@contextmanager
def followers_with_worker(
    filesystem: OsFilesystem, directory: Path
) -> Iterator[tuple[TruncationQueue, list[Partition]]]:
    with followers(filesystem, directory) as (host, partitions):
        queue = TruncationQueue(filesystem, loop=asyncio.get_running_loop())
        host.run = queue.add
        yield queue, partitions


async def truncate_all(filesystem: OsFilesystem, directory: Path) -> list[Partition]:
    with followers_with_worker(filesystem, directory) as (queue, partitions):
        for partition in partitions:
            truncate_to_leader(partition, 1, KEPT, leader_high_watermark=KEPT)
        await asyncio.sleep(0)  # the journal has confirmed all of them in one iteration
        await queue.settled()
        return partitions


def test_logs_are_truncated_and_synced_by_the_worker(tmp_path: Path) -> None:
    filesystem = SyncsInWorkers()
    partitions = asyncio.run(truncate_all(filesystem, tmp_path))
    assert [partition.log.log_end_offset for partition in partitions] == [KEPT] * COUNT
    assert [partition.durable_end_offset for partition in partitions] == [KEPT] * COUNT
    assert all(partition.is_stored for partition in partitions)
    assert set(filesystem.synced_by_workers) >= {partition.log.active.log_path for partition in partitions}


def test_compacted_copy_of_a_mirror_is_copied_again_when_sealed_segments_are_truncated(tmp_path: Path) -> None:
    """Compaction may have removed the older value of a key whose newest one is truncated."""

    async def scenario() -> None:
        with followers(OsFilesystem(), tmp_path) as (host, (partition, *_)):
            log = partition.log
            log.update_config(LogConfig(segment_bytes=100))
            log.appender.append_as_leader(batch(b"v"), leader_epoch=1, now_ms=NOW_MS)
            log.write_out()
            log.update_config(LogConfig(cleanup_policy=("compact",)))
            copy = Partition(log, host, high_watermark=0)
            copy.mirrored_by("main")
            copy.follow(2, 5, unclean_leader_epoch=5)
            truncate_to_leader(copy, 1, KEPT, leader_high_watermark=KEPT)
            await asyncio.sleep(0)
            assert log.log_end_offset == 0

    asyncio.run(scenario())


def test_follower_is_not_stored_until_its_truncation_is_durable(tmp_path: Path) -> None:
    """A follower that is stored appends again, and its next fetch is an acknowledgement."""

    async def scenario() -> None:
        with followers(OsFilesystem(), tmp_path) as (host, (partition, *_)):
            queued: list[Truncation] = []
            host.run = lambda _, steps: queued.append(steps)
            truncate_to_leader(partition, 1, KEPT, leader_high_watermark=KEPT)
            await asyncio.sleep(0)
            (steps,) = queued
            steps.prepare(partition.log.disk)
            assert partition.log.log_end_offset == 6
            steps.make()
            partition.log_truncated()
            assert partition.log.log_end_offset == KEPT
            assert partition.is_truncating and not partition.is_stored
            steps.sync(partition.log.disk)
            partition.truncation_synced()
            assert not partition.is_truncating and partition.is_stored

    asyncio.run(scenario())


def test_only_the_log_whose_sync_failed_stops_accepting_records(tmp_path: Path) -> None:
    partitions = asyncio.run(truncate_all(SyncsInWorkers(refused="orders-7/"), tmp_path))
    assert [partition.index for partition in partitions if partition.is_truncating] == [7]
    assert "Input/output error" in partitions[7].log.refusal
    assert not any(partition.log.refusal for partition in partitions if partition.index != 7)


def test_log_is_not_truncated_when_it_was_deleted_meanwhile(tmp_path: Path) -> None:
    async def scenario() -> None:
        with followers_with_worker(OsFilesystem(), tmp_path) as (queue, (partition, *_)):
            truncate_to_leader(partition, 1, KEPT, leader_high_watermark=KEPT)
            await asyncio.sleep(0)
            partition.log.close("it was deleted")
            await queue.settled()
            assert (partition.log.log_end_offset, partition.log.refusal) == (6, "it was deleted")

    asyncio.run(scenario())


def test_truncation_waits_for_the_end_of_a_swap(tmp_path: Path) -> None:
    """Otherwise a start after a crash would complete the swap, and restore the truncated records."""

    async def scenario() -> None:
        with followers_with_worker(OsFilesystem(), tmp_path) as (queue, (partition, *_)):
            truncate_to_leader(partition, 1, KEPT, leader_high_watermark=KEPT)
            await asyncio.sleep(0)
            with partition.log.segments.swapping():
                await queue.settled()
                assert partition.log.log_end_offset == 6
            await queue.settled()
            assert partition.log.log_end_offset == KEPT and partition.is_stored

    asyncio.run(scenario())


def test_truncation_runs_immediately_when_the_queue_is_stopped(tmp_path: Path) -> None:
    """The journal's last commit may allow a truncation when the event loop no longer runs."""

    async def scenario() -> None:
        with followers_with_worker(OsFilesystem(), tmp_path) as (queue, (partition, *_)):
            await queue.stop()
            truncate_to_leader(partition, 1, KEPT, leader_high_watermark=KEPT)
            await asyncio.sleep(0)
            assert partition.log.log_end_offset == KEPT and partition.is_stored

    asyncio.run(scenario())


@pytest.mark.parametrize("has_space", [True, False], ids=["space", "stop"])
@pytest.mark.parametrize(("operation", "path_part"), [("write", ""), ("truncate", ".log")])
def test_truncation_waits_on_a_full_disk(has_space: bool, operation: str, path_part: str) -> None:
    on_disk = LogOnDisk()
    for _ in range(6):
        on_disk.log.appender.append_as_leader(batch(b"v"), leader_epoch=1, now_ms=NOW_MS)
    on_disk.log.write_out()
    on_disk.logs.checkpoint(0)
    with closing(VirtualTimeLoop()) as loop:
        queue, host = TruncationQueue(on_disk.disk, loop=loop), Host(PageCache(loop=loop), lambda partition: None)
        host.run = queue.add
        partition = Partition(on_disk.log, host)
        partition.follow(2, 5)
        on_disk.disk.fail(operation, errno.ENOSPC, path_part=path_part, times=-1)
        truncate_to_leader(partition, 1, KEPT, leader_high_watermark=KEPT)
        loop.advance(1000)
        assert partition.is_truncating
        assert on_disk.log.is_open

        if has_space:
            on_disk.disk.forget_faults()
        loop.run(queue.settled() if has_space else queue.stop())

        assert (partition.is_stored, on_disk.log.log_end_offset) == (has_space, KEPT if has_space else 6)
