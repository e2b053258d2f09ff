"""Fetches the public keys with which OAUTHBEARER tokens are checked, and keeps them current."""

from __future__ import annotations

import asyncio
import logging

from millstream.broker.blocking_http import FAILURES, HttpClient, ResponseTooLarge
from millstream.broker.config import ConfigError, SecuritySettings
from millstream.broker.event_loop.background import in_worker
from millstream.broker.installation import how_to_install_extra
from millstream.broker.security.oauthbearer import TokenKeys, TokenRules

logger = logging.getLogger(__name__)

FETCH_TIMEOUT_S = 10.0
DOCUMENT_BYTES_MAX = 1024 * 1024
# The shortest time between two key downloads that tokens with an unknown key id cause. Anybody can send such a token,
# and must not be able to flood the identity provider that way.
UNKNOWN_KEY_REFRESH_S = 60.0


class TokenKeySource:
    """The keys at sasl.oauthbearer.jwks.endpoint.url, for one listener."""

    def __init__(self, settings: SecuritySettings, *, loop: asyncio.AbstractEventLoop) -> None:
        """Fetches the keys. Raises ConfigError if that fails."""
        assert settings.sasl_oauthbearer_jwks_endpoint_url is not None, "checked with the configuration"
        self._url = settings.sasl_oauthbearer_jwks_endpoint_url
        self._refresh_s = settings.sasl_oauthbearer_jwks_endpoint_refresh_ms / 1000
        self._loop = loop
        self._not_before_s = 0.0
        self._task: asyncio.Task[None] | None = None
        rules = TokenRules(
            audience=settings.sasl_oauthbearer_expected_audience,
            any_audience=settings.sasl_oauthbearer_allow_unverified_audience,
            issuer=settings.sasl_oauthbearer_expected_issuer or "",
            user_claim=settings.sasl_oauthbearer_sub_claim_name,
            scope_claim=settings.sasl_oauthbearer_scope_claim_name,
            skew_s=settings.sasl_oauthbearer_clock_skew_seconds,
        )
        self.keys = TokenKeys(rules, self._refresh_soon)
        try:
            self.keys.load(_fetch(self._url))
        except ImportError:
            raise ConfigError(f"OAUTHBEARER needs PyJWT: {how_to_install_extra('oauth')}", key=None) from None
        except FAILURES as error:
            key = "sasl.oauthbearer.jwks.endpoint.url"
            raise ConfigError(f"{key}: no keys from {self._url}: {error}", key=key) from None
        self._schedule()

    def _schedule(self) -> None:
        self._due = self._loop.call_later(self._refresh_s, self._refresh)

    def close(self) -> None:
        self._due.cancel()
        if self._task is not None:
            self._task.cancel()

    def _refresh_soon(self) -> None:
        if self._loop.time() >= self._not_before_s:
            self._due.cancel()
            self._refresh()

    def _refresh(self) -> None:
        self._not_before_s = self._loop.time() + UNKNOWN_KEY_REFRESH_S
        self._schedule()
        self._task = self._loop.create_task(self._load(), name="token-keys")

    async def _load(self) -> None:
        try:
            self.keys.load(await in_worker(_fetch, self._url))
        except FAILURES as error:
            logger.warning("the keys for OAUTHBEARER stay as they are: %s: %s", self._url, error)


def _fetch(url: str) -> bytes:
    """Download the document with the keys. Raises one of FAILURES."""
    client = HttpClient(timeout_s=FETCH_TIMEOUT_S, uses_proxy=True, follows_redirects=True)
    with client.request("GET", url) as response:
        response.require_success()
        try:
            return response.read(DOCUMENT_BYTES_MAX)
        except ResponseTooLarge:
            raise ValueError("the document is too long") from None
