"""Writes appended records from the page cache to the disk, continuously and in small steps.

Otherwise a checkpoint would have to write all of them at once. A step promises nothing: only a sync makes records
durable. The log remembers the error of a step like that of a sync.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial

from millstream.broker.platform.platform import WorkerThread
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Writes the next part of one file. Returns its size, or 0 if too little is left for a step. Raises StorageError.
WriteStep = Callable[[], int]


class WriteBack:
    """Threads take a step for each log in turn. The methods run on the event loop."""

    def __init__(self, threads_max: Callable[[], int]) -> None:
        self._threads_max = threads_max
        self._workers: list[WorkerThread] = []
        self._is_stopping = False
        # All threads add to them, and only the workers remove. A log is in the queue once, while it has a step.
        self._steps: dict[Hashable, WriteStep] = {}
        self._queue: deque[Hashable] = deque()

    def add(self, log: Hashable, step: WriteStep) -> None:
        """Repeat `step` until it writes nothing. Does nothing if `log` still has an earlier step."""
        count = self._threads_max()
        if len(self._workers) < count and not self._is_stopping:
            self._start_worker()
        if self._workers:
            self._enqueue(log, step)
            for worker in self._workers[:count]:
                worker.wake()

    def stop(self) -> None:
        """Waits for the running steps. The last checkpoint writes the rest."""
        self._is_stopping = True
        while self._workers:
            self._workers.pop().stop()

    def _start_worker(self) -> None:
        with suppress(RuntimeError):  # the system's limit of threads is reached
            worker = WorkerThread("write-back")
            worker.start(partial(self._write, len(self._workers)))
            self._workers.append(worker)

    def _enqueue(self, log: Hashable, step: WriteStep) -> None:
        if self._steps.setdefault(log, step) is step:
            self._queue.append(log)

    def _write(self, number: int) -> bool:
        while number < self._threads_max() and not self._is_stopping:
            try:
                log = self._queue.popleft()
            except IndexError:
                break
            step = self._steps.pop(log)
            try:
                if step():
                    self._enqueue(log, step)
            except StorageError as error:
                logger.debug("%s", error)  # the next checkpoint gets it, too, and reports it
        return True
