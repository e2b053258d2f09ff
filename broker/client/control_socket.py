"""The Unix socket `DIRECTORY/control`, on which a local cluster takes commands from other processes.

The protocol is one line for the command and one line for the result. After a failure, the result is `error: ` and the
reason.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path

from millstream.broker.client.errors import ClientError

CONTROL_SOCKET = "control"
# The longest path of a socket on macOS. Linux allows four bytes more.
SOCKET_PATH_BYTES_MAX = 103
# A reset can start nodes, repeat its steps, and wait twice for consumers.
CONTROL_TIMEOUT_S = 300.0


class NotRunning(ClientError):
    """No cluster runs in the directory."""


def send_command(directory: Path, command: str) -> str:
    """Send a command to the cluster that runs in `directory`. Returns the result. Raises ClientError on failure."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(CONTROL_TIMEOUT_S)
        try:
            with control_address(directory) as address:
                connection.connect(address)
        except OSError:
            raise NotRunning(
                f"no cluster is running in {directory.absolute()}. If yours has another data directory, name it with "
                "--data; `millstream cluster start` prints it"
            ) from None
        connection.sendall(f"{command}\n".encode())
        with connection.makefile(encoding="utf-8") as answers:
            result = answers.readline().strip()
    if result.startswith("error: "):
        raise ClientError(result.removeprefix("error: "))
    return result


@contextmanager
def control_address(directory: Path) -> Iterator[str]:
    """The path of the control socket. If it is too long, changes into `directory` and yields a relative path."""
    path = directory / CONTROL_SOCKET
    if len(bytes(path)) <= SOCKET_PATH_BYTES_MAX:
        yield str(path)
        return
    with chdir(directory):
        yield CONTROL_SOCKET
