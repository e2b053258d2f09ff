"""The file by which a running node tells `millstream.open` its addresses and settings: DATA/.run/node.json.

`millstream serve` writes it, and so does the host of `millstream.open`. The writer locks the file while the node runs,
so the file that a killed process has left does not count. Backups omit the directory `.run`.
"""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from millstream.broker.platform.data_directory import create_private, write_private

RUN_DIRECTORY = ".run"
ANNOUNCEMENT_FILE = "node.json"
# The host of `millstream.open` locks this file for its whole life.
HOST_LOCK_FILE = "host.lock"


@dataclass(frozen=True, slots=True)
class RunningNode:
    """`settings` has a value of announced_settings.py, with `salt`, for each setting that the node was given.

    `owner` is the id of the process that has called `millstream.open`, and `setup_digest` identifies the content of its
    set-up file. `millstream serve` has neither."""

    bootstrap: str
    needs_login: bool
    console: str
    schema_registry: str
    settings: Mapping[str, str]
    salt: str
    owner: int = 0
    setup_digest: str = ""


class Announcement:
    """The writer's side. Only the process that runs the directory's node may publish."""

    def __init__(self, data_directory: str | Path) -> None:
        self._path = Path(data_directory, RUN_DIRECTORY, ANNOUNCEMENT_FILE)
        self._locked: int | None = None

    def publish(self, node: RunningNode) -> None:
        """Raises OSError."""
        create_private(str(self._path.parent))
        new = self._path.with_suffix(".tmp")
        write_private(new, json.dumps(asdict(node)))
        self._locked = os.open(new, os.O_RDWR)
        fcntl.flock(self._locked, fcntl.LOCK_EX)
        new.replace(self._path)

    def withdraw(self) -> None:
        if self._locked is not None:
            os.close(self._locked)
            self._locked = None


def running_node(data_directory: Path) -> RunningNode | None:
    """The node that serves this directory. None if there is none, or if it is about to stop. Raises OSError."""
    path = data_directory / RUN_DIRECTORY / ANNOUNCEMENT_FILE
    with suppress(FileNotFoundError, NotADirectoryError), open(path, "rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            fields = json.load(file)
            # A later release may write more fields.
            node = RunningNode(**{name: fields[name] for name in RunningNode.__match_args__})
            return None if node.owner and has_ended(node.owner) else node
    return None


def has_ended(pid: int) -> bool:
    """On Linux, a process has also ended if only its exit status is left."""
    try:
        os.kill(pid, 0)
    except OSError as error:
        return not isinstance(error, PermissionError)
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].startswith(b" Z")
    return False
