"""Detects that Millstream's own files were replaced while it runs.

A node imports many modules at their first use. After `git pull` or an upgrade, these may not fit the loaded ones.
Import this module at the start, because it compares the files with the time of its import.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

from millstream.compiled import folder_of_subpackages

PROGRAM_CHANGED = "Millstream's files have changed since the start, as after `git pull` or an upgrade"
_PACKAGES = ("broker", "protocol", "raft", "wal")
_LOADED_NS = time.time_ns()


def has_program_changed() -> bool:
    """Reads the status of every source file, so the event loop must not call it."""
    try:
        # Installers can preserve the modification time, but not the time of the last status change.
        times_ns = [
            os.stat(path).st_ctime_ns
            for package in _PACKAGES
            for path in _source_files(os.path.join(folder_of_subpackages(), package))
        ]
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    now_ns = time.time_ns()  # a later time only shows that the file system has another clock
    return not times_ns or any(_LOADED_NS < each <= now_ns for each in times_ns)


def _source_files(package: str) -> Iterator[str]:
    """Without `pathlib`, which takes several times as long: the start of a test's cluster waits for this."""
    for folder, subfolders, names in os.walk(package):
        subfolders[:] = [name for name in subfolders if name != "__pycache__"]
        for name in names:
            if name.endswith(".py") and name[:-3].isidentifier():  # editors keep locks under names such as .#node.py
                yield f"{folder}/{name}"
