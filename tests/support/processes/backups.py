"""Helpers for tests of backups."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from contextlib import contextmanager, suppress
from pathlib import Path

from millstream.wal import OsFile, OsFilesystem


def as_earlier_release(backup: Path) -> None:
    """Make it a backup in which each process was copied at another moment."""
    for path in backup.rglob("backup.json"):
        content = json.loads(path.read_text())
        del content["moment_ms"]
        path.write_text(json.dumps(content))


def once_after(path: Path, action: Callable[[], object]) -> Callable[[int], None]:
    """A callback for `create_backup` that acts as soon as the backup has this path."""
    waiting = [action]

    def on_copied(size: int) -> None:
        if waiting and path.exists():
            waiting.pop()()

    return on_copied


def state_of(file):
    """Of a path or a descriptor: the inode, with the size of a file or the number of names in a directory."""
    stat = os.stat(file)
    return stat.st_ino, len(os.listdir(file)) if os.path.isdir(file) else stat.st_size


@contextmanager
def synced_around(marker):
    """Yields the states that this thread syncs before the path `marker` exists, and those that it syncs afterwards."""
    before, after, former = set(), set(), sys.getprofile()

    def watch(frame, event, _):
        if event == "return" and frame.f_code is OsFile.datasync.__code__:
            (after if marker.exists() else before).add(state_of(frame.f_locals["self"]._fd))
        elif event == "return" and frame.f_code is OsFilesystem.sync_directory.__code__:
            with suppress(PermissionError):  # a directory above the test's own
                (after if marker.exists() else before).add(state_of(frame.f_locals["path"]))

    sys.setprofile(watch)
    try:
        yield before, after
    finally:
        sys.setprofile(former)
