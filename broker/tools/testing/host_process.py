"""The program's side of the process that runs its nodes (host.py)."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import IO, Any

from millstream.broker.tools.python_command import python_command
from millstream.broker.tools.testing.loaded_host import ForkedHost, fork_host

SHOWN_LOG_BYTES_MAX = 2000


class ClusterError(Exception):
    """A cluster or a broker could not do what was asked. The message says why, often with the end of a log."""


class HostProcess:
    """Starts the host, the process that runs a program's nodes, and sends commands to it.

    The host and all nodes exit when this process exits for whatever reason."""

    def __init__(self, directory: Path, *, is_durable: bool = False, **fields: object) -> None:
        """`fields` are the other fields of the host's first line. `answer` returns its result."""
        refuse_windows()
        self._owner = os.getpid()
        self._request_id = ""
        self._log = tempfile.TemporaryFile("a+b")  # noqa: SIM115 - `close` closes it
        # A program usually opens one broker, so a loaded host would only take memory.
        self._process = start_new_host(self._log) if is_durable else start_host(self._log)
        _UNCLOSED.add(self)
        fields |= {"directory": str(directory), "is_durable": is_durable}
        self.send(owner=self._owner, environment=dict(os.environ), **fields)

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

    def has_ended(self) -> bool:
        """Only for the host of a durable node."""
        assert isinstance(self._process, subprocess.Popen)
        return self._process.poll() is not None

    @property
    def is_inherited(self) -> bool:
        """Whether this process was forked from the one that has started the host."""
        return os.getpid() != self._owner

    def close(self) -> None:
        """End all nodes, and wait until the host has exited and their temporary data is deleted."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        _UNCLOSED.discard(self)
        with contextlib.suppress(BrokenPipeError), self._process.stdin as commands:
            commands.write(b"\n")
        with self._log, self._process.stdout:
            self._process.wait()

    def _ended(self) -> ClusterError:
        self._log.seek(0)
        log = self._log.read()[-SHOWN_LOG_BYTES_MAX:].decode(errors="replace")
        return ClusterError(f"the process that runs the nodes has ended. The end of its log:\n{log or '(it is empty)'}")


# A program may keep only the address of its nodes. Garbage collection must not close their host's pipes then.
_UNCLOSED: set[HostProcess] = set()


def refuse_windows() -> None:
    if sys.platform == "win32":
        raise ClusterError("Millstream does not run on Windows itself: use WSL or Docker")


def start_host(log: IO[bytes]) -> ForkedHost | subprocess.Popen[bytes]:
    return fork_host(log) or start_new_host(log)


def start_new_host(log: IO[bytes]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        python_command("millstream.broker.tools.testing.host"),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=log,
        # Ctrl-C reaches only the program, which then ends the host.
        start_new_session=True,
    )
