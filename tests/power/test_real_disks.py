"""Power cuts, failed write-backs and a full disk on real file systems. `scripts/soak power` makes many more cuts."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from support.waiting import wait_until

from laboratory.loop_disk import loop_disk, missing_for
from millstream.broker.log import Disk
from millstream.broker.platform.disk_reserve import RESERVE_BYTES_MAX, DiskReserve
from millstream.broker.platform.free_space import FreeSpace
from millstream.wal import Journal, JournalPoisoned, OsFilesystem, StorageError, SyncFailed
from power.outages import CUT, WEIGHTS, outages

pytestmark = pytest.mark.exhaustive


def require(filesystem):
    if missing := missing_for(filesystem):
        pytest.skip(f"needs {missing}: faults of a real {filesystem} are NOT tested")


@pytest.mark.parametrize(
    ("filesystem", "nodes", "flush"),
    [("ext4", 1, "commit"), ("xfs", 3, "commit"), ("xfs", 1, "interval"), ("ext4", 1, "os")],
)
def test_nodes_keep_what_they_promised_when_the_power_is_cut(tmp_path, filesystem, nodes, flush):
    require(filesystem)
    with outages(tmp_path, filesystem=filesystem, nodes=nodes, flush=flush, seed=1) as running:
        for kind in WEIGHTS:
            running.run_one(kind)
        assert any(workload.acknowledged > 1 for workload in running.workloads)


@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")
def test_node_keeps_what_it_promised_when_the_power_is_cut_while_syncs_overlap(tmp_path):
    require("ext4")
    with outages(tmp_path, filesystem="ext4", nodes=1, flush="commit", seed=1, syncs="slow") as running:
        while not running.signs:
            assert running.cuts < 30, "no syncs have overlapped"
            running.run_one(CUT)


@pytest.mark.parametrize("filesystem", ["ext4", "xfs"])
def test_power_cut_takes_exactly_what_was_not_synced(tmp_path, filesystem):
    require(filesystem)
    with loop_disk(tmp_path / "disk", filesystem) as disk:
        with closing(OsFilesystem().open(f"{disk.path}/file", create=True)) as file:
            file.write_durably([b"synced"], 0)
            OsFilesystem().sync_directory(str(disk.path))
            file.append([b" and more"])
            disk.cut_power()
        disk.reboot()
        assert (disk.path / "file").read_bytes() == b"synced"


def test_disk_works_after_a_reboot_when_another_mount_namespace_had_a_copy_of_it(tmp_path):
    """The tests of the systemd unit create such namespaces at any time."""
    require("ext4")
    with loop_disk(tmp_path / "disk", "ext4") as disk, ThreadPoolExecutor(1) as thread:
        command = ["unshare", "--mount", "sh", "-c", "echo && exec cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            other.stdout.readline()
            disk.cut_power()
            reboot = thread.submit(disk.reboot)
            wait_until(lambda: reboot.done() or not disk.path.is_mount(), "the disk is unmounted")
        reboot.result()

        assert (disk.path / "file").write_bytes(b"written") == 7


@pytest.mark.parametrize("filesystem", ["ext4", "xfs"])
def test_sync_fails_when_another_program_has_seen_the_write_back_error(tmp_path, filesystem):
    require(filesystem)
    with loop_disk(tmp_path / "disk", filesystem) as volume, closing(Disk(OsFilesystem(), 1)) as disk:
        healthy, evicted, still_open = (f"{volume.path}/{name}" for name in ("healthy", "evicted", "open"))
        disk.append(healthy, [b"x"])
        with volume.exhausted_pool():
            for path in (evicted, still_open):
                disk.append(path, [b"x" * (1 << 20)])
            for path in (evicted, still_open):
                with open(path, "rb") as file, pytest.raises(OSError):
                    os.fsync(file.fileno())

        assert disk.sync(healthy)
        for path in (evicted, still_open):
            with pytest.raises(SyncFailed):
                disk.sync(path)


@pytest.mark.parametrize("filesystem", ["ext4", "xfs"])
@pytest.mark.parametrize("is_planned", [False, True])
def test_commit_is_not_repeated_when_a_thin_volume_has_failed_its_sync(tmp_path, filesystem, is_planned):
    require(filesystem)
    with (
        loop_disk(tmp_path / "disk", filesystem) as volume,
        closing(Journal.open(OsFilesystem(), f"{volume.path}/journal")) as journal,
    ):
        journal.use_salts(bytes(8))
        journal.commit()
        journal.enqueue(1, [b"x" * (1 << 20)])
        commit = journal.begin_commit()

        if is_planned:
            descriptor, data, position, flags = journal.plan_write(commit)
            with volume.exhausted_pool(), pytest.raises(OSError):
                os.pwritev(descriptor, [data], position, flags)
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
            commit.planned_error = OSError(errno.ENOSPC, "some kernels report EIO")
            with pytest.raises(StorageError):
                journal.write_commit(commit)
        else:
            with volume.exhausted_pool(), pytest.raises(StorageError):
                journal.write_commit(commit)

        with pytest.raises(JournalPoisoned):
            journal.commit()


def test_reserve_makes_room_when_root_has_filled_the_reserved_blocks_of_ext4(tmp_path):
    require("ext4")
    with loop_disk(tmp_path / "disk", "ext4") as disk:
        space = FreeSpace(OsFilesystem(), str(disk.path), RESERVE_BYTES_MAX)
        reserve = space.reserve
        reserve.restore()
        disk.fill()

        assert all(space.make_room(100_000) for _ in range(5))

        (disk.path / "file").write_bytes(bytes(100_000))
        assert reserve.kept_bytes >= RESERVE_BYTES_MAX // 2


@pytest.mark.parametrize("filesystem", ["btrfs", "xfs"])
def test_reserve_makes_room_more_than_once_when_the_disk_is_full(tmp_path, filesystem):
    require(filesystem)
    with loop_disk(tmp_path / "disk", filesystem) as disk:
        reserve = DiskReserve(OsFilesystem(), str(disk.path))
        reserve.restore()
        reserve.release_for_start()
        assert reserve.kept_bytes == RESERVE_BYTES_MAX
        for release in (reserve.release, reserve.release_for_start):
            disk.fill()

            release()

            assert OsFilesystem().free_bytes(str(disk.path)) >= 1 << 20
            assert reserve.kept_bytes >= RESERVE_BYTES_MAX // 2
