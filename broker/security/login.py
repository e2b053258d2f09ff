"""SASL exchanges: the interface of all mechanisms, the requests of a client, and PLAIN (RFC 4616)."""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from typing import Protocol, TypeAlias

from millstream.protocol import Request, Response
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.sasl import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

# A request, the type of its response, and the version of both.
LoginRequest: TypeAlias = tuple[Request, type[Response], int]


class LoginFailed(Exception):
    """A login was refused. The message is for the log of this node. It contains no secret.

    `answer` is the error message that the client receives, if its mechanism has a message of its own. `user` is
    set only if that user exists, because another name may be a misplaced password."""

    def __init__(self, reason: str, *, answer: str = "", user: str | None = None) -> None:
        super().__init__(reason)
        self.user = user
        self._answer = answer

    def message_for_client(self, mechanism: str) -> str:
        return self._answer or f"Authentication failed: invalid credentials with SASL mechanism {mechanism}"


class ServerExchange(Protocol):
    """The server's side of one login. `user` is known when `is_complete`."""

    mechanism: str
    # Whether `respond` must run in a worker thread, because it reads files.
    blocks: bool
    user: str
    is_complete: bool
    # How long the login is valid before the client must log in again. 0 if the mechanism sets no limit.
    session_ms_max: int
    # Whether the client logs in with a delegation token.
    uses_token: bool

    def respond(self, token: bytes, /) -> bytes:
        """Returns the answer to a token of the client. Raises LoginFailed."""
        ...


class ClientExchange(Protocol):
    """The client's side of one login."""

    mechanism: str
    # Whether `first` and `respond` must run in a worker thread.
    blocks: bool
    is_complete: bool

    def first(self) -> bytes:
        """The first token to send."""
        ...

    def respond(self, token: bytes, /) -> bytes:
        """The answer to a token of the server. Raises LoginFailed."""
        ...


def next_login_request(login: ClientExchange, response: Response | None = None) -> LoginRequest | None:
    """The client's request that follows `response`, or the first one. None when the login is complete.

    Raises LoginFailed."""
    if response is None:
        return SaslHandshakeRequest(mechanism=login.mechanism), SaslHandshakeResponse, 1
    if isinstance(response, SaslHandshakeResponse):
        if response.error_code:
            raise LoginFailed(f"the broker only accepts {', '.join(response.mechanisms)}, not {login.mechanism}")
        token = login.first()
    else:
        assert isinstance(response, SaslAuthenticateResponse), response
        if response.error_code:
            raise LoginFailed(response.error_message or ErrorCode(response.error_code).name)
        token = login.respond(response.auth_bytes)
    return None if login.is_complete else (SaslAuthenticateRequest(auth_bytes=token), SaslAuthenticateResponse, 1)


class PlainServer:
    """The server's side of a PLAIN login.

    The client sends one token: authorization id, user and password, separated by zero bytes."""

    mechanism = "PLAIN"
    blocks = False

    def __init__(self, passwords: Mapping[str, str]) -> None:
        self.user = ""
        self.is_complete = False
        self.session_ms_max = 0
        self.uses_token = False
        self._passwords = passwords

    def respond(self, token: bytes) -> bytes:
        known = None
        for message in plain_messages(token):
            parts = message.split("\0", 3)
            if len(parts) != 3 or not parts[1] or not parts[2]:
                raise LoginFailed("the PLAIN message must have a user and a password")
            authorization, user, password = parts
            if self._is_password(user, password):
                if authorization not in ("", user):
                    raise LoginFailed("the client wants to act as another user")
                self.user, self.is_complete = user, True
                return b""
            known = user if user in self._passwords else known
        raise LoginFailed("the password is wrong, or the user does not exist", user=known)

    def _is_password(self, user: str, password: str) -> bool:
        expected = self._passwords.get(user)
        # Compare even for an unknown user, so that the duration does not show whether the user exists.
        is_equal = hmac.compare_digest(password.encode(), ("" if expected is None else expected).encode())
        return is_equal and expected is not None


def plain_messages(token: bytes) -> list[str]:
    """The possible decodings of a PLAIN message. A message that is not ASCII can have two.

    Java's clients read files as ISO 8859-1, and librdkafka sends the bytes of the file. If a password is saved in the
    other encoding, both send something other than what the user sees in the file."""
    try:
        sent = token.decode()
    except UnicodeDecodeError:
        return [token.decode("latin-1")]
    try:
        return [sent] if sent.isascii() else [sent, sent.encode("latin-1").decode()]
    except UnicodeError:
        return [sent]


class PlainClient:
    mechanism = "PLAIN"
    blocks = False

    def __init__(self, user: str, password: str) -> None:
        self.is_complete = False
        self._token = f"\0{user}\0{password}".encode()

    def first(self) -> bytes:
        return self._token

    def respond(self, token: bytes) -> bytes:
        self.is_complete = True
        return b""
