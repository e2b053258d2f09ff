"""Whole batches that are sent to a consumer directly from the segment file, without copying them through this process.

A slice is created when a fetch is read, and used while its response is sent. With a slow client, that takes long. In
the meantime the log may change, and the path may belong to another file:

    append                              nothing: a slice ends at or before the written end, and those bytes stay
    retention, compaction, truncation   the slices of the affected segments are read into memory first
    the log is deleted or closed        all slices are invalid

The client was already promised the length of an invalid slice. So its connection is closed, and it fetches again.
A truncation also changes bytes that wait in a socket, because `sendfile` does not copy them. That takes an unclean
election, and as in Kafka, the client detects it by the checksum.

A slice keeps no file open. Otherwise a thousand slow consumers would need a thousand descriptors, and deleted segments
would keep using disk space.
"""

from __future__ import annotations

from collections.abc import Container
from weakref import WeakSet

from millstream.broker.log.disk import LogDisk
from millstream.wal import CorruptionError, StorageError

# Minimum size of a stored slice for callers that need the bytes in memory.
NEVER_STORED = 1 << 62


class StoredSlices:
    """The slices of one log that are not sent yet. A slice leaves the set when nothing refers to it."""

    __slots__ = ("_unsent", "disk")

    def __init__(self, disk: LogDisk) -> None:
        self.disk = disk
        # Created on first use: most logs of a large node never have a slice.
        self._unsent: WeakSet[StoredSlice] | None = None

    def add(self, path: str, position: int, size_bytes: int) -> StoredSlice:
        if self._unsent is None:
            self._unsent = WeakSet()
        stored = StoredSlice(self, path, position, size_bytes)
        self._unsent.add(stored)
        return stored

    def keep_in_memory(self, paths: Container[str]) -> None:
        """Call this before these files are truncated, removed or replaced."""
        for stored in self._unsent or ():
            if stored.path in paths:
                stored.keep_in_memory()


class StoredSlice:
    __slots__ = ("__weakref__", "_failure", "_kept", "_size", "_slices", "path", "position")

    def __init__(self, slices: StoredSlices, path: str, position: int, size_bytes: int) -> None:
        """Internal. Call `StoredSlices.add`."""
        self._slices = slices
        self.path = path
        self.position = position
        self._size = size_bytes
        # The bytes, if the file no longer has them.
        self._kept: memoryview | None = None
        # Why they could not be kept.
        self._failure = ""

    def __len__(self) -> int:
        return self._size

    def without(self, count: int) -> StoredSlice:
        """Returns the rest of the slice after the first `count` bytes."""
        rest = self._slices.add(self.path, self.position + count, self._size - count)
        rest._failure = self._failure
        if self._kept is not None:
            rest._kept = self._kept[count:]
        return rest

    def descriptor(self) -> int | None:
        """Returns the descriptor of the file for an immediate system call, or None if the caller must use `read`.

        Raises StorageError if the slice is invalid or the file cannot be opened."""
        self._check()
        return self._slices.disk.descriptor(self.path) if self._kept is None else None

    def read(self, size_bytes_max: int = NEVER_STORED) -> bytes:
        """Returns the first bytes. Raises StorageError like `descriptor`, or if the file is too short."""
        self._check()
        size = min(self._size, size_bytes_max)
        if self._kept is not None:
            return bytes(self._kept[:size])
        data = self._slices.disk.pread(self.path, size, self.position)
        if len(data) < size:
            raise CorruptionError(f"{self.path} is shorter than the {self.position + self._size} bytes written to it")
        return data

    def keep_in_memory(self) -> None:
        if self._kept is None and not self._failure:
            try:
                self._kept = memoryview(self.read())
            except StorageError as error:
                self._failure = str(error)

    def _check(self) -> None:
        if self._failure:
            raise StorageError(self._failure)
        if self._slices.disk.is_closed:
            raise StorageError(f"the log of {self.path} was deleted or closed after the fetch was read")
