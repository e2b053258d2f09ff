"""Calls the handler of a decoded request, and answers with its result or its failure.

A handler may answer at once, later, or in slices: see `Api`. Its exceptions become error responses.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Coroutine, Generator
from functools import partial
from types import CoroutineType, GeneratorType, coroutine
from typing import Any, TypeVar

from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Measure, Slices, Steps
from millstream.broker.event_loop.taskless import is_taskless, run_taskless
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.served_apis import Route, error_response
from millstream.broker.request import CloseConnection, Deferred, RequestContext
from millstream.protocol import sliced_response_encoder
from millstream.protocol.errors import ErrorCode, KafkaError

T = TypeVar("T")

# Up to this size, a request with a `taskless` handler gets no task, and its response is encoded in one step.
SHORT_REQUEST_BYTES_MAX = 4096


class HandlerCalls:
    """Owns the tasks of requests that are not answered at once. Failures of handlers are written to `logger`."""

    def __init__(
        self, services: object, loop: asyncio.AbstractEventLoop, slices: Slices, logger: logging.Logger
    ) -> None:
        self._services = services
        self._loop = loop
        self._slices = slices
        self._logger = logger
        # References to the running tasks, because asyncio keeps only weak ones.
        self._tasks: set[asyncio.Task[None]] = set()
        # A handler can start the next request of its connection. That one gets a task, which limits the recursion.
        self._is_in_handler = False

    def handle(self, pending: PendingResponse, route: Route, context: RequestContext, request: object) -> None:
        if pending.connection.quotas.are_set:
            pending.admit(context.api_key, request)
        try:
            result = route.api.handle(self._services, context, request)
            if isinstance(result, Deferred):
                pending.deferred = result
                result.deliver_to(pending.respond)
            elif isinstance(result, GeneratorType):
                self._answer_in_slices(pending, route, context, _answer_after(result, pending, route, context))
            elif isinstance(result, CoroutineType):
                self._begin_coroutine(result, pending, route, context)
            elif pending.request_bytes > DECODED_AT_ONCE_BYTES_MAX:
                self._answer_in_slices(pending, route, context, _answer(result, pending, route, context))
            else:
                pending.respond(result)
        except Exception as error:  # noqa: BLE001 - a bug in one handler must not affect other requests
            self._fail(pending, route, context, error)

    def _answer_in_slices(
        self, pending: PendingResponse, route: Route, context: RequestContext, steps: Steps[None]
    ) -> None:
        work = self._in_slices(pending, steps)
        if work.done():
            work.result()
        else:
            self.begin_task(self._finish(pending, route, context, work))

    async def _finish(
        self, pending: PendingResponse, route: Route, context: RequestContext, answering: Awaitable[None]
    ) -> None:
        try:
            await answering
        except Exception as error:  # noqa: BLE001 - as above
            self._fail(pending, route, context, error)

    def _begin_coroutine(
        self, result: Coroutine[Any, Any, object], pending: PendingResponse, route: Route, context: RequestContext
    ) -> None:
        is_short = pending.request_bytes <= SHORT_REQUEST_BYTES_MAX and is_taskless(result)
        answering = self._answer_awaited(result, pending, route, context, is_short)
        if not is_short or self._is_in_handler or self._slices.measure is not None:
            self.begin_task(answering)
            return
        self._is_in_handler = True
        try:
            run_taskless(answering, self._loop)
        finally:
            self._is_in_handler = False

    async def _answer_awaited(
        self,
        result: Coroutine[Any, Any, object],
        pending: PendingResponse,
        route: Route,
        context: RequestContext,
        is_short: bool,
    ) -> None:
        context.on_appended = pending.appended
        try:
            response = await result
            if isinstance(response, Deferred):
                pending.deferred = response
                response.deliver_to(partial(self._answer_deferred, pending, route, context))
                pending.connection.start_waiting_requests()
            elif is_short:
                pending.respond(response)
            else:
                await self._in_slices(pending, _answer(response, pending, route, context))
        except Exception as error:  # noqa: BLE001 - as above
            self._fail(pending, route, context, error)
        finally:
            context.on_appended = None  # a `Deferred` may keep the context, which would make a reference cycle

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

    def begin_task(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` as a task. Its time counts for the quota of the client whose request is being measured."""
        measure = self._slices.measure
        task = self._loop.create_task(work if measure is None else _measured(work, measure))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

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


async def _measured(work: Coroutine[Any, Any, None], measure: Measure) -> None:
    await _measured_steps(work, measure)


@coroutine
def _measured_steps(work: Coroutine[Any, Any, None], measure: Measure) -> Generator[Any, Any, None]:
    """Run a coroutine, and measure it from each `await` to the next."""
    step = partial(work.send, None)
    while True:
        try:
            awaited = measure(step)
        except StopIteration:
            return
        try:
            yield awaited
        except BaseException as error:  # noqa: BLE001 - it belongs to the coroutine
            step = partial(work.throw, error)
        else:
            step = partial(work.send, None)
