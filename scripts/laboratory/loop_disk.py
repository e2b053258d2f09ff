"""A real file system on a loop device. Its image is in memory, so syncs and mounts are fast."""

from __future__ import annotations

import ctypes
import fcntl
import os
import random
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

# XFS needs 300 MiB.
SIZE_MIB = 400
# The ioctl that stops ext4 and XFS at once, and its flag that writes neither data nor their own log.
SHUT_DOWN, WITHOUT_FLUSH = 0x8004587D, 2
TRIM = 0xC0185879
SYNC_FILE_RANGE_WRITE = 2


def missing_for(filesystem: str) -> str:
    """What this machine lacks for a `LoopDisk`. Empty if it has everything."""
    if sys.platform != "linux" or os.geteuid() or not os.access("/dev/loop-control", os.W_OK):
        return "Linux, root and loop devices"
    if not shutil.which(f"mkfs.{filesystem}") or filesystem not in Path("/proc/filesystems").read_text().split():
        return f"mkfs.{filesystem}, and {filesystem} in the kernel"
    if not shutil.which("unshare") or subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        return "the permission to mount"
    return ""


class LoopDisk:
    def __init__(self, path: Path, pool: Path) -> None:
        self.path = path
        self._pool = pool
        self.image = pool / "image"

    def mount(self) -> None:
        _run("mount", "-o", "loop", self.image, self.path)

    def reboot(self) -> None:
        """Drop the page cache. No file may be open."""
        _run("umount", self.path)
        self.mount()

    def cut_power(self) -> None:
        self._control(SHUT_DOWN, struct.pack("I", WITHOUT_FLUSH))

    def write_back_some(self, rng: random.Random) -> None:
        """Write random parts of files, as the kernel may at any time. A cut then leaves holes and torn ends."""
        paths = [f"{folder}/{name}" for folder, _, names in os.walk(self.path) for name in names]
        write_back = ctypes.CDLL(None).sync_file_range
        write_back.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
        for path in rng.sample(paths, len(paths) // 3):
            with suppress(FileNotFoundError), open(path, "rb") as file:
                position = rng.randint(0, os.fstat(file.fileno()).st_size)
                write_back(file.fileno(), position, rng.choice((4096, 1 << 20)), SYNC_FILE_RANGE_WRITE)

    def fill(self) -> None:
        for _ in range(3):  # btrfs finds more space after a sync
            _fill(self.path / "filler")
            _run("sync", "-f", self.path)

    @contextmanager
    def exhausted_pool(self) -> Iterator[None]:
        """The write-back of new blocks fails, as on a thin volume whose pool is full."""
        _run("fallocate", "-l", f"{SIZE_MIB}M", self.image)
        _run("sync", "-f", self.path)
        self._control(TRIM, struct.pack("QQQ", 0, SIZE_MIB << 20, 0))
        _fill(self._pool / "filler")
        try:
            yield
        finally:
            (self._pool / "filler").unlink()

    def _control(self, request: int, argument: bytes) -> None:
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, request, argument)
        finally:
            os.close(descriptor)


@contextmanager
def loop_disk(path: Path, filesystem: str) -> Iterator[LoopDisk]:
    pool = path.with_name(f"{path.name}-pool")
    disk = LoopDisk(path, pool)
    with ExitStack() as mounts:
        for directory in (path, pool):
            directory.mkdir(parents=True)
        _run("mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB + 1}m", "tmpfs", pool)
        mounts.callback(_run, "umount", "--lazy", pool)
        _run("truncate", "-s", f"{SIZE_MIB}M", disk.image)
        _run(f"mkfs.{filesystem}", "-q", *(("-b", "4096") if filesystem == "ext4" else ()), disk.image)
        disk.mount()
        mounts.callback(_run, "umount", "--lazy", path)
        yield disk


def _fill(path: Path) -> None:
    with suppress(OSError), path.open("ab", buffering=0) as file:
        while True:
            file.write(bytes(1 << 16))


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
