"""Finds the cluster of `millstream cluster start` by its address, for commands that run in another directory.

The cluster has a second control socket, in a temporary directory whose name has the address of node 1. It binds that
socket only after node 1 has served there. So the socket leads to this cluster, also while node 1 is down, and to no
cluster after this one has ended. The clusters of tests have no such socket.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from millstream.broker.client.client import parse_addresses

# On Linux, each network namespace has its own 127.0.0.1.
NETWORK_NAMESPACE = Path("/proc/self/ns/net")


def directory_of_address(bootstrap: str) -> Path:
    """The directory for the control socket of this user's cluster at `bootstrap`. Raises InvalidArgument."""
    host, port = parse_addresses(bootstrap)[0]
    network = NETWORK_NAMESPACE.stat().st_ino if NETWORK_NAMESPACE.exists() else 0
    host = "127.0.0.1" if host == "localhost" else host
    return Path(tempfile.gettempdir(), f"millstream-cluster-{os.getuid()}-{network}-{host}-{port}")


def is_private(directory: Path) -> bool:
    """Whether it exists, and no other user can have put a socket into it."""
    try:
        found = directory.lstat()
    except OSError:
        return False
    return found.st_uid == os.getuid() and not found.st_mode & 0o077
