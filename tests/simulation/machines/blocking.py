"""Calls that block in a simulation: operations of a sick disk, and locks that a blocked thread holds.

    machine.disk_delays.hang(SYNCS)                  # or WRITES; `path_part` limits it to some files
    machine.disk_delays.slow_down(SYNCS, 0.8)        # each sync takes 0.8 s
    machine.disk_delays.release()

The caller stops inside the operation, and keeps its locks. A worker blocks only itself. If the event loop makes the
call, the whole process stops answering. The other threads of the process go on, so their races can appear.
"""

from __future__ import annotations

import asyncio
import math
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from greenlet import greenlet

if TYPE_CHECKING:
    from simulation.machines.process import Process, SimulatedMachine

SYNCS = frozenset({"datasync", "sync_directory"})
WRITES = SYNCS | {"write", "truncate"}

_real_lock = threading.Lock


class DiskDelays:
    """How long the operations of one machine's disk block. A restart of the process does not end a delay."""

    def __init__(self, machine: SimulatedMachine) -> None:
        self._machine = machine
        self.operations: frozenset[str] = frozenset()
        self._path_part = ""
        self._takes_s = self._spread = 0.0

    def hang(self, operations: frozenset[str], *, path_part: str = "") -> None:
        self.slow_down(operations, math.inf, path_part=path_part)

    def slow_down(self, operations: frozenset[str], takes_s: float, *, path_part: str = "", spread: float = 0) -> None:
        """With `spread`, an operation takes up to that share more or less, so that a later one can end first."""
        self.operations, self._takes_s, self._path_part, self._spread = operations, takes_s, path_part, spread

    def release(self) -> None:
        self.operations = frozenset()
        if (process := self._machine.process) is not None:
            process.threads.wake_soon()

    def wait(self, operation: str, path: str) -> None:
        process, world = self._machine.process, self._machine.world
        if operation not in self.operations or self._path_part not in path or not process.threads.can_block:
            return
        done_s = self._done_s(path)
        if done_s < math.inf:
            world.at(done_s, process.threads.wake_soon)
        process.threads.block_until(lambda: world.now_s >= done_s or not self.operations)

    def _done_s(self, path: str) -> float:
        factor = self._machine.rng.uniform(1 - self._spread, 1 + self._spread) if self._spread else 1
        return self._machine.world.now_s + factor * self._takes_s


class Threads:
    """Runs the event-loop iterations and worker jobs of one process. While they may block, each has a greenlet."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._blocked: dict[Any, Callable[[], bool]] = {}
        self._running: Any = None
        self._real_thread = threading.get_ident()

    @property
    def can_block(self) -> bool:
        """False for code of the test itself, which reads and changes disks between two events."""
        return self._running is not None and threading.get_ident() == self._real_thread

    def run(self, work: Callable[[], None]) -> None:
        if self._blocked or self._process.machine.disk_delays.operations:
            self._switch_to(greenlet(work))
        else:
            self._with_simulated_locks(work)

    def block_until(self, condition: Callable[[], bool]) -> None:
        """Stop the running iteration or job. `condition` is checked after each other one, and after `wake_soon`."""
        if condition():
            return
        loop = self._process.loop
        scheduled, loop.scheduled_by_job = loop.scheduled_by_job, None
        if scheduled:
            loop.add_scheduled(scheduled)
            scheduled.clear()
        # asyncio keeps the running loop and task for each real thread.
        running_loop = asyncio._get_running_loop()
        task = None if running_loop is None else asyncio.current_task()
        if task is not None:
            asyncio._leave_task(loop, task)
        asyncio._set_running_loop(None)
        self._blocked[self._running] = condition
        try:
            self._running.parent.switch()
        finally:
            loop.scheduled_by_job = scheduled
            asyncio._set_running_loop(running_loop)
            if task is not None:
                asyncio._enter_task(loop, task)

    def wake_soon(self) -> None:
        if any(condition() for condition in self._blocked.values()):
            self._process.world.after(0, self._wake)

    def close(self) -> None:
        """Unwind the blocked calls when the simulation is over."""
        while self._blocked:
            with suppress(Exception):
                self._blocked.popitem()[0].throw()

    def _wake(self) -> None:
        if self._process.is_dead or self._process.is_paused:
            return
        for thread, condition in self._blocked.items():
            if condition():
                del self._blocked[thread]
                self._switch_to(thread)
                return

    def _switch_to(self, thread: Any) -> None:
        self._running = thread
        try:
            self._with_simulated_locks(thread.switch)
        finally:
            self._running = None
        self.wake_soon()

    def _with_simulated_locks(self, work: Callable[[], object]) -> None:
        threading.Lock = self._new_lock
        try:
            work()
        finally:
            threading.Lock = _real_lock

    def _new_lock(self) -> Any:
        is_for_broker = sys._getframe(1).f_globals["__name__"].startswith("millstream.")
        return _Lock(self) if is_for_broker and threading.get_ident() == self._real_thread else _real_lock()


class _Lock:
    """A `threading.Lock` that blocks only the simulated thread. A real one would stop the whole simulation."""

    def __init__(self, threads: Threads) -> None:
        self._threads = threads
        self._lock = _real_lock()
        self.release = self._lock.release
        self.locked = self._lock.locked

    def acquire(self, blocking: bool = True) -> bool:
        if blocking and self._threads.can_block:
            self._threads.block_until(lambda: not self.locked())
        elif self.locked() and self._threads._process.is_dead:
            raise RuntimeError("the lock belongs to a thread of a process that has ended")
        return self._lock.acquire(blocking)

    __enter__ = acquire

    def __exit__(self, *error: object) -> None:
        self.release()
