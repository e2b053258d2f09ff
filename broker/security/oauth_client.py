"""OAUTHBEARER as a client (KIP-768): get a token from an identity provider or a file, and log in with it.

| setting | |
|---|---|
| `sasl.oauthbearer.token.endpoint.url` | an https address, or `file:///…` with a token that another program renews |
| `sasl.oauthbearer.client.credentials.client.id`, `.client.secret`, `sasl.oauthbearer.scope` | sent to the provider |
| `sasl.oauthbearer.header.urlencode` | whether the id and the secret are percent-encoded first |
| `sasl.jaas.config` | `ssl.*` for the provider, `extension_NAME` for the broker, and the options of OLDER_OPTIONS |

Not implemented: signed assertions in place of a secret, and custom classes that retrieve tokens.
"""

from __future__ import annotations

import json
import logging
import re
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Mapping
from urllib.parse import quote_plus, urlencode, urlsplit

from millstream.broker.config import ConfigError
from millstream.broker.config.listener_security import refuse_login_in
from millstream.broker.platform.blocking_http import FAILURES, reason_of
from millstream.broker.security.identity_provider import advice_for, provider_client, retried
from millstream.broker.security.login import LoginFailed

logger = logging.getLogger(__name__)

URL = "sasl.oauthbearer.token.endpoint.url"
CLIENT_ID = "sasl.oauthbearer.client.credentials.client.id"
CLIENT_SECRET = "sasl.oauthbearer.client.credentials.client.secret"
SCOPE = "sasl.oauthbearer.scope"
# The JAAS options that these settings replace since KIP-1139. As in Kafka, the setting wins.
OLDER_OPTIONS = {CLIENT_ID: "clientId", CLIENT_SECRET: "clientSecret", SCOPE: "scope"}
_URLENCODE = "sasl.oauthbearer.header.urlencode"
_RETRIEVER = "sasl.oauthbearer.jwt.retriever.class"
_KNOWN_RETRIEVERS = ("", "DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever")
# The size limit for the answer with a token. Tokens have a few kilobytes.
ANSWER_BYTES_MAX = 64 * 1024
# A token is renewed after this fraction of its lifetime.
RENEWED_AFTER = 0.8
# The pause after a failed renewal, while the former token is still valid.
RENEWAL_PAUSE_S = 10.0
_TOKEN = re.compile(r"[A-Za-z0-9\-_.~+/=]+")
_EXTENSION = "extension_"


def login_options(settings: Mapping[str, str], jaas_options: Mapping[str, str]) -> dict[str, str]:
    """The options of the JAAS string, with the client's settings that replace or change them."""
    options = {**jaas_options, **{name: settings[key] for key, name in OLDER_OPTIONS.items() if settings.get(key)}}
    if settings.get(_URLENCODE, "").lower() == "true":
        options |= {name: quote_plus(options[name]) for name in ("clientId", "clientSecret") if name in options}
    ignored = [key for key in settings if key.startswith("sasl.oauthbearer.assertion.")]
    if settings.get(_RETRIEVER, "").rpartition(".")[2] not in _KNOWN_RETRIEVERS:
        ignored.append(_RETRIEVER)
    if ignored:
        logger.warning("ignored, because only a client secret or a token file is supported: %s", ", ".join(ignored))
    return options


class TokenSource:
    """Returns a valid token. Several threads may log in at the same time."""

    def __init__(self, url: str, options: Mapping[str, str], clock_s: Callable[[], float] = time.monotonic) -> None:
        """Check the settings of the source. `options` are those of `login_options`. Raises ConfigError."""
        refuse_login_in(URL, url)
        scheme = urlsplit(url).scheme
        if scheme not in ("https", "http", "file"):
            raise ConfigError(f"{URL} must begin with https:// or file://", key=URL)
        if scheme != "file" and not ("clientId" in options and "clientSecret" in options):
            sentence = f"set {CLIENT_ID} and {CLIENT_SECRET}, or clientId and clientSecret in sasl.jaas.config"
            raise ConfigError(sentence, key="sasl.jaas.config")
        self.extensions = {
            name.removeprefix(_EXTENSION): value for name, value in options.items() if name.startswith(_EXTENSION)
        }
        self._url, self._is_file = url, scheme == "file"
        self._options = options
        self._lock = threading.Lock()
        self._client = provider_client(url, options)
        self._clock_s = clock_s
        self._token, self._renewed_at_s, self._expires_at_s = "", 0.0, 0.0

    def token(self) -> str:
        """A valid token, which is fetched if necessary. Blocks. Raises LoginFailed."""
        with self._lock:
            if self._clock_s() >= self._renewed_at_s:
                self._renew()
            return self._token

    def _renew(self) -> None:
        try:
            self._token, valid_s = retried(self._fetch)
        except (*FAILURES, LookupError, TypeError, RecursionError) as error:  # the answer may be secret: never show it
            if self._clock_s() < self._expires_at_s:
                self._renewed_at_s = min(self._clock_s() + RENEWAL_PAUSE_S, self._expires_at_s)
                return
            place = urlsplit(self._url).hostname or "its file"
            reason = reason_of(error) if isinstance(error, OSError) else "no valid answer"
            raise LoginFailed(f"there is no token from {place}: {reason}{advice_for(error)}") from None
        now_s = self._clock_s()
        self._renewed_at_s, self._expires_at_s = now_s + RENEWED_AFTER * valid_s, now_s + valid_s

    def _fetch(self) -> tuple[str, float]:
        """The token, and for how long it is valid."""
        if self._is_file:
            token, valid_s = self._read("GET").strip(), 0.0
        else:
            form = {"grant_type": "client_credentials"}
            if "scope" in self._options:
                form["scope"] = self._options["scope"]
            login = f"{self._options['clientId']}:{self._options['clientSecret']}"
            headers = {
                "Authorization": f"Basic {b64encode(login.encode()).decode()}",
                "Content-Type": "application/x-www-form-urlencoded",
            }
            found = json.loads(self._read("POST", headers, urlencode(form).encode()))
            token, valid_s = str(found["access_token"]), float(found.get("expires_in") or 0)
        if not _TOKEN.fullmatch(token):
            raise ValueError("not a token")
        return token, valid_s

    def _read(self, method: str, headers: Mapping[str, str] | None = None, body: bytes | None = None) -> str:
        with self._client.request(method, self._url, headers=headers, body=body) as response:
            response.require_success()
            return response.read(ANSWER_BYTES_MAX).decode()


class OAuthClient:
    """The client's side of one login."""

    mechanism = "OAUTHBEARER"
    blocks = True

    def __init__(self, source: TokenSource, host: str) -> None:
        self.is_complete = False
        self._source = source

    def first(self) -> bytes:
        extensions = "".join(f"{name}={value}\x01" for name, value in self._source.extensions.items())
        return f"n,,\x01auth=Bearer {self._source.token()}\x01{extensions}\x01".encode()

    def respond(self, token: bytes) -> bytes:
        """Answer the server's message.

        The server accepts a token with an empty message. The client confirms any other message with the byte 1, and the
        server then explains the failure."""
        self.is_complete = not token
        return b"\x01" if token else b""
