"""Writes appended records from the page cache to the disk, continuously and in small steps.

Otherwise a checkpoint would have to write all of them at once. A step promises nothing: only a sync makes records
durable. The log remembers the error of a step like that of a sync.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Hashable

from millstream.broker.platform.platform import Worker
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Writes the next part of one file. Returns its size, or 0 if too little is left for a step. Raises StorageError.
WriteStep = Callable[[], int]


class WriteBack:
    """One thread takes a step for each log in turn. The methods run on the event loop."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._is_running = self._is_stopping = False
        # Both threads add to them, and only the worker removes. A log is in the queue once, while it has a step.
        self._steps: dict[Hashable, WriteStep] = {}
        self._queue: deque[Hashable] = deque()

    def add(self, log: Hashable, step: WriteStep) -> None:
        """Repeat `step` until it writes nothing. Does nothing if `log` still has an earlier step."""
        if self._is_running or self._start():
            self._enqueue(log, step)
            self._worker.wake()

    def stop(self) -> None:
        """Waits for the running step. The last checkpoint writes the rest."""
        self._is_stopping = True
        if self._is_running:
            self._is_running = False
            self._worker.stop()

    def _start(self) -> bool:
        if self._is_stopping:
            return False
        try:
            self._worker.start(self._write)
        except RuntimeError:  # the system's limit of threads is reached
            return False
        self._is_running = True
        return True

    def _enqueue(self, log: Hashable, step: WriteStep) -> None:
        if self._steps.setdefault(log, step) is step:
            self._queue.append(log)

    def _write(self) -> bool:
        while self._queue and not self._is_stopping:
            log = self._queue.popleft()
            step = self._steps.pop(log)
            try:
                if step():
                    self._enqueue(log, step)
            except StorageError as error:
                logger.debug("%s", error)  # the next checkpoint gets it, too, and reports it
        return True
