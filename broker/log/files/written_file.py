"""Makes sure that the sync of a file reports every write that the system has lost.

Linux reports a failed write-back once to each descriptor that was open at the time. A descriptor that is opened later
misses the error if any program has seen it, or if the inode has left the cache. NFS also reports it at `close`. So:

- A file is synced through the descriptor that wrote it.
- If that descriptor is closed first, a `WriteWatch` takes its place until the next sync.
- An error stays with the file until it is removed or replaced, whichever call or thread received it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from millstream.wal import File, WriteWatch


class WrittenFile:
    """A file that this process has written. One thread writes it, and any thread may sync it.

    The writing thread calls `attach`, sets `is_unsynced` after each write, and calls `close`."""

    __slots__ = ("_borrowed", "_lock", "_sync_lock", "_watch", "_writer", "error", "is_unsynced")

    def __init__(self) -> None:
        self.is_unsynced = False
        self.error: OSError | None = None
        self._writer: File | None = None
        self._watch: WriteWatch | None = None
        # The writer that a running sync uses. If `close` is called meanwhile, the sync closes it.
        self._borrowed: File | None = None
        self._lock = threading.Lock()
        # Of two concurrent syncs of one descriptor, only one would get the error.
        self._sync_lock = threading.Lock()

    def attach(self, writer: File) -> None:
        """Use this open file for syncs, until `close`."""
        with self._lock:
            self._writer = writer

    def close(self, writer: File) -> None:
        """Close an attached file. A failure is stored in `error`."""
        with self._lock:
            if writer is self._writer:
                self._writer = None
            if self.is_unsynced and self._watch is None:  # an older watch gets the later errors, too
                try:
                    self._watch = writer.watch()
                except OSError as error:
                    self._failed(error)
            if writer is not self._borrowed:
                self._close(writer)

    def discard(self) -> None:
        """Stop watching, because the content no longer matters. A watch would keep a removed file on the disk."""
        with self._lock:
            self.is_unsynced, self._watch = False, None

    def sync(self, open_file: Callable[[], File], sync_part: Callable[[File], None] | None) -> None:
        """Sync the file, or a part of it. A failure is stored in `error`. Raises the OSError of `open_file`."""
        with self._sync_lock:
            with self._lock:
                writer = self._borrowed = self._writer
            file = writer or open_file()
            try:
                (sync_part or self._sync_all)(file)
            except OSError as error:
                self._failed(error)
            finally:
                with self._lock:
                    self._borrowed = None
                    if file is not self._writer:
                        self._close(file)

    def _sync_all(self, file: File) -> None:
        with self._lock:
            watch, self._watch, self.is_unsynced = self._watch, None, False
        file.datasync()
        if watch is not None:
            watch.check()

    def _close(self, file: File) -> None:
        try:
            file.close()
        except OSError as error:
            self._failed(error)

    def _failed(self, error: OSError) -> None:
        # Store a copy. The traceback of the original refers to the watch.
        self.error = self.error or OSError(*error.args)
