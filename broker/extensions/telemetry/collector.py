"""Sends metrics to an OpenTelemetry collector: OTLP over HTTP, one request at a time.

Clients send the changes since their last metrics, so what is dropped is missing for ever. Therefore metrics are sent
again if the collector cannot be reached, or says that it is busy.
"""

from __future__ import annotations

import asyncio
import email.utils
import logging
import time
from collections import deque
from http.client import BadStatusLine, HTTPException
from urllib.error import HTTPError

from millstream.broker.blocking_http import HttpClient
from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.platform.clock import Clock
from millstream.broker.platform.memory import UNLIMITED, MemoryShares

logger = logging.getLogger(__name__)

WAITING_BYTES_MAX = 32 * 1024 * 1024
# The time limit of one request. The node waits for a request in progress when it stops.
TIMEOUT_S = 3.0
# Metrics are dropped when the collector has not accepted them for this time.
RETRY_S_MAX = 300.0
# Without a Retry-After, each wait is twice as long as the one before.
FIRST_WAIT_S, WAIT_S_MAX = 0.1, 30.0
PATH = "/v1/metrics"

_CLIENT = HttpClient(timeout_s=TIMEOUT_S, uses_proxy=True, follows_redirects=True)
_HEADERS = {"Content-Type": "application/x-protobuf"}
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
        """`endpoint`: an address such as http://127.0.0.1:4318, with or without the path of the metrics."""
        self._url = endpoint if endpoint.endswith(PATH) else endpoint.rstrip("/") + PATH
        self._loop = loop
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._waiting_bytes_max = memory.share(WAITING_BYTES_MAX, 1 / 2)
        self._warnings = LimitedWarnings(logger, clock)
        self._has_warned_of_grpc = False
        self._sender = Drainer("client-metrics", self._send, loop=loop)

    def add(self, metrics: bytes) -> bool:
        """Queue metrics for the collector. Returns False if too many metrics are waiting already."""
        if self._waiting_bytes and self._waiting_bytes + len(metrics) > self._waiting_bytes_max:
            return False
        self._waiting.append(metrics)
        self._waiting_bytes += len(metrics)
        self._sender.begin()
        return True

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
                await in_worker(self._post, metrics)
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

    def _post(self, metrics: bytes) -> None:
        """Send metrics in one HTTP request. Raises _Busy or _Refused."""
        try:
            with _CLIENT.request("POST", self._url, headers=_HEADERS, body=metrics) as response:
                response.require_success()
        except HTTPError as error:
            if error.code in _BUSY:
                raise _Busy(error, _seconds_of(error.headers.get("Retry-After"))) from None
            raise _Refused(error) from None
        except BadStatusLine as error:
            if _is_grpc(error):
                raise _Refused("it speaks gRPC") from error
            raise _Busy(error) from None
        except (OSError, HTTPException) as error:
            raise _Busy(error) from None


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
