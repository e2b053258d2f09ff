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

from millstream.broker.config import BrokerConfig
from millstream.broker.handler_support import Services
from millstream.broker.network.http import HttpError, HttpRequest
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.network.request import Session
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
# The most colons in the name of a user.
COLONS_MAX = 8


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
        readings = _readings(request.headers.get("authorization", ""))
        if not readings:
            raise _login_needed(
                "log in with a user and password of this cluster. `millstream users set NAME` creates one"
            )
        for user, password in [each for each in readings if self._exists(each[0])] or readings[:1]:
            if await self._is_right(user, password):
                return Session("", request.client_host, self._client_id, f"User:{user}")
        self._warnings.write("%s, client %s: the login failed", self._client_id, request.client_host)
        await asyncio.sleep(FAILURE_DELAY_S)
        raise _login_needed("the user or the password is wrong")

    def _exists(self, user: str) -> bool:
        stored = self._services.metadata.image.scram_credentials
        has_scram = any((number, user) in stored for number in SCRAM_MECHANISMS.values())
        return has_scram or any(user in users for users in plain_users(self._services.config))

    async def _is_right(self, user: str, password: str) -> bool:
        for users in plain_users(self._services.config):
            expected = users.get(user)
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


def plain_users(config: BrokerConfig) -> list[Mapping[str, str]]:
    """The passwords by user, of each listener with PLAIN."""
    modules = [config.security_of(listener.name).login_modules.get("PLAIN") for listener in config.listeners]
    return [each.users for each in modules if each is not None]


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


def _readings(header: str) -> list[tuple[str, str]]:
    """Each user and password that an Authorization header can mean. Empty if the header is missing or malformed.

    A colon separates the two. RFC 7617 allows none in a name, but Kafka has users such as `svc:app`."""
    scheme, _, encoded = header.partition(" ")
    if scheme.lower() != "basic":
        return []
    try:
        parts = base64.b64decode(encoded, validate=True).decode().split(":", COLONS_MAX + 1)
    except (binascii.Error, UnicodeDecodeError):
        return []
    return [(user, ":".join(parts[place:])) for place in range(1, len(parts)) if (user := ":".join(parts[:place]))]


def _login_needed(reason: str) -> HttpError:
    headers = {"WWW-Authenticate": 'Basic realm="Millstream", charset="UTF-8"'}
    return HttpError(HTTPStatus.UNAUTHORIZED, reason, headers)
