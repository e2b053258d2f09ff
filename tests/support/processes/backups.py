"""Helpers for tests of backups."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path

from support.processes.confluent import DEADLINE_S


def as_earlier_release(backup: Path) -> None:
    """Remove what earlier releases do not write. They copied each process at another moment."""
    for path in backup.rglob("backup.json"):
        content = json.loads(path.read_text())
        del content["moment_ms"]
        path.write_text(json.dumps(content))


def wait_for(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not holds():
        assert time.monotonic() < deadline, f"not within {DEADLINE_S} s"
        time.sleep(0.02)  # other processes make the change


def once_after(path: Path, action: Callable[[], object]) -> Callable[[int], None]:
    """A callback for `create_backup` that acts as soon as the backup has this path."""
    waiting = [action]

    def on_copied(size: int) -> None:
        if waiting and path.exists():
            waiting.pop()()

    return on_copied
