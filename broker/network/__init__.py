"""Listeners, client connections, request dispatch, and connections to other nodes.

This package knows nothing of partitions, groups or files. It passes requests to the handlers that it is given.

Read `connection.py` first, then `dispatch.py`.

| module | contents |
|---|---|
| `tls.py`, `login.py` | what comes before the first request |
| `connection.py`, `frame_reader.py`, `request_budget.py` | receive requests, within the memory of the node |
| `produce_bursts.py`, `short_tls_reads.py` | spread bursts over iterations, and limit the read buffers of TLS |
| `dispatch.py`, `fast_routes.py`, `handler_calls.py` | choose a handler, and call it |
| `sending.py`, `client_quotas.py` | send responses, and throttle their clients |
| `activity.py`, `client_table.py` | what each client does, and its last error |
| `change_log.py` | who has changed what |
| `peer.py`, `peer_dialer.py`, `peer_watch.py` | a connection to another node, its addresses and its deadlines |
| `connection_pool.py` | spreads independent requests to a node over several connections |
| `http_server.py`, `http_connection.py`, `http_client.py` | HTTP for the admin port, the registry and tests |
"""

from millstream.broker.network.client_quotas import ClientQuotas
from millstream.broker.network.client_table import ClientTable
from millstream.broker.network.connection import Connection
from millstream.broker.network.connection_pool import ConnectionPool
from millstream.broker.network.dispatch import Dispatcher
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.network.listener import Listener, ListenerLimits, OpenConnections
from millstream.broker.network.login_settings import LoginRules, NodeUsers
from millstream.broker.network.peer import PeerConnection, PeerConnector
from millstream.broker.network.peer_dialer import OtherCluster, PeerRefused, PeerTooOld
from millstream.broker.network.peer_link import Address, PeerUnreachable
from millstream.broker.network.peer_versions import PeerVersions, identity_field, incarnation_in
from millstream.broker.network.peer_watch import PeerWatch
from millstream.broker.network.pending_response import (
    Encoder,
    Frame,
    PendingResponse,
    ResponseConnection,
)
from millstream.broker.network.request_budget import RequestBudget
from millstream.broker.network.served_apis import Api, BeginFast, error_response
from millstream.broker.network.tls import TlsRules

__all__ = [
    "Address",
    "Api",
    "BeginFast",
    "ClientQuotas",
    "ClientTable",
    "Connection",
    "ConnectionPool",
    "Dispatcher",
    "Encoder",
    "Frame",
    "LimitedWarnings",
    "Listener",
    "ListenerLimits",
    "LoginRules",
    "NodeUsers",
    "OpenConnections",
    "OtherCluster",
    "PeerConnection",
    "PeerConnector",
    "PeerRefused",
    "PeerTooOld",
    "PeerUnreachable",
    "PeerVersions",
    "PeerWatch",
    "PendingResponse",
    "RequestBudget",
    "ResponseConnection",
    "TlsRules",
    "error_response",
    "identity_field",
    "incarnation_in",
]
