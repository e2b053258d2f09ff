"""The requests that wait in the socket of a busy client.

The kernel enlarges the receive buffer of a fast producer to many megabytes, while Kafka keeps it small. Under a quota,
the requests in such a buffer would time out, and be stored twice.

| event | the buffer | the produce requests that have arrived |
|---|---|---|
| the quotas of the client change | is small if the byte rate is low, and otherwise as before any quota | are exempt |
| a pause would hold a request beyond `WAIT_MS_MAX` | becomes small | are exempt, unless it was small before |

The second row covers rates that are unknown in advance: `request_percentage`, and a quota that many connections share.
When a buffer shrinks, the kernel keeps its contents. It may drop packets that are on their way, and TCP repeats them.
"""

from __future__ import annotations

import asyncio
import fcntl
import socket
import sys
import termios
from collections.abc import Callable
from contextlib import suppress

# The receive buffer of a socket that may not grow. Linux doubles it, to the size with which sockets begin.
FIXED_SOCKET_BYTES = 64 * 1024
# Up to this many bytes per second, a small buffer does not slow a distant producer down.
LOW_PRODUCE_RATE_MAX = 1024 * 1024
# Below the default request.timeout.ms of clients, which is 30 seconds.
WAIT_MS_MAX = 20_000
# Since Linux 5.15, setting this option to 0 lets the kernel size the buffers again. Python has no name for it.
_SO_BUF_LOCK = 72


class Backlog:
    """Owns the size of a socket's receive buffer. Without `may_grow`, it stays small whatever the quotas are."""

    def __init__(self, transport: asyncio.BaseTransport, produce_rate: float, *, may_grow: bool) -> None:
        self._transport = transport
        self._may_grow = may_grow
        # The size of the buffer before it was made small. None while it may grow.
        self._former_bytes: int | None = None
        self._exempt_bytes = 0
        # What is left of the requests that had arrived at `_watched_since_ms`.
        self._watched_bytes = self._watched_since_ms = 0
        self._fit(produce_rate)

    def quotas_changed(self, produce_rate: float, read_bytes: int) -> None:
        """`read_bytes` is what the connection has read from the socket, but not started."""
        self._fit(produce_rate)
        self._exempt_bytes, self._watched_bytes = read_bytes + self._unread_bytes(), 0

    def take(self, request_bytes: int) -> bool:
        """Remove a produce request that starts. Returns whether it is exempt from quotas."""
        self._watched_bytes -= request_bytes
        self._exempt_bytes -= request_bytes
        return self._exempt_bytes >= 0

    def allows_pause(self, duration_ms: int, now_ms: int, read_bytes: int) -> bool:
        """Whether the waiting requests can bear a throttle time. If not, they become exempt."""
        if self._former_bytes is not None:
            return True
        unread_bytes = self._unread_bytes()
        is_short = unread_bytes <= 2 * FIXED_SOCKET_BYTES
        if is_short or self._watched_bytes <= 0:
            self._watched_bytes, self._watched_since_ms = 0 if is_short else read_bytes + unread_bytes, now_ms
        if now_ms + duration_ms - self._watched_since_ms <= WAIT_MS_MAX:
            return True
        self._shrink()
        if not is_short:
            self._exempt_bytes = read_bytes + self._unread_bytes()
        return is_short

    def _fit(self, produce_rate: float) -> None:
        if not self._may_grow or produce_rate <= LOW_PRODUCE_RATE_MAX:
            self._shrink()
        elif self._former_bytes is not None:
            is_linux = sys.platform == "linux"
            self._set(socket.SO_RCVBUF, self._former_bytes // 2 if is_linux else self._former_bytes)
            if is_linux:
                self._set(_SO_BUF_LOCK, 0)
            self._former_bytes = None

    def _shrink(self) -> None:
        if self._former_bytes is None:
            self._former_bytes = self._call(lambda own: own.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF))
            self._set(socket.SO_RCVBUF, FIXED_SOCKET_BYTES)

    def _set(self, option: int, value: int) -> None:
        self._call(lambda own: own.setsockopt(socket.SOL_SOCKET, option, value))

    def _unread_bytes(self) -> int:
        return self._call(lambda own: int.from_bytes(fcntl.ioctl(own, termios.FIONREAD, bytes(4)), sys.byteorder))

    def _call(self, use: Callable[[socket.socket], int | None]) -> int:
        """Returns 0 if the socket is closed or reset, or the system lacks an option."""
        if not self._transport.is_closing() and (own := self._transport.get_extra_info("socket")):
            with suppress(OSError):
                return use(own) or 0
        return 0
