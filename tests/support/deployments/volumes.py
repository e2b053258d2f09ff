"""The disk of a deployed node: an ext4 of its own. Unlike a tmpfs, it can drop its files from the page cache."""

from __future__ import annotations

import errno
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from support.toolchains.installs import need, run


class Volume:
    """The node gets `path`."""

    def __init__(self, mount_point: Path) -> None:
        self._filler = mount_point / "filler"
        self.path = mount_point / "data"
        self.path.mkdir()

    def fill(self) -> None:
        disk = os.statvfs(self.path)
        with self._filler.open("wb") as filler, pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            os.posix_fallocate(filler.fileno(), 0, disk.f_blocks * disk.f_frsize)  # ext4 keeps the part that fits

    def free(self) -> None:
        self._filler.unlink()

    def evict(self) -> None:
        """Drop the files from the page cache."""
        for directory, _, names in os.walk(self.path):
            for name in names:
                with suppress(FileNotFoundError), Path(directory, name).open("rb") as file:
                    os.fsync(file)
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def mounted_volume(path: Path) -> Iterator[Volume]:
    """Skips the test without root, or without loop devices."""
    need("mkfs.ext4")
    image = path.with_suffix(".ext4")
    path.mkdir()
    try:
        run("mkfs.ext4", "-q", "-m0", "-Elazy_journal_init=1", str(image), "3G", directory=path)
        if subprocess.run(["mount", "-o", "loop,noinit_itable", image, path], capture_output=True).returncode:
            pytest.skip("cannot mount a loop device, which needs root: the deployment is NOT tested")
    finally:
        image.unlink(missing_ok=True)  # the loop device keeps it open
    try:
        yield Volume(path)
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)
