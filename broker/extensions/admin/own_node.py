"""Lets the console and the metrics send Kafka requests to their own node, without a network connection.

A connection might need a login, and a cluster of one node may have no credentials for its own listener."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TypeVar

from millstream.broker.event_loop.slices import Slices
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import answer
from millstream.broker.handler_support.end_offsets import Connect
from millstream.broker.handlers import APIS
from millstream.broker.network import PeerConnection, PeerUnreachable, PeerVersions
from millstream.broker.network.request import Deferred, RequestContext, Session, internal_session
from millstream.protocol import Request, Response
from millstream.protocol.messages.fetch import FetchResponse
from millstream.wal import StorageError

# A node that hangs still accepts connections. Pages and scrapes cannot wait for it as long as replication does.
HANDSHAKE_TIMEOUT_S = 3.0

R = TypeVar("R", bound=Response)


def connect_to_any(services: Services) -> Connect:
    """Returns a function that connects to any broker by node id. Unlike `Services.connect`, it can reach this node."""
    return partial(_connect, services)


def _connect(services: Services, node_id: int, client_id: str) -> PeerConnection:
    if node_id == services.node_id:
        return OwnNode(services, internal_session(node_id))
    peer = services.connect(node_id, client_id)
    peer.limit_handshakes(HANDSHAKE_TIMEOUT_S)
    return peer


class OwnNode(PeerConnection):
    """A connection to this node without a socket: it calls the handlers directly, as the client of `session`."""

    def __init__(self, services: Services, session: Session) -> None:
        super().__init__(lambda: None, client_id=session.client_id, loop=asyncio.get_running_loop())
        self._services = services
        self._session = session

    @property
    def versions(self) -> PeerVersions:
        return PeerVersions("this node", {key: (api.min_version, api.max_version) for key, api in APIS.items()})

    async def send(
        self,
        request: Request,
        response_type: type[R],
        *,
        version: int,
        timeout_ms: float,
        slices: Slices | None = None,
    ) -> R:
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                response = await self._answer(request, version)
        except TimeoutError:
            raise PeerUnreachable(f"no response within {timeout_ms:.0f} ms") from None
        if not isinstance(response, response_type):
            raise PeerUnreachable(str(response))  # The handler returned a CloseConnection instead of a response.
        if isinstance(response, FetchResponse):
            _load_records(response)
        return response

    async def _answer(self, request: Request, version: int) -> object:
        key = request.__schema__.api
        assert key is not None
        api = APIS[key]
        context = RequestContext(key, min(version, api.max_version), 0, self._session)
        response = await answer(api, self._services, context, request)
        if not isinstance(response, Deferred):
            return response
        delivered = asyncio.get_running_loop().create_future()
        response.deliver_to(lambda result: None if delivered.done() else delivered.set_result(result))
        try:
            return await delivered
        except asyncio.CancelledError:
            response.abandon()
            raise


def _load_records(response: FetchResponse) -> None:
    """Replace references to segment files in `response` with the bytes. A socket would send them from the file."""
    for topic in response.responses:
        for partition in topic.partitions:
            records = partition.records
            if records is not None and not isinstance(records, bytes | bytearray | memoryview):
                try:
                    partition.records = records.read()
                except StorageError as error:
                    raise PeerUnreachable(str(error)) from None
