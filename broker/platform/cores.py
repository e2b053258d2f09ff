"""How many processor cores this process may use, and which event loop has a core of its own.

Containers and services have a quota of processor time instead of fewer cores: `docker run --cpus 2`, `limits.cpu` in
Kubernetes, or `CPUQuota` of systemd. It is a file in the directory of the control group.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from millstream.broker.platform.control_groups import group_directories

# The cores of this process, before its event loop was bound to one.
_ALL_CORES: set[int] = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()


def usable_cores(root: Path = Path("/")) -> int:
    """How many cores this process may use, at least 1. `root` has the directories `proc` and `sys`."""
    available = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, min([available, *_quotas(root)]))


def bind_event_loop(pid: int, index: int, process_count: int) -> None:
    """Pin the main thread of process `index` to its own core, if there are exactly as many cores as processes.

    Unpinned, the system often moves one event loop to the core of another. With spare cores, it finds a free one by
    itself. The other threads of the process are not pinned."""
    if sys.platform == "linux":
        cores = sorted(os.sched_getaffinity(0))
        if len(cores) == usable_cores() == process_count > 1:
            with suppress(OSError):  # the process has just ended, or the container forbids it
                os.sched_setaffinity(pid, {cores[index]})


def run_on_any_core() -> None:
    """Call it in a new thread, which would otherwise stay on the core of the event loop that has started it."""
    if sys.platform == "linux":
        with suppress(OSError):  # the cores of this process have just changed, or the container forbids it
            os.sched_setaffinity(0, _ALL_CORES)


def _quotas(root: Path) -> Iterator[int]:
    """The limits of all control groups of this process, in whole cores."""
    for group in group_directories("cpu", root):
        quota = _quota_of(group)
        if quota is not None:
            yield quota


def _quota_of(group: Path) -> int | None:
    for names in (("cpu.max",), ("cpu.cfs_quota_us", "cpu.cfs_period_us")):
        try:
            quota, period = " ".join((group / name).read_text() for name in names).split()
        except (OSError, ValueError):
            continue
        # Without a limit, the quota is `max` (cgroup v2) or -1 (v1).
        return int(quota) // int(period) if quota.isdecimal() else None
    return None
