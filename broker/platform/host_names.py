"""Look-ups of host names, for connections that are made again and again.

A look-up can take many seconds, and cannot be cancelled. So each name has its own thread, and at most one look-up at a
time. Its earlier addresses serve while a look-up runs, and after one has failed.
"""

from __future__ import annotations

import math
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from millstream.broker.text.hosts import resolver_name

# The shortest time from the end of one look-up of a name to the start of the next.
LOOKUP_PAUSE_S = 0.5
# The longest wait for the first addresses of a name. A resolver gives each of three servers two attempts of 5 s.
LOOKUP_TIMEOUT_S = 30.0
# If an address of a host has not answered within this time, its next address is tried beside it (RFC 8305).
NEXT_ADDRESS_S = 0.25
# Above this number of names, the one that was added first is forgotten.
NAMES_MAX = 1_000

# Starts a look-up. Its future gets the IP addresses of the host, or an OSError.
LookUp = Callable[[str], Future[list[str]]]


def look_up(host: str) -> Future[list[str]]:
    """Ask the system's resolver on a new thread, which does not delay the end of the process."""
    future: Future[list[str]] = Future()
    future.set_running_or_notify_cancel()

    def ask() -> None:
        try:
            found = socket.getaddrinfo(resolver_name(host), None, type=socket.SOCK_STREAM)
        except OSError as error:
            future.set_exception(error)
        except ValueError:
            future.set_exception(OSError("invalid host name"))
        else:
            future.set_result(list(dict.fromkeys(_with_scope(*each[4]) for each in found)))

    if _is_ip_address(host):
        future.set_result([host])
        return future
    try:
        threading.Thread(target=ask, name="look-up", daemon=True).start()
    except RuntimeError as error:  # the process is at its limit of threads
        future.set_exception(OSError(str(error)))
    return future


class _Name:
    def __init__(self, lookup: Future[list[str]], now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self.addresses: list[str] = []
        self.reached = ""
        self.problem = "the name server has not answered yet"
        self.follow(lookup)

    def follow(self, lookup: Future[list[str]]) -> None:
        self.lookup, self.ended_s = lookup, math.inf
        lookup.add_done_callback(self._ended)

    def _ended(self, lookup: Future[list[str]]) -> None:
        self.ended_s = self._now_s()

    def take_result(self) -> None:
        if self.lookup.done():
            if (error := self.lookup.exception()) is None:
                self.addresses = self.lookup.result()
            else:
                self.problem = getattr(error, "strerror", None) or str(error)


class HostNames:
    """The known addresses of hosts. No method blocks, and any thread may call them and `now_s`."""

    def __init__(self, start_lookup: LookUp = look_up, now_s: Callable[[], float] = time.monotonic) -> None:
        self._start_lookup = start_lookup
        self._now_s = now_s
        self._names: dict[str, _Name] = {}
        self._lock = threading.Lock()

    def refresh(self, host: str) -> Future[list[str]]:
        """Start a look-up, unless one is running or has just ended. Returns the newest one."""
        with self._lock:
            name = self._name(host)
            if self._now_s() - name.ended_s >= LOOKUP_PAUSE_S:
                name.follow(self._start_lookup(host))
            return name.lookup

    def addresses(self, host: str) -> list[str]:
        """The result of the last successful look-up. The address that was reached last comes first."""
        with self._lock:
            name = self._name(host)
            return sorted(name.addresses, key=lambda address: address != name.reached)

    def problem(self, host: str) -> str:
        """Why `host` has no addresses."""
        with self._lock:
            return self._name(host).problem

    def reached(self, host: str, address: str) -> None:
        with self._lock:
            self._name(host).reached = address

    def _name(self, host: str) -> _Name:
        name = self._names.get(host)
        if name is None:
            if len(self._names) >= NAMES_MAX:
                del self._names[next(iter(self._names))]
            name = self._names[host] = _Name(self._start_lookup(host), self._now_s)
        name.take_result()
        return name


def _with_scope(address: object, port: object, flow: object = 0, scope: object = 0) -> str:
    """The IP address in a socket address. A link-local one needs the number of its interface."""
    return f"{address}%{scope}" if scope else str(address)


def _is_ip_address(host: str) -> bool:
    with suppress(OSError, ValueError):
        socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host)
        return True
    return False
