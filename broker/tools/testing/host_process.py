"""The test's side of the process that runs its nodes (host.py)."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import IO, Any

from millstream.broker.tools.python_command import python_command


class ClusterError(Exception):
    """A cluster for tests could not do what was asked. The message says why, and has the end of the node's log."""


class HostProcess:
    """Starts the host, the process that runs a test's nodes, and sends commands to it.

    The host and all nodes exit when this process exits for whatever reason."""

    def __init__(self, directory: Path, **cluster: object) -> None:
        """`cluster` has the other fields of the host's first line. `answer` returns its result."""
        if sys.platform == "win32":
            raise ClusterError("Millstream does not run on Windows itself: use WSL or Docker")
        self._owner = os.getpid()
        self._request_id = ""
        self._log_path = directory / "host.log"
        with self._log_path.open("ab") as log:
            self._process = start_host(log)
        self.send(directory=str(directory), owner=self._owner, **cluster)

    def send(self, **command: object) -> None:
        """Send a command without waiting. `answer` returns its result."""
        assert self._process.stdin is not None
        self._request_id = os.urandom(8).hex()
        try:
            self._process.stdin.write(json.dumps({"id": self._request_id, **command}).encode() + b"\n")
            self._process.stdin.flush()
        except BrokenPipeError:
            raise self._ended() from None

    def answer(self) -> dict[str, Any]:
        """Wait for the result of the last command. Raises ClusterError if the command failed."""
        assert self._process.stdout is not None
        line = b""
        # Skip the unread answers to earlier commands, whose callers were interrupted.
        while self._request_id.encode() not in line:
            if not (line := self._process.stdout.readline()):
                raise self._ended()
        answer: dict[str, Any] = json.loads(line)
        if "error" in answer:
            raise ClusterError(answer["error"])
        return answer

    @property
    def is_inherited(self) -> bool:
        """Whether this process was forked from the one that has started the host."""
        return os.getpid() != self._owner

    def close(self) -> None:
        """Kill all nodes and wait until their data is deleted."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        with contextlib.suppress(BrokenPipeError), self._process.stdin as commands:
            commands.write(b"\n")
        with self._process.stdout:
            self._process.wait()

    def _ended(self) -> ClusterError:
        log = self._log_path.read_text(errors="replace")[-2000:] if self._log_path.exists() else ""
        return ClusterError(f"the process that runs the nodes has ended. The end of its log:\n{log or '(it is empty)'}")


def start_host(log: IO[bytes]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        python_command("millstream.broker.tools.testing.host"),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=log,
        # Ctrl-C reaches only the test, which then ends the host.
        start_new_session=True,
    )
