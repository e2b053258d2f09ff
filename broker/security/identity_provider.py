"""Requests to an OAuth identity provider, for its keys or for a token. All functions block."""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import TypeVar
from urllib.error import HTTPError

from millstream.broker.config.listener_security import security_of
from millstream.broker.platform.blocking_http import HttpClient
from millstream.broker.security.tls import client_context

TIMEOUT_S = 10.0
RETRY_PAUSES_S = (0.1, 0.2, 0.4, 0.8)

T = TypeVar("T")


def provider_client(url: str, options: Mapping[str, str], *, follows_redirects: bool = False) -> HttpClient:
    """A client with the `ssl.*` options of a login module (KIP-768). Raises ConfigError if a store is unusable.

    The stores of listeners do not count: their authorities are trusted for clients, and not for signing keys."""
    ours = {name: value for name, value in options.items() if name.startswith("ssl.")}
    has_own_tls = ours and url.lower().startswith("https:")
    tls = client_context(security_of("PROVIDER", "SSL", ours).settings) if has_own_tls else None
    return HttpClient(timeout_s=TIMEOUT_S, tls=tls, uses_proxy=True, follows_redirects=follows_redirects)


def retried(request: Callable[[], T]) -> T:
    """Repeat a request while the provider is overloaded or drops the connection."""
    for pause_s in RETRY_PAUSES_S:
        try:
            return request()
        except HTTPError as error:
            if error.code < HTTPStatus.INTERNAL_SERVER_ERROR and error.code != HTTPStatus.TOO_MANY_REQUESTS:
                raise
        except ConnectionResetError:
            pass
        time.sleep(pause_s)
    return request()


def advice_for(error: BaseException) -> str:
    """A sentence to append to the reason of a failed request, or nothing."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return '. For a private certificate authority, add ssl.truststore.location="FILE" to sasl.jaas.config'
    return ""
