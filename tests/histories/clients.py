"""The processes of the real clients. Each one runs many sessions at once, and serves one run after the other."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import sys
from pathlib import Path
from typing import Any

from support.toolchains import clients
from support.toolchains.installs import SOURCES
from support.toolchains.kafka_tools import java_command

COMMANDS = {
    "librdkafka": lambda: [sys.executable, str(SOURCES / "python" / "sessions.py")],
    "java": lambda: java_command("JavaClient"),
    "franz-go": lambda: clients.go_program("franzgo"),
    "kafkajs": lambda: clients.node("kafkajs_sessions.js"),
}
# These only produce, without transactions. KafkaJS has no consumer outside a group.
PRODUCERS_ONLY = ("kafkajs",)
RESPONSE_BYTES_MAX = 1 << 28


class ClientError(Exception):
    """The client reports an error."""


class ClientProgram:
    def __init__(self, name: str, log_path: Path) -> None:
        """Raises pytest's Skipped if the client's toolchain is missing."""
        self.name = name
        self.log_path = log_path
        self._command = COMMANDS[name]()
        self._tags = itertools.count()
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._process: asyncio.subprocess.Process | None = None

    async def start(self) -> None:
        """Does nothing if it runs."""
        if self._process is not None and self._process.returncode is None:
            return
        pipe = asyncio.subprocess.PIPE
        with self.log_path.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                *self._command, stdin=pipe, stdout=pipe, stderr=log, limit=RESPONSE_BYTES_MAX
            )
        self._receiving = asyncio.create_task(self._receive(self._process))

    async def stop(self) -> None:
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            await self._receiving
            self._process = None

    async def ask(self, operation: str, **arguments: Any) -> Any:
        """Raises ClientError, or ChildProcessError if the client has ended."""
        if self._receiving.done():
            raise ChildProcessError(f"{self.name} has ended; see {self.log_path}")
        tag = next(self._tags)
        self._waiting[tag] = waiting = asyncio.get_running_loop().create_future()
        self._process.stdin.write(
            json.dumps({"tag": tag, "operation": operation, "session": arguments}).encode() + b"\n"
        )
        response = await waiting
        if "error" in response:
            raise ClientError(f"{response['error']}: {response['message']}")
        return response["result"]

    async def _receive(self, process: asyncio.subprocess.Process) -> None:
        while (line := await process.stdout.readline()).endswith(b"\n"):
            response = json.loads(line)
            if not (waiting := self._waiting.pop(response["tag"])).done():
                waiting.set_result(response)
        await process.wait()
        while self._waiting:
            if not (waiting := self._waiting.popitem()[1]).done():
                waiting.set_exception(ChildProcessError(f"{self.name} has ended; see {self.log_path}"))
