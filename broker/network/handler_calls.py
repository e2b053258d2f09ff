"""Calls the handler of a decoded request, and answers with its result or its failure.

A handler may answer at once, later, or in slices: see `Api`. Its exceptions become error responses.
"""

from __future__ import annotations

import logging
from collections.abc import Coroutine
from types import CoroutineType, GeneratorType
from typing import Any

import msgspec

from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Slices, Steps
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.request import CloseConnection, Deferred, RequestContext
from millstream.broker.network.served_apis import Route, error_response
from millstream.protocol import sliced_response_encoder
from millstream.protocol.errors import ErrorCode, KafkaError

# Operators know the whole way of a request by this name.
logger = logging.getLogger("millstream.broker.network.dispatch")


class HandlerCall(msgspec.Struct):
    """The call of a handler for one request."""

    pending: PendingResponse
    route: Route
    context: RequestContext
    slices: Slices

    def run(self, services: object, request: object) -> None:
        pending = self.pending
        if pending.connection.quotas.are_set:
            pending.admit(self.route.key, request)
        try:
            result = self.route.api.handle(services, self.context, request)
            if isinstance(result, Deferred):
                pending.deferred = result
                result.deliver_to(self._respond)
            elif isinstance(result, GeneratorType):
                self._in_slices(self._encode_result(result))
            elif isinstance(result, CoroutineType):
                self.slices.begin_task(self._respond_awaited(result))
            elif pending.request_bytes > DECODED_AT_ONCE_BYTES_MAX:
                self._in_slices(self._encode(result))
            else:
                pending.respond(result)
        except Exception as error:  # noqa: BLE001 - a bug in one handler must not affect other requests
            self._fail(error)

    def _respond(self, response: object) -> None:
        try:
            self.pending.respond(response)
        except Exception as error:  # noqa: BLE001 - it must not reach the commit that has resolved the `Deferred`
            self._fail(error)

    async def _respond_awaited(self, result: Coroutine[Any, Any, object]) -> None:
        try:
            response = await result
            if isinstance(response, CoroutineType):
                response = await response
            if isinstance(response, Deferred):
                self.pending.deferred = response
                response.deliver_to(self._respond_in_slices)
                self.pending.connection.start_waiting_requests()
            else:
                self._respond_in_slices(response)
        except Exception as error:  # noqa: BLE001 - as in `run`
            self._fail(error)

    def _respond_in_slices(self, response: object) -> None:
        """Send the result of an async handler, which may be long."""
        if response is None or isinstance(response, CloseConnection):
            self.pending.respond(response)
        else:
            self._in_slices(self._encode(response))

    def _encode_result(self, steps: Steps[object]) -> Steps[None]:
        yield from self._encode((yield from steps))

    def _encode(self, response: object) -> Steps[None]:
        encode = sliced_response_encoder(self.route.api.response, self.route.version)
        return self.pending.respond_in_slices(response, encode)

    def _in_slices(self, steps: Steps[None]) -> None:
        work = self.slices.start(self._or_fail(steps))
        if not work.done():
            self.pending.connection.cancel_on_disconnect(work)

    def _or_fail(self, steps: Steps[None]) -> Steps[None]:
        try:
            yield from steps
        except Exception as error:  # noqa: BLE001 - as in `run`
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        """Answer a request whose handler raised `error`.

        CloseConnection closes the connection. A KafkaError is an error of the whole request. For any other exception
        the answer is UNKNOWN_SERVER_ERROR."""
        pending, api, session = self.pending, self.route.api, self.context.session
        if isinstance(error, CloseConnection):
            pending.connection.close_with_warning(str(error))
            return
        if isinstance(error, KafkaError) and pending.frame is None:
            refusal = error_response(api.response, error.code, error.message)
            if refusal is not None:
                pending.respond(refusal)
                return
        sender = session.client_id, session.client_host
        logger.error("%s v%d from client %r at %s failed", api.key.name, self.route.version, *sender, exc_info=error)
        response = error_response(api.response, ErrorCode.UNKNOWN_SERVER_ERROR)
        if response is None or pending.frame is not None:
            pending.connection.close_with_warning(
                "its request failed with an internal error, which this API's response cannot report"
            )
        else:
            pending.respond(response)
