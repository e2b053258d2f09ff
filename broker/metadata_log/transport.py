"""Raft messages between nodes, over one permanent connection to each member.

Raft tolerates lost messages. So nothing is queued for an unreachable member, except while its connection is being made.

When a process ends, the operating system closes its connections and refuses new ones. `peer_lost` is called only for
such a refusal. A reset or silence may come from the network, so the timeouts of elections and sessions judge those.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from millstream.broker.metadata import FeatureRange
from millstream.broker.network import Address, OtherCluster, PeerConnection, PeerConnector, PeerRefused, PeerUnreachable
from millstream.protocol.messages.internal import RaftMessagesRequest, RaftMessagesResponse
from millstream.raft import Message, encode_message

logger = logging.getLogger(__name__)

VERSION = 0
VERSION_WITH_INCARNATION = 3
VERSION_WITH_CLOCK = 4
# How many messages are kept while a connection is being made. Enough for an election, not for replicating a log.
MESSAGES_KEPT_MAX = 64
# How many different problems with one member are logged until it answers again.
PROBLEMS_LOGGED_MAX = 8
# The timeout of an empty request that checks whether another node is alive. It is long, because a timeout closes the
# connection, and a node that is only slow must keep it.
PROBE_TIMEOUT_MS = 60_000.0

# Gets the id of a node, the time that it answered, and the round trip in ms.
OnClock = Callable[[int, int, int], None]


class Transport(Protocol):
    """The network as `RaftQuorum` uses it."""

    def send(self, messages: Sequence[Message]) -> None: ...

    def set_peers(self, node_ids: Iterable[int]) -> None:
        """Keep connections to these nodes, even if there is nothing to send, and close all others."""
        ...

    def is_connected(self, node_id: int) -> bool: ...

    def cluster_of(self, node_id: int) -> str | None:
        """The cluster id of node `node_id`: "" if it has no cluster yet, None if it has not answered."""
        ...

    async def stop(self) -> None: ...


class ConnectionObserver(Protocol):
    """Callbacks about connections. `RaftQuorum` implements it."""

    def peer_connected(self, node_id: int) -> None: ...

    def peer_lost(self, node_id: int) -> None: ...

    def peer_unreachable(self, node_id: int) -> None:
        """Called when messages to node `node_id` could not be sent."""
        ...


class RaftTransport:
    """Implements `Transport` with one connection to each member.

    `cluster_id` returns this node's cluster id, or None if the id is not known yet. `own_address` is the address of
    this node's controller listener."""

    def __init__(
        self,
        *,
        node_id: int,
        address_of: Callable[[int], Address | None],
        own_address: Callable[[], Address],
        cluster_id: Callable[[], str | None],
        loop: asyncio.AbstractEventLoop,
        connector: PeerConnector,
        on_clock: OnClock,
    ) -> None:
        self._on_clock = on_clock
        self._connector = connector
        self._node_id = node_id
        self._address_of = address_of
        self._own_address = own_address
        self._cluster_id = cluster_id
        self._loop = loop
        self._observer: ConnectionObserver | None = None
        self._peers: dict[int, _Peer] = {}

    def begin(self, observer: ConnectionObserver) -> None:
        self._observer = observer

    def set_peers(self, node_ids: Iterable[int]) -> None:
        wanted = set(node_ids) - {self._node_id}
        for node_id in self._peers.keys() - wanted:
            self._peers.pop(node_id).close()
        for node_id in sorted(wanted - self._peers.keys()):
            self._peers[node_id] = self._open(node_id)

    def _open(self, node_id: int) -> _Peer:
        assert self._observer is not None
        connection = self._connector.connection(
            lambda: self._address_of(node_id), client_id=f"raft-{self._node_id}", node_id=node_id
        )
        return _Peer(node_id, connection, self._request, self._observer, self._loop, self._on_clock)

    def send(self, messages: Sequence[Message]) -> None:
        by_peer: dict[int, list[bytes]] = {}
        for message in messages:
            by_peer.setdefault(message.recipient, []).append(encode_message(message))
        for node_id, encoded in by_peer.items():
            peer = self._peers.get(node_id)
            if peer is None and self._address_of(node_id) is not None:
                # Connect to a node that is not a known member: a joining node must answer the leader before it has the
                # log that lists the members.
                peer = self._peers[node_id] = self._open(node_id)
            if peer is not None:
                peer.send(encoded)

    def is_connected(self, node_id: int) -> bool:
        peer = self._peers.get(node_id)
        return peer is not None and peer.connection.is_connected

    def cluster_of(self, node_id: int) -> str | None:
        peer = self._peers.get(node_id)
        return None if peer is None else peer.cluster_id

    def features_of(self, node_id: int) -> Mapping[str, FeatureRange] | None:
        """The lowest and highest level of each feature that node `node_id` supports. None if it is not connected."""
        peer = self._peers.get(node_id)
        versions = None if peer is None else peer.connection.versions
        return None if versions is None else versions.features

    async def probe(self, node_id: int) -> bytes:
        """Check that a node is alive, with an empty request. Returns the incarnation id of its process.

        The id is all zeros if the node's release does not report it. Returns b"" at once if the node is no member of
        the quorum. Raises PeerUnreachable."""
        peer = self._peers.get(node_id)
        if peer is None:
            return b""
        answer = await peer.connection.send(
            self._request([]), RaftMessagesResponse, version=VERSION_WITH_INCARNATION, timeout_ms=PROBE_TIMEOUT_MS
        )
        return answer.incarnation_id

    def read_clocks(self) -> None:
        """Ask the connected members for their time. `on_clock` gets the answers."""
        for peer in self._peers.values():
            peer.read_clock()

    async def stop(self) -> None:
        peers, self._peers = list(self._peers.values()), {}
        for peer in peers:
            peer.close()
        await asyncio.gather(*(peer.task for peer in peers), return_exceptions=True)

    def _request(self, messages: list[bytes]) -> RaftMessagesRequest:
        host, port = self._own_address()
        return RaftMessagesRequest(
            cluster_id=self._cluster_id(),
            sender_id=self._node_id,
            sender_host=host,
            sender_port=port,
            messages=messages,
        )


class _Peer:
    def __init__(
        self,
        node_id: int,
        connection: PeerConnection,
        request: Callable[[list[bytes]], RaftMessagesRequest],
        observer: ConnectionObserver,
        loop: asyncio.AbstractEventLoop,
        on_clock: OnClock,
    ) -> None:
        self.node_id = node_id
        self.connection = connection
        # The other node's cluster id. None until it has answered.
        self.cluster_id: str | None = None
        self._request = request
        self._observer = observer
        self._loop = loop
        self._on_clock = on_clock
        self._reading_clock: asyncio.Task[None] | None = None
        # The messages of the current attempt to connect, and those of the one before.
        self._kept: list[bytes] = []
        self._kept_before: list[bytes] = []
        self._is_lost = False
        self._logged: set[str] = set()
        self.task = loop.create_task(self._keep_connected(), name=f"raft-peer-{node_id}")

    def send(self, messages: list[bytes]) -> None:
        if self.connection.is_connected:
            if not self.connection.post(self._request(messages), version=VERSION):
                self._observer.peer_unreachable(self.node_id)
            return
        self._kept += messages
        del self._kept[:-MESSAGES_KEPT_MAX]
        self._observer.peer_unreachable(self.node_id)

    def read_clock(self) -> None:
        if self.connection.is_connected and (self._reading_clock is None or self._reading_clock.done()):
            self._reading_clock = self._loop.create_task(self._read_clock(), name=f"clock-of-{self.node_id}")

    async def _read_clock(self) -> None:
        with suppress(PeerUnreachable):  # the next connection reads the clock again
            await self._ask(self._request([]))

    async def _ask(self, request: RaftMessagesRequest) -> RaftMessagesResponse:
        """Send a request, and report the time in its answer. Raises PeerUnreachable."""
        sent_s = self._loop.time()
        answer = await self.connection.send(
            request, RaftMessagesResponse, version=VERSION_WITH_CLOCK, timeout_ms=PROBE_TIMEOUT_MS
        )
        if not answer.error_code:
            self._on_clock(self.node_id, answer.wall_ms, int((self._loop.time() - sent_s) * 1000))
        return answer

    def close(self) -> None:
        self.task.cancel()
        if self._reading_clock is not None:
            self._reading_clock.cancel()
        self.connection.close()

    async def _keep_connected(self) -> None:
        while True:
            try:
                await self._connect()
            except PeerUnreachable as error:
                self._failed(error)
                continue
            self._connected()
            reason = await self.connection.wait_closed()
            logger.info("the connection to node %d ended: %s", self.node_id, reason)

    async def _connect(self) -> None:
        """Connect, learn the cluster id of the other node, and warn if it differs. Raises PeerUnreachable."""
        await self.connection.connect()
        # Build the request only after connecting, because this node may have learned its cluster id in the meantime.
        request = self._request([])
        answer = await self._ask(request)
        self._learn_cluster(answer.cluster_id)

    def _learn_cluster(self, cluster_id: str) -> None:
        self.cluster_id, own = cluster_id, self._request([]).cluster_id
        if own and cluster_id not in ("", own):
            logger.warning(
                "node %d belongs to cluster %s, and this node to cluster %s, but controller.quorum.voters names both. "
                "Check that its address leads to the right host. If so, stop the nodes of the cluster that you do not "
                "need, empty their data directories, and start them again",
                self.node_id,
                cluster_id,
                own,
            )

    def _connected(self) -> None:
        self._logged.clear()
        self._is_lost = False
        kept = [*self._kept_before, *self._kept][-MESSAGES_KEPT_MAX:]
        self._kept_before, self._kept = [], []
        if kept:
            self.connection.post(self._request(kept), version=VERSION)
        self._observer.peer_connected(self.node_id)

    def _failed(self, error: PeerUnreachable) -> None:
        # The network may have come back during this attempt. So its messages wait for one more.
        self._kept_before, self._kept = [] if isinstance(error, PeerRefused) else self._kept, []
        if str(error) not in self._logged and len(self._logged) < PROBLEMS_LOGGED_MAX:
            self._logged.add(str(error))
            logger.info("could not connect to node %d: %s", self.node_id, error)
        if isinstance(error, OtherCluster) and error.cluster_id != self.cluster_id:
            self._learn_cluster(error.cluster_id)
        if isinstance(error, PeerRefused) and not self._is_lost:
            self._is_lost = True
            self._observer.peer_lost(self.node_id)
