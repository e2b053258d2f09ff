"""Calls the handler of a decoded request, and answers with its result or its failure.

A handler may answer at once, later, or in slices: see `Api`. Its exceptions become error responses.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Coroutine
from functools import partial
from types import CoroutineType, GeneratorType
from typing import Any, TypeVar

from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Slices, Steps
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.served_apis import Route, error_response
from millstream.broker.request import CloseConnection, Deferred, RequestContext
from millstream.protocol import sliced_response_encoder
from millstream.protocol.errors import ErrorCode, KafkaError

T = TypeVar("T")


class HandlerCalls:
    """Calls the handlers of all connections. Failures of handlers are written to `logger`."""

    def __init__(self, services: object, slices: Slices, logger: logging.Logger) -> None:
        self._services = services
        self._slices = slices
        self._logger = logger

    def handle(self, pending: PendingResponse, route: Route, context: RequestContext, request: object) -> None:
        if pending.connection.quotas.are_set:
            pending.admit(context.api_key, request)
        try:
            result = route.api.handle(self._services, context, request)
            if isinstance(result, Deferred):
                pending.deferred = result
                result.deliver_to(partial(self._respond, pending, route, context))
            elif isinstance(result, GeneratorType):
                self._answer_in_slices(pending, route, context, _answer_after(result, pending, route, context))
            elif isinstance(result, CoroutineType):
                self._slices.begin_task(self._answer_awaited(result, pending, route, context))
            elif pending.request_bytes > DECODED_AT_ONCE_BYTES_MAX:
                self._answer_in_slices(pending, route, context, _answer(result, pending, route, context))
            else:
                pending.respond(result)
        except Exception as error:  # noqa: BLE001 - a bug in one handler must not affect other requests
            self._fail(pending, route, context, error)

    def _respond(self, pending: PendingResponse, route: Route, context: RequestContext, response: object) -> None:
        try:
            pending.respond(response)
        except Exception as error:  # noqa: BLE001 - it must not reach the commit that has resolved the `Deferred`
            self._fail(pending, route, context, error)

    def _answer_in_slices(
        self, pending: PendingResponse, route: Route, context: RequestContext, steps: Steps[None]
    ) -> None:
        work = self._in_slices(pending, steps)
        if not work.done() or work.exception():
            self._slices.begin_task(self._finish(pending, route, context, work))

    async def _finish(
        self, pending: PendingResponse, route: Route, context: RequestContext, answering: Awaitable[None]
    ) -> None:
        try:
            await answering
        except Exception as error:  # noqa: BLE001 - as above
            self._fail(pending, route, context, error)

    async def _answer_awaited(
        self, result: Coroutine[Any, Any, object], pending: PendingResponse, route: Route, context: RequestContext
    ) -> None:
        try:
            response = await result
            if isinstance(response, Deferred):
                pending.deferred = response
                response.deliver_to(partial(self._answer_deferred, pending, route, context))
                pending.connection.start_waiting_requests()
            else:
                await self._in_slices(pending, _answer(response, pending, route, context))
        except Exception as error:  # noqa: BLE001 - as above
            self._fail(pending, route, context, error)

    def _answer_deferred(
        self, pending: PendingResponse, route: Route, context: RequestContext, response: object
    ) -> None:
        """Send the result of a `Deferred` that an async handler returned. It is encoded in slices: it may be long."""
        if response is None or isinstance(response, CloseConnection):
            pending.respond(response)
        else:
            self._answer_in_slices(pending, route, context, _answer(response, pending, route, context))

    def _in_slices(self, pending: PendingResponse, steps: Steps[T]) -> asyncio.Future[T]:
        work = self._slices.start(steps)
        if not work.done():
            pending.connection.cancel_on_disconnect(work)
        return work

    def _fail(self, pending: PendingResponse, route: Route, context: RequestContext, error: Exception) -> None:
        """Answer a request whose handler raised `error`.

        CloseConnection closes the connection. A KafkaError is an error of the whole request. For any other exception
        the answer is UNKNOWN_SERVER_ERROR."""
        if isinstance(error, CloseConnection):
            pending.connection.close_with_warning(str(error))
            return
        if isinstance(error, KafkaError) and pending.frame is None:
            refusal = error_response(route.response, error.code, error.message)
            if refusal is not None:
                pending.respond(refusal)
                return
        self._logger.error(
            "%s v%d from client %r at %s failed",
            route.api.key.name,
            context.api_version,
            context.session.client_id,
            context.session.client_host,
            exc_info=error,
        )
        response = error_response(route.response, ErrorCode.UNKNOWN_SERVER_ERROR)
        if response is None or pending.frame is not None:
            pending.connection.close_with_warning(
                "its request failed with an internal error, which this API's response cannot report"
            )
        else:
            pending.respond(response)


def _answer_after(steps: Steps[object], pending: PendingResponse, route: Route, context: RequestContext) -> Steps[None]:
    response = yield from steps
    yield from _answer(response, pending, route, context)


def _answer(response: object, pending: PendingResponse, route: Route, context: RequestContext) -> Steps[None]:
    return pending.respond_in_slices(response, sliced_response_encoder(route.response, context.api_version))
