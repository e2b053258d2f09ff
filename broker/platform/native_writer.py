"""A thread that makes durable writes without the GIL. It needs Linux and the compiled modules.

A thread of Python needs the GIL before and after its write, and a busy event loop releases it only now and then. On a
fast disk, these two waits take longer than the sync. So the event loop encodes the usual small WAL commit, and
hands its bytes to this thread, `journal-writer`, through eventfds.
"""

from __future__ import annotations

import asyncio
import ctypes
import errno
import os
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress

from millstream.broker.platform.cores import run_on_any_core
from millstream.compiled import is_compiled

# Gets the error if there is one, whether all bytes were written, and the seconds that the write took.
OnEnded = Callable[[OSError | None, bool, float], None]


class NativeWriter:
    """Makes one write at a time. `begin` takes the fields of a `DurableWrite`. `on_ended` runs on the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_ended: OnEnded, pwritev2: int) -> None:
        """Internal. Call `NativeWriter.start`."""
        from millstream.broker.platform.write_loop import WriteLoop

        self._on_ended = on_ended
        with ExitStack() as cleanup:
            cleanup.callback(os.close, begun := _eventfd())
            cleanup.callback(os.close, ended := _eventfd())
            os.set_blocking(ended, False)
            self._writes = WriteLoop(pwritev2, begun, ended)
            loop.add_reader(ended, self._end)
            cleanup.callback(loop.remove_reader, ended)
            thread = threading.Thread(target=self._run, name="journal-writer", daemon=True)
            thread.start()
            self._thread, self._cleanup = thread, cleanup.pop_all()
        self.begin = self._writes.begin

    @staticmethod
    def start(loop: asyncio.AbstractEventLoop, on_ended: OnEnded) -> NativeWriter | None:
        """Returns None if this installation has no such thread, or the process may have no more threads or files."""
        if sys.platform == "linux" and is_compiled():
            # Not every C library has the function, so it is not linked. Offsets have 64 bits with each of these names.
            libc = ctypes.CDLL(None)
            function = getattr(libc, "pwritev64v2", None) or getattr(libc, "pwritev2", None)
            if function is not None and (address := ctypes.cast(function, ctypes.c_void_p).value):
                with suppress(OSError, RuntimeError):
                    return NativeWriter(loop, on_ended, address)
        return None

    @property
    def is_writing(self) -> bool:
        """False as soon as the disk has answered, which may be long before `on_ended` runs."""
        return self._writes.is_writing

    def stop(self) -> None:
        """Wait for the running write, report it, and end the thread. Call it once."""
        self._writes.stop()
        self._thread.join()
        with self._cleanup:
            self._end()

    def _run(self) -> None:
        run_on_any_core()
        self._writes.run()

    def _end(self) -> None:
        if (result := self._writes.end()) is not None:
            number, is_whole, took_s = result
            has_failed = number and number != errno.EINTR
            self._on_ended(OSError(number, os.strerror(number)) if has_failed else None, is_whole, took_s)


def _eventfd() -> int:
    if sys.platform == "linux":
        return os.eventfd(0)
    raise OSError(errno.ENOSYS, "only Linux has eventfd")
