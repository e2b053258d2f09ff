"""A control group for a program that creates groups below it and leaves them, as systemd and the kubelet do."""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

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


def _remove(group: Path) -> bool:
    for directory, _, _ in os.walk(group, topdown=False):
        with suppress(OSError):  # it still has a process
            os.rmdir(directory)
    return not group.exists()
