"""Finds the route of each request, and offers the request to the fast path of its API (`Api.begin_fast`).

This module is compiled if possible, with the types in fast_routes.pxd.
"""

from __future__ import annotations

from collections.abc import Callable

from millstream.broker.network.connection import Connection
from millstream.broker.network.handler_calls import logger
from millstream.broker.network.served_apis import Route


class FastRoutes:
    """A part of `Dispatcher`, which passes its own table of `routes` and its functions.

    `read_header` gets the requests with a new route, a new client id or an unusual header. `dispatch_general` gets
    those that no fast path takes, and `dispatch_measured` all requests while a quota limits their time."""

    __slots__ = ("_dispatch_general", "_dispatch_measured", "_read_header", "_routes", "_services")

    def __init__(
        self,
        services: object,
        routes: dict[int, Route],
        read_header: Callable[[Connection, bytes | bytearray, int, int], tuple[Route, int, int] | None],
        dispatch_general: Callable[[Connection, Route, int, bytes | bytearray, int, int, int], None],
        dispatch_measured: Callable[[Connection, bytes | bytearray, int, int], None],
    ) -> None:
        self._services = services
        self._routes = routes
        self._read_header = read_header
        self._dispatch_general = dispatch_general
        self._dispatch_measured = dispatch_measured

    def dispatch(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> None:
        """Handle the request in `data[start:end]`. A malformed request closes the connection.

        `data` must not change afterwards. Hot path."""
        if connection.quotas.limit_time:
            self._dispatch_measured(connection, data, start, end)
        else:
            self.serve(connection, data, start, end)

    def serve(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> None:
        frame = data if type(data) is bytes else b""  # a large frame would gain nothing from a fast path
        route, client_id = None, connection.encoded_client_id
        position = start + 8 + len(client_id)
        if position < end and frame.startswith(client_id, start + 8):
            route = self._routes.get(_int32(frame, start))
        if route is not None and not (route.flexible_request and frame[position]):
            correlation_id = _int32(frame, start + 4)
            if route.flexible_request:
                position += 1
        elif (header := self._read_header(connection, data, start, end)) is not None:
            route, correlation_id, position = header
        else:
            return
        connection.count(1, end - start + 4, 0)
        begin, version = route.api.begin_fast, route.version
        if begin is not None and frame and position < end:
            try:
                begun = begin(self._services, connection, route.encode, correlation_id, version, frame, position, end)
            except Exception:  # noqa: BLE001 - a bug must not affect other connections
                # The request may have no place in the order of responses yet, so there may be no place for an error.
                logger.exception("%s v%d from %s failed", route.api.key.name, version, connection.session.client_host)
                connection.close_with_warning("its request failed with an internal error; the log has the details")
                return
            if begun is not None:
                return
        self._dispatch_general(connection, route, correlation_id, data, start, position, end)


def _int32(data: bytes, at: int) -> int:
    return ((((data[at] ^ 128) - 128) * 256 + data[at + 1]) * 256 + data[at + 2]) * 256 + data[at + 3]
