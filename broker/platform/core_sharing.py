"""Lets two threads share a processor core.

The event loop and the journal's thread hardly ever run at the same time, because of the GIL. They pass the GIL to
each other several times for each commit, and that takes much longer if the other thread is on another core.
Free-threaded Python has no such lock, so there the system chooses the core.
"""

from __future__ import annotations

import ctypes
import os
import sys
from collections.abc import Callable
from contextlib import suppress

from millstream.broker.platform.platform import Worker, WorkerThread

# The cores of this process, before any thread was bound to one.
_ALL_CORES: set[int] = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()
_ANY_CORE = -1


def new_follower(new_worker: Callable[[str], Worker], name: str) -> Worker:
    """Create a worker that runs on the core of the thread that wakes it: a `FollowingThread`.

    That needs Linux, the GIL and real threads. Otherwise this returns a worker from the platform's `new_worker`."""
    has_lock = getattr(sys, "_is_gil_enabled", lambda: True)()
    if new_worker is WorkerThread and has_lock and sys.platform == "linux":
        return FollowingThread(name)
    return new_worker(name)


class FollowingThread(WorkerThread):
    """A worker thread that moves to the core of the thread that wakes it. Linux only."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._core = _ANY_CORE
        # `PyDLL` does not release the GIL, which is faster for such a short call.
        self._current_core: Callable[[], int] = ctypes.PyDLL(None).sched_getcpu
        self._wake_there = self.wake
        self.wake = self._move_and_wake

    def _move_and_wake(self) -> None:
        self._wake_on(self._current_core())

    def wake_on_any_core(self) -> None:
        """Wake the thread, and let it run on any core.

        Use it while the event loop needs its whole core. The thread's system calls then run in parallel with it."""
        self._wake_on(_ANY_CORE)

    def _wake_on(self, core: int) -> None:
        # Move only a live thread: the id of an ended one may belong to another thread by now.
        if core != self._core and self._thread.is_alive() and self._thread.native_id is not None:
            self._core = core
            _run_on(self._thread.native_id, _ALL_CORES if core == _ANY_CORE else {core})
        self._wake_there()


def run_on_any_core() -> None:
    """Let the calling thread run on any core. Call it in a new thread.

    A new thread would stay on the core of the thread that has started it, if that is bound to one: a `FollowingThread`,
    or an event loop with its own core (cores.py)."""
    _run_on(0, _ALL_CORES)


def _run_on(thread_id: int, cores: set[int]) -> None:
    if sys.platform == "linux":
        with suppress(OSError):  # the cores of this process have just changed, or the container forbids it
            os.sched_setaffinity(thread_id, cores)
