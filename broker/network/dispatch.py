"""Chooses the handler and the codecs of each request, and decodes it. handler_calls.py then calls the handler.

The dispatcher checks API keys and versions. Its encoders replace the error codes that the version of a request does not
have (`protocol/error_versions.py`).
"""

from __future__ import annotations

import asyncio
import logging
import struct
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, TypeVar

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Slices, single_step
from millstream.broker.network.client_quotas import ClientQuotas
from millstream.broker.network.connection import Connection
from millstream.broker.network.fast_routes import FastRoutes
from millstream.broker.network.handler_calls import HandlerCalls
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.produce_bursts import ProduceBursts
from millstream.broker.network.request_budget import RequestBudget
from millstream.broker.network.served_apis import Api, Route, unsupported_version_response
from millstream.broker.platform.clock import Clock
from millstream.broker.request import RequestContext, Session
from millstream.protocol import decoder, response_encoder, sliced_decoder
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ProtocolError
from millstream.protocol.headers import decode_request_header, response_header_is_flexible

T = TypeVar("T")

logger = logging.getLogger(__name__)

_PRODUCE = ApiKey.PRODUCE.to_bytes(2)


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
        budget: RequestBudget | None = None,
        pipelined: Iterable[int | tuple[int, int]] = (),
    ) -> None:
        """Create a dispatcher.

        Requests whose API key, or key and version, is in `pipelined` do not wait for earlier ones. Responses still
        leave in order.

        This is for the APIs of other nodes, which only pipeline independent requests."""
        self.clock = clock
        self.quotas = quotas or ClientQuotas(clock)
        self.pipelined_keys = tuple(
            [key.to_bytes(2) if isinstance(key, int) else struct.pack(">hh", *key) for key in pipelined]
        )
        self._apis: Mapping[int, Api] = {}
        self._serves_postponed = False
        self._services = services
        self._end_of_iteration = end_of_iteration
        self._slices = slices
        self.budget = budget or RequestBudget(loop)
        self.bursts = ProduceBursts(loop, clock.monotonic_ms)
        self.closing_warnings = LimitedWarnings(logger, clock)
        self._routes: dict[tuple[int, int], Route] = {}
        self._fast_routes = FastRoutes(services, self._route, self._dispatch_general, self._dispatch_measured, _fail)
        self.dispatch = self._fast_routes.dispatch
        self._to_flush: list[Connection] = []
        self._calls = HandlerCalls(services, slices, logger)
        self.replace_apis(apis)

    def replace_apis(self, apis: Mapping[int, Api]) -> None:
        """Serve later requests with these handlers."""
        self._apis = apis
        self._routes.clear()
        self._fast_routes.clear()
        for api in apis.values():
            if api.begin_fast is not None:
                for version in range(api.min_version, api.max_version + 1):
                    self._fast_routes.add(api.key, version)

    def serves(self, key: int, version: int) -> bool:
        api = self._apis.get(key)
        return api is not None and api.min_version <= version <= api.max_version

    def _dispatch_measured(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> None:
        def dispatch() -> None:
            if not self._fast_routes.serve(connection, data, start, end):
                self._dispatch_general(connection, data, start, end)

        self._measure(connection.session, dispatch)

    def _postpone(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> bool:
        """Leave a request for a later iteration of the event loop if this one has no time left. Returns whether it did.

        Produce requests and pipelined requests of other nodes are not postponed here, so they do not wait behind the
        requests of thousands of clients."""
        if (
            self._serves_postponed
            or end - start > DECODED_AT_ONCE_BYTES_MAX  # a large request is decoded in small steps anyway
            or data.startswith(_PRODUCE, start)
            or connection.is_follower_fetch(data, start)
            or self._slices.has_time()
            or data.startswith(self.pipelined_keys, start)
        ):
            return False
        connection.postpone(data, start, end)
        self._slices.start(single_step(partial(self._serve_postponed, connection)))
        return True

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

    def _dispatch_general(self, connection: Connection, data: bytes | bytearray, start: int, end: int) -> None:
        if self._postpone(connection, data, start, end):
            return
        frame = memoryview(data)[start:end]
        try:
            header, position = decode_request_header(frame)
        except ProtocolError as error:
            connection.refuse_request(f"its request header is malformed ({error})")
            return
        key, version = header.api_key, header.api_version
        route = self._routes.get((key, version)) or self._route(key, version)
        if route is None:
            self._answer_unserved(connection, key, version, header.correlation_id)
            return
        connection.set_client_id(header.client_id or "")
        context = RequestContext(key, version, header.correlation_id, connection.session)
        decoding: asyncio.Future[tuple[Any, int]] | None = None
        request = None if route.api.split is None else route.api.split(version, frame, position)
        try:
            # Extra bytes after the message are ignored, as in Kafka. librdkafka sends three extra bytes when it
            # requests all topics (Metadata v9 and newer).
            if request is None and len(frame) <= DECODED_AT_ONCE_BYTES_MAX:
                request, _ = route.decode(frame, position)
            elif request is None:
                decoding = self._slices.start(sliced_decoder(route.api.request, version)(frame, position))
                if decoding.done():
                    request, _ = decoding.result()
                    decoding = None
        except ProtocolError as error:
            connection.refuse_request(self._describe_malformed(context, error))
            return
        pending = self.begin_response(connection, key, version, header.correlation_id, len(frame))
        if decoding is None:
            self._calls.handle(pending, route, context, request)
        else:
            connection.cancel_on_disconnect(decoding)
            self._slices.begin_task(self._handle_decoded(pending, route, context, decoding))

    def begin_response(
        self, connection: Connection, key: int, version: int, correlation_id: int, request_bytes: int
    ) -> PendingResponse:
        """Give the request that is being dispatched its place in the order of responses."""
        route = self._routes[key, version]
        pending = route.pending_response(connection, correlation_id, route.encode, route.flexible_header, request_bytes)
        connection.add_pending(pending)
        return pending

    async def _handle_decoded(
        self,
        pending: PendingResponse,
        route: Route,
        context: RequestContext,
        decoding: asyncio.Future[tuple[Any, int]],
    ) -> None:
        try:
            request, _ = await decoding
        except ProtocolError as error:
            pending.connection.close_with_warning(self._describe_malformed(context, error))
            return
        self._calls.handle(pending, route, context, request)
        # A produce request that has arrived during the decoding need not wait for this response.
        pending.connection.start_waiting_requests()

    def _route(self, key: int, version: int) -> Route | None:
        if not self.serves(key, version):
            return None
        api = self._apis[key]
        route = self._routes[key, version] = Route(
            api,
            api.response,
            decoder(api.request, version),
            response_encoder(api.response, version),
            response_header_is_flexible(key, version),
            api.pending_response(version),
        )
        return route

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
        pending = api.pending_response(served)(
            connection,
            correlation_id,
            encode=response_encoder(api.response, served),
            flexible_header=response_header_is_flexible(key, served),
            request_bytes=0,
        )
        connection.add_pending(pending)
        pending.respond(response)

    def _describe_malformed(self, context: RequestContext, error: ProtocolError) -> str:
        return f"its {self._apis[context.api_key].key.name} v{context.api_version} request is malformed ({error})"

    # --- sending: the responses of an event-loop iteration share one write for each connection -----------------

    def flush_soon(self, connection: Connection) -> None:
        """Call `connection.flush` at the end of this event-loop iteration."""
        if not self._to_flush:
            self._end_of_iteration.add(self._flush)
        self._to_flush.append(connection)

    def _flush(self) -> None:
        connections, self._to_flush = self._to_flush, []
        for connection in connections:
            connection.flush()


def _fail(connection: Connection, route: Route, version: int) -> None:
    """Log the exception of a fast path, and close the connection.

    It may have failed before it reserved its place in the order of responses, so there may be no place for an error."""
    logger.exception("%s v%d from %s failed", route.api.key.name, version, connection.session.client_host)
    connection.close_with_warning("its request failed with an internal error; the log has the details")
