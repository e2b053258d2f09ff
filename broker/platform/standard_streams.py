"""Standard output and error of a node, which never wait for their reader.

A write to a pipe, a socket or a terminal blocks when its reader stops reading. On the event loop, that would stop the
node. So a thread writes to them. What does not fit into its queue is dropped and counted. Files are written at once.
"""

from __future__ import annotations

import atexit
import io
import os
import stat
import sys
import threading
from contextlib import suppress
from typing import Any

from millstream.broker.platform.complete_writes import write_all

QUEUED_BYTES_MAX = 1024 * 1024
# How long a process that ends waits for the reader of a stream.
DRAIN_S_MAX = 2.0


class QueuedWriter(io.RawIOBase):
    """Writes to a descriptor on a thread, which runs until the process ends."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._changed = threading.Condition()
        self._queue: list[bytes] = []
        # Includes the bytes that the thread has taken from the queue, until it has written them.
        self._queued_bytes = 0
        self._dropped_lines = 0
        threading.Thread(target=self._run, name="standard-stream", daemon=True).start()

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def write(self, data: Any, /) -> int:
        with self._changed:
            if self._queued_bytes < QUEUED_BYTES_MAX:
                self._enqueue(bytes(data))
            else:
                self._dropped_lines += bytes(data).count(b"\n")
        return len(data)

    def drain(self) -> None:
        """Wait until everything is written, but not longer than `DRAIN_S_MAX`."""
        with self._changed:
            self._changed.wait_for(lambda: not self._queued_bytes, DRAIN_S_MAX)

    def _enqueue(self, data: bytes) -> None:
        self._queue.append(data)
        self._queued_bytes += len(data)
        self._changed.notify_all()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue)
                taken, self._queue = self._queue, []
            # One write for each line, so that the lines of several processes do not mix.
            for data in taken:
                with suppress(OSError):  # the reader has closed the pipe
                    write_all(self._descriptor, data)
            with self._changed:
                self._queued_bytes -= sum(map(len, taken))
                if dropped := self._dropped_lines:
                    self._dropped_lines = 0
                    self._enqueue(b"millstream: %d lines are missing here, because nothing read them\n" % dropped)
                self._changed.notify_all()


def queue_standard_streams() -> None:
    """Replace `sys.stdout` and `sys.stderr` if they can block. The process must not continue in a fork afterwards."""
    # Streams with the same destination share a writer, so that their lines stay in order.
    writers: dict[tuple[int, int], QueuedWriter] = {}
    for name, stream in (("stderr", sys.__stderr__), ("stdout", sys.__stdout__)):
        if stream is None or stream is not getattr(sys, name):
            continue
        found = os.fstat(stream.fileno())
        if stat.S_ISFIFO(found.st_mode) or stat.S_ISSOCK(found.st_mode) or stream.isatty():
            stream.flush()
            destination = found.st_dev, found.st_ino
            writer: Any = writers.get(destination) or writers.setdefault(destination, QueuedWriter(stream.fileno()))
            setattr(sys, name, io.TextIOWrapper(writer, stream.encoding, stream.errors, line_buffering=True))
    if writers:
        atexit.register(drain_standard_streams)


def drain_standard_streams() -> None:
    """Write what is buffered or queued. Call it before `os._exit`."""
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError):  # the disk is full
            stream.flush()
    for writer in {getattr(stream, "buffer", None) for stream in (sys.stdout, sys.stderr)}:
        if isinstance(writer, QueuedWriter):
            writer.drain()
