"""Finds out which records the program that reads our output has received, so that a group commits no others.

The kernel says how many bytes are still in a pipe. A reader that closes the pipe before its end, as `head` does, also
discards lines that it has received. So nothing more is committed then.
"""

from __future__ import annotations

import fcntl
import os
import select
import stat
import sys
import termios
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from millstream.broker.client.group_consumer import REBALANCE_TIMEOUT_MS
from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol import TopicPartition

# How long the reader gets to close the pipe after the last line. A small output fits into the pipe, so no write fails.
CLOSE_WAIT_MS = 250
# How long the reader may take no byte before we stop waiting for it: in a rebalance, at the end, and after a signal or
# an error. A slow job reads hundreds of records at once, and then nothing until it has finished them.
STALL_S_MAX = REBALANCE_TIMEOUT_MS / 1000
END_STALL_S_MAX = 3600.0
LAST_STALL_S_MAX = 5.0
# No event says that a pipe has become empty, so it is checked at this interval.
CHECK_MS = 5
# Records count as received block by block, so a block should be no larger than a pipe.
BLOCK_BYTES = 64 * 1024
# The largest pipe that Linux allows by default.
WIDE_PIPE_BYTES = 1024 * 1024


def widen_pipe() -> None:
    """Let stdout hold a whole block of records, so that the next one is prepared while the reader takes it."""
    if sys.platform == "linux":
        with suppress(OSError):  # it is no pipe, or the user's pipes have reached their limit
            fcntl.fcntl(sys.stdout.fileno(), fcntl.F_SETPIPE_SZ, WIDE_PIPE_BYTES)


class _Block(NamedTuple):
    """Printed records. `end` counts the bytes of the whole output."""

    partition: TopicPartition
    first_offset: int
    end: int


class OutputPipe:
    """The pipe or socket that is standard output. Implements `Receiver`, and any thread may ask it.

    With `counts_after_close`, records that have left the pipe count even if the reader has closed it early."""

    def __init__(self, descriptor: int, *, counts_after_close: bool) -> None:
        self._descriptor = descriptor
        self._is_socket = stat.S_ISSOCK(os.fstat(descriptor).st_mode)
        self.counts_after_close = counts_after_close
        self._lock = threading.Lock()
        self._unreceived: deque[_Block] = deque()
        self._written_bytes = 0

    @classmethod
    def of_stdout(cls, *, counts_after_close: bool) -> OutputPipe | None:
        """None for a file or a terminal, which has received a record as soon as it is printed."""
        with suppress(OSError):  # a program that calls the command can have replaced the stream
            mode = os.fstat(sys.stdout.fileno()).st_mode
            if stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode):
                return cls(sys.stdout.fileno(), counts_after_close=counts_after_close)
        return None

    @contextmanager
    def writing(self, partition: TopicPartition, first_offset: int, size_bytes: int) -> Iterator[None]:
        """The `with` block writes records. If it fails, they never count as received."""
        with self._lock:
            self._unreceived.append(_Block(partition, first_offset, self._written_bytes + size_bytes))
        yield
        with self._lock:
            self._written_bytes += size_bytes

    def first_unreceived(self) -> dict[TopicPartition, int]:
        with self._lock:
            # During a write, or if others write to the pipe too, the reader has received more than this.
            received_bytes = self._written_bytes - self._unread_bytes()
            keeps_count = sys.platform == "linux" and not self._is_socket  # elsewhere, a close empties the pipe
            if not self.is_closed() or (self.counts_after_close and keeps_count):
                while self._unreceived and self._unreceived[0].end <= received_bytes:
                    self._unreceived.popleft()
            return {block.partition: block.first_offset for block in reversed(self._unreceived)}

    def wait(self, stall_s_max: float = STALL_S_MAX) -> None:
        """Wait until the pipe is empty or closed, or its reader has taken nothing for `stall_s_max`."""
        least_bytes, deadline_s = self._unread_bytes(), monotonic_s() + stall_s_max
        while least_bytes and not self.is_closed(CHECK_MS) and monotonic_s() < deadline_s:
            if (unread_bytes := self._unread_bytes()) < least_bytes:
                least_bytes, deadline_s = unread_bytes, monotonic_s() + stall_s_max

    def forget(self) -> None:
        with self._lock:
            self._unreceived.clear()

    def is_closed(self, wait_ms: int = 0) -> bool:
        poller = select.poll()
        poller.register(self._descriptor, select.POLLHUP)
        return bool(poller.poll(wait_ms))

    def _unread_bytes(self) -> int:
        """For a socket, Linux adds the overhead of its buffers, and macOS always says 0."""
        if sys.platform != "linux":
            return 0 if self._is_socket else os.fstat(self._descriptor).st_size
        request = termios.TIOCOUTQ if self._is_socket else termios.FIONREAD
        return int.from_bytes(fcntl.ioctl(self._descriptor, request, bytes(4)), sys.byteorder)
