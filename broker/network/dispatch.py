"""Chooses the handler and the codecs of each request. handler_calls.py then calls the handler.

The dispatcher checks API keys and versions. Its encoders replace the error codes that the version of a request does not
have (`protocol/error_versions.py`).
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, TypeVar

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Slices, single_step
from millstream.broker.network.client_quotas import ClientQuotas
from millstream.broker.network.client_table import ClientTable
from millstream.broker.network.connection import Connection
from millstream.broker.network.fast_routes import FastRoutes
from millstream.broker.network.handler_calls import HandlerCall, logger
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.produce_bursts import ProduceBursts
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.network.request_budget import RequestBudget
from millstream.broker.network.served_apis import Api, Route, unsupported_version_response
from millstream.broker.platform.clock import Clock
from millstream.protocol import decoder, response_encoder, sliced_decoder
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ProtocolError
from millstream.protocol.headers import (
    decode_request_header,
    encoded_client_id,
    request_header_is_flexible,
    response_header_is_flexible,
)

T = TypeVar("T")
Received = bytes | bytearray

_PRODUCE = int(ApiKey.PRODUCE)


class Dispatcher:
    """Passes requests of all connections to their handlers. `services` is passed on to the handlers unchanged."""

    def __init__(
        self,
        apis: Mapping[int, Api],
        services: object,
        *,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        end_of_iteration: EndOfIteration,
        slices: Slices,
        quotas: ClientQuotas | None = None,
        clients: ClientTable | None = None,
        budget: RequestBudget | None = None,
        pipelined: Iterable[int | tuple[int, int]] = (),
    ) -> None:
        """Create a dispatcher.

        Requests whose API key, or key and version, is in `pipelined` do not wait for earlier ones. Responses still
        leave in order.

        This is for the APIs of other nodes, which only pipeline independent requests."""
        self.clock = clock
        self.quotas = quotas or ClientQuotas(clock)
        self.clients = clients or ClientTable(clock, loop, slices, self.quotas.is_node)
        self.pipelined_keys = tuple(
            [key.to_bytes(2) if isinstance(key, int) else struct.pack(">hh", *key) for key in pipelined]
        )
        self._apis = apis
        self._serves_postponed = False
        self._services = services
        self.end_of_iteration = end_of_iteration
        self._slices = slices
        self.budget = budget or RequestBudget(loop)
        self.bursts = ProduceBursts(loop, clock.monotonic_ms)
        self.closing_warnings = LimitedWarnings(logger, clock)
        # By the first four bytes of a frame: API key and version. The first request adds its route, because compiling
        # the codecs of all versions would delay the start.
        self._routes: dict[int, Route] = {}
        self._fast_routes = FastRoutes(
            services, self._routes, self._read_header, self._dispatch_general, self._dispatch_measured
        )
        self.dispatch = self._fast_routes.dispatch

    def replace_apis(self, apis: Mapping[int, Api]) -> None:
        """Serve later requests with these handlers."""
        self._apis = apis
        self._routes.clear()

    def serves(self, key: int, version: int) -> bool:
        api = self._apis.get(key)
        return api is not None and api.min_version <= version <= api.max_version

    def _dispatch_measured(self, connection: Connection, data: Received, start: int, end: int) -> None:
        self._measure(connection.session, partial(self._fast_routes.serve, connection, data, start, end))

    def _serve_postponed(self, connection: Connection) -> None:
        self._serves_postponed = True
        try:
            connection.start_postponed()
        finally:
            self._serves_postponed = False

    def _measure(self, session: Session, run: Callable[[], T]) -> T:
        """Run a part of a request, and count its time for the quota of the client.

        Tasks and slices that it starts are measured, too."""
        if self._slices.measure is not None:
            return run()  # an outer call already measures this time
        began_ns = self.quotas.working_ns()
        self._slices.measure = partial(self._measure, session)
        try:
            return run()
        finally:
            self._slices.measure = None
            self.quotas.record_time(session, began_ns)

    def _read_header(
        self, connection: Connection, data: Received, start: int, end: int
    ) -> tuple[Route, int, int] | None:
        """Returns the route, the correlation id and the position of the message, or None after a refusal."""
        frame = memoryview(data)[start:end]
        try:
            header, size = decode_request_header(frame)
        except ProtocolError as error:
            connection.refuse_request(f"its request header is malformed ({error})")
            return None
        if not self.serves(header.api_key, header.api_version):
            self._answer_unserved(connection, header.api_key, header.api_version, header.correlation_id)
            return None
        connection.set_client_id(header.client_id, encoded_client_id(frame))
        return self._route(header.api_key, header.api_version), header.correlation_id, start + size

    def _dispatch_general(
        self, connection: Connection, route: Route, correlation_id: int, data: Received, start: int, at: int, end: int
    ) -> None:
        """Decode the message, which begins `at` this position, and call its handler.

        If this iteration of the event loop has no time left, the request waits for a later one. Produce requests and
        pipelined requests of other nodes do not, or they would wait behind the requests of thousands of clients."""
        is_large = end - start > DECODED_AT_ONCE_BYTES_MAX
        if not (
            self._serves_postponed
            or is_large  # it is decoded in small steps anyway
            or route.key == _PRODUCE
            or connection.is_follower_fetch(data, start)
            or self._slices.has_time()
            or data.startswith(self.pipelined_keys, start)
        ):
            connection.postpone(data, start, end)
            self._slices.start(single_step(partial(self._serve_postponed, connection)))
            return
        frame, position, version = memoryview(data)[start:end], at - start, route.version
        decoding: asyncio.Future[tuple[Any, int]] | None = None
        request = None if route.api.split is None else route.api.split(version, frame, position)
        try:
            # Extra bytes after the message are ignored, as in Kafka. librdkafka sends three extra bytes when it
            # requests all topics (Metadata v9 and newer).
            if request is None and not is_large:
                request, _ = route.decode(frame, position)
            elif request is None:
                decoding = self._slices.start(sliced_decoder(route.api.request, version)(frame, position))
                if decoding.done():
                    request, _ = decoding.result()
                    decoding = None
        except ProtocolError as error:
            connection.refuse_request(_describe_malformed(route, error))
            return
        pending = self.begin_response(connection, route.key, version, correlation_id, end - start)
        context = RequestContext(route.key, version, correlation_id, connection.session)
        call = HandlerCall(pending, route, context, self._slices)
        if decoding is None:
            call.run(self._services, request)
        else:
            connection.cancel_on_disconnect(decoding)
            self._slices.begin_task(self._handle_decoded(call, decoding))

    def begin_response(
        self, connection: Connection, key: int, version: int, correlation_id: int, request_bytes: int
    ) -> PendingResponse:
        """Give the request that is being dispatched its place in the order of responses."""
        route = self._routes.get(key << 16 | version) or self._route(key, version)
        pending = route.pending_response(connection, correlation_id, route.encode, route.flexible_header, request_bytes)
        connection.add_pending(pending)
        return pending

    async def _handle_decoded(self, call: HandlerCall, decoding: asyncio.Future[tuple[Any, int]]) -> None:
        try:
            request, _ = await decoding
        except ProtocolError as error:
            call.pending.connection.close_with_warning(_describe_malformed(call.route, error))
            return
        call.run(self._services, request)
        # A produce request that has arrived during the decoding need not wait for this response.
        call.pending.connection.start_waiting_requests()

    def _route(self, key: int, version: int) -> Route:
        api, number = self._apis[key], key << 16 | version
        if number not in self._routes:
            codecs = decoder(api.request, version), response_encoder(api.response, version)
            flexible = request_header_is_flexible(key, version), response_header_is_flexible(key, version)
            self._routes[number] = Route(api, key, version, *codecs, *flexible, api.pending_response(version))
        return self._routes[number]

    def _answer_unserved(self, connection: Connection, key: int, version: int, correlation_id: int) -> None:
        """Answer UNSUPPORTED_VERSION in the nearest version that is served. An unknown API closes the connection.

        KIP-511: ApiVersions is answered in v0 with its own version range, so that the client can retry at once.
        """
        api = self._apis.get(key)
        if api is None:
            connection.refuse_request(f"API key {key} is not served (see ApiVersions)")
            return
        served = 0 if key == ApiKey.API_VERSIONS else min(max(version, api.min_version), api.max_version)
        response = unsupported_version_response(api)
        if response is None:
            connection.refuse_request(
                f"{api.key.name} v{version} is not served, only v{api.min_version} to v{api.max_version}",
            )
            return
        self.begin_response(connection, key, served, correlation_id, 0).respond(response)


def _describe_malformed(route: Route, error: ProtocolError) -> str:
    return f"its {route.api.key.name} v{route.version} request is malformed ({error})"
