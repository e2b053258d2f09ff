"""A disk of a few megabytes that a test may fill. It is a tmpfs, so the test is skipped without root rights."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


class SmallDisk:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._filler = path / "filler"

    def fill(self, *, leave_bytes: int = 0) -> None:
        """Use up all space except `leave_bytes`."""
        stat = os.statvfs(self.path)
        try:
            with self._filler.open("ab") as filler:
                filler.write(b"x" * max(0, stat.f_bavail * stat.f_frsize - leave_bytes))
        except OSError:  # a node has written meanwhile
            assert leave_bytes == 0

    def free(self) -> None:
        self._filler.unlink()

    def make_read_only(self) -> None:
        subprocess.run(["mount", "-o", "remount,ro", str(self.path)], check=True, capture_output=True)


@contextmanager
def mounted(path: Path, *, megabytes: int) -> Iterator[SmallDisk]:
    path.mkdir(parents=True, exist_ok=True)
    mount = ["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", str(path)]
    if subprocess.run(mount, capture_output=True).returncode != 0:
        pytest.skip("cannot mount a small disk (mount -t tmpfs needs root): a full disk is NOT tested")
    try:
        yield SmallDisk(path)
    finally:
        # Lazy, because another fixture may kill the broker later, and until then its files are open.
        subprocess.run(["umount", "-l", str(path)], check=True)
