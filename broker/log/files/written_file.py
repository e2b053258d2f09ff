"""Knows what a file has yet to write to the disk, and makes sure that its sync reports every lost write.

Linux reports a failed write-back once to each descriptor that was open at the time. A descriptor that is opened later
misses the error if any program has seen it, or if the inode has left the cache. NFS also reports it at `close`. So:

- A file is synced through the descriptor that wrote it.
- If that descriptor is closed first, a `WriteWatch` takes its place until the next sync.
- An error stays with the file until it is removed or replaced, whichever call or thread received it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial

from millstream.wal import IS_LINUX, File, WriteWatch, write_range


class WrittenFile:
    """A file that this process has written. One thread writes it, and any thread may sync it.

    The writing thread calls `attach`, sets `is_unsynced` after each write, and calls `close`. Locks protect the
    descriptor, and how far the file is written."""

    __slots__ = (
        "_borrowed",
        "_closed_bytes",
        "_lock",
        "_position",
        "_sync_lock",
        "_watch",
        "_writer",
        "error",
        "is_unsynced",
    )

    def __init__(self) -> None:
        self.is_unsynced = False
        self.error: OSError | None = None
        self._writer: File | None = None
        self._watch: WriteWatch | None = None
        # The writer that a running sync uses. If `close` is called meanwhile, the sync closes it.
        self._borrowed: File | None = None
        # The appended bytes from here on were not written to the disk yet. Only the size of steps depends on it.
        # None if parts of this file cannot be written.
        self._position: int | None = None
        self._closed_bytes = 0
        self._lock = threading.Lock()
        # Of two concurrent syncs of one descriptor, only one would get the error.
        self._sync_lock = threading.Lock()

    def attach(self, writer: File) -> None:
        """Use this open file for syncs, until `close`."""
        with self._lock:
            self._writer = writer
            if self._position is None and IS_LINUX and writer.descriptor() is not None:
                self._position = writer.size()

    @property
    def unwritten_bytes(self) -> int:
        return 0 if self._position is None else max(self._size_bytes - self._position, 0)

    @property
    def _size_bytes(self) -> int:
        writer = self._writer
        return self._closed_bytes if writer is None else writer.size()

    def truncated(self, size_bytes: int) -> None:
        if self._position is not None:
            self._position = min(self._position, size_bytes)

    def close(self, writer: File) -> None:
        """Close an attached file. A failure is stored in `error`."""
        with self._lock:
            if writer is self._writer:
                if self._position is not None:
                    self._closed_bytes = writer.size()
                self._writer = None
            if self.is_unsynced and self._watch is None:  # an older watch gets the later errors, too
                try:
                    self._watch = writer.watch()
                except OSError as error:
                    self.failed(error)
            if writer is not self._borrowed:
                self._close(writer)

    def discard(self) -> None:
        """Stop watching, because the content no longer matters. A watch would keep a removed file on the disk."""
        with self._lock:
            self.is_unsynced, self._watch = False, None

    def sync(self, open_file: Callable[[], File]) -> None:
        """Make the file durable. A failure is stored in `error`. Raises the OSError of `open_file`."""
        self._use(open_file, self._sync_all)

    def write_step(self, open_file: Callable[[], File], size_bytes: int) -> None:
        """Write the oldest unwritten bytes to the disk. That promises nothing, but errors are treated as in `sync`."""
        self._use(open_file, partial(self._write_next, size_bytes))

    def _use(self, open_file: Callable[[], File], operation: Callable[[File], None]) -> None:
        with self._sync_lock:
            with self._lock:
                writer = self._borrowed = self._writer
            file = writer or open_file()
            try:
                operation(file)
            except OSError as error:
                self.failed(error)
            finally:
                with self._lock:
                    self._borrowed = None
                    if file is not self._writer:
                        self._close(file)

    def _write_next(self, size_bytes: int, file: File) -> None:
        position, descriptor = self._position, file.descriptor()
        assert position is not None and descriptor is not None, "the file has had unwritten bytes"
        if size_bytes := min(size_bytes, self.unwritten_bytes):  # a sync may have written them meanwhile
            self._position = position + size_bytes
            write_range(descriptor, position, size_bytes)

    def _sync_all(self, file: File) -> None:
        with self._lock:
            watch, self._watch, self.is_unsynced = self._watch, None, False
            if self._position is not None:
                self._position = self._size_bytes
        file.datasync()
        if watch is not None:
            watch.check()

    def _close(self, file: File) -> None:
        try:
            file.close()
        except OSError as error:
            self.failed(error)

    def failed(self, error: OSError) -> None:
        # Store a copy. The traceback of the original refers to the watch.
        self.error = self.error or OSError(*error.args)
