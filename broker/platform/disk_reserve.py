"""Space that a node keeps for itself, so that it starts on a full disk and can delete topics there.

    <data>/.reserve     a file without content that occupies the space

The file shrinks to free space, and grows again later. `free_space.py` decides when, and who may use that space.
"""

from __future__ import annotations

import os
import threading
from contextlib import closing, suppress

from millstream.wal import File, Filesystem, OsFilesystem, filesystem_type, sync_filesystem

RESERVE_FILE = ".reserve"
RESERVE_BYTES_MAX = 8 * 1024 * 1024
# On a small disk, the reserve takes 1/DISK_PARTS of the space.
DISK_PARTS = 24
# The reserve has this many parts. A release makes one of them free, in addition to the write that needs it.
RESERVE_PARTS = 4
PART_BYTES_MIN = 512 * 1024


class DiskReserve:
    """The reserve of a data directory. Any thread may call the methods."""

    def __init__(self, filesystem: Filesystem, directory: str, bytes_max: int = RESERVE_BYTES_MAX) -> None:
        self._filesystem = filesystem
        self._directory = directory
        self._path = f"{directory}/{RESERVE_FILE}"
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        # The free bytes that even root could not use when the disk was full, see `usable_bytes`.
        self._unusable_bytes: int | None = None

    @property
    def _wanted_bytes(self) -> int:
        try:
            return self._bytes_max and min(self._bytes_max, self._filesystem.total_bytes(self._directory) // DISK_PARTS)
        except OSError:
            return 0

    @property
    def part_bytes(self) -> int:
        return max(self._wanted_bytes // RESERVE_PARTS, PART_BYTES_MIN)

    @property
    def half_bytes(self) -> int:
        """Half of the whole reserve, but nothing of its last part."""
        return max(0, min(self._wanted_bytes // 2, self._wanted_bytes - self.part_bytes))

    @property
    def kept_bytes(self) -> int:
        try:
            return self._bytes_max and self._filesystem.size(self._path)
        except OSError:
            return 0

    @property
    def missing_bytes(self) -> int:
        return max(self._wanted_bytes - self.kept_bytes, 0)

    def spare_bytes(self) -> int:
        """The space that would be free with the whole reserve, so a release does not change it. Raises OSError."""
        return self.usable_bytes() - self.missing_bytes

    def usable_bytes(self) -> int:
        """The free space. Raises OSError.

        ext4 reserves blocks for root, and reports none of them as available, whatever the reserve has released.
        So for root, the space that has become free since the disk was fullest counts, too."""
        free_bytes = self._filesystem.free_bytes(self._directory)
        if free_bytes or not isinstance(self._filesystem, OsFilesystem) or os.geteuid():
            self._unusable_bytes = None
            return free_bytes
        stat = os.statvfs(self._directory)
        free_bytes, known_bytes = stat.f_bfree * stat.f_frsize, self._unusable_bytes
        unusable_bytes = self._unusable_bytes = free_bytes if known_bytes is None else min(known_bytes, free_bytes)
        return free_bytes - unusable_bytes

    def release_first_part(self) -> None:
        self._release(keep_bytes=max(self._wanted_bytes - self.part_bytes, self.part_bytes))

    def release(self, size_bytes: int = 0) -> None:
        """Make room for a write of this size. The last part stays."""
        self._release(keep_bytes=self.part_bytes, more_bytes=size_bytes)

    def release_for_start(self) -> None:
        self._release(keep_bytes=0)

    def _release(self, *, keep_bytes: int, more_bytes: int = 0) -> None:
        with self._lock, suppress(OSError):
            kept_bytes = self.kept_bytes
            if kept_bytes > keep_bytes and (lacking_bytes := self.part_bytes + more_bytes - self.usable_bytes()) > 0:
                with closing(self._filesystem.open(self._path)) as file:
                    _shrink(file, max(keep_bytes, kept_bytes - lacking_bytes))

    def restore(self) -> None:
        """Occupy the whole reserve, if the part that a release has freed stays free."""
        with self._lock, suppress(OSError):  # a quota, for example: the node then runs without a reserve
            if self.missing_bytes and self.spare_bytes() >= self.part_bytes:
                with closing(self._filesystem.open(self._path, create=True)) as file:
                    _occupy(file, self._wanted_bytes)


def _shrink(file: File, size_bytes: int) -> None:
    descriptor = file.descriptor()
    if descriptor is None or filesystem_type(descriptor) != "btrfs":
        file.truncate(size_bytes)
        return
    # btrfs frees an extent only as a whole, and only when it commits its transaction.
    file.truncate(0)
    sync_filesystem(descriptor)
    _occupy(file, size_bytes)


def _occupy(file: File, size_bytes: int) -> None:
    if hasattr(os, "posix_fallocate") and (descriptor := file.descriptor()) is not None:
        with suppress(OSError):  # not every file system can do it
            os.posix_fallocate(descriptor, 0, size_bytes)
            return
    # Random, because a file system may compress zeros.
    file.append([os.urandom(size_bytes - file.size())])
