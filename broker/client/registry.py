"""Requests to a schema registry with Confluent's REST interface."""

from __future__ import annotations

import json
import re
import ssl
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlsplit

from millstream.broker.client.connection import CONNECT_TIMEOUT_S
from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.client.registry_answers import wrong_form
from millstream.broker.text.hosts import basic_authorization, host_text, split_login

RESPONSE_BYTES_MAX = 64 * 1024 * 1024
# The compatibility levels as users write them. A registry has them in capitals.
LEVELS = ("none", *(level + suffix for level in ("backward", "forward", "full") for suffix in ("", "_transitive")))

_NEXT_URL = re.compile(r",\s*(?=https?://)", re.I)
_PATH_OF_ALL_REGISTRIES = "/subjects?limit=1"
_REGISTRATION = re.compile(r"/subjects/[^/]+/versions")


class RegistryRefused(ClientError):
    """The registry answered with an error. `code` is Confluent's number for it, or the HTTP status."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code

    @property
    def is_failure(self) -> bool:
        """Whether this is a server error (5xx). The same request may then succeed later, or at another node."""
        return str(self.code).startswith("5")


class RegistryClient:
    """A blocking client for a schema registry.

    `url` may list several nodes with commas: the first one that answers is enough. Each may contain a login:
    http://alice:PASSWORD@host:8081. `tls` is used for https; None trusts the system's certificate authorities.
    Redirects are not followed, because they could send the password elsewhere."""

    def __init__(self, url: str, *, timeout_s: float, tls: ssl.SSLContext | None, login: str = "") -> None:
        """`login` is USER:PASSWORD. Raises ClientError if `url` is not a list of http or https addresses."""
        self._nodes = [_Node(address, timeout_s, tls, own or login) for address, own in split_addresses(url)]
        self.address = ",".join(node.address for node in self._nodes)

    def get(self, path: str) -> Any:
        """GET `path`, which may include a query string. Returns the same as `ask`. Raises ClientError."""
        return self.ask("GET", path)

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request. Returns the parsed JSON, or None if a lookup finds nothing. Raises ClientError."""
        *others, last = self._nodes
        for node in others:
            try:
                return node.ask(method, path, body)
            except ClientError as error:
                if isinstance(error, RegistryRefused) and not error.is_failure:
                    raise
                self._nodes = [*(each for each in self._nodes if each is not node), node]
        return last.ask(method, path, body)


class _Node:
    """One address of a registry."""

    def __init__(self, url: str, timeout_s: float, tls: ssl.SSLContext | None, login: str) -> None:
        try:
            parts = urlsplit(url if "://" in url else f"http://{url}")
            host, port = parts.hostname, parts.port
        except ValueError:
            host, port, parts = None, None, urlsplit("")
        if not host or parts.scheme not in ("http", "https"):
            # The message omits the given address, which may contain a password.
            raise InvalidArgument("use an address such as http://127.0.0.1:8081 for the schema registry")
        self._url = f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"
        self._timeout_s = timeout_s
        self._tls = tls
        self._headers = {"Accept": "application/json"}
        if login:
            self._headers["Authorization"] = basic_authorization(login)
        self.address = f"{parts.scheme}://{host_text(host)}" + (f":{port}" if port else "")

    def ask(self, method: str, path: str, body: Any) -> Any:
        status, content = self._send(method, path, body)
        found = read_answer(status, content, self.address, method, path, has_login="Authorization" in self._headers)
        # An unknown path has the plain code 404. Either the registry lacks this feature, or its address is wrong.
        is_unknown_path = found is None and json.loads(content).get("error_code", status) == status
        if is_unknown_path and self._send("GET", _PATH_OF_ALL_REGISTRIES, None)[0] == status:
            raise RegistryRefused(f"there is no schema registry at {self._url} (status 404): check the path", status)
        return found

    def _send(self, method: str, path: str, body: Any) -> tuple[int, bytes]:
        # Imported here to keep the start fast: most programs that import this module never contact a registry.
        from millstream.broker.platform.blocking_http import FAILURES, HttpClient, reason_of

        client = HttpClient(timeout_s=self._timeout_s, connect_timeout_s=CONNECT_TIMEOUT_S, tls=self._tls)
        headers, data = self._headers, None
        if body is not None:
            headers, data = {**headers, "Content-Type": "application/json"}, json.dumps(body).encode()
        try:
            with client.request(method, self._url + path, headers=headers, body=data) as response:
                content = response.read(RESPONSE_BYTES_MAX)
        except FAILURES as error:
            raise ClientError(f"the schema registry at {self.address} does not answer: {reason_of(error)}") from None
        return response.status, content


def quoted(subject: str) -> str:
    """The name of a subject as a part of a path."""
    return quote(subject, safe="", errors="surrogateescape")


def split_addresses(url: str) -> list[tuple[str, str]]:
    """Each address of a list with commas, and its login as USER:PASSWORD, or ""."""
    found = []
    for part in _NEXT_URL.split(url.strip(", ")):
        addresses, login = split_login(part)
        first, *others = [each.strip() for each in addresses.split(",")]
        found += [(first, login), *((each, "") for each in others)]
    return found


def read_answer(
    status: int, content: bytes, address: str, method: str = "GET", path: str = "", *, has_login: bool = False
) -> Any:
    """The JSON of an answer, or None if the registry does not have what was asked for. Raises RegistryRefused."""
    try:
        found = json.loads(content)
    except (ValueError, RecursionError):
        found = None
    # A 404 only means "not found" if its body has the registry's error code. A 404 without it may come from a proxy
    # while the registry restarts, and is raised as an error below.
    has_code = isinstance(found, dict) and found.keys() & {"error_code", "code"}
    is_write = method == "PUT" or (method == "POST" and _REGISTRATION.match(path))
    if status == HTTPStatus.NOT_FOUND and has_code and not is_write:
        return None
    if status == HTTPStatus.OK:
        if problem := "It sends no JSON data" if found is None else wrong_form(method, path, found):
            request = f"{method} {path.partition('?')[0]}"
            raise RegistryRefused(
                f"{address} does not answer {request} like a schema registry. {problem}. Check the address", status
            )
        return found
    reason, code = "", status
    if isinstance(found, dict):
        reason, code = found.get("message", ""), found.get("error_code", status)
    advice = ""
    if status == HTTPStatus.UNAUTHORIZED:
        advice = (
            ". Check the user name and the password"
            if has_login
            else ". Give it a login: http://USER:PASSWORD@HOST:8081"
        )
    raise RegistryRefused(
        f"the schema registry at {address} answered with status {status}{f': {reason}' if reason else ''}{advice}", code
    )
