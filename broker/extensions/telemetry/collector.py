"""Sends metrics to an OpenTelemetry collector: OTLP over HTTP, one request at a time.

Clients send the changes since their last metrics, so what is dropped is missing for ever. Therefore metrics are sent
again if the collector cannot be reached, or says that it is busy. A redirect counts as a refusal.
"""

from __future__ import annotations

import asyncio
import email.utils
import logging
import time
from base64 import b64encode
from collections import deque
from collections.abc import Iterator
from http.client import BadStatusLine, HTTPException
from math import inf
from urllib.error import HTTPError
from urllib.parse import unquote_to_bytes, urlsplit

from millstream.broker.event_loop.background import Drainer
from millstream.broker.event_loop.task_failures import QUIET_S, RECURS_AFTER_S
from millstream.broker.extensions.telemetry.otlp import rejection_in
from millstream.broker.health.background import service_finding
from millstream.broker.health.findings import Finding
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.platform.blocking_http import FAILURES, HttpClient, cause_of
from millstream.broker.platform.clock import Clock
from millstream.broker.platform.memory import UNLIMITED, MemoryShares
from millstream.broker.platform.outside_threads import OutsideThreads

logger = logging.getLogger(__name__)

WAITING_BYTES_MAX = 32 * 1024 * 1024
# The time limit of each wait for the collector, and that of a whole request with the look-up of its name.
TIMEOUT_S, REQUEST_S_MAX = 3.0, 40.0
# Further threads are used only while requests hang beyond their limit.
THREADS_MAX = 4
# Metrics are dropped when the collector has not accepted them for this time.
RETRY_S_MAX = 300.0
# Without a Retry-After, each wait is twice as long as the one before.
FIRST_WAIT_S, WAIT_S_MAX = 0.1, 30.0
PATH = "/v1/metrics"
RESPONSE_BYTES_MAX = 1024 * 1024
REASON_CHARACTERS_MAX = 300

_CLIENT = HttpClient(timeout_s=TIMEOUT_S, uses_proxy=True)
_PROTOBUF = "application/x-protobuf"
# HTTP statuses after which the same request may succeed later, according to the OTLP specification.
_BUSY = frozenset({429, 502, 503, 504})
# The first bytes of HTTP/2, by which a gRPC server begins each connection: the type of the frame is SETTINGS.
_SETTINGS_FRAME = (b"\0", b"\x04")


class _Refused(Exception):
    """The collector will never accept these metrics."""


class _Busy(Exception):
    """The same request may succeed later, after `wait_s` if that is known."""

    def __init__(self, reason: object, wait_s: float | None = None) -> None:
        super().__init__(reason)
        self.wait_s = wait_s


class Collector:
    def __init__(
        self, endpoint: str, *, clock: Clock, loop: asyncio.AbstractEventLoop, memory: MemoryShares = UNLIMITED
    ) -> None:
        """`endpoint`: an address such as http://127.0.0.1:4318, with or without a login and the path of the metrics."""
        parts = urlsplit(endpoint)
        login, _, place = parts.netloc.rpartition("@")
        # For the log. It lacks the login and the query, which may be secret.
        self._url = f"{parts.scheme}://{place}{parts.path.rstrip('/').removesuffix(PATH)}{PATH}"
        self._query = parts.query and f"?{parts.query}"
        self._headers = {"Content-Type": _PROTOBUF}
        if login:
            credentials = unquote_to_bytes(login if ":" in login else f"{login}:")
            self._headers["Authorization"] = f"Basic {b64encode(credentials).decode()}"
        self._loop = loop
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._waiting_bytes_max = memory.share(WAITING_BYTES_MAX, 1 / 2)
        self._warnings = LimitedWarnings(logger, clock)
        self._has_warned_of_grpc = False
        self._threads = OutsideThreads("client-metrics", threads_max=THREADS_MAX, call_s_max=REQUEST_S_MAX)
        # When the first of the failed requests since the last success began, and when and why the last one failed.
        self._failing_since_s, self._failed_s, self._cause = inf, -inf, ""
        self._sender = Drainer("client-metrics", self._send, loop=loop)

    def add(self, metrics: bytes) -> bool:
        """Queue metrics for the collector. Returns False if too many metrics are waiting already."""
        if self._waiting_bytes and self._waiting_bytes + len(metrics) > self._waiting_bytes_max:
            return False
        self._waiting.append(metrics)
        self._waiting_bytes += len(metrics)
        self._sender.begin()
        return True

    def findings(self, node_id: int) -> Iterator[Finding]:
        if self._failed_s - self._failing_since_s >= RECURS_AFTER_S and self._loop.time() < self._failed_s + QUIET_S:
            yield service_finding(
                node_id,
                "cannot send the metrics of clients to the OTLP collector",
                f"Cause: {self._cause}. Check the collector at telemetry.otlp.endpoint.",
            )

    async def stop(self) -> None:
        await self._sender.cancel()

    async def _send(self) -> None:
        while self._waiting:
            metrics = self._waiting.popleft()
            try:
                await self._deliver(metrics)
            except _Refused as error:
                self._warn_of_refusal(error)
            finally:
                self._waiting_bytes -= len(metrics)

    async def _deliver(self, metrics: bytes) -> None:
        """Send metrics, and repeat them while the collector is busy.

        Raises _Refused if the collector does not accept the metrics in time."""
        deadline, wait_s = self._loop.time() + RETRY_S_MAX, FIRST_WAIT_S
        while True:
            try:
                await self._request(metrics)
                return
            except _Busy as busy:
                pause_s = wait_s if busy.wait_s is None else max(busy.wait_s, FIRST_WAIT_S)
                wait_s = min(wait_s * 2, WAIT_S_MAX)
                if self._loop.time() + pause_s > deadline:
                    raise _Refused(busy) from None
                self._warnings.write(
                    "the metrics of clients are sent again in %.1f s: %s: %s", pause_s, self._url, busy
                )
            await asyncio.sleep(pause_s)

    def _warn_of_refusal(self, error: _Refused) -> None:
        if not isinstance(error.__cause__, BadStatusLine):
            self._warnings.write("the metrics of a client were dropped: %s: %s", self._url, error)
        elif not self._has_warned_of_grpc:
            self._has_warned_of_grpc = True
            logger.warning(
                "the metrics of clients are dropped, because %s is a gRPC port: set telemetry.otlp.endpoint to the "
                "collector's port for OTLP over HTTP, which usually is 4318",
                self._url.removesuffix(PATH),
            )

    async def _request(self, metrics: bytes) -> None:
        """Send metrics in one HTTP request. Raises _Busy or _Refused."""
        began_s = self._loop.time()
        try:
            rejected_count, reason = await self._threads.run(self._post, metrics)
        except (OSError, HTTPException) as error:
            self._failing_since_s = min(self._failing_since_s, began_s)
            self._failed_s, self._cause = self._loop.time(), cause_of(error)
            raise _outcome_of(error) from error
        self._failing_since_s = inf
        if rejected_count:
            raise _Refused(f"it has rejected {rejected_count} data points: {reason[:REASON_CHARACTERS_MAX]!r}")

    def _post(self, metrics: bytes) -> tuple[int, str]:
        """Returns how many data points were rejected, and why."""
        with _CLIENT.request("POST", self._url + self._query, headers=self._headers, body=metrics) as response:
            response.require_success()
            kind = response.headers.get("Content-Type", "").partition(";")[0].strip().lower()
            if kind == "text/html":
                raise _Refused("it answers with a web page, such as the login page of a proxy")
            try:
                return rejection_in(response.read(RESPONSE_BYTES_MAX)) if kind == _PROTOBUF else (0, "")
            except FAILURES as error:  # the collector may have stored the metrics, so they are not sent again
                raise _Refused("its response cannot be read") from error


def _outcome_of(error: Exception) -> _Busy | _Refused:
    if isinstance(error, HTTPError):
        return _Busy(error, _seconds_of(error.headers.get("Retry-After"))) if error.code in _BUSY else _Refused(error)
    return _Refused("it speaks gRPC") if isinstance(error, BadStatusLine) and _is_grpc(error) else _Busy(error)


def _is_grpc(error: BadStatusLine) -> bool:
    line = str(vars(error).get("line")).encode("latin-1", "replace")
    return (line[:1], line[3:4]) == _SETTINGS_FRAME


def _seconds_of(retry_after: str | None) -> float | None:
    """The wait in a Retry-After header, which has a number of seconds or a date. None if it has neither."""
    if retry_after is None:
        return None
    if retry_after.strip().isdecimal():
        return float(retry_after)
    try:
        return max(email.utils.parsedate_to_datetime(retry_after).timestamp() - time.time(), 0.0)
    except ValueError:
        return None
