"""Detects conditions that distort a measurement: CPU use by other programs, and a file system in memory.

One rule decides which rounds count, and it never sees a result. A round is disturbed if the host and other programs
took more than `NOISY_CORES` during one of its turns. It is then repeated, up to `ATTEMPTS_PER_ROUND` times the wanted
number of rounds in all. The least disturbed rounds count.
"""

from __future__ import annotations

import os
import resource
import sys
import tempfile
import time
from collections.abc import Callable, Sequence

_CLOCK_TICKS = os.sysconf("SC_CLK_TCK")

# A measurement is noisy if the host and other programs took more cores than this.
NOISY_CORES = 0.2
ATTEMPTS_PER_ROUND = 2
# The system counts CPU time in ticks, which say nothing about a shorter time.
_SHORTEST_S = 1.0
_KERNEL_THREAD = 0x0020_0000  # PF_KTHREAD in a process's flags
IN_MEMORY = ("tmpfs", "ramfs")


class NoiseMeter:
    """Measures the CPU use of other programs since its creation, and the time that the host of a VM has taken.

    Kernel threads do not count: they write the broker's data to the disk.
    """

    def __init__(self, brokers_cpu_s: Callable[[], float]) -> None:
        """`brokers_cpu_s` returns the CPU time of all brokers that are running, and of the model of their volume."""
        self._brokers_cpu_s = brokers_cpu_s
        self._began = time.monotonic()
        self._before_s = self._others_s()

    def others_cores(self) -> float:
        """The average number of cores that other programs used, or 0 if the system does not report it."""
        return max(self._others_s() - self._before_s, 0.0) / max(time.monotonic() - self._began, _SHORTEST_S)

    def _others_s(self) -> float:
        return _busy_s() - _kernel_threads_s() - _ours_s() - self._brokers_cpu_s()


def needs_another_round(disturbances: Sequence[float], wanted: int) -> bool:
    """`disturbances` has the cores that were taken from each round so far, in its most disturbed turn."""
    calm_count = sum(cores <= NOISY_CORES for cores in disturbances)
    return calm_count < wanted and len(disturbances) < ATTEMPTS_PER_ROUND * wanted


def rounds_that_count(disturbances: Sequence[float], wanted: int) -> list[int]:
    """The indexes of the least disturbed rounds, in ascending order."""
    return sorted(sorted(range(len(disturbances)), key=disturbances.__getitem__)[:wanted])


def exit_unless_on_disk() -> None:
    """The brokers keep their data in the temporary directory."""
    if filesystem_of(tempfile.gettempdir()) in IN_MEMORY:
        sys.exit(f"{tempfile.gettempdir()} is in memory, where a sync costs nothing. Set TMPDIR to a disk.")


def filesystem_of(path: str) -> str:
    """The type of the file system that contains `path`, or "" if unknown.

    On a file system in memory, syncs cost nothing, so a benchmark of durable writes is meaningless.
    """
    try:
        with open("/proc/mounts") as file:
            mounts = [line.split()[1:3] for line in file]
    except OSError:
        return ""
    path = os.path.realpath(path)
    on = [(point, kind) for point, kind in mounts if (path + "/").startswith(point.rstrip("/") + "/")]
    return max(on, key=lambda found: len(found[0]), default=("", ""))[1]


def process_cpu_s(pid: int) -> float:
    with open(f"/proc/{pid}/stat") as file:
        fields = file.read().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _CLOCK_TICKS


def _busy_s() -> float:
    try:
        with open("/proc/stat") as file:
            # user, nice, system, idle, iowait, irq, softirq, steal
            fields = [int(field) for field in file.readline().split()[1:9]]
    except OSError:
        return 0.0
    return (sum(fields) - fields[3] - fields[4]) / _CLOCK_TICKS


def _kernel_threads_s() -> float:
    total = 0
    for name in filter(str.isdigit, os.listdir("/proc") if os.path.isdir("/proc") else ()):
        try:
            with open(f"/proc/{name}/stat") as file:
                fields = file.read().rpartition(")")[2].split()
        except OSError:
            continue  # the process has exited
        if int(fields[6]) & _KERNEL_THREAD:
            total += int(fields[11]) + int(fields[12])
    return total / _CLOCK_TICKS


def _ours_s() -> float:
    """CPU time of this process and its finished children: load generators and stopped brokers."""
    total = 0.0
    for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN):
        usage = resource.getrusage(who)
        total += usage.ru_utime + usage.ru_stime
    return total
