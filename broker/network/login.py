"""Login with SASL (KIP-43, KIP-152), before a connection serves other requests.

| state | accepted requests | everything else |
|---|---|---|
| BEGIN | ApiVersions, SaslHandshake | close |
| VERSIONS_KNOWN | SaslHandshake | close |
| RAW_TOKENS (after SaslHandshake v0) | tokens without a request header | |
| TOKENS (after SaslHandshake v1) | SaslAuthenticate | ILLEGAL_SASL_STATE, then close |
| ENDED | nothing: the login failed | ignored |

After a successful login, the `Connection` receives the data itself, so it does no work for logins.

Before login, everybody can send requests. So there are limits for their size, number and time, and the body of other
APIs is never decoded.
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from typing import cast

from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.network.connection import Connection
from millstream.broker.network.dispatch import Dispatcher
from millstream.broker.network.frame_reader import FRAME_BYTES_MIN, describe_tls_hello
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.network.login_settings import LoginRules, identify
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.reauthentication import Reauthentication
from millstream.broker.network.served_apis import error_response
from millstream.broker.security import LoginFailed, ServerExchange
from millstream.protocol import Response, decoder, encoder
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, ProtocolError
from millstream.protocol.headers import (
    RequestHeader,
    decode_request_header,
    encoded_client_id,
    response_header_is_flexible,
)
from millstream.protocol.messages import RESPONSES
from millstream.protocol.messages.sasl import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

logger = logging.getLogger(__name__)

# The time that a client has to log in. Kafka only has the limit for idle connections, which is ten minutes.
LOGIN_TIMEOUT_S = 30.0
# The most requests in one login. No mechanism needs this many.
REQUESTS_MAX = 20
# The limit for the bytes of partially received requests, of all clients of a listener that have not logged in. Above
# it, the oldest of these connections are closed.
UNFINISHED_BYTES_MAX = 64 * 1024 * 1024

HANDSHAKE_VERSIONS, AUTHENTICATE_VERSIONS = (0, 1), (0, 2)

_SIZE = struct.Struct(">i")
_KEY_AND_VERSION = struct.Struct(">hh")


class Logins:
    """The logins of one listener. `rules` may be replaced at any time, and apply to open connections too."""

    def __init__(self, listener_name: str, rules: LoginRules, dispatcher: Dispatcher) -> None:
        self.listener_name = listener_name
        self.rules = rules
        self.dispatcher = dispatcher
        self.warnings = LimitedWarnings(logger, dispatcher.clock)
        self.unfinished_bytes = 0
        # The logins in progress, the oldest first.
        self.unfinished: dict[Login, None] = {}

    @property
    def oldest_began_s(self) -> float | None:
        """When the oldest unfinished login began, in the time of the event loop."""
        oldest = next(iter(self.unfinished), None)
        return None if oldest is None else oldest.began_s

    def abort_oldest(
        self, reason: str = "others wait for a connection (max.connections, or the open files limit)"
    ) -> None:
        """Close the connection that has waited longest for its login.

        Otherwise clients that never log in could lock out others."""
        next(iter(self.unfinished)).abort(f"no login yet, and {reason}")


class _State(Enum):
    BEGIN = auto()
    VERSIONS_KNOWN = auto()
    RAW_TOKENS = auto()
    TOKENS = auto()
    ENDED = auto()


class Login(asyncio.Protocol):
    """Receives the data of `connection` until the client has logged in."""

    def __init__(self, connection: Connection, logins: Logins, loop: asyncio.AbstractEventLoop) -> None:
        self._connection = connection
        self._logins = logins
        self._loop = loop
        self.began_s = loop.time()
        self._transport: asyncio.Transport | None = None
        self._state = _State.BEGIN
        self._data = bytearray()
        self._requests = 0
        self._mechanism = ""
        self._refusal = ""
        self._exchange: ServerExchange | None = None
        # Set while a worker thread computes the answer. Meanwhile, no further request is read.
        self._responding: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def _rules(self) -> LoginRules:
        return self._logins.rules

    @property
    def _has_ended(self) -> bool:
        return self._state is _State.ENDED

    # --- called by the transport -------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._connection.connection_made(transport)
        if not transport.is_closing():  # a closing transport means that the listener has refused the connection
            self._logins.unfinished[self] = None
        self._timer = self._loop.call_later(LOGIN_TIMEOUT_S, self._close, f"no login within {LOGIN_TIMEOUT_S:.0f} s")

    def connection_lost(self, error: Exception | None) -> None:
        self._end()
        self._connection.connection_lost(error)

    def pause_writing(self) -> None:
        self._connection.pause_writing()

    def resume_writing(self) -> None:
        self._connection.resume_writing()

    def data_received(self, data: bytes) -> None:
        self._connection.is_active = True
        if self._has_ended:
            return
        self._data += data
        self._logins.unfinished_bytes += len(data)
        self._read_frames()

    def _read_frames(self) -> None:
        while not self._has_ended and self._responding is None and len(self._data) >= _SIZE.size:
            (size,) = _SIZE.unpack_from(self._data)
            if not 0 <= size <= self._rules.request_bytes_max:
                self._refuse_size(size)
            elif len(self._data) < _SIZE.size + size:
                break
            else:
                frame = bytes(memoryview(self._data)[_SIZE.size : _SIZE.size + size])
                self._forget(_SIZE.size + size)
                self._frame_received(frame)
        if self._responding is not None and len(self._data) > _SIZE.size + self._rules.request_bytes_max:
            self._close("it sends more data while its login is checked")
        while self._logins.unfinished_bytes > UNFINISHED_BYTES_MAX:
            self._logins.abort_oldest("too many clients send large requests")

    def _refuse_size(self, size: int) -> None:
        if reason := describe_tls_hello(size):
            self._close(reason)
        else:
            self._close(
                f"a request of {size} bytes before login; the limit is {self._rules.request_bytes_max} "
                "(sasl.server.max.receive.size)"
            )

    def _forget(self, size_bytes: int) -> None:
        del self._data[:size_bytes]
        self._logins.unfinished_bytes -= size_bytes

    def abort(self, reason: str) -> None:
        """Close the connection before the login is complete, and log the reason."""
        self._warn(reason)
        self._end()
        self._connection.abort()

    # --- requests ----------------------------------------------------------------------------------------------

    def _frame_received(self, frame: bytes) -> None:
        self._requests += 1
        if self._requests > REQUESTS_MAX:
            self._close(f"more than {REQUESTS_MAX} requests before login")
        elif self._state is _State.RAW_TOKENS:
            self._authenticate(frame, self._answer_raw_token)
        elif len(frame) < FRAME_BYTES_MIN:
            self._close("a request is too short for its header")
        else:
            self._request_received(frame, *_KEY_AND_VERSION.unpack_from(frame))

    def _request_received(self, frame: bytes, key: int, version: int) -> None:
        if key == ApiKey.API_VERSIONS and self._state is _State.BEGIN:
            if self._logins.dispatcher.serves(key, version):
                # After an unsupported version, the client may repeat the request.
                self._state = _State.VERSIONS_KNOWN
            self._logins.dispatcher.dispatch(self._connection, frame, 0, len(frame))
            return
        wanted, versions = ApiKey.SASL_HANDSHAKE, HANDSHAKE_VERSIONS
        if self._state is _State.TOKENS:
            wanted, versions = ApiKey.SASL_AUTHENTICATE, AUTHENTICATE_VERSIONS
        if key != wanted or not versions[0] <= version <= versions[1]:
            self._refuse_request(frame, key, version)
            return
        try:
            header, position = decode_request_header(memoryview(frame))
            self._connection.set_client_id(header.client_id, encoded_client_id(memoryview(frame)))
            self._connection.count(1, _SIZE.size + len(frame), 0)
            if wanted is ApiKey.SASL_HANDSHAKE:
                handshake, _ = decoder(SaslHandshakeRequest, version)(memoryview(frame), position)
                self._begin(header, handshake.mechanism)
            else:
                request, _ = decoder(SaslAuthenticateRequest, version)(memoryview(frame), position)
                self._authenticate(request.auth_bytes, partial(self._answer_token, header))
        except ProtocolError as error:
            self._close(f"a malformed {wanted.name} request ({error})")

    def _refuse_request(self, frame: bytes, key: int, version: int) -> None:
        """Close the connection. After SaslHandshake v1, Kafka first answers with an error."""
        answer = None
        if self._state is _State.TOKENS and key in RESPONSES and self._logins.dispatcher.serves(key, version):
            answer = error_response(RESPONSES[ApiKey(key)], ErrorCode.ILLEGAL_SASL_STATE)
        if answer is not None:
            correlation_id = int.from_bytes(frame[4:8], "big", signed=True)
            self._answer(RequestHeader(key, version, correlation_id, None), cast(Response, answer))
        name = ApiKey(key).name if key in list(ApiKey) else f"API key {key}"
        self._close(f"{name} v{version} before login; set security.protocol=SASL_PLAINTEXT or SASL_SSL in the client")

    def _begin(self, header: RequestHeader, mechanism: str) -> None:
        mechanisms = self._rules.mechanisms
        response = SaslHandshakeResponse(mechanisms=list(mechanisms))
        if mechanism not in mechanisms:
            response.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            self._answer(header, response)
            self._close(f"the mechanism {mechanism[:40]!r} is not enabled, only {', '.join(mechanisms)}")
            return
        self._mechanism = mechanism
        self._state = _State.RAW_TOKENS if header.api_version == 0 else _State.TOKENS
        self._answer(header, response)

    def _authenticate(self, token: bytes, answer: Callable[[bytes, ErrorCode], None]) -> None:
        try:
            exchange = self._exchange = self._exchange or self._rules.new_exchange(self._mechanism)
            if exchange.blocks:
                responding = self._respond_in_worker(exchange, token, answer)
                self._responding = start_task(responding, TaskKind.ROUTINE, name="login", loop=self._loop)
                return
            response = exchange.respond(token)
        except LoginFailed as error:
            self._fail(error, answer)
        else:
            self._continue(exchange, response, answer)

    async def _respond_in_worker(
        self, exchange: ServerExchange, token: bytes, answer: Callable[[bytes, ErrorCode], None]
    ) -> None:
        response, failure = b"", None
        try:
            response = await in_worker(exchange.respond, token)
        except LoginFailed as error:
            failure = error
        self._responding = None
        if self._has_ended:
            return  # The client has disconnected, or the login timed out.
        if failure is not None:
            self._fail(failure, answer)
        else:
            self._continue(exchange, response, answer)
            self._read_frames()

    def _fail(self, error: LoginFailed, answer: Callable[[bytes, ErrorCode], None]) -> None:
        self._connection.session.activity.claimed_user = error.user
        self._warn(f"the login with {self._mechanism} failed: {error}")
        self._refusal = error.message_for_client(self._mechanism)
        self._end()
        self._loop.call_later(self._rules.failure_delay_ms / 1000, self._answer_failure, answer)

    def _continue(self, exchange: ServerExchange, response: bytes, answer: Callable[[bytes, ErrorCode], None]) -> None:
        answer(response, ErrorCode.NONE)
        if exchange.is_complete:
            self._succeed(exchange)

    def _succeed(self, exchange: ServerExchange) -> None:
        rest = bytes(self._data)
        self._end()
        connection, logins = self._connection, self._logins
        identify(connection.session, exchange)
        if self._rules.session_ms(exchange):
            again = Reauthentication(connection, logins.dispatcher, lambda: logins.rules, exchange)
            connection.dispatch, connection.session.reauthentication = again.dispatch, again
        connection.take_over(rest)

    def _answer_failure(self, answer: Callable[[bytes, ErrorCode], None]) -> None:
        answer(b"", ErrorCode.SASL_AUTHENTICATION_FAILED)
        self._connection.drain()

    # --- answers and the end -----------------------------------------------------------------------------------

    def _answer_token(self, header: RequestHeader, token: bytes, error: ErrorCode) -> None:
        response = SaslAuthenticateResponse(error_code=error, error_message=None, auth_bytes=token)
        if error:
            response.error_message = self._refusal
        elif self._exchange is not None and self._exchange.is_complete:
            response.session_lifetime_ms = self._rules.session_ms(self._exchange)
        self._answer(header, response)

    def _answer_raw_token(self, token: bytes, error: ErrorCode) -> None:
        if error:
            return  # There is no way to send an error. The connection is closed.
        pending = self._pending(RequestHeader(ApiKey.SASL_AUTHENTICATE, 0, 0, None), SaslAuthenticateResponse)
        pending.frame = _SIZE.pack(len(token)) + token
        self._connection.response_ready()

    def _answer(self, header: RequestHeader, response: Response) -> None:
        self._pending(header, type(response)).respond(response)

    def _pending(self, header: RequestHeader, response_type: type[Response]) -> PendingResponse:
        """Add a pending response to the connection.

        The connection then sends it in request order with its other responses, such as the one to ApiVersions."""
        encode = encoder(response_type, header.api_version)
        is_flexible = response_header_is_flexible(header.api_key, header.api_version)
        pending = PendingResponse(self._connection, header.correlation_id, encode, is_flexible, request_bytes=0)
        self._connection.add_pending(pending)
        return pending

    def _warn(self, reason: str) -> None:
        self._connection.note_closing(reason)
        host = self._connection.session.client_host
        self._logins.warnings.write("listener %s, client %s: %s", self._logins.listener_name, host, reason)

    def _close(self, reason: str) -> None:
        """Log the reason, send the answers that are ready, and close the connection."""
        self._warn(reason)
        self._end()
        self._connection.drain()

    def _end(self) -> None:
        self._state = _State.ENDED
        self._logins.unfinished.pop(self, None)
        self._forget(len(self._data))
        if self._timer is not None:
            self._timer.cancel()
