"""Runs a client of another language in its own process and sends it commands as lines of JSON.

A command is {"operation": ..., and its arguments}. The response is {"result": ...} or {"error": the name of Kafka's
error, "message": ...}. The client logs to standard error, which is kept for failures.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
import time
from dataclasses import dataclass
from typing import Any

from support.waiting import is_readable

# Only a failing test reaches this.
RESPONSE_TIMEOUT_S = 100.0


class Refused(Exception):
    """The client reports an error. `error` is Kafka's name of it, if the client knows it."""

    def __init__(self, error: str, message: str) -> None:
        super().__init__(f"{error}: {message}")
        self.error = error


class ClientProcess:
    def __init__(self, command: list[str], environment: dict[str, str] | None = None) -> None:
        self._log = tempfile.TemporaryFile()  # noqa: SIM115 - open as long as the process
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            env=environment,
        )
        self._received = b""

    def ask(self, operation: str, *, response_timeout_s: float = RESPONSE_TIMEOUT_S, **arguments: Any) -> Any:
        line = json.dumps({"operation": operation, **arguments})
        assert self._process.stdin is not None
        self._process.stdin.write(line.encode() + b"\n")
        self._process.stdin.flush()
        response = json.loads(self._read_line(operation, response_timeout_s))
        if "error" in response:
            raise Refused(response["error"], response.get("message", ""))
        return response["result"]

    def _read_line(self, operation: str, timeout_s: float) -> bytes:
        """If the client hangs or has ended, the test fails with its log."""
        assert self._process.stdout is not None
        deadline = time.monotonic() + timeout_s
        while b"\n" not in self._received:
            readable = is_readable(self._process.stdout, max(0.0, deadline - time.monotonic()))
            chunk = self._process.stdout.read1(1 << 20) if readable else b""  # type: ignore[attr-defined]
            if not chunk:
                self.close()
                raise AssertionError(f"no response to {operation!r}; the client logged:\n{self.log_text()[-6000:]}")
            self._received += chunk
        line, _, self._received = self._received.partition(b"\n")
        return line

    def log_text(self) -> str:
        self._log.seek(0)
        return self._log.read().decode(errors="replace")

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    def close(self) -> None:
        if self._process.poll() is None:
            self._process.kill()
        self._process.wait()
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None
            pipe.close()


@dataclass(frozen=True)
class Client:
    """A running client with the address of the broker under test."""

    name: str
    process: ClientProcess
    bootstrap: str

    def ask(self, operation: str, **arguments: Any) -> Any:
        return self.process.ask(operation, bootstrap=self.bootstrap, **arguments)

    def error(self, operation: str, **arguments: Any) -> str:
        """Returns the error that the operation must report."""
        try:
            response = self.ask(operation, **arguments)
        except Refused as refused:
            return refused.error
        raise AssertionError(f"{operation} did not fail but returned {response!r}")
