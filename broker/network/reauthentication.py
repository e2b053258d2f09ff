"""Logging in again on an open connection (KIP-368, connections.max.reauth.ms).

Before its login expires, the client repeats it as the same user and with the same mechanism. If it does not, its next
request closes the connection, after the responses to earlier ones. Connections whose login never expires do not use
this module.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable
from math import inf

from millstream.broker.network.connection import Connection
from millstream.broker.network.dispatch import Dispatcher
from millstream.broker.network.login_settings import LoginRules, identify, login_step
from millstream.broker.security import LoginFailed, ServerExchange
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.sasl import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

# The shortest time between two logins on one connection. An earlier SaslHandshake gets ILLEGAL_SASL_STATE.
INTERVAL_MS_MIN = 1000

_LOGIN_KEYS = tuple(struct.pack(">h", key) for key in (ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE))


class Reauthentication:
    """Passes the requests of one connection on to `dispatcher`, until the login expires.

    It also answers the login requests of the session."""

    def __init__(
        self, connection: Connection, dispatcher: Dispatcher, rules: Callable[[], LoginRules], first: ServerExchange
    ) -> None:
        """Begin to watch the login's expiry. `rules` returns the current ones, and `first` is the first login."""
        self._clock = dispatcher.clock
        # None after the connection has ended, so that no reference cycle keeps it.
        self._connection: Connection | None = connection
        self._dispatcher = dispatcher
        self._rules = rules
        self._mechanism = first.mechanism
        self._user = first.user
        self._exchange: ServerExchange | None = None
        self._renew(first)
        connection.session.when_disconnected(self, self._disconnected)

    def _disconnected(self) -> None:
        self._connection = None

    def _renew(self, exchange: ServerExchange) -> None:
        self._began_ms = self._clock.monotonic_ms()
        self._session_ms = self._rules().session_ms(exchange)
        self._expires_ms = self._began_ms + (self._session_ms or inf)
        self._has_handshake = False
        self._exchange = None

    def dispatch(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> None:
        if self._clock.monotonic_ms() < self._expires_ms or data.startswith(_LOGIN_KEYS, start):
            self._dispatcher.dispatch(connection, data, start, end)
        else:
            connection.refuse_request("it did not log in again in time (connections.max.reauth.ms)")

    def handshake(self, request: SaslHandshakeRequest) -> SaslHandshakeResponse:
        response = SaslHandshakeResponse(mechanisms=list(self._rules().mechanisms))
        if self._clock.monotonic_ms() < self._began_ms + INTERVAL_MS_MIN:
            response.error_code = ErrorCode.ILLEGAL_SASL_STATE
        elif request.mechanism != self._mechanism or self._mechanism not in response.mechanisms:
            response.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
        else:
            self._has_handshake, self._exchange = True, None
        return response

    async def authenticate(self, request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
        connection = self._connection
        if connection is None or not self._has_handshake:
            return SaslAuthenticateResponse(
                error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message="SaslHandshake must come first"
            )
        try:
            exchange = self._exchange = self._exchange or self._rules().new_exchange(self._mechanism)
            token = await login_step(exchange, exchange.respond, request.auth_bytes)
            response = SaslAuthenticateResponse(error_message=None, auth_bytes=token)
            if exchange.is_complete and exchange.user != self._user:
                raise LoginFailed("the user is another one than before")
        except LoginFailed as error:
            connection.refuse_request(f"the new login with {self._mechanism} failed: {error}")
            await asyncio.sleep(self._rules().failure_delay_ms / 1000)  # slows down password guessing
            return SaslAuthenticateResponse(
                error_code=ErrorCode.SASL_AUTHENTICATION_FAILED,
                error_message=error.message_for_client(self._mechanism),
            )
        if exchange.is_complete:
            # Update the session, because the new login may differ from the first, for example by a newer delegation
            # token.
            identify(connection.session, exchange)
            self._renew(exchange)
            response.session_lifetime_ms = self._session_ms
        return response
