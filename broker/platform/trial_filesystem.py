"""A filesystem for dry runs: files are read from the disk, and all changes stay in memory.

Code that repairs what it opens can use it to find out whether it will succeed. Unchanged parts of files are not copied.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from dataclasses import dataclass, field

from millstream.wal import Buffer, File, Filesystem


@dataclass(slots=True)
class _Changes:
    """The in-memory changes of one file.

    `origin` is the file's path on the disk, or "" for a new file. Only the first `kept` bytes on the disk still belong
    to the file."""

    origin: str
    size: int
    kept: int
    # Position and content of each write, in order.
    writes: list[tuple[int, bytes]] = field(default_factory=list)


class TrialFile:
    def __init__(self, file: File | None, changes: _Changes) -> None:
        self._file = file
        self._changes = changes

    def size(self) -> int:
        return self._changes.size

    def append(self, buffers: Sequence[Buffer]) -> int:
        return self.write_durably(buffers, self._changes.size)

    def pread(self, length: int, position: int) -> bytes:
        changes = self._changes
        length = max(0, min(length, changes.size - position))
        kept = max(0, min(length, changes.kept - position))
        stored = b"" if self._file is None or not kept else self._file.pread(kept, position)
        if not changes.writes and len(stored) == length:
            return stored
        data = bytearray(stored.ljust(length, b"\0"))
        for start, written in changes.writes:
            first, end = max(start, position), min(start + len(written), position + length)
            if first < end:
                data[first - position : end - position] = written[first - start : end - start]
        return bytes(data)

    def pwrite(self, data: Buffer, position: int) -> None:
        self._changes.writes.append((position, bytes(data)))
        self._changes.size = max(self._changes.size, position + len(data))

    def write_durably(self, buffers: Sequence[Buffer], position: int) -> int:
        data = b"".join(buffers)
        self.pwrite(data, position)
        return len(data)

    def truncate(self, size: int) -> None:
        changes = self._changes
        changes.size, changes.kept = size, min(size, changes.kept)
        changes.writes = [(start, written[: size - start]) for start, written in changes.writes if start < size]

    def datasync(self) -> None:
        """Does nothing, because nothing is written to the disk."""

    def watch(self) -> None:
        """No watch is needed, because nothing is written to the disk."""

    def descriptor(self) -> int | None:
        return None

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None


class TrialFilesystem:
    """Implements `Filesystem` on top of another one, which is never changed."""

    def __init__(self, disk: Filesystem) -> None:
        self._disk = disk
        # The changes by path. None for a file that was removed.
        self._changed: dict[str, _Changes | None] = {}
        self._new_directories: set[str] = set()

    def open(self, path: str, *, create: bool = False) -> TrialFile:
        changes = self._changed.get(path)
        if changes is None:
            if path not in self._changed and self._disk.exists(path):
                size = self._disk.size(path)
                changes = _Changes(path, size, size)
            elif create:
                changes = _Changes("", 0, 0)
            else:
                raise _missing(path)
            self._changed[path] = changes
        return TrialFile(self._disk.open(changes.origin) if changes.origin else None, changes)

    def exists(self, path: str) -> bool:
        if path in self._changed:
            return self._changed[path] is not None
        return path in self._new_directories or self._disk.exists(path)

    def list(self, directory: str) -> list[str]:
        names = set(self._disk.list(directory)) if self._disk.exists(directory) else set()
        for path, changes in self._changed.items():
            parent, _, name = path.rpartition("/")
            if parent == directory:
                (names.discard if changes is None else names.add)(name)
        if not names and not self.exists(directory):
            raise _missing(directory)
        return sorted(names)

    def size(self, path: str) -> int:
        return self.open(path).size()

    def modified_ms(self, path: str) -> int:
        return self._disk.modified_ms(path)

    def set_modified_ms(self, path: str, modified_ms: int) -> None:
        """Does nothing: no dry run depends on modification times."""

    def make_directory(self, path: str) -> None:
        self._new_directories.add(path)

    def remove(self, path: str) -> None:
        if not self.exists(path):
            raise _missing(path)
        self._changed[path] = None

    def remove_directory(self, path: str) -> None:
        for name in self.list(path):
            self.remove(f"{path}/{name}")

    def rename(self, source: str, target: str) -> None:
        self.open(source).close()
        self._changed[target], self._changed[source] = self._changed[source], None

    def sync_directory(self, path: str) -> None:
        """Does nothing, because nothing is written to the disk."""

    def free_bytes(self, path: str) -> int:
        return self._disk.free_bytes(path)

    def total_bytes(self, path: str) -> int:
        return self._disk.total_bytes(path)


def _missing(path: str) -> FileNotFoundError:
    return FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
