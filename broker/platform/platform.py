"""The operating-system services that a node uses. Simulations pass their own implementations."""

from __future__ import annotations

import ctypes
import os
import random
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field
from functools import partial
from queue import SimpleQueue
from typing import Any, Protocol

from millstream.broker.platform.clock import MachineClock, SystemClock, read_uptime_ms
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.platform.data_directory import DirectoryLock
from millstream.broker.platform.disk_reserve import RESERVE_BYTES_MAX
from millstream.broker.platform.host_names import LookUp, look_up
from millstream.broker.platform.memory import MemoryShares
from millstream.wal import Filesystem, OsFilesystem

KERNELS_BOOT_ID = "/proc/sys/kernel/random/boot_id"
SYSCTL_BYTES_MAX = 64
FS_IOC_GETVERSION = 0x80087601


def read_boot_id() -> str:
    """The random id of the running kernel. Empty on systems other than Linux and macOS."""
    if sys.platform == "darwin":
        return _read_sysctl(b"kern.bootsessionuuid")
    try:
        with open(KERNELS_BOOT_ID, encoding="ascii") as file:
            return file.read().strip()
    except OSError:
        return ""


def _read_sysctl(name: bytes) -> str:
    """Empty if the system refuses, as a sandbox may."""
    text, size = ctypes.create_string_buffer(SYSCTL_BYTES_MAX), ctypes.c_size_t(SYSCTL_BYTES_MAX)
    has_failed = ctypes.CDLL(None).sysctlbyname(name, text, ctypes.byref(size), None, ctypes.c_size_t(0))
    return "" if has_failed else text.value.decode(errors="replace")


def locate(directory: str) -> tuple[str, str]:
    """Returns the inode of a directory, and its host name and real path. The inode is empty if it cannot be read."""
    inode = ""
    with suppress(OSError):
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            inode = str(os.fstat(descriptor).st_ino)
            if sys.platform == "linux":
                import fcntl

                # A copy on another disk can get the same inode number, but not the same generation.
                inode += "." + fcntl.ioctl(descriptor, FS_IOC_GETVERSION, bytes(8)).hex()
        finally:
            os.close(descriptor)
    return inode, ascii(f"{os.uname().nodename}:{os.path.realpath(directory)}")


def changed_ms(path: str) -> int:
    """When the inode of a file was made or last changed, or 0. No copy can keep this time."""
    try:
        return os.stat(path).st_ctime_ns // 1_000_000
    except OSError:
        return 0


class Worker(Protocol):
    """Runs a function on another thread, once after every `wake`."""

    @property
    def wake(self) -> Callable[[], None]:
        """Run `work` once more: immediately, or after the current run."""
        ...

    def start(self, work: Callable[[], bool]) -> None:
        """Start the worker. `work` returns False to end the worker."""
        ...

    def stop(self) -> None:
        """Run `work` one last time and wait until it has returned."""
        ...


class WorkerThread:
    """A `Worker` on an operating-system thread."""

    def __init__(self, name: str) -> None:
        # A SimpleQueue is written in C. A threading.Event is written in Python and is slower.
        self._woken: SimpleQueue[None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._stopping = False
        # `wake` is a partial, which is faster than a method. It runs in every event-loop iteration that appended
        # something.
        self.wake: Callable[[], None] = partial(self._woken.put, None)

    def start(self, work: Callable[[], bool]) -> None:
        self._work = work
        self._thread.start()

    def stop(self) -> None:
        self._stopping = True
        self.wake()
        self._thread.join()

    def _run(self) -> None:
        run_on_any_core()
        woken = self._woken
        while True:
            woken.get()
            while not woken.empty():  # one run serves all earlier wakes; a later wake starts another run
                woken.get()
            stopping = self._stopping
            if not self._work() or stopping:
                return


class Lock(Protocol):
    def claim(self) -> None: ...

    def changing_files(self) -> AbstractContextManager[bool]: ...

    def release(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Platform:
    """The filesystem, clocks, random numbers and threads of a node.

    `rng` generates ids that must not be predictable. `lock_directory` raises DirectoryInUse, and changes nothing on the
    disk before `Lock.claim`.

    `working_ms` is a monotonic clock that measures how long a callback has been running. It is separate from `clock`,
    because a simulated clock does not advance during a callback."""

    filesystem: Filesystem = field(default_factory=OsFilesystem)
    clock: MachineClock = field(default_factory=SystemClock)
    # A monotonic clock that is fine enough to time one sync. Any thread may read it.
    monotonic_s: Callable[[], float] = time.monotonic
    uptime_ms: Callable[[], int] = read_uptime_ms
    rng: random.Random = field(default_factory=random.SystemRandom)
    lock_directory: Callable[[str], Lock] = DirectoryLock
    new_worker: Callable[[str], Worker] = WorkerThread
    look_up: LookUp = look_up
    working_ms: Callable[[], int] = SystemClock().monotonic_ms
    # A random id of the running kernel. Empty if the system has none.
    read_boot_id: Callable[[], str] = read_boot_id
    locate: Callable[[str], tuple[str, str]] = locate
    changed_ms: Callable[[str], int] = changed_ms
    # The largest size of the `DiskReserve`.
    reserve_bytes_max: int = RESERVE_BYTES_MAX
    memory: MemoryShares = field(default_factory=MemoryShares)
    # Opens the object store at a URL, with options. None selects the default, `extensions/tiering/cloud_store.py`.
    open_object_store: Callable[[str, Mapping[str, str]], Any] | None = None

    @property
    def has_threads(self) -> bool:
        """False in a simulation."""
        return self.new_worker is WorkerThread
