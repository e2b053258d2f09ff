"""Produce requests during a controlled shutdown.

New requests wait until other brokers have taken over the leadership. Then this broker passes them on to the new
leaders, until it closes the clients' connections. This spares the producers an error. After an error, most clients
would wait 100 ms before they send the records again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from typing import Any

from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.protocol.messages.produce import ProduceRequest, ProduceResponse

# The timeout of a produce request that is passed on to a new leader. After it, the client gets an error and sends the
# records again.
TIMEOUT_MS = 2_000


class Handover:
    """Passes produce requests on to the new leaders during a shutdown.

    `connect(node id, client id)` opens a connection to another broker."""

    def __init__(self, connect: Callable[[int, str], PeerConnection]) -> None:
        self._connect = connect
        self._peers: dict[int, PeerConnection] = {}
        # References to the running tasks, because asyncio keeps only weak ones.
        self._tasks: set[asyncio.Task[None]] = set()
        self._moved = asyncio.Event()
        self.is_active = False
        # Partitions (topic name or id, index) whose new leaders have taken records from this broker.
        self.accepted: set[tuple[str | bytes, int]] = set()

    def begin(self, successors: Iterable[int]) -> None:
        """Make produce requests wait from now on, and connect to the brokers that may take over."""
        self.is_active = True
        for node_id in successors:
            peer = self._peers[node_id] = self._connect(node_id, "handover")
            self.run(_connect(peer))

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def leadership_moved(self) -> None:
        """Resume the waiting requests: other brokers lead the partitions, or the controller did not answer in time."""
        self._moved.set()

    async def wait_until_moved(self) -> None:
        await self._moved.wait()

    async def produce(self, leader_id: int, request: ProduceRequest, version: int) -> ProduceResponse:
        """Send a produce request to a new leader. Raises PeerUnreachable."""
        peer = self._peers.get(leader_id)
        if peer is None:
            raise PeerUnreachable(f"broker {leader_id} was not active when the shutdown began")
        return await peer.send(request, ProduceResponse, version=version, timeout_ms=TIMEOUT_MS)

    def close(self) -> None:
        for peer in self._peers.values():
            peer.close()


async def _connect(peer: PeerConnection) -> None:
    with suppress(PeerUnreachable):  # ignored: the first request to this peer connects again
        await peer.connect()
