"""Offers each request to the fast path of its API (`Api.begin_fast`), without creating a `RequestHeader`.

This module is compiled if possible, with the types in fast_routes.pxd.
"""

from __future__ import annotations

from collections.abc import Callable

from millstream.broker.network.connection import Connection
from millstream.broker.network.served_apis import Route
from millstream.protocol.errors import ProtocolError
from millstream.protocol.headers import decode_request_header


class FastRoutes:
    """A part of `Dispatcher`, which passes its own functions.

    `route_of` gets an API key and a version. `dispatch_general` gets the requests that no fast path takes, and
    `dispatch_measured` all requests while a quota limits their time. `on_failure` is called for an exception."""

    __slots__ = ("_dispatch_general", "_dispatch_measured", "_on_failure", "_route_of", "_routes", "_services")

    def __init__(
        self,
        services: object,
        route_of: Callable[[int, int], Route | None],
        dispatch_general: Callable[[Connection, bytes | bytearray, int, int], None],
        dispatch_measured: Callable[[Connection, bytes | bytearray, int, int], None],
        on_failure: Callable[[Connection, Route, int], None],
    ) -> None:
        self._services = services
        self._route_of = route_of
        self._dispatch_general = dispatch_general
        self._dispatch_measured = dispatch_measured
        self._on_failure = on_failure
        # By the first four bytes of a frame: API key and version. None until the first request, because compiling the
        # codecs of all versions would delay the start.
        self._routes: dict[int, Route | None] = {}

    def add(self, key: int, version: int) -> None:
        self._routes[key << 16 | version] = None

    def clear(self) -> None:
        self._routes.clear()

    def dispatch(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> None:
        """Handle the request in `data[start:end]`. A malformed request closes the connection.

        `data` must not change afterwards. Hot path."""
        if connection.quotas.limit_time:
            self._dispatch_measured(connection, data, start, end)
        elif not self.serve(connection, data, start, end):
            self._dispatch_general(connection, data, start, end)

    def serve(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> bool:
        """Try the fast path. Returns False if the general path must handle the request."""
        if type(data) is not bytes:
            return False  # a large frame would gain nothing
        frame = data
        key_and_version = _int32(frame, start)
        route, version = self._routes.get(key_and_version), key_and_version & 0xFFFF
        if route is None:
            if key_and_version not in self._routes:
                return False
            route = self._routes[key_and_version] = self._route_of(key_and_version >> 16, version)
            assert route is not None, "fast paths exist only for versions that are served"
        correlation_id, client_id = _int32(frame, start + 4), connection.encoded_client_id
        position = start + 8 + len(client_id)
        if not frame.startswith(client_id, start + 8):
            position = _read_client_id(connection, frame, start, end)
        if position >= end:
            return False
        if route.flexible_header:
            if frame[position]:
                return False
            position += 1
        begin = route.api.begin_fast
        assert begin is not None
        try:
            request = begin(self._services, connection, route.encode, correlation_id, version, frame, position, end)
        except Exception:  # noqa: BLE001 - `on_failure` logs it
            self._on_failure(connection, route, version)
            return True
        return request is not None


def _int32(data: bytes, at: int) -> int:
    return ((((data[at] ^ 128) - 128) * 256 + data[at + 1]) * 256 + data[at + 2]) * 256 + data[at + 3]


def _read_client_id(connection: Connection, data: bytes, start: int, end: int) -> int:
    """Store a request's client id in the connection, so that later requests need not decode it.

    Returns the position after the client id, or `end` if the header is invalid."""
    try:
        client_id = decode_request_header(memoryview(data)[start:end])[0].client_id or ""
    except ProtocolError:
        return end
    connection.set_client_id(client_id)
    position = start + 10 + len(client_id.encode())
    connection.encoded_client_id = data[start + 8 : position]
    return position
