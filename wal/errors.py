"""Storage errors. `broker` translates them into Kafka error codes in one place."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager


class StorageError(Exception):
    """A file could not be read, written or synced. The message names the file and suggests a remedy."""


class CorruptionError(StorageError):
    """The content of a file differs from what was written."""


class OutOfSpace(StorageError):
    """The disk is full, or a quota is used up. The operation can be repeated when there is space."""


class SyncError(OSError):
    """The error of an operation that writes and syncs, if it is known to come from the sync."""


class SyncFailed(StorageError):
    """A sync failed, so the data that it covered may be lost.

    The sync must not be retried: a second fsync can succeed without writing the lost pages.
    """


class JournalPoisoned(StorageError):
    """An earlier write or sync failed, so the journal accepts and acknowledges nothing more until it is reopened."""


_ADVICE = {
    # Most operations resume once the problem is fixed. The advice says so where a restart is needed.
    errno.ENOSPC: "free space on that disk (or shorten retention)",
    errno.EDQUOT: "raise the disk quota of this user",
    errno.EIO: "the disk reports a hardware error: check the kernel log and replace the disk",
    errno.EROFS: "the file system is read-only: check the kernel log, then mount it writable",
    errno.EACCES: "give the user of this process read and write permission",
    errno.EPERM: "give the user of this process read and write permission",
    errno.EMFILE: "raise the limit on open files (ulimit -n) and restart",
    errno.ENFILE: "raise the system-wide limit on open files (fs.file-max)",
    errno.EFBIG: "raise the file size limit (ulimit -f) and restart",
    errno.ENOENT: "restore the file, or check the configured directory",
}


# Errors that mean that the file or directory could not be opened. No sync was attempted, and no data is in doubt.
_NOT_OPENED = frozenset({errno.EMFILE, errno.ENFILE})


def is_out_of_space(error: OSError) -> bool:
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


@contextmanager
def syncing() -> Iterator[None]:
    """Turns the `OSError` of the block into a `SyncError`."""
    try:
        yield
    except OSError as error:
        raise SyncError(*error.args) from error


def sync_error(error: OSError, action: str, path: str) -> StorageError:
    """Translate an `OSError` from a sync. Returns `SyncFailed` unless the sync was never attempted."""
    if error.errno in _NOT_OPENED:
        return storage_error(error, action, path)
    return SyncFailed(str(storage_error(error, action, path)))


def storage_error(error: OSError, action: str, path: str) -> StorageError:
    """Translate an `OSError` into a `StorageError` with a readable message.

    The message names the failed `action`, such as "write", and the file or directory `path`. It suggests a remedy.
    """
    name = errno.errorcode.get(error.errno or 0, "unknown error")
    advice = _ADVICE.get(error.errno or 0, "check the system log")
    kind = OutOfSpace if is_out_of_space(error) and not isinstance(error, SyncError) else StorageError
    return kind(f"cannot {action} {path}: {error.strerror or error} ({name}); {advice}")
