"""TCP keepalive: the kernel ends a connection whose other side has vanished, and firewalls remember an idle one."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress

PROBES = 4
# TCP_RXT_CONNDROPTIME, in seconds: what macOS has in place of TCP_USER_TIMEOUT. Python has no name for it.
_MACOS_DROP_TIME = 0x80


def keep_alive(connected: socket.socket, limit_s: int) -> None:
    """End the connection if it is idle and the other host answers no probe within about `limit_s`."""
    interval_s = max(1, limit_s // (PROBES + 2))
    _set(connected, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # macOS calls the first option TCP_KEEPALIVE.
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"
    for name, value in ((idle, 2 * interval_s), ("TCP_KEEPINTVL", interval_s), ("TCP_KEEPCNT", PROBES)):
        _set(connected, socket.IPPROTO_TCP, getattr(socket, name, None), value)


def limit_retransmissions(connected: socket.socket, limit_s: int) -> None:
    """End the connection if the other host takes none of the sent bytes for `limit_s`. 0 is the system's limit."""
    if sys.platform == "darwin":
        _set(connected, socket.IPPROTO_TCP, _MACOS_DROP_TIME, limit_s)
    else:
        _set(connected, socket.IPPROTO_TCP, getattr(socket, "TCP_USER_TIMEOUT", None), limit_s * 1000)


def _set(connected: socket.socket, level: int, option: int | None, value: int) -> None:
    # Some sandboxes lack an option, and macOS refuses all of them once the connection is reset.
    if option is not None:
        with suppress(OSError):
            connected.setsockopt(level, option, value)
