"""`millstream health`: asks the admin port of a node whether it serves clients.

Containers and service managers call it every few seconds. `millstream/__main__.py` therefore calls `check_quickly`
before it imports anything else. Options are left to typer, see node_commands.py.
"""

from __future__ import annotations

import os
import socket
import sys
import time
from collections.abc import Sequence

from millstream.broker.text.hosts import comparable_host, host_and_port, host_text, parse_host, resolver_name
from millstream.broker.tools.cli.variables_for_tests import health_address_of_test

# The admin port that is used in docs/operations/monitoring.md, and in the Docker image.
DEFAULT_PORT = 9644
# In the Docker image, the node writes its admin port here, because a mounted file may have chosen another one.
PORT_FILE = "/var/lib/millstream-image/admin-port"
TIMEOUT_S = 3.0
RESPONSE_BYTES_MAX = 64 * 1024
RETRY_S = 1.0
HEALTHY, UNHEALTHY = 0, 1
_SUCCESSES = {
    "/health/ready": "serves clients",
    "/health/live": "needs no restart",
    "/health/safe-to-stop": "is safe to stop",
}


def check_quickly(arguments: Sequence[str]) -> int | None:
    """Check the node that the environment describes. Returns the exit status, or None if there are options."""
    return None if arguments else check(*address_in_environment(), uses_tls=tls_in_environment())


def address_in_environment() -> tuple[str, int]:
    """The admin port of a node that was started with the same environment variables."""
    if (address := health_address_of_test()) is not None:
        return address
    port = os.environ.get("KAFKA_ADMIN_PORT", "")
    if port == str(DEFAULT_PORT) and os.access(PORT_FILE, os.R_OK):
        with open(PORT_FILE, encoding="ascii") as file:
            port = file.read()
    host = os.environ.get("KAFKA_ADMIN_HOST") or "127.0.0.1"
    return host, int(port) if port.isdecimal() else DEFAULT_PORT


def tls_in_environment() -> bool:
    return os.environ.get("KAFKA_ADMIN_SSL_ENABLE", "").lower() == "true" and health_address_of_test() is None


def check(host: str, port: int, path: str = "/health/ready", wait_s: float = 0, *, uses_tls: bool = False) -> int:
    """Returns the exit status. Repeats the check for up to `wait_s` seconds, and prints the result."""
    deadline = time.monotonic() + wait_s
    while problem := _problem(host, port, path, uses_tls=uses_tls):
        if time.monotonic() >= deadline:
            sys.stderr.write(f"millstream: {problem}\n")
            return UNHEALTHY
        time.sleep(RETRY_S)
    sys.stdout.write(f"The node at {host_and_port(host, port)} {_SUCCESSES[path]}.\n")
    return HEALTHY


def _problem(host: str, port: int, path: str, *, uses_tls: bool) -> str:
    """Why the node is not healthy. Empty if it is."""
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(comparable_host(host), resolver_name(parse_host(host)))
    try:
        status, content = _get(host, port, path, uses_tls=uses_tls)
    except (OSError, ValueError, IndexError) as error:
        reason = getattr(error, "strerror", None) or error
        return (
            f"no node responds at {host_and_port(host, port)} ({reason}). Start it with `--set admin.port={port}`, "
            "or choose another port with --port or KAFKA_ADMIN_PORT"
        )
    return "" if status == 200 else content.strip()


def _get(host: str, port: int, path: str, *, uses_tls: bool) -> tuple[int, str]:
    """Status and content of a response.

    This is the only request that does not use blocking_http.py. The import of any HTTP parser takes longer than the
    rest of the command, and the admin port sends these responses in one piece."""
    with _connect(host, port, uses_tls=uses_tls) as connection:
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {host_text(host)}\r\nConnection: close\r\n\r\n".encode())
        response = b""
        while len(response) < RESPONSE_BYTES_MAX and (received := connection.recv(RESPONSE_BYTES_MAX)):
            response += received
    head, _, content = response.decode(errors="replace").partition("\r\n\r\n")
    return int(head.split()[1]), content


def _connect(host: str, port: int, *, uses_tls: bool) -> socket.socket:
    connection = socket.create_connection((host, port), TIMEOUT_S)
    if not uses_tls:
        return connection
    import ssl

    # The certificate is for the names that clients use, not for 127.0.0.1. The request has no secret.
    context = ssl._create_unverified_context()
    return context.wrap_socket(connection)
