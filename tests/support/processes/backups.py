"""Helpers for tests of backups."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path


def as_earlier_release(backup: Path) -> None:
    """Remove what earlier releases do not write. They copied each process at another moment."""
    for path in backup.rglob("backup.json"):
        content = json.loads(path.read_text())
        del content["moment_ms"]
        path.write_text(json.dumps(content))


def once_after(path: Path, action: Callable[[], object]) -> Callable[[int], None]:
    """A callback for `create_backup` that acts as soon as the backup has this path."""
    waiting = [action]

    def on_copied(size: int) -> None:
        if waiting and path.exists():
            waiting.pop()()

    return on_copied
