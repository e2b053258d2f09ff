"""The REST interface of one Kafka Connect worker. Every request has a limit of time and size."""

from __future__ import annotations

import asyncio
import json
import re
import ssl
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, TypeVar
from urllib.parse import urlsplit

from millstream.broker.network.http import HttpError
from millstream.broker.network.http_client import exchange
from millstream.broker.platform.blocking_http import system_tls
from millstream.broker.text.hosts import basic_authorization, split_login

RESPONSE_BYTES_MAX = 16 * 1024 * 1024
REQUESTS_MAX = 4
REBALANCE_PAUSE_S = 0.25
# Workers send this refusal with status 500, and their other refusals during a rebalance with 409.
_REBALANCE_EXPECTED = "because a rebalance is expected"
# Matches the user and password in a URL. Oracle's JDBC URLs have no `//` before them.
_LOGIN_IN_ADDRESS = re.compile(r"((?<=//)[^\s/?#]+|(?<=:thin:|:oci8:)[^\s@]+|(?<=:oci:)[^\s@]+)(?=@)")
# Matches secret parameters of a URL, such as `password=...` in a JDBC URL.
_SECRET_PARAMETER = re.compile(
    r"((?:password|passwd|pwd|secret|token|accountkey|accesskey|api[_-]?key|\bsig)=)(?:\"[^\"]*\"|[^&;\s]+)", re.I
)
HIDDEN = "(hidden)"
# Match the parts of Connect's error messages that are removed for display: a pointer to a REST endpoint with the same
# errors, and the details around the class name of a plugin.
_ENDPOINT = re.compile(r"\s*You can also find the above list of errors at the endpoint.*", re.S)
_PLUGIN = re.compile(r"PluginDesc\{klass=class ([\w.$]+)[^}]*\}")
REASON_CHARACTERS_MAX = 4_000

T = TypeVar("T", dict[str, Any], list[Any])


class WorkerError(HttpError):
    """The worker did not answer, or refused the request. `worker_status` is that of its answer, and 0 without one."""

    def __init__(self, worker: Worker, problem: str, worker_status: int = 0) -> None:
        super().__init__(HTTPStatus.BAD_GATEWAY, f"Kafka Connect at {worker.name} {problem}")
        self.worker_status = worker_status


class Worker:
    """An HTTP client for one Connect worker.

    `name` is the worker's URL without user and password. It includes the path, because several Connect clusters can be
    behind one proxy and differ only in the path."""

    def __init__(self, url: str) -> None:
        address, login = split_login(url)
        parts = urlsplit(address)
        self._host = parts.hostname or ""
        self._is_encrypted = parts.scheme == "https"
        self._tls: ssl.SSLContext | None = None
        try:
            self._port = parts.port or (443 if self._is_encrypted else 80)
        except ValueError:
            self._port = 0  # no worker has this port, so its page says that it cannot be reached
        self._path = parts.path.rstrip("/")
        self.name = parts.netloc + self._path
        self._headers = {"Host": parts.netloc, "Accept": "application/json", "Content-Type": "application/json"}
        if login:
            self._headers["Authorization"] = basic_authorization(login)
        self._requests = asyncio.Semaphore(REQUESTS_MAX)

    async def read(self, path: str, kind: type[T], timeout_s: float) -> T:
        """The JSON of the response, which must be of this type. Raises WorkerError."""
        clock = asyncio.get_running_loop().time
        ends_s = clock() + timeout_s
        while True:
            try:
                answer = await self.send("GET", path, timeout_s)
                break
            except WorkerError as error:
                if error.worker_status != HTTPStatus.CONFLICT or clock() > ends_s:
                    raise
            # After each change, Connect's workers rebalance their connectors and refuse requests. Wait, and ask again.
            await asyncio.sleep(REBALANCE_PAUSE_S)
        if not isinstance(answer, kind):
            raise WorkerError(self, "did not answer like Kafka Connect. See connect.url")
        return answer

    async def send(
        self,
        method: str,
        path: str,
        timeout_s: float,
        body: Mapping[str, object] | None = None,
        hide: Callable[[str], str] | None = None,
    ) -> Any:
        """Send one request. Returns the decoded JSON response, or None if it is empty. Raises WorkerError.

        `hide` removes the secrets of `body` from a refusal."""
        sent = b"" if body is None else json.dumps(body).encode()
        try:
            async with asyncio.timeout(timeout_s), self._requests:
                status, content = await self._exchange(method, self._path + path, sent)
        except TimeoutError:
            raise WorkerError(self, f"did not answer within {timeout_s:.0f} seconds") from None
        except OSError as error:
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            raise WorkerError(self, f"cannot be reached: {reason}") from None
        try:
            answer = await asyncio.to_thread(json.loads, content) if content.strip() else None
        except ValueError:
            answer = None
        if not HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
            message = answer.get("message") if isinstance(answer, dict) else None
            reason = _plain((hide or masked)(str(message or f"status {status}")))
            if status == HTTPStatus.UNAUTHORIZED:
                reason = "it needs a login. Set connect.url=http://USER:PASSWORD@HOST:8083"
            if status == HTTPStatus.INTERNAL_SERVER_ERROR and _REBALANCE_EXPECTED in reason:
                status = HTTPStatus.CONFLICT
            if status == HTTPStatus.CONFLICT and ("rebalance" in reason or "stale" in reason):
                reason = "its workers are dividing the connectors. Try again in a few seconds"
            raise WorkerError(self, f"refused the request: {reason}", status)
        return answer

    async def _exchange(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        if self._is_encrypted and self._tls is None:
            # On a thread, because loading the system's CA certificates would block the event loop.
            self._tls = await asyncio.to_thread(system_tls)
        return await exchange(
            (self._host, self._port),
            method,
            path,
            headers=self._headers,
            response_bytes_max=RESPONSE_BYTES_MAX,
            body=body,
            tls=self._tls,
        )


def masked(text: str) -> str:
    """The text with the logins and passwords in its addresses hidden."""
    return _SECRET_PARAMETER.sub(rf"\1{HIDDEN}", _LOGIN_IN_ADDRESS.sub(HIDDEN, text))


def _plain(reason: str) -> str:
    return _PLUGIN.sub(r"\1", _ENDPOINT.sub("", reason))[:REASON_CHARACTERS_MAX]
