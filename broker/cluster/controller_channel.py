"""Requests from this broker to the active controller, on this node or another.

The caller does not need to know which node is the controller. A request is repeated until a controller has answered or
the timeout expires. So it may be executed twice, and must be idempotent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from typing import Any, Protocol, TypeVar

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.network import Address, ConnectionPool, PeerConnection, PeerConnector, PeerUnreachable
from millstream.broker.network.request import RequestContext
from millstream.protocol import Message, Request, Response, decode, encode
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import ForwardRequest, ForwardResponse

R = TypeVar("R", bound=Response)
M = TypeVar("M", bound=Message)

# The pause before a request to the controller is repeated. A newly elected leader of the metadata log needs a moment to
# become the active controller.
RETRY_S = 0.01
FORWARD_VERSION = 0
# The timeout of forwarded requests that have none of their own. Shorter than the clients' default of 30 s.
TIMEOUT_MS_DEFAULT = 15_000.0


class Leadership(Protocol):
    """Which node leads the metadata log. `broker.metadata_log` implements it."""

    @property
    def leader_id(self) -> int | None: ...

    async def leader_changed(self) -> None:
        """Return when `leader_id` has changed."""
        ...


# (request, version) -> response: handles a request as this node's controller listener would.
ServeHere = Callable[[Request, int], Awaitable[Response]]


class ControllerChannel:
    """Sends requests to the active controller.

    `serve_here` handles them while this node is the controller. Used on the event loop's thread only."""

    def __init__(
        self,
        *,
        node_id: int,
        leadership: Leadership,
        address_of: Callable[[int], Address | None],
        serve_here: ServeHere,
        loop: asyncio.AbstractEventLoop,
        connector: PeerConnector,
    ) -> None:
        self._loop = loop
        self._connector = connector
        self._node_id = node_id
        self._leadership = leadership
        self._address_of = address_of
        self._serve_here = serve_here
        # The connection for this node's own requests, and those for the requests of its clients.
        self._connections: tuple[PeerConnection, ConnectionPool] | None = None
        self._peer_id = -1

    async def send(
        self, request: Request, response_type: type[R], *, version: int, timeout_ms: float, client: Hashable = None
    ) -> R:
        """Returns the response of the active controller. Raises KafkaError REQUEST_TIMED_OUT if none answered in time.

        After a response with the error NOT_CONTROLLER, the request goes to the next controller. `client` identifies
        the sender of a forwarded request, which must not hold up those of this node or of other clients.
        """
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while True:
                    response = await self._attempt(request, response_type, version, timeout_ms, client)
                    if response is not None:
                        return response
                    await self._wait_for_leadership_change()
        except TimeoutError:
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, "no controller answered in time") from None

    def close(self) -> None:
        for connection in self._connections or ():
            connection.close()

    async def _wait_for_leadership_change(self) -> None:
        """Return when another node leads. If a leader is known but not ready or not reachable, wait only RETRY_S."""
        changed = self._leadership.leader_changed()
        if self._leadership.leader_id is None:
            await changed
            return
        try:
            async with asyncio.timeout(RETRY_S):
                await changed
        except TimeoutError:
            return

    async def _attempt(
        self, request: Request, response_type: type[R], version: int, timeout_ms: float, client: Hashable
    ) -> R | None:
        leader_id = self._leadership.leader_id
        if leader_id is None:
            return None
        if leader_id == self._node_id:
            answer: Any = await self._serve_here(request, version)
            assert isinstance(answer, response_type)
        else:
            answer = await self._request(leader_id, request, response_type, version, timeout_ms, client)
            if answer is None:
                return None
        if getattr(answer, "error_code", 0) == ErrorCode.NOT_CONTROLLER:
            return None
        return answer  # type: ignore[no-any-return]

    async def _request(
        self,
        leader_id: int,
        request: Request,
        response_type: type[R],
        version: int,
        timeout_ms: float,
        client: Hashable,
    ) -> R | None:
        """Send a request to the controller on another node.

        Returns None if it is unreachable, or if another node becomes the leader before it has answered."""
        peer, pool = self._connections_to(leader_id)
        if client is None:
            send = partial(peer.send, timeout_ms=timeout_ms)
        else:  # the short timeout of one client must not close a connection that others may share
            send = partial(pool.send, timeout_ms=max(timeout_ms, TIMEOUT_MS_DEFAULT), waits_for=client)
        sending: asyncio.Task[R] = start_task(
            send(request, response_type, version=version), TaskKind.AWAITED, name="ask-controller", loop=self._loop
        )
        changed = start_task(
            self._leadership.leader_changed(), TaskKind.AWAITED, name="watch-controller", loop=self._loop
        )
        try:
            await asyncio.wait((sending, changed), return_when=asyncio.FIRST_COMPLETED)
            return sending.result() if sending.done() else None
        except PeerUnreachable:
            return None
        finally:
            sending.cancel()
            changed.cancel()

    def _connections_to(self, leader_id: int) -> tuple[PeerConnection, ConnectionPool]:
        def connect() -> PeerConnection:
            return self._connector.connection(
                lambda: self._address_of(leader_id), client_id=f"broker-{self._node_id}", node_id=leader_id
            )

        if self._connections is None or self._peer_id != leader_id:
            self.close()
            self._connections, self._peer_id = (connect(), ConnectionPool(connect)), leader_id
        return self._connections


class Applied(Protocol):
    async def wait_applied(self, index: int) -> None: ...


class Forwarder:
    """Forwards requests of clients that only the active controller can handle.

    The client gets the response after this broker has applied the controller's changes. So the client's next request to
    this broker sees them."""

    def __init__(self, channel: ControllerChannel, applied: Applied) -> None:
        self._channel = channel
        self._applied = applied

    async def forward(
        self, context: RequestContext, request: Request, response_type: type[M], *, timeout_ms: float
    ) -> M:
        """Returns the controller's response. Raises KafkaError REQUEST_TIMED_OUT, also if there was no controller."""
        forwarded = ForwardRequest(
            # Empty for a request of this node itself. The principal of a client is never empty.
            principal="" if context.session.is_internal else context.session.principal,
            client_id=context.session.client_id,
            client_host=context.session.client_host,
            api_key=context.api_key,
            api_version=context.api_version,
            request_data=encode(request, context.api_version),
        )
        client = context.session.client_host, context.session.client_port
        answer = await self._channel.send(
            forwarded, ForwardResponse, version=FORWARD_VERSION, timeout_ms=timeout_ms, client=client
        )
        if answer.error_code or answer.response_data is None:
            raise KafkaError(ErrorCode(answer.error_code or ErrorCode.UNKNOWN_SERVER_ERROR))
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                await self._applied.wait_applied(answer.metadata_offset)
        except TimeoutError:
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, "this broker lags behind the metadata log") from None
        return decode(response_type, context.api_version, answer.response_data)
