"""Requests between transaction coordinators and partition leaders on different brokers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from millstream.broker.network import ConnectionPool, PeerConnection
from millstream.broker.transactions.markers import Lane
from millstream.protocol.messages.internal import ForwardRequest, ForwardResponse
from millstream.protocol.messages.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

CLIENT_ID = "transactions"
# The newest versions that this node sends.
WRITE_TXN_MARKERS_VERSION = 2
ADD_PARTITIONS_VERSION = 5
FORWARD_VERSION = 0
# The timeout of WriteTxnMarkers, which includes the wait for the in-sync replicas. After a timeout, the coordinator
# looks up the partition's leader again.
MARKERS_TIMEOUT_MS = 30_000
VERIFICATION_TIMEOUT_MS = 5_000
FORWARD_TIMEOUT_MS = 30_000


class BrokerChannel:
    """Sends the requests of transactions to other brokers.

    `connect(node id, client id)` opens a connection to another broker."""

    def __init__(self, connect: Callable[[int, str], PeerConnection]) -> None:
        self._connect = connect
        self._marker_peers: dict[tuple[int, Lane], PeerConnection] = {}
        self._coordinators: dict[int, ConnectionPool] = {}
        self._leaders: dict[int, ConnectionPool] = {}

    async def write_markers(self, node_id: int, lane: Lane, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
        """Send WriteTxnMarkers to a broker. Raises PeerUnreachable."""
        peer = self._marker_peers.get((node_id, lane))
        if peer is None:
            peer = self._marker_peers[node_id, lane] = self._connect(node_id, CLIENT_ID)
        return await peer.send(
            request, WriteTxnMarkersResponse, version=WRITE_TXN_MARKERS_VERSION, timeout_ms=MARKERS_TIMEOUT_MS
        )

    async def add_partitions(
        self, node_id: int, coordinator: int, request: AddPartitionsToTxnRequest
    ) -> AddPartitionsToTxnResponse:
        """Add partitions to a transaction, or verify them. `coordinator` is its partition of `__transaction_state`.

        Raises PeerUnreachable."""
        pool = self._coordinators.get(node_id)
        if pool is None:
            pool = self._coordinators[node_id] = ConnectionPool(partial(self._connect, node_id, CLIENT_ID))
        return await pool.send(
            request,
            AddPartitionsToTxnResponse,
            version=ADD_PARTITIONS_VERSION,
            timeout_ms=VERIFICATION_TIMEOUT_MS,
            waits_for=coordinator,
        )

    async def forward(self, node_id: int, transactional_id: str, request: ForwardRequest) -> ForwardResponse:
        """Send batches of a transaction that this node runs to their leader. Raises PeerUnreachable."""
        pool = self._leaders.get(node_id)
        if pool is None:
            pool = self._leaders[node_id] = ConnectionPool(partial(self._connect, node_id, CLIENT_ID))
        return await pool.send(
            request, ForwardResponse, version=FORWARD_VERSION, timeout_ms=FORWARD_TIMEOUT_MS, waits_for=transactional_id
        )

    def close(self) -> None:
        for peer in self._marker_peers.values():
            peer.close()
        for pool in (*self._coordinators.values(), *self._leaders.values()):
            pool.close()
