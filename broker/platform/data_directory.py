"""Locks the data directory for one process, and reports its free space.

.lock           held by the node that uses the directory. It has the process id, and an empty line (`stored_marks.py`)
.backup.lock    held by a backup while it copies files, or by the node while it replaces or deletes some
.claim          in the Docker image, identifies the node that took this directory in place of its `log.dirs`
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from millstream.broker.platform.stored_marks import LOCK_ENDING, LOCK_ENDING_WITHOUT_LINEAGE

LOCK_FILE = ".lock"
BACKUP_LOCK_FILE = ".backup.lock"
CLAIM_FILE = ".claim"
# Written to measure the disk, and never read.
PROBE_FILE = ".disk-probe"
LOCK_RETRY_S = 0.05


class UnusableDirectory(Exception):
    """A node or a command refuses a data directory. The message is for the user."""


class DirectoryInUse(UnusableDirectory):
    """The data directory is used by another process or is not writable. The message says which, and what to do."""


class DirectoryLock:
    """An exclusive lock on the data directory. If the process is killed, the operating system releases the lock.

    Nothing on the disk changes before `claim`. Until then, only a directory that was used before can be locked."""

    def __init__(self, directory: str) -> None:
        """Lock the directory if it was used before. Raises DirectoryInUse."""
        self._directory = directory
        require_writable(directory)
        self._fd = self._lock() if os.path.exists(os.path.join(directory, LOCK_FILE)) else None
        self._backup_fd: int | None = None
        self._changes = 0

    def claim(self) -> None:
        """This process will use the directory: create it if it is missing. Raises DirectoryInUse."""
        if self._fd is None:
            self._fd = self._lock()
        os.ftruncate(self._fd, 0)
        os.pwrite(self._fd, b"%d" % os.getpid() + LOCK_ENDING, 0)
        self._backup_fd = _open(self._directory, BACKUP_LOCK_FILE)

    def _lock(self) -> int:
        fd = _open(self._directory)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.pread(fd, 32, 0).decode("ascii", "replace").strip() or "unknown"
            os.close(fd)
            raise DirectoryInUse(
                f"another process (pid {holder}) uses the data directory {self._directory}: "
                "stop that process, or choose another directory for this node (log.dirs)"
            ) from None
        return fd

    @contextmanager
    def changing_files(self) -> Iterator[bool]:
        """Hold off backups while the node replaces or deletes files. Yields False if a backup is copying them now: then
        the node must do it later."""
        assert self._backup_fd is not None, "claim comes first"
        if not self._changes:
            try:
                fcntl.flock(self._backup_fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                yield False
                return
        self._changes += 1
        try:
            yield True
        finally:
            self._changes -= 1
            if not self._changes:
                fcntl.flock(self._backup_fd, fcntl.LOCK_UN)

    def release(self) -> None:
        for fd in (self._backup_fd, self._fd):
            if fd is not None:
                os.close(fd)


def was_claimed_without_lineage(directory: str) -> bool:
    """Whether the last node in this directory did not renew `object-lineage`."""
    lock = Path(directory, LOCK_FILE)
    return lock.exists() and re.fullmatch(b"[0-9]+" + LOCK_ENDING_WITHOUT_LINEAGE, lock.read_bytes()) is not None


def create_private(directory: str) -> None:
    """Create a directory that only the current user can access. An existing directory is kept.

    Otherwise, everybody on this machine could read records and delegation tokens."""
    os.makedirs(directory, mode=0o700, exist_ok=True)


def hide_from_others(path: str) -> bool:
    """Remove the permissions of "others". Those of the group stay, because containers share volumes through it.

    Returns False if another user owns the path, or if its file system has no permissions."""
    try:
        mode = stat.S_IMODE(os.stat(path).st_mode)
        if mode & stat.S_IRWXO:
            os.chmod(path, mode & ~stat.S_IRWXO)
    except OSError:
        return False
    return True


def write_private(path: Path, text: str) -> None:
    """Replace the file, which has passwords, by one that only the current user can read."""
    path.unlink(missing_ok=True)  # an existing file would keep its permissions
    with open(path, "x", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)


@contextmanager
def no_changed_files(directory: str, *, wait_s: float) -> Iterator[None]:
    """Keep the node that uses this directory, if any, from replacing or deleting files. It goes on serving clients.

    Raises TimeoutError if the node does not pause within `wait_s`."""
    fd = _open(directory, BACKUP_LOCK_FILE)
    try:
        if not wait_for_lock(fd, time.monotonic() + wait_s):
            raise TimeoutError
        yield
    finally:
        os.close(fd)


def wait_for_lock(fd: int, deadline_s: float) -> bool:
    """Lock a file exclusively. Returns False if another process still has it at this time of `time.monotonic`."""
    while True:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        except BlockingIOError:
            if time.monotonic() > deadline_s:
                return False
        time.sleep(LOCK_RETRY_S)


def require_writable(directory: str) -> None:
    """Raises DirectoryInUse unless the directory is writable. If it is missing, checks its nearest existing parent."""
    existing = os.path.abspath(directory)
    while not os.path.lexists(existing):
        existing = os.path.dirname(existing)
    if not os.path.isdir(existing):
        raise _is_file(directory)
    if not os.access(existing, os.W_OK | os.X_OK):
        is_read_only = os.statvfs(existing).f_flag & os.ST_RDONLY
        raise _not_writable(directory, os.strerror(errno.EROFS if is_read_only else errno.EACCES))


def _open(directory: str, name: str = LOCK_FILE) -> int:
    try:
        create_private(directory)
        return os.open(os.path.join(directory, name), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
    except (FileExistsError, NotADirectoryError):
        raise _is_file(directory) from None
    except OSError as error:
        raise _not_writable(directory, error.strerror) from None


def _is_file(directory: str) -> DirectoryInUse:
    return DirectoryInUse(
        f"cannot write to the data directory {directory} (it, or one of its parents, is a file): choose another "
        "directory for this node (log.dirs)"
    )


def _not_writable(directory: str, why: str | None) -> DirectoryInUse:
    return DirectoryInUse(
        f"cannot write to the data directory {directory} ({why}): "
        "make it writable, or choose another directory for this node (log.dirs)"
    )


@dataclass(frozen=True, slots=True)
class DiskSpace:
    total_bytes: int
    usable_bytes: int


def disk_space(directory: str) -> DiskSpace:
    """Size and free space of the filesystem of `directory`, or -1 for both if they are unknown."""
    try:
        space = os.statvfs(directory)
    except OSError:
        return DiskSpace(-1, -1)
    return DiskSpace(space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize)
