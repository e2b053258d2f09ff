"""Waits for events of many sockets, with epoll where the system has it."""

from __future__ import annotations

import select
from typing import Any, Protocol

# These event flags have the same values for epoll and poll, so they work with both.
READABLE, WRITABLE = select.POLLIN, select.POLLOUT


class Poller(Protocol):
    """The methods of `select.epoll` that the workers' I/O loops use."""

    def register(self, fd: int, eventmask: int, /) -> None: ...

    def modify(self, fd: int, eventmask: int, /) -> None: ...

    def unregister(self, fd: int, /) -> None: ...

    def poll(self, timeout_s: float, /) -> list[tuple[int, int]]:
        """Wait for events. Returns the file descriptors that have some, each with its events."""
        ...


class SystemPoller:
    """`select.poll` as a `Poller`, for macOS. Each call takes longer the more sockets there are."""

    def __init__(self) -> None:
        waiting = select.poll()
        self.register, self.modify, self.unregister = waiting.register, waiting.modify, waiting.unregister
        self._poll = waiting.poll

    def poll(self, timeout_s: float) -> list[tuple[int, int]]:
        return self._poll(int(timeout_s * 1000))


def new_poller() -> Poller:
    poller: Poller = getattr(select, "epoll", SystemPoller)()
    return poller


def poll_precisely(poller: Poller, timeout_s: float) -> list[tuple[int, int]]:
    """Wait for events, up to `timeout_s` with a resolution of microseconds.

    epoll rounds a timeout up to milliseconds, so this waits with `select` on epoll's own file descriptor.
    `SystemPoller` has no such descriptor. It
    rounds the time down, and the caller has to call again.
    """
    if timeout_s <= 0:
        return poller.poll(0)
    if isinstance(poller, SystemPoller):
        return poller.poll(timeout_s)
    epoll: Any = poller
    select.select([epoll], (), (), timeout_s)
    return poller.poll(0)
