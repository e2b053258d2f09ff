"""Blocking clients with which a thread of a node uses its own cluster.

Their requests to this node travel over a pair of sockets, and not through a listener. So they need no certificate, user
or permission, and work before the listeners are open. The node passes changes of metadata on to the controller. Only
requests for partitions and coordinators go to other brokers, with the login that this node has for them.
"""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.broker import network
from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.connection import Address, Connection
from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient, read_answer
from millstream.broker.handler_support import Services
from millstream.broker.network.request import Session

if TYPE_CHECKING:
    from millstream.broker.extensions.schemas.registry import SchemaRegistry

T = TypeVar("T")

TIMEOUT_S = 15.0
# How long a thread waits for work on the event loop. It is longer than the schema registry waits for its leader.
WORK_S_MAX = 60.0


class OwnConnections:
    """A thread for blocking work, and its connections to its own node, each over a socket pair.

    Implements `ConnectionOwner`, in place of a listener. Create it on the event loop's thread."""

    def __init__(self, services: Services, dispatcher: network.Dispatcher, thread_name: str) -> None:
        # Pose as the inter-broker listener, so that responses have the addresses at which brokers reach each other.
        self.name = services.config.inter_broker_listener_name or ""
        self.frame_bytes_max = services.config.socket_request_max_bytes
        self._services, self._dispatcher = services, dispatcher
        # The log of changes shows this client id.
        self.client_id = thread_name
        # A shutdown would wait for the threads of the event loop's default executor.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=thread_name)
        self._loop = asyncio.get_running_loop()
        self._connections: set[network.Connection] = set()
        self.is_closed = False

    async def with_client(self, address: Address, work: Callable[[Client], T]) -> T:
        """Run `work` on the thread. `address` is that of this node for other brokers."""

        def run() -> T:
            with closing(OwnClient(self, address, self._services)) as client:
                return work(client)

        return await asyncio.wrap_future(self._thread.submit(run))

    def open(self) -> socket.socket:
        """Open a connection to this node, and return the client's socket. Call it from outside the event loop."""
        own, other = socket.socketpair()
        self.run(lambda: self._loop.connect_accepted_socket(self._new_connection, other))
        return own

    def _new_connection(self) -> asyncio.Protocol:
        return network.Connection(self, self._dispatcher).as_protocol()

    def run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `work` on the event loop, and wait for its result.

        Call it from another thread. Raises ClientError after `close`."""
        self.require_open()
        try:
            return asyncio.run_coroutine_threadsafe(work(), self._loop).result(WORK_S_MAX)  # noqa: TID251
        except TimeoutError:
            raise ClientError("this node did not respond in time") from None

    def require_open(self) -> None:
        if self.is_closed:
            raise ClientError("this node is stopping")

    def close(self) -> None:
        self.is_closed = True
        for connection in list(self._connections):
            connection.abort()
        self._thread.shutdown(wait=False)

    def admit(self, connection: network.Connection) -> bool:
        connection.session.is_internal = True
        self._connections.add(connection)
        return not self.is_closed

    def remove(self, connection: network.Connection) -> None:
        self._connections.discard(connection)

    def creation_delay_ms(self) -> int:
        return 0


class OwnClient(Client):
    """A client of the node's own cluster. `address` is that of this node for other brokers."""

    def __init__(self, connections: OwnConnections, address: Address, services: Services) -> None:
        super().__init__(Bootstrap([address], TIMEOUT_S, services.security_between_brokers()))
        self._own_connections = connections
        self._own_address = address

    def any(self) -> Connection:
        return self._connect(self._own_address)

    def controller(self) -> Connection:
        return self.any()

    def _new_connection(self, address: Address) -> Connection:
        self._own_connections.require_open()
        if address == self._own_address:
            own = self._own_connections
            return Connection(*address, timeout_s=TIMEOUT_S, client_id=own.client_id, connected=own.open())
        if self.bootstrap.security is not None and self.bootstrap.security.problem:
            raise ClientError(self.bootstrap.security.problem)
        return super()._new_connection(address)


class OwnRegistry(RegistryClient):
    """Asks the schema registry of this node, without HTTP."""

    def __init__(self, connections: OwnConnections, registry: SchemaRegistry) -> None:
        super().__init__("localhost", timeout_s=TIMEOUT_S, tls=None)
        self.address = "this node"
        self._own_connections = connections
        self._registry = registry

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        from millstream.broker.extensions.schemas.routes import RegistryRequest

        path, _, query = path.partition("?")
        request = RegistryRequest(method, path, query, b"" if body is None else json.dumps(body).encode())
        sender = Session("", "", self._own_connections.client_id, is_internal=True)
        response = self._own_connections.run(lambda: self._registry.answer(request, sender))
        return read_answer(response.status, response.content, self.address, method, path)
