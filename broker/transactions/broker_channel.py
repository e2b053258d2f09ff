"""Requests between transaction coordinators and partition leaders on different brokers."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from millstream.broker.network import PeerConnection
from millstream.broker.transactions.markers import Lane
from millstream.protocol import Request, Response
from millstream.protocol.messages.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

# The newest versions that this node sends. Older nodes get older ones.
WRITE_TXN_MARKERS_VERSION = 2
ADD_PARTITIONS_VERSION = 5
# The timeout of WriteTxnMarkers, which includes the wait for the in-sync replicas. After a timeout, the coordinator
# looks up the partition's leader again.
MARKERS_TIMEOUT_MS = 30_000
VERIFICATION_TIMEOUT_MS = 5_000

R = TypeVar("R", bound=Response)


class BrokerChannel:
    """Sends the requests of transactions to other brokers.

    `connect(node id, client id)` opens a connection to another broker."""

    def __init__(self, connect: Callable[[int, str], PeerConnection]) -> None:
        self._connect = connect
        self._peers: dict[tuple[int, str], PeerConnection] = {}

    async def write_markers(self, node_id: int, lane: Lane, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
        """Send WriteTxnMarkers to a broker. Raises PeerUnreachable."""
        return await self._send(
            node_id,
            lane.value,
            request,
            WriteTxnMarkersResponse,
            version=WRITE_TXN_MARKERS_VERSION,
            timeout_ms=MARKERS_TIMEOUT_MS,
        )

    async def add_partitions(self, node_id: int, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse:
        """Add partitions to transactions, or verify them. Raises PeerUnreachable."""
        return await self._send(
            node_id,
            "partitions",
            request,
            AddPartitionsToTxnResponse,
            version=ADD_PARTITIONS_VERSION,
            timeout_ms=VERIFICATION_TIMEOUT_MS,
        )

    async def _send(
        self, node_id: int, use: str, request: Request, response_type: type[R], *, version: int, timeout_ms: float
    ) -> R:
        """Send a request to a broker, and return its response.

        Each `use` has its own connection, because a broker serves one request of a connection at a time."""
        peer = self._peers.get((node_id, use))
        if peer is None:
            peer = self._peers[node_id, use] = self._connect(node_id, "transactions")
        return await peer.send(request, response_type, version=version, timeout_ms=timeout_ms)

    def close(self) -> None:
        for peer in self._peers.values():
            peer.close()
