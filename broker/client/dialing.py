"""Opens TCP connections by the rules that nodes use among themselves, but blocking.

The last addresses of a name serve while its look-up is slow or fails, and all of them are tried side by side.
"""

from __future__ import annotations

import errno
import os
import selectors
import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import ExitStack

from millstream.broker.platform.host_names import LOOKUP_TIMEOUT_S, NEXT_ADDRESS_S, HostNames
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.hosts import canonical_host, is_unspecified

Address = tuple[str, int]

# How long a look-up may take before an earlier result, or another name, is used in its place.
QUICK_LOOKUP_S = 0.1


class Dialer:
    """Any thread may use it."""

    def __init__(self, names: HostNames) -> None:
        self._names = names

    def connect(self, address: Address, timeout_s: float) -> socket.socket:
        """The look-up does not count towards `timeout_s`. Raises OSError."""
        (host, port), names = address, self._names
        wait([names.refresh(host)], QUICK_LOOKUP_S if names.addresses(host) else LOOKUP_TIMEOUT_S)
        if not (ip_addresses := names.addresses(host)):
            raise OSError(names.problem(host))
        connected, ip_address = _first_to_accept(ip_addresses, port, timeout_s)
        connected.settimeout(timeout_s)
        names.reached(host, ip_address)
        return connected

    def as_looked_up(self, addresses: Sequence[Address]) -> Iterator[Address]:
        """`addresses` in their order, except that a name whose look-up is slow does not delay the others."""
        slow: dict[Address, Future[list[str]]] = {}
        for address in dict.fromkeys(addresses):
            lookup = self._names.refresh(address[0])
            if self._names.addresses(address[0]) or wait([lookup], QUICK_LOOKUP_S).done:
                yield address
            else:
                slow[address] = lookup
        while slow:
            wait(slow.values(), LOOKUP_TIMEOUT_S, FIRST_COMPLETED)
            address = max(slow, key=lambda each: slow[each].done())
            del slow[address]
            yield address

    def has_moved(self, host: str, ip_address: str) -> bool:
        """Whether `host` is known not to have this address any more. Starts a look-up for the next call."""
        self._names.refresh(host)
        known = [canonical_host(each.partition("%")[0]) for each in self._names.addresses(host)]
        is_any = any(map(is_unspecified, known))  # 0.0.0.0 leads to another address of this machine
        return bool(known) and not is_any and canonical_host(ip_address) not in known


# All clients of a process share their look-ups.
dialer = Dialer(HostNames(now_s=monotonic_s))


def _first_to_accept(untried: list[str], port: int, timeout_s: float) -> tuple[socket.socket, str]:
    deadline_s = monotonic_s() + timeout_s
    failures: list[OSError] = []
    with ExitStack() as opened, selectors.DefaultSelector() as selector:
        while untried or selector.get_map():
            if untried:
                ip_address = untried.pop(0)
                try:
                    selector.register(_begin(ip_address, port, opened), selectors.EVENT_WRITE, ip_address)
                except OSError as error:
                    failures.append(error)
                    continue
            ended = selector.select(NEXT_ADDRESS_S if untried else deadline_s - monotonic_s())
            if not ended and not untried:
                raise TimeoutError("timed out")
            for key, _ in ended:
                attempt = selector.unregister(key.fileobj).fileobj
                assert isinstance(attempt, socket.socket)
                if not (code := attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
                    return socket.socket(fileno=attempt.detach()), key.data
                failures.append(OSError(code, os.strerror(code)))
    # A refusal says more than the failure of an IPv6 address on a host without IPv6.
    raise min(failures, key=lambda error: error.errno != errno.ECONNREFUSED)


def _begin(ip_address: str, port: int, opened: ExitStack) -> socket.socket:
    family, kind, _, _, target = socket.getaddrinfo(ip_address, port, 0, socket.SOCK_STREAM, 0, socket.AI_NUMERICHOST)[
        0
    ]
    attempt = opened.enter_context(socket.socket(family, kind))
    attempt.setblocking(False)
    if (code := attempt.connect_ex(target)) not in (0, errno.EINPROGRESS):
        raise OSError(code, os.strerror(code))
    return attempt
