"""The control groups of this process, in cgroup v1 and v2.

A group also has the limits of all groups above it. Inside a container, only its own group may be visible, as the
topmost one.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path, PurePosixPath


def group_directories(controller: str, root: Path) -> Iterator[Path]:
    """The directories that may have limits of `controller` for this process. `root` has `proc` and `sys`."""
    try:
        groups = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:
        return  # not Linux
    for group in groups:
        _, controllers, path = group.split(":", 2)
        if controllers and controller not in controllers.split(","):
            continue
        top = root / "sys/fs/cgroup" / (controller if controllers else "")
        below = PurePosixPath(path.lstrip("/"))
        for directory in (below, *below.parents):
            yield top / directory
