"""Interface to the disk: all durable data is read and written through `File` and `Filesystem`.

Production uses `OsFilesystem`. Crash tests use a simulated file system that loses unsynced data. Both follow these
rules:

- File content and size are durable after `File.datasync`. File names are durable after `Filesystem.sync_directory` of
the parent directory.
- `append` and `write_durably` write all buffers or raise. After an exception, the content of the written range is
undefined.
- The system may fail to write data back long after the write. It reports that once to each `File` that was open at the
time, by `datasync` or `close`. A file that is opened later may never get the error.
- Failures are raised as plain `OSError`s. Callers translate them into `wal.errors.StorageError`.

Files are used by the event-loop thread and by worker threads. Only one thread at a time may append to a `File`.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from typing import Protocol

from millstream.wal.errors import SyncError, is_out_of_space, syncing
from millstream.wal.linux import IS_LINUX, MappedFile, filesystem_type

try:
    import fcntl
except ModuleNotFoundError:  # Windows, where only the commands for clients work
    fcntl = None  # type: ignore[assignment]

Buffer = bytes | bytearray | memoryview
# The arguments of one `pwritev2`: descriptor, data, position and flags.
DurableWrite = tuple[int, bytes, int, int]

# The usual size of a block of the file system.
BLOCK_BYTES = 4096

# IOV_MAX: the kernel accepts at most 1024 buffers per call.
BUFFERS_PER_WRITE_MAX = 1024
# A durable write up to this size is faster as one buffer.
_JOINED_BYTES_MAX = 4 * BLOCK_BYTES

# Write and datasync in one system call (Linux). The thread then has to reacquire the GIL only once, which matters while
# the event loop is busy. 0 on systems without this flag, which need two calls.
_WRITE_DURABLY_FLAG: int = getattr(os, "RWF_DSYNC", 0)
# The file systems that are known to honour the flag. Others, such as 9p, may accept it and sync nothing.
_HONOUR_THE_FLAG = frozenset({"ext4", "xfs", "btrfs", "tmpfs"})

# The errors of a write with RWF_DSYNC in old kernels and some sandboxes. Such a write has written nothing.
_FLAG_UNKNOWN = frozenset({errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS})

# The fcntl command that makes data durable on macOS, or None on other systems. fsync on macOS leaves the data in the
# disk's cache, where a power failure can lose it.
_FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)

# Errors from file systems that do not support F_FULLFSYNC, such as network shares.
_FULL_SYNC_UNKNOWN = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY, errno.ENOSYS})


def _sync_fully(fd: int) -> None:
    assert _FULL_SYNC is not None, "only macOS has this command"
    try:
        fcntl.fcntl(fd, _FULL_SYNC)
    except OSError as error:
        if error.errno not in _FULL_SYNC_UNKNOWN:
            raise
        os.fsync(fd)


def _write_joined(fd: int, buffers: Sequence[Buffer], position: int) -> int:
    return os.pwrite(fd, b"".join(buffers), position)


# The calls that sync a directory and a file's data. macOS needs F_FULLFSYNC for both. Without fdatasync, fsync is used.
_sync_names: Callable[[int], None] = os.fsync if _FULL_SYNC is None else _sync_fully
sync_data: Callable[[int], None] = getattr(os, "fdatasync", os.fsync) if _FULL_SYNC is None else _sync_fully
# Some Python builds for macOS lack `os.pwritev`. The fallback joins the buffers before it writes them.
_pwritev: Callable[[int, Sequence[Buffer], int], int] = getattr(os, "pwritev", _write_joined)


class WriteWatch(Protocol):
    """Receives the write-back errors of a `File` after it was closed. It uses no descriptor."""

    def check(self) -> None:
        """Raise OSError if written data was lost. Call it after the file was synced through another `File`."""
        ...


class File(Protocol):
    """One open file. Positions and sizes are in bytes."""

    def size(self) -> int: ...

    def append(self, buffers: Sequence[Buffer]) -> int:
        """Write all buffers in order at the end of the file. Returns the number of bytes written."""
        ...

    def pread(self, length: int, position: int) -> bytes:
        """Read up to `length` bytes. Returns fewer only at the end of the file."""
        ...

    def pwrite(self, data: Buffer, position: int) -> None: ...

    def write_durably(self, buffers: Sequence[Buffer], position: int) -> int:
        """Write all buffers at `position` and return when they are durable. Returns the number of bytes written.

        Earlier writes to this file are not necessarily durable on return.
        A lack of space is a plain OSError only if no sync has failed, and otherwise a SyncError.
        """
        ...

    def truncate(self, size: int) -> None: ...

    def datasync(self) -> None: ...

    def watch(self) -> WriteWatch | None:
        """Call it before closing a file with unsynced writes. Returns None if no watch is needed."""
        ...

    def descriptor(self) -> int | None:
        """Descriptor for system calls such as sendfile, valid until `close`. None if the file has no descriptor."""
        ...

    def close(self) -> None: ...


class Filesystem(Protocol):
    """Access to files and directories by path. Paths use `/`. Callers create a directory before opening files in it."""

    def open(self, path: str, *, create: bool = False) -> File:
        """Open a file for reading and appending. Raises FileNotFoundError if it is missing and `create` is false."""
        ...

    def exists(self, path: str) -> bool: ...

    def list(self, directory: str) -> list[str]:
        """Return the sorted names (not paths) in `directory`. Raises FileNotFoundError if it is missing."""
        ...

    def size(self, path: str) -> int: ...

    def modified_ms(self, path: str) -> int:
        """Time of the last write, in ms since 1970."""
        ...

    def set_modified_ms(self, path: str, modified_ms: int) -> None: ...

    def make_directory(self, path: str) -> None:
        """Create a directory and its parents. Does nothing if it exists."""
        ...

    def remove(self, path: str) -> None: ...

    def remove_directory(self, path: str) -> None:
        """Remove a directory and its content."""
        ...

    def rename(self, source: str, target: str) -> None:
        """Rename a file atomically, replacing `target` if it exists."""
        ...

    def sync_directory(self, path: str) -> None: ...

    def free_bytes(self, path: str) -> int: ...

    def total_bytes(self, path: str) -> int:
        """Size of the disk that contains `path`."""
        ...


class OsFile:
    """A file of the operating system."""

    __slots__ = ("_durably_flag", "_fd", "_last_block", "_last_end", "_size", "_witness")

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._durably_flag: int | None = None  # until a `write_durably` has tried it
        # It gets the write-back errors a second time, see `require_repeatable`. Without it, the flag is not used.
        self._witness: MappedFile | None = None
        self._size = os.fstat(fd).st_size
        # The last block of the previous `write_durably`, and the position after it. That is 0 if the block is unknown.
        self._last_block, self._last_end = b"", 0

    def size(self) -> int:
        return self._size

    def append(self, buffers: Sequence[Buffer]) -> int:
        if len(buffers) == 1:  # the usual case
            position, total = self._size, len(buffers[0])
            done = os.pwrite(self._fd, buffers[0], position)
            if done < total:
                self._write_rest(buffers, position, done, total)
            self._size = position + total
            return total
        return self._write_all(buffers, self._size)

    def write_durably(self, buffers: Sequence[Buffer], position: int) -> int:
        repeated = self._start_of_block(position)
        buffers, start = [repeated, *buffers], position - len(repeated)
        total = sum(map(len, buffers))
        if total <= _JOINED_BYTES_MAX:
            buffers = [b"".join(buffers)]
        self._last_end = 0
        self._write_and_sync(buffers, start, total)
        self._wrote(start + total, _last_block(buffers))
        return total - len(repeated)

    def plan_durable_write(self, buffers: Sequence[Buffer], position: int) -> DurableWrite | None:
        """Like `write_durably`, but the caller makes the system call. None unless one call is known to be enough.

        If that call writes only a part, pass the same arguments to `write_durably`. After an error, that needs
        `require_repeatable` first."""
        if not self._durably_flag:
            return None
        repeated = self._start_of_block(position)
        data, start = b"".join([repeated, *buffers]), position - len(repeated)
        self._wrote(start + len(data), data[-BLOCK_BYTES:])
        return self._fd, data, start, self._durably_flag

    def require_repeatable(self, error: OSError, buffers: Sequence[Buffer], position: int) -> None:
        """Raise SyncError if the `error` of a write with RWF_DSYNC has come from its sync, as on a full thin volume.

        Linux returns both kinds of error alike (`generic_write_sync`). Writing again does not undo a failed sync: ext4
        leaves the extents marked as unwritten (`ext4_end_io_end`). Two things tell them apart:

        - Each open file gets a failed write-back once (`file_check_and_advance_wb_err`), so the witness still has it.
        - If the file has all bytes, the write has succeeded. That also shows a failed flush of the disk's cache."""
        assert self._witness is not None
        data = b"".join(buffers)
        with syncing():
            self._witness.check()
            is_written = self.pread(len(data), position) == data
        if is_written:
            raise SyncError(*error.args) from error

    def _start_of_block(self, position: int) -> bytes:
        """The bytes of the block before `position`, if they are known. A durable write repeats them.

        To change a part of a block that has left the page cache, the system would read it first, behind the reads of
        consumers. The disk gets whole blocks anyway."""
        is_known = self._last_end - BLOCK_BYTES < position < self._last_end
        return self._last_block[: position % BLOCK_BYTES] if is_known else b""

    def _wrote(self, end: int, last_bytes: bytes) -> None:
        if end > self._size:
            self._size = end
        is_block = len(last_bytes) == BLOCK_BYTES and not end % BLOCK_BYTES
        self._last_block, self._last_end = (last_bytes, end) if is_block else (b"", 0)

    def _write_and_sync(self, buffers: Sequence[Buffer], position: int, total: int) -> None:
        if self._durably_flag is None and len(buffers) <= BUFFERS_PER_WRITE_MAX:
            self._witness = _new_witness(self._fd) if filesystem_type(self._fd) in _HONOUR_THE_FLAG else None
            self._durably_flag = _WRITE_DURABLY_FLAG if self._witness else 0
        if not self._durably_flag or len(buffers) > BUFFERS_PER_WRITE_MAX:
            self._write_all(buffers, position)
            with syncing():
                sync_data(self._fd)
            return
        try:
            done = os.pwritev(self._fd, buffers, position, self._durably_flag)
        except OSError as error:
            if is_out_of_space(error):
                self.require_repeatable(error, buffers, position)
            if error.errno not in _FLAG_UNKNOWN:
                raise
            self._durably_flag = 0
            self._write_and_sync(buffers, position, total)
            return
        if done < total:
            self._write_rest(buffers, position, done, total)
            with syncing():
                sync_data(self._fd)

    def _write_all(self, buffers: Sequence[Buffer], position: int) -> int:
        written = 0
        for start in range(0, len(buffers), BUFFERS_PER_WRITE_MAX):
            group = buffers[start : start + BUFFERS_PER_WRITE_MAX]
            total = sum(map(len, group))
            done = _pwritev(self._fd, group, position + written)
            if done < total:
                self._write_rest(group, position + written, done, total)
            written += total
        self._size = max(self._size, position + written)
        return written

    def _write_rest(self, buffers: Sequence[Buffer], position: int, done: int, total: int) -> None:
        """Write the remaining bytes after a short write, which a signal or a nearly full disk can cause."""
        rest = memoryview(b"".join(buffers))
        while done < total:
            done += os.pwrite(self._fd, rest[done:], position + done)

    def pread(self, length: int, position: int) -> bytes:
        data = os.pread(self._fd, length, position)
        if len(data) == length or not data:
            return data
        parts = [data]
        got = len(data)
        while got < length and (data := os.pread(self._fd, length - got, position + got)):
            parts.append(data)
            got += len(data)
        return b"".join(parts)

    def pwrite(self, data: Buffer, position: int) -> None:
        self._last_end = 0
        view = memoryview(data)
        done = 0
        while done < len(view):
            done += os.pwrite(self._fd, view[done:], position + done)
        self._size = max(self._size, position + len(view))

    def truncate(self, size: int) -> None:
        self._last_end = 0
        os.ftruncate(self._fd, size)
        self._size = size

    def datasync(self) -> None:
        sync_data(self._fd)

    def watch(self) -> WriteWatch | None:
        if not IS_LINUX:
            return None  # only Linux records write-back errors for each open file
        try:
            return MappedFile(self._fd)
        except OSError:
            sync_data(self._fd)
            return None

    def descriptor(self) -> int:
        return self._fd

    def close(self) -> None:
        # A `close` that fails has released the descriptor, too. Its number may soon belong to another file.
        fd, self._fd, self._witness = self._fd, -1, None
        if fd >= 0:
            os.close(fd)


def _new_witness(fd: int) -> MappedFile | None:
    """Open the file a second time, without keeping a descriptor. A duplicate would share the errors of `fd`."""
    try:
        with open(f"/proc/self/fd/{fd}", "r+b", buffering=0) as again:
            return MappedFile(again.fileno())
    except OSError:
        return None


def _last_block(buffers: Sequence[Buffer]) -> bytes:
    block = b""
    for buffer in reversed(buffers):
        block = b"".join((buffer[len(block) - BLOCK_BYTES :], block))
        if len(block) == BLOCK_BYTES:
            break
    return block


class OsFilesystem:
    """The operating system's file system. "Others" get no access to what it creates."""

    def open(self, path: str, *, create: bool = False) -> OsFile:
        flags = os.O_RDWR | os.O_CLOEXEC | (os.O_CREAT if create else 0)
        return OsFile(os.open(path, flags, 0o640))

    def exists(self, path: str) -> bool:
        return os.path.exists(path)

    def list(self, directory: str) -> list[str]:
        return sorted(os.listdir(directory))

    def size(self, path: str) -> int:
        return os.stat(path).st_size

    def modified_ms(self, path: str) -> int:
        return os.stat(path).st_mtime_ns // 1_000_000

    def set_modified_ms(self, path: str, modified_ms: int) -> None:
        os.utime(path, ns=(modified_ms * 1_000_000, modified_ms * 1_000_000))

    def make_directory(self, path: str) -> None:
        os.makedirs(path, 0o770, exist_ok=True)

    def remove(self, path: str) -> None:
        os.unlink(path)

    def remove_directory(self, path: str) -> None:
        for root, directories, files in os.walk(path, topdown=False):
            for name in files:
                os.unlink(os.path.join(root, name))
            for name in directories:
                os.rmdir(os.path.join(root, name))
        os.rmdir(path)

    def rename(self, source: str, target: str) -> None:
        os.replace(source, target)

    def sync_directory(self, path: str) -> None:
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            _sync_names(fd)
        finally:
            os.close(fd)

    def free_bytes(self, path: str) -> int:
        stat = os.statvfs(path)
        return stat.f_bavail * stat.f_frsize

    def total_bytes(self, path: str) -> int:
        stat = os.statvfs(path)
        return stat.f_blocks * stat.f_frsize
