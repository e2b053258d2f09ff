"""Space that a node keeps for itself, so that it starts on a full disk and can delete topics there.

    <data>/.reserve     a file without content that occupies the space

On a full disk, the node shrinks this file to get free space. From then on, it refuses the records of clients, which
would use up that space at once. It accepts them again when the file can grow back to its full size and still leave
that much space free.

Records reach their segments before the WAL gets its copies. So a write to a segment is admitted only if the disk also
has room for all copies that are pending. Few bytes are admitted without a measurement, and the reserve covers those.
If another program takes the space, the commit waits for it, and no record is admitted meanwhile.
"""

from __future__ import annotations

import errno
import logging
import os
import threading
from contextlib import suppress
from typing import Protocol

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
# The pause before a write that lacked space is repeated.
SPACE_RETRY_S = 0.1


class PendingCopies(Protocol):
    """The WAL, as far as it needs space. Any thread may ask."""

    @property
    def lacks_space(self) -> bool: ...

    def pending_bytes(self) -> int: ...


class DiskReserve:
    """The reserve of a data directory. `is_in_use` means that the disk is full. Any thread may call the methods."""

    def __init__(self, directory: str, bytes_max: int = RESERVE_BYTES_MAX) -> None:
        self._directory = directory
        self._path = f"{directory}/{RESERVE_FILE}"
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self.is_in_use = False
        self._copies: PendingCopies | None = None
        # What may be written before the next measurement.
        self._unmeasured_bytes = 0
        # The free bytes that even root could not use when the disk was full, see `_usable_bytes`.
        self._unusable_bytes: int | None = None

    def keep_room_for(self, copies: PendingCopies) -> None:
        """Call it after the replay of the journal, whose records need no copies."""
        self._copies = copies

    @property
    def _pending_bytes(self) -> int:
        return 0 if self._copies is None else self._copies.pending_bytes()

    @property
    def _is_commit_waiting(self) -> bool:
        return self._copies is not None and self._copies.lacks_space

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
            is_full = self._release(keep_bytes=self._part_bytes, more_bytes=size_bytes) or self._is_commit_waiting
            if is_full and not was_in_use:
                self._warn()
            self.is_in_use = was_in_use or is_full
            return self.is_in_use and self._bytes_max > 0 and self._usable_bytes() >= size_bytes

    def _usable_bytes(self) -> int:
        """The free space, or -1 if it is unknown.

        ext4 reserves blocks for root, and reports none of them as available, whatever the reserve has released.
        So for root, the space that has become free since the disk was fullest counts, too."""
        try:
            stat = os.statvfs(self._directory)
        except OSError:
            return -1
        if stat.f_bavail or os.geteuid():
            self._unusable_bytes = None
            return stat.f_bavail * stat.f_frsize
        free_bytes, known_bytes = stat.f_bfree * stat.f_frsize, self._unusable_bytes
        unusable_bytes = self._unusable_bytes = free_bytes if known_bytes is None else min(known_bytes, free_bytes)
        return free_bytes - unusable_bytes

    def _release(self, *, keep_bytes: int, more_bytes: int = 0) -> bool:
        with suppress(OSError):
            kept_bytes, wanted_bytes = self.kept_bytes, self._part_bytes + more_bytes
            missing_bytes = wanted_bytes - self._usable_bytes() if kept_bytes else 0
            if missing_bytes > 0 and kept_bytes > keep_bytes:
                _shrink(self._path, max(keep_bytes, kept_bytes - missing_bytes))
                return True
        return False

    def restore(self) -> None:
        """Occupy the whole reserve if the disk has room for it. Otherwise set `is_in_use`."""
        with self._lock:
            wanted_bytes = self._wanted_bytes
            if not wanted_bytes or self._is_commit_waiting:
                self._set_in_use(self._is_commit_waiting)
                return
            missing_bytes = max(0, wanted_bytes - self.kept_bytes)
            has_room = disk_space(self._directory).usable_bytes >= wanted_bytes + missing_bytes + self._pending_bytes
            if has_room and missing_bytes:
                with suppress(OSError):  # a quota, for example: the node then runs without a reserve
                    _occupy(self._path, wanted_bytes)
            self._set_in_use(not has_room)

    def covers(self, size_bytes: int) -> bool:
        """Count a write to a segment. If this returns False, it needs `require_room` or `require_rest`. Hot path."""
        self._unmeasured_bytes -= size_bytes
        return self._unmeasured_bytes >= 0 and not self.is_in_use

    def require_room(self, size_bytes: int) -> None:
        """Raise OSError unless the disk has room for the whole reserve, these records and their copy."""
        if self.is_in_use:
            self.restore()
        if self.is_in_use or not self._admit(size_bytes):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def require_rest(self, size_bytes: int) -> None:
        """Like `require_room`, for internal topics, which may use most of the space that the reserve has released."""
        if self._is_commit_waiting or not self._admit(size_bytes):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _admit(self, size_bytes: int) -> bool:
        part_bytes = self._part_bytes
        if self._copies is not None and self._wanted_bytes:
            pending_bytes = self._pending_bytes
            if self._usable_bytes() < pending_bytes + 2 * size_bytes + part_bytes // LOGS_DIVISOR:
                if not self.is_in_use:
                    self.make_room(pending_bytes)
                return False
        self._unmeasured_bytes = part_bytes // 2
        return True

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
