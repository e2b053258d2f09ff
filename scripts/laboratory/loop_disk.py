"""A real file system on a loop device. Its image is in memory, so it is fast unless it has limits."""

from __future__ import annotations

import ctypes
import fcntl
import os
import random
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from laboratory.cloud_volume import VolumeLimits, limited_image, missing_for_limits, volume_queue
from laboratory.noise import process_cpu_s

# XFS needs 300 MiB.
SIZE_MIB = 400
# The ioctl that stops ext4 and XFS at once, and its flag that writes neither data nor their own log.
SHUT_DOWN, WITHOUT_FLUSH = 0x8004587D, 2
TRIM = 0xC0185879
SYNC_FILE_RANGE_WRITE = 2
# The field of a device's statistics that counts the written sectors, and their size.
_WRITTEN_SECTORS, _SECTOR_BYTES = 6, 512
_RELEASE_S_MAX = 60.0
_POLL_INTERVAL_S = 0.002


def missing_for(filesystem: str, limits: VolumeLimits | None = None) -> str:
    """What this machine lacks for a `LoopDisk`. Empty if it has everything."""
    if sys.platform != "linux" or os.geteuid() or not os.access("/dev/loop-control", os.W_OK):
        return "Linux, root and loop devices"
    if not shutil.which(f"mkfs.{filesystem}") or filesystem not in Path("/proc/filesystems").read_text().split():
        return f"mkfs.{filesystem}, and {filesystem} in the kernel"
    if not shutil.which("unshare") or subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        return "the permission to mount"
    return "" if limits is None else missing_for_limits()


class LoopDisk:
    """`server_pid` is the process that limits the image, if there is one."""

    def __init__(self, path: Path, image: Path, server_pid: int | None) -> None:
        self.path = path
        self.image = image
        self._pool = image.parent
        self._server_pid = server_pid
        self._queue_settings = ExitStack()

    def mount(self) -> None:
        _run("mount", "-o", "loop", self.image, self.path)
        number = self.path.stat().st_dev  # XFS refuses this after a power cut
        self._device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
        if self._server_pid is not None:
            self._queue_settings.enter_context(volume_queue(self._device))

    def close(self) -> None:
        """Unmount it, if it is mounted. The kernel frees the loop device when the last file is closed."""
        try:
            self._queue_settings.close()
        finally:
            subprocess.run(["umount", "--lazy", "--quiet", self.path])

    def reboot(self) -> None:
        """Drop the page cache. No file may be open."""
        self._queue_settings.close()
        _run("umount", self.path)
        # A mount namespace that was created meanwhile has a copy of the mount. While that exists, mounting again would
        # yield the same file system, with its page cache, and still stopped after a power cut.
        deadline = time.monotonic() + _RELEASE_S_MAX
        while _image_of(self._device) == self.image.resolve():
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.path} is still mounted in another mount namespace")
            time.sleep(_POLL_INTERVAL_S)
        self.mount()

    def cpu_s(self) -> float:
        """The CPU time that its limits have cost."""
        return 0.0 if self._server_pid is None else process_cpu_s(self._server_pid)

    def written_bytes(self) -> int:
        """A counter of the bytes that have reached the device. Only compare values of the same mount."""
        return int((self._device / "stat").read_text().split()[_WRITTEN_SECTORS]) * _SECTOR_BYTES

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
        size_bytes = self.image.stat().st_size
        _run("fallocate", "-l", str(size_bytes), self.image)
        _run("sync", "-f", self.path)
        self._control(TRIM, struct.pack("QQQ", 0, size_bytes, 0))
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
def loop_disk(
    path: Path, filesystem: str, limits: VolumeLimits | None = None, *, size_mib: int = SIZE_MIB
) -> Iterator[LoopDisk]:
    pool = path.with_name(f"{path.name}-pool")
    image = pool / "image"
    with ExitStack() as mounts:
        for directory in (path, pool):
            directory.mkdir(parents=True)
        _run("mount", "-t", "tmpfs", "-o", f"size={size_mib + 1}m", "tmpfs", pool)
        mounts.callback(_run, "umount", "--lazy", pool)
        _run("truncate", "-s", f"{size_mib}M", image)
        _run(f"mkfs.{filesystem}", "-q", *(("-b", "4096") if filesystem == "ext4" else ()), image)
        server_pid = None if limits is None else mounts.enter_context(limited_image(image, limits, path.parent))
        disk = mounts.enter_context(closing(LoopDisk(path, image, server_pid)))
        disk.mount()
        yield disk


def _image_of(device: Path) -> Path | None:
    """The file behind a loop device, or None if the device is free. `device` is its directory in /sys."""
    try:
        return Path((device / "loop" / "backing_file").read_text().removesuffix("\n"))
    except OSError:
        return None


def _fill(path: Path) -> None:
    with suppress(OSError), path.open("ab", buffering=0) as file:
        while True:
            file.write(bytes(1 << 16))


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
