"""HTTP on the admin port of a node.

| path | response |
|---|---|
| /health/live | 200, or 503 if only a restart can help |
| /health/ready | 200 while this node serves clients and accepts writes, otherwise 503 |
| /health/ready?writes=false | the same, but also 200 if the node only serves reads and deletions, as on a full disk |
| /health/safe-to-stop | 200 if the cluster accepts all writes while this node is stopped, otherwise 503 |
| /metrics | metrics in Prometheus' text format, see metrics.py |
| all others | the console, see console/console.py |
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Callable, Mapping
from http import HTTPStatus
from importlib import import_module
from typing import TYPE_CHECKING, Protocol

from millstream.broker.config import local_host
from millstream.broker.extensions.admin.console_access import needs_login, why_no_console
from millstream.broker.extensions.admin.health_checks import health_response
from millstream.broker.extensions.admin.sources import MetricsSources
from millstream.broker.network.http import HttpError, HttpRequest, HttpResponse, is_expected_host, is_same_site
from millstream.broker.network.http_server import HttpServer, cannot_listen
from millstream.broker.text.hosts import host_and_port

if TYPE_CHECKING:
    import ssl

    from millstream.broker.extensions.admin.metrics import MetricsPage
    from millstream.broker.extensions.admin.other_processes import OtherProcesses

logger = logging.getLogger(__name__)

# The size limit of a request body. It must fit a file of 1 MB that is sent as messages with the console. Form encoding
# takes three bytes for most special characters and six for a line break, so the body can be four times as large.
MESSAGE_BYTES_MAX = 4 * 1024 * 1024
# The first part of the console's paths.
CONSOLE_PATHS = {
    "",
    "access",
    "assets",
    "clients",
    "connect",
    "groups",
    "mirrors",
    "moves",
    "nodes",
    "schemas",
    "search",
    "topics",
    "transactions",
}


class Console(Protocol):
    """Answers the requests for `CONSOLE_PATHS`."""

    async def answer(self, request: HttpRequest) -> HttpResponse: ...

    def stop(self) -> None: ...


class AdminPort:
    """The HTTP server for health checks, metrics and the console.

    `count_requests` starts the counting of Kafka requests. It is called at the first scrape of /metrics, so that a node
    which is never scraped does not count. `import_console` returns the console's class, and is called on a thread.
    `other_processes` has the admin ports of the other processes of `serve --processes N`, by process number."""

    def __init__(
        self,
        sources: MetricsSources,
        count_requests: Callable[[], None],
        import_console: Callable[[], Callable[[MetricsSources], Console]],
        other_processes: Mapping[int, int] | None = None,
    ) -> None:
        self.port = -1
        self._others: OtherProcesses | None = None
        if other_processes is not None:
            from millstream.broker.extensions.admin.other_processes import OtherProcesses

            self._others = OtherProcesses(other_processes)
        self._sources = sources
        self._services = sources.services
        self._count_requests = count_requests
        self._import_console = import_console
        self._host = ""
        self._console: Console | None = None
        # The console's URL. Empty if it is off.
        self.console_url = ""
        self._metrics: MetricsPage | None = None
        self._server = HttpServer(
            self._answer,
            body_bytes_max=MESSAGE_BYTES_MAX,
            all_bodies_bytes_max=sources.memory.share(sys.maxsize, 1 / 4),
        )

    async def start(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Returns the port. Raises OSError with an explanation for the user."""
        try:
            bound = await self._server.start(host, port, tls)
        except OSError as error:
            raise cannot_listen(error, "the admin port", host, port, "admin.port or admin.host") from error
        self._host, self.port = host, bound
        scheme = "http" if tls is None else "https"
        logger.info("health and metrics are at %s://%s", scheme, host_and_port(host, bound))
        if not why_no_console(self._services.config):
            self.console_url = f"{scheme}://{host_and_port(local_host(host), bound)}"
        return bound

    def stop(self) -> None:
        self._server.stop()
        if self._console is not None:
            self._console.stop()

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        is_of_console = request.path.lstrip("/").partition("/")[0] in CONSOLE_PATHS
        if request.method != "GET" and not (is_of_console and request.method == "POST"):
            raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, "use GET", {"Allow": "GET, HEAD"})
        if (response := await health_response(self._services, request, self._others)) is not None:
            return response
        if request.path == "/metrics":
            return await self._metrics_response(request)
        if is_of_console:
            return await self._console_response(request)
        raise HttpError(
            HTTPStatus.NOT_FOUND,
            "the paths are /health/live, /health/ready, /health/safe-to-stop and /metrics, and / for the console",
        )

    async def _console_response(self, request: HttpRequest) -> HttpResponse:
        if reason := why_no_console(self._services.config):
            raise HttpError(HTTPStatus.FORBIDDEN, reason)
        host = request.headers.get("host", "")
        # Prevents DNS rebinding. With logins this is not needed: the page of an attacker has no password.
        if not needs_login(self._services.config) and not is_expected_host(host, self._host):
            raise HttpError(HTTPStatus.FORBIDDEN, "open the console at localhost or at the IP address of this node")
        if request.method == "POST" and not is_same_site(host, request.headers.get("origin")):
            raise HttpError(HTTPStatus.FORBIDDEN, "another site sent this request")
        # Imported at the first visit, so that a node without visitors does not load the console. On a thread, because
        # the import would block the event loop.
        new_console = await asyncio.to_thread(self._import_console)
        if self._console is None:
            if not self._services.state.serves_clients:
                raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the node is starting. Try again in a moment")
            self._console = new_console(self._sources)
        return await self._console.answer(request)

    async def _metrics_response(self, request: HttpRequest) -> HttpResponse:
        # Imported late and in a thread, like the console.
        await asyncio.to_thread(import_module, "millstream.broker.extensions.admin.metrics")
        from millstream.broker.extensions.admin.metrics import MetricsPage
        from millstream.broker.extensions.admin.text_format import CONTENT_TYPE

        if self._metrics is None:
            if not self._services.state.has_started:
                raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "there are no metrics yet: the node is starting")
            self._count_requests()
            self._metrics = MetricsPage(self._sources)
        page = self._metrics.parts(has_partitions=request.query.get("partitions") != "false")
        if self._others is not None:
            page = self._others.add_metrics(page, request.query_text)
        return HttpResponse(page, CONTENT_TYPE)
