"""Reports the state of a process to the service manager that started it, such as systemd."""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    import asyncio

logger = logging.getLogger(__name__)

READY, STOPPING, ALIVE = "READY=1", "STOPPING=1", "WATCHDOG=1"


class Reports(Protocol):
    """What a node reports to the program that started it. `ServiceManager` describes the methods."""

    def notify(self, *states: str, status: str = "") -> None: ...

    def feed_watchdog(self, loop: asyncio.AbstractEventLoop) -> None: ...


class ServiceManager:
    """Reports the state of this process to systemd, as sd_notify(3) describes.

    systemd sets NOTIFY_SOCKET for services with Type=notify, and WATCHDOG_USEC if they have to show that they are
    alive. Does nothing if the process was not started by a service manager."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        address = environment.get("NOTIFY_SOCKET", "")
        # The first character of an abstract address is a null byte, which an environment variable cannot have.
        self._address = "\0" + address[1:] if address.startswith("@") else address
        # `watchdog_s` is 0 if the service manager does not wait for signs of life.
        is_watched = environment.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        self.watchdog_s = int(environment.get("WATCHDOG_USEC", "0")) / 1_000_000 if is_watched else 0.0

    def notify(self, *states: str, status: str = "") -> None:
        """Send states to the service manager. `status` is the line that `systemctl status` shows."""
        if not self._address:
            return
        lines = [*states, f"STATUS={status}"] if status else states
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
                connection.setblocking(False)
                connection.sendto("\n".join(lines).encode(), self._address)
        except OSError as error:
            logger.warning("cannot notify the service manager at %s: %s", self._address, error)

    def feed_watchdog(self, loop: asyncio.AbstractEventLoop) -> None:
        """Send a keep-alive to systemd's watchdog, and repeat it on the event loop at half the watchdog's timeout."""
        if self._address and self.watchdog_s:
            self.notify(ALIVE)
            loop.call_later(self.watchdog_s / 2, self.feed_watchdog, loop)
