"""Request and response types of a node's HTTP servers: schema registry, admin port, and control port for tests."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from urllib.parse import urlsplit

from millstream.broker.text.hosts import comparable_host, ip_address_of, is_same_host


class HttpError(Exception):
    """The response is an error with this status and reason."""

    def __init__(self, status: HTTPStatus, reason: str, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(reason)
        self.status = status
        self.headers = headers or {}


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """An HTTP request that was received completely.

    `query` has the parameters behind the question mark, without decoding of percent signs, and `query_text` is their
    text. The names in `headers` are in lower case. A HEAD request has the method GET: its response is the same without
    the content. `has_client_left` returns True when the client no longer waits for the response."""

    method: str
    path: str
    query: Mapping[str, str]
    # The body and the headers may contain passwords, so they are not in the repr.
    body: bytes = field(repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    client_host: str = ""
    has_client_left: Callable[[], bool] = lambda: False
    query_text: str = ""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """An HTTP response.

    Long content is an iterator. Its next part is requested when the client has read most of the former ones. If
    it raises ConnectionError, the client gets a response without an end."""

    content: bytes | AsyncIterator[bytes]
    content_type: str = "application/json"
    status: HTTPStatus = HTTPStatus.OK
    headers: Mapping[str, str] = field(default_factory=dict)


def json_response(
    content: object, status: HTTPStatus = HTTPStatus.OK, headers: Mapping[str, str] | None = None
) -> HttpResponse:
    return HttpResponse(json.dumps(content).encode() + b"\n", status=status, headers=headers or {})


def is_expected_host(header: str, own_host: str) -> bool:
    """Whether the Host header names this node, and not the site of an attacker.

    With DNS rebinding, a page from elsewhere resolves its own name to 127.0.0.1, to read what this node answers. An
    address or `localhost` cannot be such a name.
    """
    try:
        name = urlsplit(f"//{header}").hostname
    except ValueError:
        return False
    if not name:
        return False
    name = comparable_host(name)
    is_local = name == "localhost" or name.endswith(".localhost")
    return is_local or is_same_host(name, own_host) or ip_address_of(name) is not None


def is_same_site(host: str, origin: str | None) -> bool:
    """Whether a page of this node sent the request, and not one of another site.

    Tools other than browsers send no Origin header.
    """
    if origin is None:
        return True
    try:
        return urlsplit(origin).netloc == host
    except ValueError:
        return False
