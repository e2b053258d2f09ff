"""Real files that a test removes from the page cache."""

from __future__ import annotations

import os
import threading
from pathlib import Path

import pytest

from millstream.broker.platform.page_cache import is_cached
from millstream.wal.filesystem import OsFile, OsFilesystem


class WatchedFiles(OsFilesystem):
    """`misses` has the threads whose reads had to wait for the disk. Such a thread first calls `on_miss`."""

    def __init__(self):
        self.misses = set()
        self.on_miss = lambda: None

    def open(self, path, *, create=False):
        file = WatchedFile(super().open(path, create=create).descriptor())
        file.files = self
        return file


class WatchedFile(OsFile):
    def pread(self, length, position):
        present = min(length, self.size() - position)
        if present > 0 and not is_cached(self.descriptor(), position, present):
            self.files.misses.add(threading.current_thread())
            self.files.on_miss()
        return super().pread(length, position)


def evict(directory: str, pattern: str = "*") -> None:
    """Remove files from the page cache. Skips the test where that is impossible."""
    if not hasattr(os, "posix_fadvise"):
        pytest.skip("the test cannot empty the page cache")
    for path in Path(directory).glob(pattern):
        with path.open() as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            if is_cached(file.fileno(), 0, 1):
                pytest.skip("this file system keeps its files in memory")
