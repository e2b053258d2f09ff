"""The HTTP client for commands and worker threads. The event loop uses network/http_client.py.

urllib3 sends the requests. Its errors repeat the address, which may be secret, so callers get their causes instead.
"""

from __future__ import annotations

import ssl
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import lru_cache
from http import HTTPStatus
from http.client import HTTPException
from typing import IO, Any
from urllib.error import HTTPError, URLError
from urllib.parse import urljoin, urlsplit

from millstream.broker.text.hosts import basic_authorization, resolver_name, split_login

REDIRECTS_MAX = 10
# What a request raises. ValueError is for an address or a header that cannot be sent.
FAILURES = (OSError, HTTPException, ValueError)


class ResponseTooLarge(HTTPException):
    """The content is longer than the caller allows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpClient:
    """Sends each request on a connection of its own.

    `timeout_s` limits each wait for the server, and `connect_timeout_s` the wait for a connection if that is shorter.
    Without `tls`, the certificate authorities of the system are trusted.
    `uses_proxy`: the server may be on the internet, so `https_proxy`, `http_proxy` and `no_proxy` apply.
    `follows_redirects`: the next request has neither the headers nor the body, so credentials never follow. After
    https, only https is followed."""

    timeout_s: float
    connect_timeout_s: float | None = None
    tls: ssl.SSLContext | None = None
    uses_proxy: bool = False
    follows_redirects: bool = False

    @contextmanager
    def request(
        self, method: str, url: str, *, headers: Mapping[str, str] | None = None, body: bytes | None = None
    ) -> Iterator[Response]:
        """Yields the response with any status, before its content is read. Raises one of FAILURES."""
        if url.lower().startswith("file:"):
            with urllib.request.urlopen(url) as file:
                yield Response(HTTPStatus.OK, "", file.headers, file)
            return
        for redirects_left in range(REDIRECTS_MAX if self.follows_redirects else 0, -1, -1):
            with closing(self._send(method, url, headers, body)) as answer:
                location = redirects_left and answer.get_redirect_location()
                if not location or urlsplit(urljoin(url, location)).scheme not in ("https", urlsplit(url).scheme):
                    yield Response(answer.status, answer.reason, answer.headers, answer)
                    return
            method, url, headers, body = "GET", urljoin(url, location), None, None

    def _send(self, method: str, url: str, headers: Mapping[str, str] | None, body: bytes | None) -> Any:
        import urllib3

        parts = urlsplit(url)
        if parts.scheme not in ("http", "https"):
            raise ValueError("the address must begin with https://, http:// or file:")
        connect_s = min(self.timeout_s, self.connect_timeout_s or self.timeout_s)
        options: dict[str, Any] = {"timeout": urllib3.Timeout(connect=connect_s, read=self.timeout_s), "retries": False}
        if parts.scheme == "https":
            options["ssl_context"] = self.tls or _kept_system_tls(ssl.get_default_verify_paths())
            options["assert_hostname"] = False if self.tls and not self.tls.check_hostname else None
        proxy = urllib.request.getproxies().get(parts.scheme) if self.uses_proxy else None
        pool: urllib3.ProxyManager | urllib3.HTTPConnectionPool
        with _plain_errors():
            if proxy and not urllib.request.proxy_bypass(parts.netloc):
                address, login = split_login(proxy)
                pool = urllib3.ProxyManager(
                    address if "://" in address else f"http://{address}",
                    proxy_headers={"Proxy-Authorization": basic_authorization(login)} if login else None,
                    **options,
                )
            else:
                host = resolver_name(parts.hostname or "")
                pool = urllib3.PoolManager(**options).connection_from_host(host, parts.port, parts.scheme)
                # Given a whole address, urllib3 would remove a part of the path such as `..`, which can be a name.
                url = (parts.path or "/") + (parts.query and f"?{parts.query}")
            try:
                return pool.urlopen(
                    method, url, body=body, headers=headers, redirect=False, preload_content=False, decode_content=False
                )
            finally:
                if self.tls:  # urllib3 announces HTTP in the context, which connections to brokers may share
                    self.tls.set_alpn_protocols([])


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    reason: str
    headers: Any
    _content: IO[bytes]

    def require_success(self) -> None:
        """Raises HTTPError, which is an OSError, unless the status is 2xx."""
        if not HTTPStatus.OK <= self.status < HTTPStatus.MULTIPLE_CHOICES:
            raise HTTPError("", self.status, self.reason, self.headers, None)

    def read(self, bytes_max: int) -> bytes:
        """The content. Raises ResponseTooLarge, or another of FAILURES."""
        with _plain_errors():
            content = self._content.read(bytes_max + 1)
        if len(content) > bytes_max:
            raise ResponseTooLarge("the response is too large")
        # With a size, `read` does not report that the connection ended before Content-Length was reached.
        if getattr(self._content, "length_remaining", None):
            raise HTTPException("the response is incomplete")
        return content


def system_tls() -> ssl.SSLContext:
    """A context for HTTPS that trusts the certificate authorities of the system. Blocks while it loads them."""
    context = ssl.create_default_context()
    # Python sets this flag from 3.13 on. It refuses authorities that Java, curl and our listeners accept, such as one
    # from a plain `openssl req`.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.set_alpn_protocols(["http/1.1"])
    return context


@lru_cache(1)
def _kept_system_tls(_paths: ssl.DefaultVerifyPaths) -> ssl.SSLContext:
    """Loading the authorities takes longer than a request. urllib3 changes the context, so nothing else gets it."""
    return system_tls()


def reason_of(error: BaseException) -> str:
    """A few words for the user about one of FAILURES, such as "Connection refused"."""
    if isinstance(error, HTTPError):
        return f"HTTP status {error.code} {error.reason}".strip()  # Tomcat, for one, sends no reason
    cause = error.reason if isinstance(error, URLError) else error
    return getattr(cause, "strerror", None) or str(cause) or type(cause).__name__


def cause_of(error: BaseException) -> str:
    """Like `reason_of`, for health warnings. The text has nothing of the address, or of the content of the response."""
    if isinstance(error, HTTPError):
        return f"HTTP status {error.code}"
    cause = error.reason if isinstance(error, URLError) else error
    if isinstance(cause, TimeoutError):
        return "the server does not answer"
    return getattr(cause, "strerror", None) or type(error).__name__


@contextmanager
def _plain_errors() -> Iterator[None]:
    """Replace an error of urllib3 with the error of the socket, of TLS or of HTTP that caused it."""
    from urllib3.exceptions import HTTPError as LibraryError

    try:
        yield
    except LibraryError as error:
        cause: BaseException | None = error
        while isinstance(cause, LibraryError):
            cause = cause.__cause__ or cause.__context__
        raise (cause if isinstance(cause, OSError | HTTPException) else HTTPException(type(error).__name__)) from None
