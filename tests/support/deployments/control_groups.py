"""Control groups: a memory limit for a node, and a group for a program that creates further ones, as systemd does."""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from millstream.broker.platform.control_groups import group_directories
from support.waiting import wait_until


def hierarchies(kinds: Sequence[str] = ("cgroup", "cgroup2")) -> list[Path]:
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    return sorted({Path(path) for _, path, kind, *_ in mounts if kind in kinds and path.startswith("/sys/fs/cgroup")})


def unified_hierarchy() -> Path | None:
    return next(iter(hierarchies(["cgroup2"])), None)


@contextmanager
def own_control_group(parents: Sequence[Path]) -> Iterator[str]:
    """Create a group in each hierarchy, and yield its new name. Afterwards, remove it with all below it."""
    name = f"millstream-test-{uuid.uuid4().hex[:12]}"
    with ExitStack() as stack:
        for parent in parents:
            (parent / name).mkdir()
            stack.callback(wait_until, partial(_remove, parent / name), f"the processes of {name} end")
            for setting in ("cpuset.cpus", "cpuset.mems"):  # empty in a new group of cgroup v1
                if (parent / setting).exists():
                    (parent / name / setting).write_text((parent / setting).read_text())
        yield name


class MemoryLimit:
    """A control group whose processes the kernel kills above a limit."""

    def __init__(self, group: Path) -> None:
        self._group = group

    @property
    def launcher(self) -> list[str]:
        """A command that runs its arguments in the group."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self._group / "cgroup.procs")]

    def kills(self) -> int:
        events = next(each for name in ("memory.events", "memory.oom_control") if (each := self._group / name).exists())
        words = events.read_text().split()
        return int(words[words.index("oom_kill") + 1])


@contextmanager
def memory_limit(limit_bytes: int) -> Iterator[MemoryLimit]:
    """The limit includes the page cache, and allows no swap. Needs root."""
    if unified := next((each for each in hierarchies(["cgroup2"]) if (each / "memory.stat").exists()), None):
        # In cgroup v2, a group with processes can give no limits to groups below it.
        parent, limits = unified, {"memory.max": limit_bytes, "memory.swap.max": 0}
    else:
        parent = next(each for each in group_directories("memory", Path("/")) if (each / "memory.stat").exists())
        limits = {"memory.limit_in_bytes": limit_bytes, "memory.swappiness": 0}
    with own_control_group([parent]) as name:
        for setting, value in limits.items():
            (parent / name / setting).write_text(str(value))
        yield MemoryLimit(parent / name)


def _remove(group: Path) -> bool:
    for directory, _, _ in os.walk(group, topdown=False):
        with suppress(OSError):  # it still has a process
            os.rmdir(directory)
    return not group.exists()
