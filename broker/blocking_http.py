"""The HTTP client for commands and worker threads. The event loop uses network/http_client.py.

It is made of the parts of urllib, which knows the proxy settings of the system and reads `file:` addresses.
"""

from __future__ import annotations

import ssl
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from email.message import Message
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPResponse, HTTPSConnection
from typing import IO, Any
from urllib.error import HTTPError, URLError

from millstream.broker.hosts import certificate_name, resolver_name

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
        opener = self._opener()
        # Some firewalls on the internet refuse requests without urllib's header User-Agent.
        request = urllib.request.Request(url, body, dict(opener.addheaders) if self.uses_proxy else {}, method=method)
        for name, value in (headers or {}).items():
            request.add_unredirected_header(name, value)
        try:
            answer = opener.open(request, timeout=min(self.timeout_s, self.connect_timeout_s or self.timeout_s))
        except HTTPError as error:
            answer = error
        with closing(answer):
            # A file has no status.
            yield Response(answer.status or HTTPStatus.OK, getattr(answer, "reason", ""), answer.headers, answer)

    def _opener(self) -> urllib.request.OpenerDirector:
        handlers = [
            _Connector(self),
            urllib.request.FileHandler(),
            urllib.request.DataHandler(),
            urllib.request.FTPHandler(),
            urllib.request.UnknownHandler(),
            urllib.request.HTTPErrorProcessor(),
            urllib.request.HTTPDefaultErrorHandler(),
        ]
        if self.uses_proxy:
            handlers.append(urllib.request.ProxyHandler())
        if self.follows_redirects:
            handlers.append(_Redirects())
        opener = urllib.request.OpenerDirector()
        for handler in handlers:
            opener.add_handler(handler)
        return opener


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    reason: str
    headers: Message
    _content: IO[bytes]

    def require_success(self) -> None:
        """Raises HTTPError, which is an OSError, unless the status is 2xx."""
        if not HTTPStatus.OK <= self.status < HTTPStatus.MULTIPLE_CHOICES:
            raise HTTPError("", self.status, self.reason, self.headers, None)

    def read(self, bytes_max: int) -> bytes:
        """The content. Raises ResponseTooLarge, or another of FAILURES."""
        if self._content.closed:  # the content of a redirect is dropped
            return b""
        content = self._content.read(bytes_max + 1)
        if len(content) > bytes_max:
            raise ResponseTooLarge("the response is too large")
        # With a size, `read` does not report that the connection ended before Content-Length was reached.
        if getattr(self._content, "length", None):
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


def reason_of(error: BaseException) -> str:
    """A few words for the user about one of FAILURES, such as "Connection refused"."""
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


class _Connection(HTTPConnection):
    """An HTTP connection that switches from the connect timeout to `connected_timeout_s` once it is connected."""

    def __init__(self, host: str, *, connected_timeout_s: float, **options: Any) -> None:
        super().__init__(host, **options)
        self._connected_timeout_s = connected_timeout_s

    def connect(self) -> None:
        self._open_socket()
        self.sock.settimeout(self._connected_timeout_s)

    def _open_socket(self) -> None:
        self.host = resolver_name(self.host)
        HTTPConnection.connect(self)


class _TlsConnection(_Connection, HTTPSConnection):
    """Unlike its base class, it leaves out a final dot of the host when it checks the certificate."""

    _context: ssl.SSLContext
    _tunnel_host: str | None

    def _open_socket(self) -> None:
        name = certificate_name(self._tunnel_host or self.host)
        super()._open_socket()
        self.sock = self._context.wrap_socket(self.sock, server_hostname=name)


class _Connector(urllib.request.AbstractHTTPHandler):
    """Opens http and https addresses. Unlike urllib's own handlers, it does not guess a Content-Type."""

    def __init__(self, client: HttpClient) -> None:
        super().__init__()
        self._client = client

    def http_open(self, request: urllib.request.Request) -> HTTPResponse:
        return self._open(_Connection, request)

    def https_open(self, request: urllib.request.Request) -> HTTPResponse:
        return self._open(_TlsConnection, request, context=self._client.tls or system_tls())

    def _open(self, connection: Any, request: urllib.request.Request, **options: Any) -> HTTPResponse:
        return self.do_open(connection, request, connected_timeout_s=self._client.timeout_s, **options)


class _Redirects(urllib.request.HTTPRedirectHandler):
    max_redirections = REDIRECTS_MAX

    def redirect_request(
        self, req: urllib.request.Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> urllib.request.Request | None:
        fp.close()  # urllib would read the content of the redirect without a limit
        if req.type == "https" and not newurl.lower().startswith("https:"):
            return None
        return super().redirect_request(req, fp, code, msg, headers, newurl)
