"""One TCP connection to another node: its login, its requests, and the API versions that the other node supports.

Each connection requests the versions first (ApiVersions). A caller names the newest version that it supports, and the
request is sent in the newest version that both nodes support. Nodes of different releases can therefore form one
cluster. If there is no common version, the request fails, and an error is logged once for each connection.

The first releases of Millstream did not support ApiVersions between nodes and close the connection. Their versions are
known (`_FIRST_RELEASES`).
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Slices
from millstream.broker.network.login_settings import login_step
from millstream.broker.security import ClientExchange, next_login_request
from millstream.protocol import Request, Response, decoder, encoder, sliced_decoder
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, ApiKey, PrivateApiKey
from millstream.protocol.errors import ProtocolError
from millstream.protocol.framing import FrameSplitter, frame
from millstream.protocol.headers import RequestHeader, decode_response_header, encode_request_header
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.sasl import SaslAuthenticateResponse

logger = logging.getLogger(__name__)

# The version of ApiVersions that nodes send: the first whose response includes features with a lowest level of 0.
API_VERSIONS_VERSION = 4

Range = tuple[int, int]

# The API versions of Millstream's first releases. They are assumed for any node that does not answer ApiVersions.
_FIRST_RELEASES: Mapping[int, Range] = {
    PrivateApiKey.RAFT_MESSAGES: (0, 0),
    PrivateApiKey.JOIN_QUORUM: (0, 0),
    PrivateApiKey.FORWARD: (0, 0),
    ApiKey.BROKER_REGISTRATION: (0, 4),
    ApiKey.BROKER_HEARTBEAT: (0, 2),
    ApiKey.ALTER_PARTITION: (2, 3),
    ApiKey.ALLOCATE_PRODUCER_IDS: (0, 0),
}

FRAME_BYTES_MAX = 256 * 1024 * 1024
IN_FLIGHT_MAX = 10_000
# The limit for sent bytes that the other node has not read yet. Above it, requests fail and one-way messages are
# dropped.
UNSENT_BYTES_MAX = 64 * 1024 * 1024


class PeerUnreachable(Exception):
    """The other node did not answer. It may have carried out the request all the same."""


@dataclass(slots=True)
class _Expected:
    """A response that has not arrived yet. `future` is None for a one-way message."""

    correlation_id: int
    key: int
    version: int
    response_type: type[Response] | None
    future: asyncio.Future[Response] | None
    slices: Slices | None


class PeerLink(asyncio.Protocol):
    """One TCP connection. A `PeerConnection` creates a new one after each failure."""

    def __init__(self, client_id: str, loop: asyncio.AbstractEventLoop, on_ended: Callable[[PeerLink], None]) -> None:
        self._on_ended = on_ended
        self._client_id = client_id
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._frames = FrameSplitter(FRAME_BYTES_MAX)
        self._correlation_id = 0
        self._in_flight: deque[_Expected] = deque()
        self._reason = "the connection was closed by the other side"
        self.ended: asyncio.Future[None] = loop.create_future()
        # The socket address of the other node, once the connection is made.
        self.peer_name: tuple[Any, ...] | None = None
        # None until the other node has answered ApiVersions.
        self.versions: PeerVersions | None = None

    @property
    def is_congested(self) -> bool:
        transport = self._transport
        return (
            transport is None
            or len(self._in_flight) >= IN_FLIGHT_MAX
            or transport.get_write_buffer_size() > UNSENT_BYTES_MAX
        )

    async def log_in(self, login: ClientExchange) -> int:
        """Log in to the other node, and return the lifetime of the login in ms, or 0 if it never expires.

        Raises LoginFailed or PeerUnreachable."""
        response: Response | None = None
        request = next_login_request(login)
        while request is not None:
            response = await self.send(*request)
            request = await login_step(login, next_login_request, login, response)
        assert isinstance(response, SaslAuthenticateResponse)
        return response.session_lifetime_ms

    def send(
        self, request: Request, response_type: type[Response], version: int, slices: Slices | None = None
    ) -> asyncio.Future[Response]:
        if self.is_congested:
            raise PeerUnreachable("too many requests are unanswered" if self._transport else self._reason)
        future: asyncio.Future[Response] = self._loop.create_future()
        try:
            self._write(request, version, response_type, future, slices)
        except NoCommonVersion as problem:
            if self.versions is not None and self.versions.is_assumed:
                self.abort("reconnecting, because the versions of the other node were only assumed")
            raise PeerUnreachable(str(problem)) from None
        return future

    def post(self, request: Request, version: int) -> None:
        self._write(request, version, None, None)

    def abort(self, reason: str) -> None:
        if self._transport is not None:
            self._reason = reason
            self._transport.abort()

    def _write(
        self,
        request: Request,
        version: int,
        response_type: type[Response] | None,
        future: asyncio.Future[Response] | None,
        slices: Slices | None = None,
    ) -> None:
        key = request.__schema__.api
        assert key is not None and self._transport is not None
        if self.versions is not None:
            version = self.versions.common(key, request.__schema__.versions[0], version)
        self._correlation_id = self._correlation_id + 1 & 0x7FFF_FFFF
        self._in_flight.append(_Expected(self._correlation_id, key, version, response_type, future, slices))
        body = bytearray()
        encoder(type(request), version)(request, body)
        header = encode_request_header(RequestHeader(key, version, self._correlation_id, self._client_id))
        self._transport.write(frame(header, body))

    # --- called by the transport ---------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.peer_name = transport.get_extra_info("peername")

    def data_received(self, data: bytes) -> None:
        try:
            for body in self._frames.feed(data):
                self._response_received(body)
        except ProtocolError as error:
            self.abort(f"the other node sent an invalid response: {error}")

    def _response_received(self, body: memoryview) -> None:
        if not self._in_flight:
            raise ProtocolError("there is no unanswered request")
        expected = self._in_flight.popleft()
        future = expected.future
        try:
            correlation_id, position = decode_response_header(body, expected.key, expected.version)
            if correlation_id != expected.correlation_id:
                raise ProtocolError(f"correlation id {correlation_id} instead of {expected.correlation_id}")
            if expected.response_type is None or future is None or future.done():
                return
            if expected.slices is not None and len(body) > DECODED_AT_ONCE_BYTES_MAX:
                steps = sliced_decoder(expected.response_type, expected.version)(body, position)
                expected.slices.start(steps).add_done_callback(partial(self._decoded, future))
                return
            response, _ = decoder(expected.response_type, expected.version)(body, position)
        except ProtocolError as error:
            if future is not None and not future.done():
                future.set_exception(PeerUnreachable(str(error)))
            raise
        future.set_result(response)

    def _decoded(self, future: asyncio.Future[Response], decoding: asyncio.Future[tuple[Response, int]]) -> None:
        error = decoding.exception()
        if error is not None:
            self.abort(f"the other node sent an invalid response: {error}")
        if future.done():
            return  # The caller was cancelled.
        if error is None:
            future.set_result(decoding.result()[0])
        else:
            future.set_exception(PeerUnreachable(str(error)))

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        if error is not None:
            self._reason = str(error)
        in_flight, self._in_flight = self._in_flight, deque()
        for expected in in_flight:
            if expected.future is not None and not expected.future.done():
                expected.future.set_exception(PeerUnreachable(self._reason))
        self.ended.set_result(None)
        self._on_ended(self)


class NoCommonVersion(Exception):
    """No version of an API is supported by both nodes. The message says which node to upgrade."""


@dataclass(slots=True)
class PeerVersions:
    """Inclusive version ranges by API key and by feature. `features` is None if the node does not report them."""

    node: str
    ranges: Mapping[int, Range]
    features: Mapping[str, Range] | None = None
    _logged: set[int] = field(default_factory=set)

    @property
    def is_assumed(self) -> bool:
        """Whether the node did not answer ApiVersions. `ranges` then has those of Millstream's first releases."""
        return self.features is None

    @classmethod
    def from_response(cls, node: str, response: ApiVersionsResponse) -> PeerVersions:
        return cls(
            node,
            {api.api_key: (api.min_version, api.max_version) for api in response.api_keys},
            {each.name: (each.min_version, each.max_version) for each in response.supported_features},
        )

    @classmethod
    def assumed(cls, node: str) -> PeerVersions:
        """Return the API versions of the first releases, for an old node that disconnects when it gets ApiVersions."""
        return cls(node, _FIRST_RELEASES)

    def common(self, key: int, oldest: int, newest: int) -> int:
        """The newest version that both nodes support. This node supports `oldest` to `newest`.

        Raises NoCommonVersion, and logs it the first time."""
        low, high = self.ranges.get(key, (0, -1))
        version = min(newest, high)
        if version < max(low, oldest):
            raise self._refusal(key, oldest, newest)
        return version

    def _refusal(self, key: int, oldest: int, newest: int) -> NoCommonVersion:
        low, high = self.ranges.get(key, (0, -1))
        theirs = f"only supports versions {low} to {high} of" if high >= 0 else "does not support"
        outdated = "this node" if low > newest else self.node
        problem = (
            f"{self.node} {theirs} {_name(key)}, and this node supports versions {oldest} to {newest}: "
            f"upgrade {outdated} first"
        )
        if key not in self._logged:
            self._logged.add(key)
            logger.error("%s", problem)
        return NoCommonVersion(problem)


def api_versions_request() -> ApiVersionsRequest:
    return ApiVersionsRequest(client_software_name="millstream", client_software_version="node")


def _name(key: int) -> str:
    return (PrivateApiKey if key >= FIRST_PRIVATE_KEY else ApiKey)(key).name
