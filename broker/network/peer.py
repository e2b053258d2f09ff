"""A client connection to another node. It pipelines requests and reconnects when needed.

Responses arrive in the order of the requests. If a response is late, the connection is closed, and all unanswered
requests fail with `PeerUnreachable`. The next request connects again. After a failed attempt, it first waits for a
random back-off, which grows up to `BACKOFF_S_MAX`.

Each connection starts with a login, if the listener of the other node needs one, and with an ApiVersions request. Later
requests use the newest version that both nodes support (peer_link.py). If the login is only valid for a time
(connections.max.reauth.ms), it is renewed on the open connection, while other requests continue.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import TypeVar, cast

from millstream.broker.config import host_and_port
from millstream.broker.event_loop.background import growing_pause_s, shared
from millstream.broker.event_loop.slices import Slices
from millstream.broker.network.connection import client_host
from millstream.broker.network.peer_link import (
    API_VERSIONS_VERSION,
    NoCommonVersion,
    PeerLink,
    PeerUnreachable,
    PeerVersions,
    api_versions_request,
)
from millstream.broker.security import ClientExchange, LoginFailed
from millstream.broker.security.client import ClientSecurity
from millstream.protocol import Request, Response
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsResponse

BACKOFF_S_MIN = 0.02
BACKOFF_S_MAX = 0.5
# The timeout for connecting. It expires only if packets are dropped: a reachable host accepts or refuses at once.
CONNECT_TIMEOUT_S = 2.0
# The timeout for connecting with TLS. It is longer than without TLS, because a busy node is slow in the handshake.
TLS_CONNECT_TIMEOUT_S = 10.0
# The timeout for the ApiVersions response. It is longer than CONNECT_TIMEOUT_S, because a busy node accepts connections
# before it can answer.
API_VERSIONS_TIMEOUT_S = 10.0
# If a node disconnects on this many ApiVersions requests, it is assumed to run an old release without that API.
API_VERSIONS_ATTEMPTS = 2
# A login that expires is renewed after this fraction of its lifetime. That leaves much time, because the other node
# answers earlier requests before the new login.
LOGIN_RENEWAL = 0.5
# The shortest time before a login is renewed. Nodes refuse a second login within one second, and their clocks differ.
LOGIN_RENEWAL_S_MIN = 1.1

Address = tuple[str, int]
R = TypeVar("R", bound=Response)


class PeerConnection:
    """A connection to another node, which reconnects when needed.

    `address` is called before each attempt to connect. `on_closed` is called when the other side or a failure ended an
    open connection, but not after `close`. `on_opened` gets the host and its IP address.

    All methods must be called on the event loop's thread."""

    def __init__(
        self,
        address: Callable[[], Address | None],
        *,
        client_id: str,
        loop: asyncio.AbstractEventLoop,
        on_closed: Callable[[], None] = lambda: None,
        on_opened: Callable[[str, str], None] = lambda host, ip_address: None,
        connect_timeout_s: float = CONNECT_TIMEOUT_S,
        api_versions_timeout_s: float = API_VERSIONS_TIMEOUT_S,
        jitter: Callable[[], float] = random.random,
        security: Callable[[], ClientSecurity] = ClientSecurity,
    ) -> None:
        self._security = security
        self._address = address
        self._client_id = client_id
        self._loop = loop
        self._on_closed = on_closed
        self._on_opened = on_opened
        self._connect_timeout_s = connect_timeout_s
        self._api_versions_timeout_s = api_versions_timeout_s
        self._jitter = jitter
        self._link: PeerLink | None = None
        self._connecting: asyncio.Task[PeerLink] | None = None
        self._failures = 0
        self._not_before_s = 0.0
        self._closed = False

    @property
    def is_connected(self) -> bool:
        return self._link is not None

    @property
    def versions(self) -> PeerVersions | None:
        """The API versions and features of the other node. None while there is no connection."""
        return None if self._link is None else self._link.versions

    async def connect(self) -> None:
        """Open the connection if there is none. Waits for the back-off after earlier failures.

        Raises PeerUnreachable."""
        if self._link is None:
            await self._connected()

    async def send(
        self,
        request: Request,
        response_type: type[R],
        *,
        version: int,
        timeout_ms: float,
        slices: Slices | None = None,
    ) -> R:
        """Send a request and return its response. `version` is the newest that the caller supports.

        A large response is decoded in `slices`, if they are given.
        Raises PeerUnreachable if there is no response within `timeout_ms` after sending."""
        link = self._link or await self._connected()
        future = link.send(request, response_type, version, slices)
        timer = self._loop.call_later(timeout_ms / 1000, link.abort, f"no response within {timeout_ms:.0f} ms")
        try:
            return cast(R, await future)
        finally:
            timer.cancel()

    def post(self, request: Request, *, version: int) -> bool:
        """Send a one-way message. Returns False if there is no connection, or if it is congested."""
        link = self._link
        if link is None or link.is_congested:
            return False
        try:
            link.post(request, version)
        except NoCommonVersion:
            return False
        return True

    def close(self) -> None:
        """Close permanently. Unanswered requests fail, and `on_closed` is not called."""
        self._closed = True
        if self._connecting is not None:
            self._connecting.cancel()
        if self._link is not None:
            self._link.abort("this node closed the connection")

    async def wait_closed(self) -> None:
        """Return when there is no open connection."""
        if self._link is not None:
            await shared(self._link.ended)

    # --- connecting ----------------------------------------------------------------------------------------------

    async def _connected(self) -> PeerLink:
        if self._closed:
            raise PeerUnreachable("the connection is closed")
        if self._connecting is None:
            self._connecting = self._loop.create_task(self._connect(), name=f"connect-{self._client_id}")
            self._connecting.add_done_callback(self._connect_ended)
        connecting, waiting = self._connecting, asyncio.current_task()
        try:
            return await shared(connecting)
        except asyncio.CancelledError:
            if connecting.cancelled() and not (waiting is not None and waiting.cancelling()):
                raise PeerUnreachable("the connection is closed") from None
            raise

    def _connect_ended(self, task: asyncio.Task[PeerLink]) -> None:
        self._connecting = None
        if not task.cancelled():
            task.exception()  # marks an error as retrieved, so asyncio does not log it; `_connected` raises it

    async def _connect(self) -> PeerLink:
        wait_s = self._not_before_s - self._loop.time()
        if wait_s > 0:
            await asyncio.sleep(wait_s)  # the back-off
        address = self._address()
        if address is None:
            raise self._failed("its address is not known")
        for _ in range(API_VERSIONS_ATTEMPTS):
            link = await self._open(address)
            try:
                link.versions = await self._request_versions(link, address)
            except asyncio.CancelledError:
                link.abort("this node closed the connection")
                raise
            if link.versions is not None:
                break
        else:
            link = await self._open(address)
            link.versions = PeerVersions.assumed(host_and_port(*address))
        self._failures = 0
        if link.ended.done():
            raise self._failed(f"{host_and_port(*address)} closed the connection at once")
        self._link = link
        self._on_opened(address[0], client_host(link.peer_name))
        return link

    async def _open(self, address: Address) -> PeerLink:
        security = self._security()
        if security.problem:
            raise self._failed(f"{host_and_port(*address)}: {security.problem}")
        try:
            if security.context is None:
                async with asyncio.timeout(self._connect_timeout_s):
                    _, link = await self._loop.create_connection(self._new_link, *address)
            else:
                async with asyncio.timeout(TLS_CONNECT_TIMEOUT_S):
                    _, link = await self._loop.create_connection(self._new_link, *address, ssl=security.context)
        except TimeoutError:
            raise self._failed(f"{host_and_port(*address)} does not answer") from None
        except OSError as error:
            raise self._failed(f"{host_and_port(*address)}: {error.strerror or error}") from None
        if security.new_login is not None:
            session_ms = await self._log_in(link, security.new_login(address[0]), address)
            if session_ms:
                renewing = self._loop.create_task(self._renew_login(link, address, session_ms), name="renew-login")
                link.ended.add_done_callback(lambda _: renewing.cancel())
        return link

    def _new_link(self) -> PeerLink:
        return PeerLink(self._client_id, self._loop, self._link_ended)

    async def _log_in(self, link: PeerLink, login: ClientExchange, address: Address) -> int:
        """Log in over `link`. Returns the lifetime of the login in ms, or 0 if it never expires."""
        try:
            async with asyncio.timeout(self._api_versions_timeout_s):
                return await link.log_in(login)
        except asyncio.CancelledError:
            link.abort("this node closed the connection")
            raise
        except (LoginFailed, PeerUnreachable, TimeoutError) as error:
            reason = str(error) or "it does not answer"
            raise self._refused(link, f"the login to {host_and_port(*address)} failed: {reason}") from None

    async def _renew_login(self, link: PeerLink, address: Address, session_ms: int) -> None:
        """Repeat the SASL login on the open connection before each expiry, until the connection ends."""
        while session_ms:
            await asyncio.sleep(max(session_ms / 1000 * LOGIN_RENEWAL, LOGIN_RENEWAL_S_MIN))
            new_login = self._security().new_login
            if new_login is None:
                return  # The settings no longer have a login. The next attempt to connect reports any problem.
            try:
                # The new login has no time limit, because it waits behind earlier requests. Each of those has a limit.
                session_ms = await link.log_in(new_login(address[0]))
            except (LoginFailed, PeerUnreachable) as error:
                link.abort(f"the new login to {host_and_port(*address)} failed: {error}")
                return

    async def _request_versions(self, link: PeerLink, address: Address) -> PeerVersions | None:
        """Ask the other node for its API versions.

        Returns None if it closes the connection: it does not support ApiVersions, or it is shutting down."""
        if link.ended.done():
            return None
        try:
            async with asyncio.timeout(self._api_versions_timeout_s):
                response = cast(
                    ApiVersionsResponse,
                    await link.send(api_versions_request(), ApiVersionsResponse, API_VERSIONS_VERSION),
                )
        except TimeoutError:
            raise self._refused(link, f"{host_and_port(*address)} does not answer ApiVersions") from None
        except PeerUnreachable:
            return None
        if response.error_code:
            code = ErrorCode(response.error_code).name
            raise self._refused(link, f"{host_and_port(*address)} answers ApiVersions with {code}")
        return PeerVersions.from_response(host_and_port(*address), response)

    def _refused(self, link: PeerLink, reason: str) -> PeerUnreachable:
        link.abort(reason)
        return self._failed(reason)

    def _failed(self, reason: str) -> PeerUnreachable:
        self._failures += 1
        longest_s = growing_pause_s(self._failures + 1, BACKOFF_S_MIN, BACKOFF_S_MAX)
        self._not_before_s = self._loop.time() + longest_s * (0.5 + self._jitter() / 2)
        return PeerUnreachable(reason)

    def _link_ended(self, link: PeerLink) -> None:
        if self._link is link:
            self._link = None
            if not self._closed:
                self._on_closed()


class PeerConnector:
    """Creates the connections of this node to other nodes."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        jitter: Callable[[], float] = random.random,
        security: Callable[[], ClientSecurity] = ClientSecurity,
    ) -> None:
        """`jitter` returns random numbers between 0 and 1. They spread reconnects over time."""
        self._security = security
        self._loop = loop
        self._jitter = jitter
        # The IP address at which each host was last reached.
        self.reached: dict[str, str] = {}

    def connection(
        self, address: Callable[[], Address | None], *, client_id: str, on_closed: Callable[[], None] = lambda: None
    ) -> PeerConnection:
        """A new `PeerConnection`, which connects at its first request."""
        return PeerConnection(
            address,
            client_id=client_id,
            loop=self._loop,
            on_closed=on_closed,
            on_opened=self.reached.__setitem__,
            jitter=self._jitter,
            security=self._security,
        )
