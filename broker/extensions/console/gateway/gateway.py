"""Logs visitors in, and holds what all their visits share."""

from __future__ import annotations

from millstream.broker.extensions.admin.console_access import needs_login
from millstream.broker.extensions.admin.group_metrics import LagReader
from millstream.broker.extensions.admin.own_node import connect_to_any
from millstream.broker.extensions.admin.page_slices import PageSlices
from millstream.broker.extensions.admin.sources import MetricsSources
from millstream.broker.extensions.console.connect.connect_clusters import ConnectClusters
from millstream.broker.extensions.console.gateway.partition_logs import LogReader
from millstream.broker.extensions.console.gateway.quotas import Throttles
from millstream.broker.extensions.console.gateway.totals import Totals
from millstream.broker.extensions.console.gateway.traffic import TrafficHistory
from millstream.broker.extensions.console.gateway.visitor import REGISTRY_TIMEOUT_S, Visitor
from millstream.broker.extensions.http_logins import HttpLogins
from millstream.broker.network.http import HttpError, HttpRequest
from millstream.broker.schemas.model_cache import CACHE_BYTES_MAX
from millstream.broker.schemas.values.decoding import SchemaCache


class Gateway:
    def __init__(self, sources: MetricsSources) -> None:
        services = sources.services
        self._sources = sources
        self._logins = HttpLogins(services, "console", is_needed=needs_login(services.config))
        self._connectors = ConnectClusters(services.config.connect_url)
        self.can_change = services.config.admin_console_changes_enable
        self.memory = sources.memory
        self.slices = PageSlices()
        connect = connect_to_any(services)
        self.logs = LogReader(services, connect, self.slices)
        self.lags = LagReader(services, connect, self.slices)
        self.totals = Totals(services, connect, self.logs, self.slices)
        self.traffic = TrafficHistory(services, sources.appended, sources.meter.commits)
        self._schemas = SchemaCache(sources.ask_registry, REGISTRY_TIMEOUT_S, self.memory.share(CACHE_BYTES_MAX, 1 / 4))
        self._throttles = Throttles(services)

    async def log_in(self, request: HttpRequest) -> Visitor:
        """The user who sent `request`. Raises HttpError if a login is needed, and the request has no valid one."""
        try:
            session = await self._logins.session(request)
        except HttpError as error:
            if "authorization" in request.headers and request.headers.get("sec-fetch-dest") == "empty":
                # This is the script of an open page. With a challenge, the browser would hold the response back.
                reason = "you are no longer signed in: your user was deleted, or has another password"
                raise HttpError(error.status, reason) from None
            raise
        return Visitor(
            self._sources, session, self._connectors, self._schemas, self._throttles, request.has_client_left
        )
