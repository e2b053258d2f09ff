"""Logins to the console and the schema registry with a user and password of the cluster (HTTP Basic, RFC 7617).

The users are the same as for Kafka clients: SCRAM users, and the PLAIN users of any listener. Browsers ask for the
password once, and send it with each request."""

from __future__ import annotations

import asyncio
import base64
import binascii
import hmac
import logging
import secrets
from collections import OrderedDict
from collections.abc import Mapping
from http import HTTPStatus

from millstream.broker.handler_support import Services
from millstream.broker.network.http import HttpError, HttpRequest
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.request import Session
from millstream.broker.security import (
    ITERATIONS_MIN,
    SALT_BYTES,
    SCRAM_MECHANISMS,
    ScramCredential,
    credential_of,
    salt_password,
)

logger = logging.getLogger(__name__)

# Passwords checked at the same time. Each check takes milliseconds of CPU time, so further ones wait.
CHECKS_MAX = 2
# How many hashes of correct passwords are cached, so that not every request needs a slow check.
REMEMBERED_MAX = 100
FAILURE_DELAY_S = 0.5


class HttpLogins:
    """Checks the user and password of HTTP requests.

    `client_id` is the client id of all sessions, and the name of this server in the log."""

    def __init__(self, services: Services, client_id: str, *, is_needed: bool) -> None:
        self._services = services
        self._client_id = client_id
        self._is_needed = is_needed
        self._secret = secrets.token_bytes(32)
        # By hash of user and password: the stored key that the password matched.
        self._known: OrderedDict[bytes, bytes] = OrderedDict()
        self._checks = asyncio.Semaphore(CHECKS_MAX)
        self._warnings = LimitedWarnings(logger, services.clock)

    async def session(self, request: HttpRequest) -> Session:
        """The session of the user who sent the request.

        Raises HttpError if a login is needed, and the request has no valid user and password."""
        if not self._is_needed:
            return Session("", request.client_host, self._client_id)
        user, password = _credentials(request.headers.get("authorization", ""))
        if not user:
            raise _login_needed(
                "log in with a user and password of this cluster. `millstream users set NAME` creates one"
            )
        if not await self._is_right(user, password):
            self._warnings.write("%s, client %s: the login failed", self._client_id, request.client_host)
            await asyncio.sleep(FAILURE_DELAY_S)
            raise _login_needed("the user or the password is wrong")
        return Session("", request.client_host, self._client_id, f"User:{user}")

    async def _is_right(self, user: str, password: str) -> bool:
        config = self._services.config
        for listener in config.listeners:
            plain = config.security_of(listener.name).login_modules.get("PLAIN")
            expected = None if plain is None else plain.users.get(user)
            if expected is not None and hmac.compare_digest(expected.encode(), password.encode()):
                return True
        stored = self._services.metadata.image.scram_credentials
        credentials = {name: stored.get((number, user)) for name, number in SCRAM_MECHANISMS.items()}
        fingerprint = hmac.digest(self._secret, f"{user}\0{password}".encode(), "sha256")
        known = self._known.get(fingerprint)
        if known is not None and any(each.stored_key == known for each in credentials.values() if each is not None):
            return True
        async with self._checks:
            key = await asyncio.to_thread(_matching_key, credentials, password)
        if key is not None:
            self._remember(fingerprint, key)
        return key is not None

    def _remember(self, fingerprint: bytes, stored_key: bytes) -> None:
        self._known[fingerprint] = stored_key
        if len(self._known) > REMEMBERED_MAX:
            self._known.popitem(last=False)


def _matching_key(credentials: Mapping[str, ScramCredential | None], password: str) -> bytes | None:
    """The stored key that belongs to the password. `credentials`: those of one user, by mechanism.

    A missing credential takes as long as a wrong password, so that the time does not show which users exist."""
    for mechanism, credential in credentials.items():
        salt = secrets.token_bytes(SALT_BYTES) if credential is None else credential.salt
        iterations = ITERATIONS_MIN if credential is None else credential.iterations
        found = credential_of(mechanism, salt_password(mechanism, password, salt, iterations), salt, iterations)
        if credential is not None and hmac.compare_digest(found.stored_key, credential.stored_key):
            return found.stored_key
    return None


def _credentials(header: str) -> tuple[str, str]:
    """The user and password in an Authorization header. Empty if the header is missing or malformed."""
    scheme, _, encoded = header.partition(" ")
    if scheme.lower() != "basic":
        return "", ""
    try:
        user, _, password = base64.b64decode(encoded, validate=True).decode().partition(":")
    except (binascii.Error, UnicodeDecodeError):
        return "", ""
    return user, password


def _login_needed(reason: str) -> HttpError:
    headers = {"WWW-Authenticate": 'Basic realm="Millstream", charset="UTF-8"'}
    return HttpError(HTTPStatus.UNAUTHORIZED, reason, headers)
