"""Threads that sync the segments of large appends, in parallel with the journal's committer."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

from millstream.broker.platform.cores import run_on_any_core
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# The most threads that `EarlySyncs` starts to sync segments in parallel, in addition to the committer's thread.
SYNC_THREADS = 8


class EarlySyncs:
    """Threads that start to sync segments before the commit does. The file system combines concurrent syncs.

    The commit still calls each sync function. That call waits for the early sync and reports its error. If no early
    sync has run, the call syncs the segment itself.

    A `ThreadPoolExecutor` would need several locks for each sync, and hold the GIL, which delays the event loop.
    """

    def __init__(self) -> None:
        self._queue: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        # Syncs that have not started yet. Each will cover all writes until it starts, so it need not be queued twice.
        self._queued: set[Callable[[], None]] = set()
        self._threads: list[threading.Thread] = []

    def begin(self, sync: Callable[[], None]) -> None:
        """Let a thread run `sync`, unless it already waits for one. Event loop only."""
        if sync in self._queued:
            return
        if len(self._threads) < SYNC_THREADS:
            thread = threading.Thread(target=self._run, name="segment-sync", daemon=True)
            with suppress(RuntimeError):  # the system's limit of threads is reached
                thread.start()
                self._threads.append(thread)
        if self._threads:
            self._queued.add(sync)
            self._queue.put(sync)

    def stop(self) -> None:
        for _ in self._threads:
            self._queue.put(None)
        while self._threads:
            self._threads.pop().join()

    def _run(self) -> None:
        run_on_any_core()
        while (sync := self._queue.get()) is not None:
            self._queued.discard(sync)
            try:
                sync()
            except StorageError:
                pass  # the commit repeats the sync, and reports the error
            except Exception:  # log the cause here: the commit fails too, but without it
                logger.exception("the sync of a segment failed")
