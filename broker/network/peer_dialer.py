"""Opens a connection to another node: the look-up, TCP, TLS, the login, and ApiVersions.

All addresses of a name are tried, each NEXT_ADDRESS_S after the one before, as in RFC 8305. The first at which the
right node answers wins. A handshake that hangs is not given up early, because the node may be busy. Another attempt
runs beside it, because a proxy may have accepted the connection and lost it.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import cast

from millstream import __version__
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.network.peer_link import Address, PeerLink, PeerUnreachable
from millstream.broker.network.peer_versions import (
    API_VERSIONS_VERSION,
    PeerVersions,
    api_versions_request,
    identity_in,
    release_in,
)
from millstream.broker.network.releases import UNNAMED_RELEASE, too_old
from millstream.broker.platform.host_names import NEXT_ADDRESS_S, HostNames
from millstream.broker.security import LoginFailed
from millstream.broker.security.client import ClientSecurity
from millstream.broker.text.hosts import certificate_name, host_and_port
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsResponse

# How long one attempt waits for the first addresses of a name. The look-up goes on, and serves a later attempt.
LOOKUP_WAIT_S = 2.0
# The timeout for connecting. It expires only if packets are dropped: a reachable host accepts or refuses at once.
CONNECT_TIMEOUT_S = 2.0
# The timeout for each of TLS, the login and ApiVersions. A busy node accepts connections before it can answer.
HANDSHAKE_TIMEOUT_S = 10.0
# While the first attempts hang in their handshakes, the addresses are tried again at this interval.
NEXT_ROUND_S = 2.5


class PeerRefused(PeerUnreachable):
    """Nothing listens at the node's address. Its process may have ended, or a proxy in front of it."""


class PeerClosed(PeerUnreachable):
    """The connection was accepted, and closed before the node had answered."""


class PeerTooOld(PeerUnreachable):
    """The releases of the two nodes cannot form a cluster."""


class OtherCluster(PeerUnreachable):
    """The node at the address belongs to the cluster `cluster_id`, and this node to another."""

    def __init__(self, reason: str, cluster_id: str) -> None:
        super().__init__(reason)
        self.cluster_id = cluster_id


@dataclass(frozen=True, slots=True)
class PeerDialer:
    """Opens connections to node `node_id`, or to any node if that is None.

    `cluster_id` returns the id of this node's cluster, or "" if it has none yet."""

    node_id: int | None
    cluster_id: Callable[[], str]
    client_id: str
    security: Callable[[], ClientSecurity]
    names: HostNames
    loop: asyncio.AbstractEventLoop
    connect_timeout_s: float
    handshake_timeout_s: float

    async def open(self, address: Address) -> PeerLink:
        """Returns a connection that is ready for requests. Raises PeerUnreachable."""
        if problem := self.security().problem:
            raise PeerUnreachable(f"{host_and_port(*address)}: {problem}")
        if not await has_addresses(self.names, address[0], LOOKUP_WAIT_S):
            raise PeerUnreachable(f"cannot look up {address[0]}: {self.names.problem(address[0])}")
        attempts: dict[asyncio.Task[PeerLink], str] = {}
        try:
            winner = await self._race(address, attempts)
            self.names.reached(address[0], attempts.pop(winner))
            return winner.result()
        finally:
            for attempt in attempts:
                attempt.cancel()
                attempt.add_done_callback(_discard)

    async def _race(self, address: Address, attempts: dict[asyncio.Task[PeerLink], str]) -> asyncio.Task[PeerLink]:
        """Add attempts until one succeeds, or until the first attempt at each IP address has failed."""
        first: dict[str, asyncio.Task[PeerLink]] = {}
        tried: set[str] = set()
        while True:
            # A look-up may bring new addresses at any time.
            untried = [each for each in self.names.addresses(address[0]) if each not in tried]
            if first.keys() >= set(untried) and all(attempt.done() for attempt in first.values()):
                raise _failure([cast(BaseException, attempt.exception()) for attempt in first.values()])
            if untried:
                ip_address = untried.pop(0)
                attempt = start_task(
                    self._attempt(address, ip_address), TaskKind.AWAITED, name=f"dial-{self.client_id}", loop=self.loop
                )
                attempts[attempt] = ip_address
                first.setdefault(ip_address, attempt)
                tried.add(ip_address)
            ended, _ = await asyncio.wait(
                [attempt for attempt in attempts if not attempt.done()],
                timeout=NEXT_ADDRESS_S if untried else NEXT_ROUND_S,
                return_when=asyncio.FIRST_COMPLETED,
            )
            for attempt in attempts:
                if attempt.done() and attempt.exception() is None:
                    return attempt
            if not ended and not untried:
                tried.clear()
                self.names.refresh(address[0])

    async def _attempt(self, address: Address, ip_address: str) -> PeerLink:
        where = host_and_port(*address) + ("" if ip_address == address[0] else f" ({ip_address})")
        try:
            return await self._open_at(address, ip_address, where)
        except PeerClosed:
            # A process that is just ending still accepts connections. It refuses the next one.
            return await self._open_at(address, ip_address, where)

    async def _open_at(self, address: Address, ip_address: str, where: str) -> PeerLink:
        link, security = PeerLink(address, self.client_id, self.loop), self.security()
        try:
            await self._connect(link, ip_address, security.context, certificate_name(address[0]), where)
            await self._log_in(link, security, where)
            response = await self._request_versions(link, security, where)
            self._require_identity(response, where)
            self._require_release(response, where)
            link.versions = PeerVersions.from_response(host_and_port(*address), response)
        except BaseException:
            link.abort("this node closed the connection")
            raise
        return link

    async def _connect(
        self, link: PeerLink, ip_address: str, context: ssl.SSLContext | None, name: str, where: str
    ) -> None:
        _, port = link.address
        try:
            async with asyncio.timeout(self.connect_timeout_s if context is None else self.handshake_timeout_s):
                await self.loop.create_connection(
                    lambda: link, ip_address, port, ssl=context, server_hostname=None if context is None else name
                )
        except TimeoutError:
            raise PeerUnreachable(f"{where} does not answer") from None
        except ConnectionRefusedError:
            raise PeerRefused(f"{where}: Connection refused") from None
        except ConnectionError:
            raise _closed(where) from None
        except OSError as error:
            raise PeerUnreachable(f"{where}: {error.strerror or error}") from None

    async def _log_in(self, link: PeerLink, security: ClientSecurity, where: str) -> None:
        if security.new_login is None:
            return
        try:
            async with asyncio.timeout(self.handshake_timeout_s):
                await link.log_in(security.new_login(link.address[0]))
        except PeerUnreachable as error:
            raise PeerClosed(f"the login to {where} failed: {error}") from None
        except (LoginFailed, TimeoutError) as error:
            raise PeerUnreachable(f"the login to {where} failed: {str(error) or 'it does not answer'}") from None

    async def _request_versions(self, link: PeerLink, security: ClientSecurity, where: str) -> ApiVersionsResponse:
        request = api_versions_request(security.incarnation_id)
        try:
            async with asyncio.timeout(self.handshake_timeout_s):
                response = await link.send(request, ApiVersionsResponse, API_VERSIONS_VERSION)
        except TimeoutError:
            raise PeerUnreachable(f"{where} accepts connections, but does not answer ApiVersions") from None
        except PeerUnreachable:
            raise _closed(where) from None
        assert isinstance(response, ApiVersionsResponse)
        if response.error_code:
            raise PeerUnreachable(f"{where} answers ApiVersions with {ErrorCode(response.error_code).name}")
        return response

    def _require_identity(self, response: ApiVersionsResponse, where: str) -> None:
        identity = identity_in(response)
        if self.node_id is None or identity is None:
            return
        node_id, cluster_id = identity
        if node_id != self.node_id:
            raise PeerUnreachable(f"{where} leads to node {node_id}, not to node {self.node_id}")
        if cluster_id and self.cluster_id() not in ("", cluster_id):
            raise OtherCluster(f"{where} leads to a node of another cluster, {cluster_id}", cluster_id)

    def _require_release(self, response: ApiVersionsResponse, where: str) -> None:
        release, _, oldest = release_in(response).partition(" ")
        node = f"the node at {where}" if self.node_id is None else f"node {self.node_id}"
        refusal = too_old(node, release or UNNAMED_RELEASE) or too_old(
            "this node", __version__, beside=release, oldest=oldest
        )
        if refusal:
            raise PeerTooOld(refusal)


async def has_addresses(names: HostNames, host: str, wait_s: float) -> bool:
    """Look `host` up again. Waits for the result only if no earlier addresses are known."""
    lookup = names.refresh(host)
    if not lookup.done() and not names.addresses(host):
        with suppress(OSError):  # includes TimeoutError
            async with asyncio.timeout(wait_s):
                await asyncio.wrap_future(lookup)
    return bool(names.addresses(host))


def _closed(where: str) -> PeerClosed:
    return PeerClosed(
        f"{where} accepts connections, but closes them without an answer. The node may be at its limit of connections, "
        "use another security protocol, or be down behind a proxy"
    )


def _failure(errors: list[BaseException]) -> BaseException:
    """One error for all addresses. It has the type of the first, which is that of the address that worked last."""
    for error in errors:
        if not isinstance(error, PeerUnreachable):
            return error
    errors[0].args = ("; ".join(map(str, errors)),)
    return errors[0]


def _discard(attempt: asyncio.Task[PeerLink]) -> None:
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().abort("this node closed the connection")
