"""Notices that the folder of an object store was unmounted. The next mount would hide what is uploaded meanwhile.

The path of the folder is compared with what it was at its last use. The first row that fits decides:

| the path now leads to | it is the store |
|---|---|
| nothing | no |
| the same directory, also after it was mounted again | yes, even if it is empty |
| the file system under the former mount | no |
| a newly mounted file system | yes |
| another directory | only if it has the folder of a topic |

A node that starts while the folder is unmounted has nothing to compare with. `store_check.py` covers that case.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

from millstream.broker.extensions.tiering.object_store import ObjectStoreError

NOT_MOUNTED = "the store's directory is gone. Mount it again, or restart the node if you have replaced it"
_TOPIC_FOLDER = re.compile(r"[0-9a-f]{32}")


class Location(NamedTuple):
    """It has no device number, because that of a file server changes with each mount."""

    mount_point: Path
    inode: int


class FolderRoot:
    """Worker threads share it. They only replace the location as a whole."""

    def __init__(self, folder: str) -> None:
        """Raises OSError."""
        self._folder = folder
        self._location = _locate(folder)

    def require_mounted(self) -> None:
        """Raises ObjectStoreError if the folder is not the store, and OSError if it cannot be read."""
        try:
            found = _locate(self._folder)
            is_store = self._is_store(found)
        except FileNotFoundError:
            is_store = False
        if not is_store:
            raise ObjectStoreError(f"{self._folder}: {NOT_MOUNTED}", NOT_MOUNTED)
        self._location = found

    def _is_store(self, found: Location) -> bool:
        former = self._location
        if found == former or former.mount_point in found.mount_point.parents:
            return True
        if found.mount_point in former.mount_point.parents:
            return False
        return any(map(_TOPIC_FOLDER.fullmatch, os.listdir(self._folder)))


def _locate(folder: str) -> Location:
    status = os.stat(f"{folder}/.")  # with the dot, an automounter mounts the folder
    mount_point = Path(folder).resolve()
    for parent in mount_point.parents:
        if parent.stat().st_dev != status.st_dev:
            break
        mount_point = parent
    return Location(mount_point, status.st_ino)
