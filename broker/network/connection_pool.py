"""Several connections to one node, so that a slow request does not hold up the responses to others.

A node answers the requests of a connection in order. So each request names what it waits for, such as the partition of
its coordinator. Requests that wait for the same share a connection. Others get one that is idle, or a new one.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, TypeVar

from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.network.peer import PeerConnection
from millstream.broker.network.peer_link import PeerUnreachable
from millstream.protocol import Request, Response

# If so many connections are busy, a request uses the one with the fewest unanswered requests.
CONNECTIONS_MAX = 8

R = TypeVar("R", bound=Response)


class ConnectionPool:
    """`connect` returns a new connection to the node."""

    def __init__(self, connect: Callable[[], PeerConnection]) -> None:
        self._connect = connect
        # The number of unanswered requests on each connection, by what they wait for.
        self._unanswered: dict[PeerConnection, Counter[Hashable]] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_closed = False

    async def send(
        self, request: Request, response_type: type[R], *, version: int, timeout_ms: float, waits_for: Hashable
    ) -> R:
        """As `PeerConnection.send`. If the caller is cancelled, the request goes on, and its connection stays busy."""
        if self._is_closed:
            raise PeerUnreachable("the connection is closed")
        peer = self._choose(waits_for)
        self._unanswered[peer][waits_for] += 1
        task = start_task(peer.send(request, response_type, version=version, timeout_ms=timeout_ms), TaskKind.AWAITED)
        self._tasks.add(task)
        task.add_done_callback(partial(self._ended, self._unanswered[peer], waits_for))
        return await shared(task)

    def close(self) -> None:
        """Close permanently. Unanswered requests fail."""
        self._is_closed = True
        for peer in self._unanswered:
            peer.close()

    def _choose(self, waits_for: Hashable) -> PeerConnection:
        unanswered = self._unanswered
        for peer, counts in unanswered.items():
            if waits_for in counts:
                return peer
        if len(unanswered) < CONNECTIONS_MAX and all(unanswered.values()):
            unanswered[self._connect()] = Counter()
        return min(unanswered, key=lambda peer: unanswered[peer].total())

    def _ended(self, counts: Counter[Hashable], waits_for: Hashable, task: asyncio.Task[Any]) -> None:
        self._tasks.remove(task)
        counts[waits_for] -= 1
        if not counts[waits_for]:
            del counts[waits_for]
