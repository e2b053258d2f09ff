"""Messages between the supervisor and its processes: JSON objects, each in a line, on a pair of sockets.

| to a process | |
|---|---|
| `settings`, and what else the program needs | the first message. The process waits for it |
| `admin_ports` | the admin port of each other process, by its number. Only process 0 gets it |
| `all_checked` | it may change its files. This is the answer to `checked` |
| `all_joined` | it may serve clients. This is the answer to `joined` |

| from a process | |
|---|---|
| `status` | what it is doing |
| `checked` | its data directory allows the start. It changes no file until it gets `all_checked` |
| `joined` | the controller has registered it |
| `ready` | what the start message of the service shows |
| `alive` | its event loop runs |

A process that reads the end of the stream has lost its supervisor.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

READ_BYTES = 64 * 1024


class Channel:
    """One end of the socket pair between the supervisor and a child process."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._received = b""

    def fileno(self) -> int:
        return self._connection.fileno()

    def send(self, **message: object) -> None:
        """Send a message. Does nothing if the other side has ended."""
        with suppress(OSError):
            self._connection.sendall(json.dumps(message).encode() + b"\n")

    def __iter__(self) -> Iterator[Mapping[str, Any]]:
        """Wait for each message, until the other side has ended."""
        while (messages := self.read()) is not None:
            yield from messages

    def read(self) -> list[Mapping[str, Any]] | None:
        """The messages that have arrived. It waits unless the socket is readable. None if the other side has ended."""
        try:
            data = self._connection.recv(READ_BYTES)
        except OSError:
            return None
        *lines, self._received = (self._received + data).split(b"\n")
        return [json.loads(line) for line in lines] if data else None

    def close(self) -> None:
        self._connection.close()
