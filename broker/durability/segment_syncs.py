"""Syncs the segments that a commit refers to, all at the same time. The file system combines concurrent syncs."""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

from millstream.broker.platform.cores import run_on_any_core
from millstream.wal import StorageError

logger = logging.getLogger(__name__)


class SegmentSyncs:
    """The event loop calls `add`, and the commit's thread `run`.

    Further threads only help: `run` calls each sync itself, too. That call waits for the helper and reports its error.
    A `ThreadPoolExecutor` would need several locks for each sync, and hold the GIL, which delays the event loop."""

    def __init__(self, threads_max: int) -> None:
        self._threads_max = threads_max
        self._added: deque[Callable[[], None]] = deque()
        self._for_helpers: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads: list[threading.Thread] = []

    def add(self, sync: Callable[[], None]) -> None:
        self._added.append(sync)

    def run(self) -> None:
        """Run all added syncs. Raises StorageError."""
        syncs = list(dict.fromkeys(self._added.popleft() for _ in range(len(self._added))))
        self._start_threads(min(len(syncs) - 1, self._threads_max))
        if self._threads:
            for sync in syncs[1:]:
                self._for_helpers.put(sync)
        for sync in syncs:
            sync()

    def stop(self) -> None:
        for _ in self._threads:
            self._for_helpers.put(None)
        while self._threads:
            self._threads.pop().join()

    def _start_threads(self, count: int) -> None:
        with suppress(RuntimeError):  # the system's limit of threads is reached
            while len(self._threads) < count:
                thread = threading.Thread(target=self._help, name="segment-sync", daemon=True)
                thread.start()
                self._threads.append(thread)

    def _help(self) -> None:
        run_on_any_core()
        while (sync := self._for_helpers.get()) is not None:
            try:
                sync()
            except StorageError:
                pass  # the commit repeats the sync, and reports the error
            except Exception:  # log the cause here: the commit fails too, but without it
                logger.exception("the sync of a segment failed")
            del sync  # it would keep a deleted log in memory
