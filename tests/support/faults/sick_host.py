"""Disks and names that hang or are slow, for real processes. `sick_host.c` describes how."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

IS_AVAILABLE = sys.platform == "linux" and shutil.which("cc") is not None
HANGS_S = 3600


def prepare(nodes: Collection, directory: Path) -> None:
    """Set the `environment` of nodes that have not started yet. The library is built in `directory`."""
    library = directory / "sick_host.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"), "-ldl"], check=True)
    for node in nodes:
        node.environment = {**os.environ, "LD_PRELOAD": str(library), "SICK_HOST": str(node.directory)}


@contextlib.contextmanager
def delayed(nodes: Collection, calls: str, seconds: float = HANGS_S) -> Iterator[None]:
    """During the block, each of these calls takes so long. `calls` is "syncs", "writes", or a name to look up."""
    for node in nodes:
        with (node.directory / calls).open("ab") as file:
            file.truncate(int(seconds * 1000))
    try:
        yield
    finally:
        for node in nodes:
            (node.directory / calls).unlink(missing_ok=True)
