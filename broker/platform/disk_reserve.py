"""Space that a node keeps for itself, so that it starts on a full disk and can delete topics there.

    <data>/.reserve     a file without content that occupies the space

On a full disk, the node shrinks this file to get free space. From then on, it refuses the records of clients, which
would use up that space at once. It accepts them again when the file can grow back to its full size and still leave
that much space free.
"""

from __future__ import annotations

import errno
import logging
import os
import threading
from contextlib import suppress

from millstream.broker.platform.data_directory import disk_space
from millstream.wal import filesystem_type, sync_filesystem

logger = logging.getLogger(__name__)

RESERVE_FILE = ".reserve"
RESERVE_BYTES_MAX = 8 * 1024 * 1024
# On a small disk, the reserve takes 1/DISK_PARTS of the space.
DISK_PARTS = 24
# The reserve has this many parts. A start of the node or a change of the metadata releases at most one of them.
# The last part is kept for a start.
RESERVE_PARTS = 4
PART_BYTES_MIN = 512 * 1024
# Internal topics leave one part divided by this to the journal and the metadata log.
LOGS_DIVISOR = 4


class DiskReserve:
    """The reserve of a data directory. `is_in_use` means that the disk is full. Any thread may call the methods."""

    def __init__(self, directory: str, bytes_max: int = RESERVE_BYTES_MAX) -> None:
        self._directory = directory
        self._path = f"{directory}/{RESERVE_FILE}"
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self.is_in_use = False

    @property
    def _wanted_bytes(self) -> int:
        return self._bytes_max and max(0, min(self._bytes_max, disk_space(self._directory).total_bytes // DISK_PARTS))

    @property
    def _part_bytes(self) -> int:
        return max(self._wanted_bytes // RESERVE_PARTS, PART_BYTES_MIN)

    @property
    def kept_bytes(self) -> int:
        try:
            return self._bytes_max and os.path.getsize(self._path)
        except OSError:
            return 0

    def release_for_start(self) -> None:
        """Make room for the start of the node.

        Call `restore` after the replay of the journal. Until then, no records are refused, and the reserve does not
        grow: the replay may remove records and write them again."""
        with self._lock:
            self._release(keep_bytes=0)

    def release(self) -> None:
        """Make room for a change of the metadata, such as the deletion of a topic."""
        self.make_room(0)

    def make_room(self, size_bytes: int) -> bool:
        """Like `release`, for a write of this size that must not fail. Returns whether there is room for it."""
        with self._lock:
            was_in_use, self.is_in_use = self.is_in_use, self.is_in_use or self.kept_bytes > 0
            # Clients are refused before the space is free, or they would take it.
            has_released = self._release(keep_bytes=self._part_bytes, more_bytes=size_bytes)
            if has_released and not was_in_use:
                self._warn()
            self.is_in_use = was_in_use or has_released
            return self.is_in_use and self._has_usable(size_bytes)

    def _has_usable(self, size_bytes: int) -> bool:
        with suppress(OSError):
            return disk_space(self._directory).usable_bytes >= size_bytes
        return False

    def _release(self, *, keep_bytes: int, more_bytes: int = 0) -> bool:
        with suppress(OSError):
            kept_bytes, wanted_bytes = self.kept_bytes, self._part_bytes + more_bytes
            missing_bytes = wanted_bytes - disk_space(self._directory).usable_bytes if kept_bytes else 0
            if missing_bytes > 0 and kept_bytes > keep_bytes:
                _shrink(self._path, max(keep_bytes, kept_bytes - missing_bytes))
                return True
        return False

    def restore(self) -> None:
        """Occupy the whole reserve if the disk has room for it. Otherwise set `is_in_use`."""
        with self._lock:
            wanted_bytes = self._wanted_bytes
            if not wanted_bytes:
                return
            missing_bytes = max(0, wanted_bytes - self.kept_bytes)
            has_room = disk_space(self._directory).usable_bytes >= wanted_bytes + missing_bytes
            if has_room and missing_bytes:
                with suppress(OSError):  # a quota, for example: the node then runs without a reserve
                    _occupy(self._path, wanted_bytes)
            self._set_in_use(not has_room)

    def require_room(self) -> None:
        """Try to restore the reserve. Raises OSError if the disk is still full.

        Call it before records are written while `is_in_use`."""
        self.restore()
        if self.is_in_use:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def require_rest(self) -> None:
        """Raise OSError if the free space is needed for the journal and the metadata log.

        Call it before internal topics are written while `is_in_use`."""
        if not self._has_usable(self._part_bytes // LOGS_DIVISOR):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _set_in_use(self, is_in_use: bool) -> None:
        if is_in_use and not self.is_in_use:
            self._warn()
        self.is_in_use = is_in_use

    def _warn(self) -> None:
        logger.warning(
            "the disk of %s is full: clients can read and delete, but not write. Delete topics or records, or "
            "free space otherwise",
            self._directory,
        )


def _shrink(path: str, size_bytes: int) -> None:
    with open(path, "r+b") as file:
        if filesystem_type(file.fileno()) != "btrfs":
            file.truncate(size_bytes)
            return
        # btrfs frees an extent only as a whole, and only when it commits its transaction.
        file.truncate(0)
        with suppress(OSError):
            sync_filesystem(file.fileno())
            _occupy(path, size_bytes)


def _occupy(path: str, size_bytes: int) -> None:
    with open(path, "ab") as file:
        if hasattr(os, "posix_fallocate"):
            with suppress(OSError):  # not every file system can do it
                os.posix_fallocate(file.fileno(), 0, size_bytes)
                return
        # Random, because a file system may compress zeros.
        file.write(os.urandom(size_bytes - os.path.getsize(path)))
