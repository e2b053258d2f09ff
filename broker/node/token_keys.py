"""Fetches the public keys with which OAUTHBEARER tokens are checked, and keeps them current.

A token with an unknown key causes another download, at most every ten seconds. A listener that gets this mechanism
while it runs keeps its former SASL settings until the keys have arrived.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from importlib.util import find_spec

from millstream.broker.config import ConfigError, SecuritySettings
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.event_loop.task_failures import RECURS_AFTER_S, raise_if_stopping
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.health.background import service_finding
from millstream.broker.health.findings import Finding
from millstream.broker.platform.blocking_http import FAILURES, ResponseTooLarge, cause_of
from millstream.broker.platform.installation import how_to_install_extra
from millstream.broker.platform.outside_threads import OutsideThreads
from millstream.broker.security.identity_provider import advice_for, provider_client, retried
from millstream.broker.security.oauthbearer import TokenKeys, TokenRules

logger = logging.getLogger(__name__)

DOCUMENT_BYTES_MAX = 1024 * 1024
# The shortest time between two key downloads that tokens with an unknown key id cause. Anybody can send such a token,
# and must not be able to flood the identity provider that way.
UNKNOWN_KEY_REFRESH_S = 10.0
# The pauses after failed downloads, as in Kafka.
RETRY_PAUSE_S_MIN, RETRY_PAUSE_S_MAX = 0.1, 10.0
# Each wait for the server has a shorter limit. This one also ends a look-up, a trickling response and a hanging file.
DOWNLOAD_S_MAX = 40.0
DOWNLOADS_MAX = 4

_FAILURES = (*FAILURES, ConfigError)


class TokenKeySource:
    """The keys at sasl.oauthbearer.jwks.endpoint.url, for one listener.

    `options` returns those of the listener's login module. Its stores are read again for each download."""

    def __init__(
        self,
        settings: SecuritySettings,
        options: Callable[[], Mapping[str, str]] = dict,
        *,
        loop: asyncio.AbstractEventLoop,
        on_first_keys: Callable[[], None] | None = None,
    ) -> None:
        """Blocks until the keys are downloaded. Raises ConfigError if that fails.

        With `on_first_keys`, it returns at once, retries in the background, and calls that function on success."""
        if find_spec("jwt") is None:
            raise ConfigError(f"OAUTHBEARER needs PyJWT: {how_to_install_extra('oauth')}", key=None)
        assert settings.sasl_oauthbearer_jwks_endpoint_url is not None, "checked with the configuration"
        self._url = settings.sasl_oauthbearer_jwks_endpoint_url
        self._refresh_s = settings.sasl_oauthbearer_jwks_endpoint_refresh_ms / 1000
        self._loop = loop
        self._options = options
        self._threads = OutsideThreads("token-keys", threads_max=DOWNLOADS_MAX, call_s_max=DOWNLOAD_S_MAX)
        # Why the downloads keep failing, or "".
        self._cause = ""
        self._has_unknown_key = asyncio.Event()
        rules = TokenRules(
            audience=settings.sasl_oauthbearer_expected_audience,
            any_audience=settings.sasl_oauthbearer_allow_unverified_audience,
            issuer=settings.sasl_oauthbearer_expected_issuer or "",
            user_claim=settings.sasl_oauthbearer_sub_claim_name,
            scope_claim=settings.sasl_oauthbearer_scope_claim_name,
            skew_s=settings.sasl_oauthbearer_clock_skew_seconds,
        )
        self.keys = TokenKeys(rules, self._has_unknown_key.set)
        self.has_keys = False
        if on_first_keys is None:
            self._load_now()
        self._task = start_task(self._keep_current(on_first_keys), TaskKind.VITAL, name="token-keys", loop=loop)

    def close(self) -> None:
        self._task.cancel()

    def findings(self, node_id: int, listener: str) -> Iterator[Finding]:
        if self._cause:
            yield service_finding(
                node_id,
                f"cannot download the OAUTHBEARER keys (JWKS) of the listener {listener}",
                f"Cause: {self._cause}. Tokens with new keys are refused, and the node could not start again. Check "
                "the identity provider at sasl.oauthbearer.jwks.endpoint.url.",
            )

    def _load_now(self) -> None:
        try:
            self.keys.load(retried(lambda: _fetch(self._url, self._options())))
        except _FAILURES as error:
            key = "sasl.oauthbearer.jwks.endpoint.url"
            raise ConfigError(f"{key}: no keys from {self._url}: {error}{advice_for(error)}", key=key) from None
        self.has_keys = True

    async def _keep_current(self, on_first_keys: Callable[[], None] | None) -> None:
        if on_first_keys is not None:
            await self._refresh()
            self.has_keys = True
            on_first_keys()
        not_before_s = 0.0
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._refresh_s):
                    await self._has_unknown_key.wait()
                    await asyncio.sleep(max(0.0, not_before_s - self._loop.time()))
                    not_before_s = self._loop.time() + UNKNOWN_KEY_REFRESH_S
            await self._refresh()

    async def _refresh(self) -> None:
        """Download the keys until that succeeds, because the former ones may have been withdrawn."""
        failures, began_s = 0, self._loop.time()
        while True:
            self._has_unknown_key.clear()
            try:
                self.keys.load(await self._threads.run(_fetch, self._url, self._options()))
                break
            except BaseException as error:  # noqa: BLE001 - health reports it, and the next document may be usable
                raise_if_stopping(error)
                if self._loop.time() - began_s >= RECURS_AFTER_S:
                    self._cause = cause_of(error)
                if not failures:
                    state = "stay as they are" if self.has_keys else "are missing"
                    logger.warning("the keys for OAUTHBEARER %s: %s: %s%s", state, self._url, error, advice_for(error))
            failures += 1
            await asyncio.sleep(growing_pause_s(failures, RETRY_PAUSE_S_MIN, RETRY_PAUSE_S_MAX))
        self._cause = ""
        if failures:
            logger.info("the keys for OAUTHBEARER are current again")


def _fetch(url: str, options: Mapping[str, str]) -> bytes:
    """Download the document with the keys. Raises one of FAILURES, or ConfigError."""
    client = provider_client(url, options, follows_redirects=True)
    with client.request("GET", url) as response:
        response.require_success()
        try:
            return response.read(DOCUMENT_BYTES_MAX)
        except ResponseTooLarge:
            raise ValueError("the document is too long") from None
