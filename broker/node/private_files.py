"""Keeps other users of the machine from reading a data directory that somebody else has created.

It has records, credentials and the passwords of mirrors. New files give "others" no access, but existing ones may.
"""

from __future__ import annotations

import os
import stat

from millstream.broker.log import classify_names
from millstream.broker.platform.data_directory import hide_from_others
from millstream.wal import Filesystem, OsFilesystem


def hide_data_from_others(filesystem: Filesystem, directory: str) -> None:
    """Close the directory, which protects all files in it.

    It stays open if it also has other files, as /tmp does, or if another user owns it, as with many mount points. Then
    each of the node's entries is closed."""
    if not isinstance(filesystem, OsFilesystem) or not (mode := os.stat(directory).st_mode) & stat.S_IRWXO:
        return
    names = filesystem.list(directory)
    foreign = set(classify_names(filesystem, directory, names).foreign)
    if foreign or mode & stat.S_ISVTX or not hide_from_others(directory):
        for name in set(names) - foreign:
            hide_from_others(f"{directory}/{name}")
