"""File access of the logs: files are addressed by path, few of them stay open, and each OSError becomes a StorageError.

A node must serve ten thousand partitions with `ulimit -n 1024`. Therefore no log keeps a file open: when the limit is
reached, the least recently used file is closed. A `Disk` belongs to one thread; worker threads create their own.

A sync must report the writes that the system has lost, see written_file.py. So sync a file with the `Disk` that wrote
it, or with one on the `filesystem` of its log's disk, and do so before renaming it.

Each log uses a `LogDisk`, which is closed with the log. Afterwards another log may have the same paths, for example if
the topic was created again or if the replica was moved away and back.
"""

from __future__ import annotations

import errno
import threading
import weakref
from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial, wraps
from typing import Concatenate, ParamSpec, TypeVar

from millstream.broker.log.files.leftovers import Leftovers
from millstream.broker.log.files.written_file import WrittenFile
from millstream.broker.platform.disk_estimate import REQUEST_BYTES
from millstream.broker.platform.free_space import FreeSpace
from millstream.broker.platform.volume import Volume
from millstream.broker.platform.volume_budget import Work
from millstream.wal import (
    File,
    Filesystem,
    SyncFailed,
    is_out_of_space,
    make_directory_durably,
    storage_error,
    sync_error,
    write_atomically,
)

Buffer = bytes | bytearray | memoryview

# A quarter of the smallest usual `ulimit -n`. A node with a higher limit keeps more files open (descriptors.py).
OPEN_FILES_DEFAULT = 256

_NO_DESCRIPTOR_LEFT = frozenset({errno.EMFILE, errno.ENFILE})
_NOT_OPENED = _NO_DESCRIPTOR_LEFT | {errno.ENOENT, errno.EACCES}
_IDLE_VOLUME = Volume()


D = TypeVar("D")
P = ParamSpec("P")
R = TypeVar("R")


def _reports(
    action: str,
) -> Callable[[Callable[Concatenate[D, str, P], R]], Callable[Concatenate[D, str, P], R]]:
    """A decorator that turns OSError into StorageError, for methods whose first argument is a path.

    Methods on the hot path do it themselves, which saves a call."""

    def decorate(method: Callable[Concatenate[D, str, P], R]) -> Callable[Concatenate[D, str, P], R]:
        @wraps(method)
        def call(self: D, path: str, /, *args: P.args, **kwargs: P.kwargs) -> R:
            try:
                return method(self, path, *args, **kwargs)
            except OSError as error:
                raise storage_error(error, action, path) from error

        return call

    return decorate


class NotCached(Exception):
    """A read was abandoned, because it would have waited for the disk. See cold_reads.py."""


class HeldFile:
    """An open file for reading. It keeps its content when its path is removed or replaced."""

    __slots__ = ("__weakref__", "_file", "_path")

    def __init__(self, file: File, path: str) -> None:
        self._file = file
        self._path = path

    def descriptor(self) -> int | None:
        return self._file.descriptor()

    def pread(self, length: int, position: int) -> bytes:
        try:
            return self._file.pread(length, position)
        except OSError as error:
            raise storage_error(error, "read", self._path) from error


def _close_held(held: set[File], file: File) -> None:
    held.discard(file)
    _close_unwritten(file)


def _close_unwritten(file: File) -> None:
    with suppress(OSError):  # the descriptor that wrote the data gets the error, too
        file.close()


class Disk:
    """Files by path. Every method raises StorageError if the operating system reports an error."""

    __slots__ = (
        "__weakref__",
        "_files",
        "_files_in",
        "_held",
        "_limit",
        "_writers",
        "_written",
        "before_read",
        "filesystem",
        "leftovers",
        "space",
        "volume",
    )

    def __init__(self, filesystem: Filesystem, open_files_max: int = OPEN_FILES_DEFAULT) -> None:
        assert open_files_max > 0
        self.filesystem = filesystem
        # It admits the appends to segments. The disks of worker threads have none.
        self.space: FreeSpace | None = None
        self.volume = _IDLE_VOLUME
        self.leftovers = Leftovers()
        # Called with the path, length and position of each read, during `ColdRead.attempt`. Raises NotCached.
        self.before_read: Callable[[str, int, int], None] | None = None
        self._limit = open_files_max
        self._files: OrderedDict[str, File] = OrderedDict()
        # Paths of the open files by directory, so that closing one partition does not search all open files.
        self._files_in: dict[str, set[str]] = {}
        self._held: set[File] = set()
        # The files that were written, by directory and path. Read it with `_written_in`.
        self._written: dict[str, dict[str, WrittenFile]] = {}
        # Those of them that are attached to a file in `_files`.
        self._writers: dict[str, WrittenFile] = {}

    def _written_in(self, directory: str) -> dict[str, WrittenFile]:
        if isinstance(self.filesystem, LogFilesystem):
            return self.filesystem.written
        return self._written.setdefault(directory, {})

    def _attach(self, path: str, file: File) -> WrittenFile:
        """Call it before the first write to an open file."""
        known = self._written_in(parent_of(path))
        written = self._writers[path] = known.get(path) or known.setdefault(path, WrittenFile())
        written.attach(file)
        return written

    def _change(self, path: str, change: Callable[[File], object]) -> WrittenFile:
        file = self._file(path)
        written = self._writers.get(path) or self._attach(path, file)
        try:
            change(file)
        finally:
            written.is_unsynced = True
        return written

    def _discard(self, path: str) -> None:
        """Close `path`, and forget its writes and their errors, because its content is removed or replaced."""
        if (written := self._written_in(parent_of(path)).pop(path, None)) is not None:
            written.discard()
        self.forget(path)

    def _file(self, path: str, create: bool = False) -> File:
        file = self._files.get(path)
        if file is not None:
            self._files.move_to_end(path)
            return file
        self._free_a_descriptor()
        try:
            file = self.filesystem.open(path, create=create)
        except OSError as error:
            if error.errno not in _NO_DESCRIPTOR_LEFT or not self._files:
                raise
            # The process is out of file descriptors, for example because of many connections. Close half of the open
            # files and try again.
            for _ in range((len(self._files) + 1) // 2):
                self._close_least_recently_used()
            file = self.filesystem.open(path, create=create)
        self._files[path] = file
        self._files_in.setdefault(parent_of(path), set()).add(path)
        return file

    def _free_a_descriptor(self) -> None:
        """Close files until one more can be opened within the limit."""
        while len(self._files) + len(self._held) >= self._limit:
            self._close_least_recently_used()

    def _close_least_recently_used(self) -> None:
        self.forget(next(iter(self._files)))

    def hold(self, path: str) -> HeldFile | None:
        """Open a file, and keep it open until the returned `HeldFile` is garbage collected.

        Returns None if held files already take half of the limit of open files, or if the file cannot be opened."""
        if len(self._held) >= self._limit // 2:
            return None
        self.forget(path)
        self._free_a_descriptor()
        try:
            file = self.filesystem.open(path)
        except OSError:
            return None
        self._held.add(file)
        held = HeldFile(file, path)
        weakref.finalize(held, _close_held, self._held, file)
        return held

    def append(self, path: str, buffers: Sequence[Buffer]) -> int:
        """Append to `path` and create it if it does not exist. Returns the number of bytes written."""
        space, size_bytes = self.space, len(buffers[0]) if len(buffers) == 1 else sum(map(len, buffers))
        if space is not None and not space.covers(size_bytes) and path.endswith(".log"):
            self.require_room(path, 2 * size_bytes)
        try:
            file = self._file(path, True)  # hot path: `_change` without its calls
            written = self._writers.get(path) or self._attach(path, file)
            try:
                return file.append(buffers)
            finally:
                written.is_unsynced = True
        except OSError as error:
            if space is not None and is_out_of_space(error):
                space.refused(2 * size_bytes)
            raise storage_error(error, "write", path) from error

    @_reports("write")
    def require_room(self, path: str, needed_bytes: int) -> None:
        """Raise OutOfSpace if the segment at `path` must not grow, see `FreeSpace.admit`."""
        if self.space is not None:
            self.space.admit(needed_bytes, is_internal=parent_of(path).rpartition("/")[2].startswith("__"))

    def make_room(self) -> None:
        """If the disk is full, release reserved space for a small write that must not fail."""
        if self.space is not None:
            self.space.make_room()

    @_reports("write")
    def rewrite(self, path: str, data: Buffer, position: int) -> None:
        """Write bytes again that the file already has, so that the next sync writes them.

        After a failed sync, the kernel marks pages as clean although they never reached the disk. Only a new write of
        the same bytes makes them durable."""
        self._change(path, lambda file: file.pwrite(data, position))

    def pread(self, path: str, length: int, position: int) -> bytes:
        if self.before_read is not None:
            self.before_read(path, length, position)
        try:
            return self._file(path).pread(length, position)
        except OSError as error:
            raise storage_error(error, "read", path) from error

    def pread_cached(self, path: str, length: int, position: int) -> bytes:
        """Like `pread`, for bytes that `before_read` has accepted in an earlier call."""
        try:
            return (self._files.get(path) or self._file(path)).pread(length, position)
        except OSError as error:
            raise storage_error(error, "read", path) from error

    def descriptor(self, path: str) -> int | None:
        """Returns the descriptor of the open file. It is valid only until another file is opened."""
        try:
            return self._file(path).descriptor()
        except OSError as error:
            raise storage_error(error, "read", path) from error

    @_reports("read")
    def read_all(self, path: str) -> bytes:
        """Returns the contents of a small file and does not keep it open."""
        if self.before_read is not None:
            self.before_read(path, self.size(path), 0)
        return self._read(path)

    def read_if_exists(self, path: str) -> bytes | None:
        """Returns the contents like `read_all`, or None if the file does not exist.

        This saves the system call of a separate `exists` check."""
        try:
            return self._read(path)
        except FileNotFoundError:
            return None
        except OSError as error:
            if error.errno in _NO_DESCRIPTOR_LEFT and not self.filesystem.exists(path):
                return None  # without a free descriptor, open fails before it checks the path
            raise storage_error(error, "read", path) from error

    def _read(self, path: str) -> bytes:
        file = self._files.get(path)
        if file is not None:
            return file.pread(file.size(), 0)
        file = self.filesystem.open(path)
        try:
            return file.pread(file.size(), 0)
        finally:
            file.close()

    @_reports("write")
    def write_new(self, path: str, buffers: Sequence[Buffer]) -> None:
        """Replace the contents of `path` without a sync. After a crash, readers must verify the file."""
        self._discard(path)
        if self._file(path, True).size():
            self._change(path, lambda file: file.truncate(0))
        written = self._change(path, lambda file: file.append(buffers))
        self.forget(path)
        if written.error is not None:
            raise written.error

    @_reports("write")
    def write_atomically(self, path: str, data: bytes) -> None:
        self._discard(path)
        write_atomically(self.filesystem, path, data)

    @_reports("create")
    def create(self, path: str) -> None:
        self._file(path, True)

    @_reports("truncate")
    def truncate(self, path: str, size_bytes: int) -> None:
        self._change(path, lambda file: file.truncate(size_bytes)).truncated(size_bytes)

    @_reports("read the attributes of")
    def size(self, path: str) -> int:
        file = self._files.get(path)
        return file.size() if file is not None else self.filesystem.size(path)

    @_reports("read the attributes of")
    def modified_ms(self, path: str) -> int:
        return self.filesystem.modified_ms(path)

    @_reports("write")
    def set_modified_ms(self, path: str, modified_ms: int) -> None:
        """Does nothing if only the owner of the file may do it. Records without timestamps then expire later."""
        with suppress(PermissionError):
            self.filesystem.set_modified_ms(path, modified_ms)

    def exists(self, path: str) -> bool:
        return path in self._files or self.filesystem.exists(path)

    @_reports("read the attributes of")
    def free_bytes(self, path: str) -> int:
        """Returns the free space of the file system that contains `path`."""
        return self.filesystem.free_bytes(path)

    @_reports("list")
    def list(self, directory: str) -> list[str]:
        return self.filesystem.list(directory)

    @_reports("make directory")
    def make_directory(self, path: str) -> None:
        self.filesystem.make_directory(path)

    @_reports("make directory")
    def make_directory_durably(self, path: str) -> None:
        make_directory_durably(self.filesystem, path)

    @_reports("remove")
    def remove(self, path: str) -> None:
        """Remove a file if it exists."""
        self._discard(path)
        with suppress(FileNotFoundError):
            self.filesystem.remove(path)

    @_reports("rename")
    def rename(self, source: str, target: str) -> None:
        if source in self._written:
            self.forget_directory(source)
        self._discard(source)
        self._discard(target)
        try:
            self.filesystem.rename(source, target)
        except OSError as error:
            if not is_out_of_space(error):
                raise
            self.make_room()  # a name may need space, too, and a swap of segments cannot end halfway
            self.filesystem.rename(source, target)

    def unused_name(self, path: str, suffix: str) -> str:
        """Returns `path` with `suffix`, and with a number between them if that name is taken."""
        name, number = path + suffix, 1
        while self.exists(name):
            number += 1
            name = f"{path}.{number}{suffix}"
        return name

    def rename_if_exists(self, source: str, target: str) -> None:
        if self.exists(source):
            self.rename(source, target)

    def unwritten_bytes(self, path: str) -> int:
        """How many appended bytes neither `write_step` nor `sync` has written to the disk. 0 if steps cannot."""
        written = self._written_in(parent_of(path)).get(path)
        return 0 if written is None else written.unwritten_bytes

    def write_back(self, path: str, work: Work, bytes_min: int = REQUEST_BYTES) -> None:
        """Repeat `write_step` for what the file has now."""
        rest_bytes = self.unwritten_bytes(path)
        while rest_bytes >= bytes_min and (step_bytes := self.write_step(path, work, bytes_min)):
            rest_bytes -= step_bytes

    def write_step(self, path: str, work: Work, bytes_min: int) -> int:
        """Write the oldest unwritten bytes to the disk, if there are `bytes_min`. Returns their number.

        They are not durable, but a sync then has less to write. Fails like `sync`. Worker threads only."""
        written = self._written_in(parent_of(path)).get(path)
        if written is None or (unwritten_bytes := written.unwritten_bytes) < bytes_min:
            return 0
        size_bytes = min(unwritten_bytes, self.volume.step_bytes)
        with self.volume.step(work, size_bytes):
            exists = self._reach_disk(path, written, partial(written.write_step, size_bytes=size_bytes))
        return size_bytes if exists else 0

    def sync(self, path: str) -> bool:
        """Make the contents of `path` durable.

        Returns False if the file no longer exists. After SyncFailed, every later sync of the file fails, too."""
        if (file := self._files.get(path)) is not None and path not in self._writers:
            self._attach(path, file)
        written = self._written_in(parent_of(path)).get(path) or WrittenFile()
        return self._reach_disk(path, written, written.sync)

    def _reach_disk(self, path: str, written: WrittenFile, write: Callable[[Callable[[], File]], None]) -> bool:
        try:
            write(partial(self.filesystem.open, path))
        except FileNotFoundError:
            return False
        except OSError as error:
            raise storage_error(error, "open", path) from error
        if written.error is not None:
            raise SyncFailed(str(storage_error(written.error, "sync", path))) from written.error
        return True

    def sync_directory(self, path: str) -> bool:
        """Make the names in `path` durable. Returns False if the directory no longer exists.

        Do not retry after SyncFailed: a second sync can succeed although the changes are lost."""
        try:
            self.filesystem.sync_directory(path)
            return True
        except FileNotFoundError:
            return False
        except OSError as error:
            raise sync_error(error, "sync directory", path) from error

    def has_failed_sync(self, directory: str) -> bool:
        """Whether a sync of this log directory has failed, so that all later ones fail until a restart."""
        written = self._written_in(directory).get(directory)
        return written is not None and written.error is not None

    def forget(self, path: str) -> None:
        """Close `path` if it is open. The next sync reports it if that loses data."""
        file = self._files.pop(path, None)
        if file is not None:
            if (written := self._writers.pop(path, None)) is not None:
                written.close(file)
            else:
                _close_unwritten(file)
            directory = parent_of(path)
            paths = self._files_in[directory]
            paths.remove(path)
            if not paths:
                del self._files_in[directory]

    def forget_directory(self, directory: str) -> None:
        """Close the files of a directory that is no longer used, and forget their unsynced writes."""
        for path in (*self._files_in.get(directory, ()), *self._written_in(directory).copy()):
            self._discard(path)
        self._written.pop(directory, None)

    def close(self) -> None:
        for path in tuple(self._files):
            self.forget(path)


class LogFilesystem:
    """The file system of one log, usable from any thread. After `close`, paths no longer reach any file.

    Open files stay usable. They belong to the log, even if its directory was renamed."""

    __slots__ = ("_filesystem", "_lock", "is_closed", "written")

    def __init__(self, filesystem: Filesystem, written: dict[str, WrittenFile]) -> None:
        self._filesystem = filesystem
        # The written files of the log by path. Each `Disk` on this file system uses them.
        self.written = written
        # Held during each operation, so that `close` waits for running operations.
        self._lock = threading.Lock()
        self.is_closed = False

    def close(self) -> None:
        with self._lock:
            self.is_closed = True

    def _check(self, path: str) -> None:
        if self.is_closed:
            raise FileNotFoundError(errno.ENOENT, "the log was closed", path)

    def _locked(self, operation: Callable[Concatenate[str, P], R], path: str, *args: P.args, **kwargs: P.kwargs) -> R:
        with self._lock:
            self._check(path)
            return operation(path, *args, **kwargs)

    def open(self, path: str, *, create: bool = False) -> File:
        return self._locked(self._filesystem.open, path, create=create)

    def exists(self, path: str) -> bool:
        with self._lock:
            return not self.is_closed and self._filesystem.exists(path)

    def list(self, directory: str) -> list[str]:
        return self._locked(self._filesystem.list, directory)

    def size(self, path: str) -> int:
        return self._locked(self._filesystem.size, path)

    def modified_ms(self, path: str) -> int:
        return self._locked(self._filesystem.modified_ms, path)

    def set_modified_ms(self, path: str, modified_ms: int) -> None:
        self._locked(self._filesystem.set_modified_ms, path, modified_ms)

    def make_directory(self, path: str) -> None:
        self._locked(self._filesystem.make_directory, path)

    def remove(self, path: str) -> None:
        self._locked(self._filesystem.remove, path)

    def remove_directory(self, path: str) -> None:
        self._locked(self._filesystem.remove_directory, path)

    def rename(self, source: str, target: str) -> None:
        self._locked(self._filesystem.rename, source, target)

    def sync_directory(self, path: str) -> None:
        """Sync a directory without the lock: a sync is slow, and harmless even if another log has the path now.

        After a failure, every later call fails, too. A checkpoint must not miss the error that a compaction got."""
        self._check(path)
        if (known := self.written.get(path)) is not None and known.error is not None:
            raise OSError(*known.error.args)
        try:
            self._filesystem.sync_directory(path)
        except OSError as error:
            if error.errno not in _NOT_OPENED:
                self.written.setdefault(path, WrittenFile()).failed(error)
            raise

    def free_bytes(self, path: str) -> int:
        return self._filesystem.free_bytes(path)

    def total_bytes(self, path: str) -> int:
        return self._filesystem.total_bytes(path)


class LogDisk(Disk):
    """The files of one log. Until `close`, it shares the open files of `disk` and their limit."""

    __slots__ = ("_directory", "_log_filesystem")

    def __init__(self, disk: Disk, directory: str) -> None:
        self._log_filesystem = LogFilesystem(disk.filesystem, disk._written_in(directory))
        super().__init__(self._log_filesystem, disk._limit)
        self._files, self._files_in, self._held = disk._files, disk._files_in, disk._held
        self._written, self._writers = disk._written, disk._writers
        self.space, self.volume, self.leftovers = disk.space, disk.volume, disk.leftovers
        self._directory = directory

    @property
    def is_closed(self) -> bool:
        return self._log_filesystem.is_closed

    def forget_all_but(self, kept_path: str) -> None:
        """Close the other open files of this log."""
        for path in sorted(self._files_in.get(self._directory, ())):
            if path != kept_path:
                self.forget(path)

    def close(self) -> None:
        """Stop all file access of this log, even if another log gets the same directory name."""
        self.forget_directory(self._directory)
        self._log_filesystem.close()
        self._files, self._files_in, self._written, self._writers = OrderedDict(), {}, {}, {}


def parent_of(path: str) -> str:
    return path.rpartition("/")[0]
