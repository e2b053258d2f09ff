"""The loop of `NativeWriter`'s thread, which calls the C library and never takes the GIL.

Unlike the other compiled modules, this one cannot run from its source. Its types are in write_loop.pxd.

The event loop owns the fields of a write until `begin`, and again after `end`. In between, the thread owns them. Each
hands them over through an eventfd.
"""

import cython
from cython.cimports.libc.errno import errno
from cython.cimports.posix.time import CLOCK_MONOTONIC, clock_gettime, timespec
from cython.cimports.posix.uio import iovec
from cython.cimports.posix.unistd import read, write

# An eventfd adds up what is written to it, so each message is a bit.
_WRITE = 1
_STOP = 2


class WriteLoop:
    """`pwritev2` is the address of that function. `begun` and `ended` are eventfds, and the first one must block."""

    def __init__(self, pwritev2: int, begun: int, ended: int) -> None:
        self._pwritev2 = cython.cast("Pwritev2", cython.cast(cython.size_t, pwritev2))
        self._begun, self._ended = begun, ended
        self._data: bytes | None = None
        self._buffer = iovec(cython.NULL, 0)

    def begin(self, descriptor: int, data: bytes, position: int, flags: int) -> None:
        assert self._data is None, "the previous write has ended"
        self._data = data  # keeps the memory that the thread reads
        self._buffer.iov_base, self._buffer.iov_len = cython.cast(cython.p_char, data), len(data)
        self._descriptor, self._position, self._flags = descriptor, position, flags
        self.is_writing = True
        _send(self._begun, _WRITE)

    def end(self) -> tuple[int, bool, float] | None:
        """Returns (error number or 0, whether all bytes were written, duration in s), or None if it is not done."""
        if not _receive(self._ended):
            return None
        is_whole, self._data = self._written_bytes == self._buffer.iov_len, None
        return self._error_number, is_whole, self._took_s

    def stop(self) -> None:
        """Let `run` return after the write that has begun."""
        _send(self._begun, _STOP)

    def run(self) -> None:
        with cython.nogil:
            messages = 0
            while not messages & _STOP:
                messages = _receive(self._begun)
                if messages & _WRITE:
                    self._write()

    def _write(self) -> None:
        began_s = _now_s()
        buffer = cython.address(self._buffer)
        self._written_bytes = self._pwritev2(self._descriptor, buffer, 1, self._position, self._flags)
        self._error_number = errno if self._written_bytes < 0 else 0
        self._took_s = _now_s() - began_s
        self.is_writing = False
        _send(self._ended, _WRITE)


def _send(eventfd: int, message: int) -> bool:
    """Never blocks or fails, because the counter stays far below its limit."""
    is_sent: bool = write(eventfd, cython.address(message), cython.sizeof(message)) > 0
    return is_sent


def _receive(eventfd: int) -> int:
    """Returns 0 if there is no message, or a signal has interrupted the wait."""
    messages = 0
    return messages if read(eventfd, cython.address(messages), cython.sizeof(messages)) > 0 else 0


def _now_s() -> float:
    now = cython.declare(timespec)
    clock_gettime(CLOCK_MONOTONIC, cython.address(now))
    seconds: float = now.tv_sec + now.tv_nsec * 1e-9
    return seconds
