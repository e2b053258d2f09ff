"""How handlers are called: at once or after their module was loaded, on this node or on the active controller."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from functools import wraps
from types import GeneratorType
from typing import Any, TypeVar

from millstream.broker.cluster.controller_channel import TIMEOUT_MS_DEFAULT
from millstream.broker.event_loop.background import in_worker, short_pauses
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.network import Api, error_response
from millstream.broker.network.request import RequestContext
from millstream.protocol import Message, Request
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.fields import ArrayOf
from millstream.protocol.schema import Struct

Handle = Callable[[Services, RequestContext, Any], Any]
T = TypeVar("T")

logger = logging.getLogger(__name__)

# The pause before a request that met a change of the controller is repeated.
CONTROLLER_RETRY_MS = 100


async def call(handle: Handle, services: Services, context: RequestContext, request: Any) -> Any:
    """Call a handler and return its response, which may be a `Deferred`, as described at `network.Api`."""
    result = handle(services, context, request)
    if isinstance(result, GeneratorType):
        return await services.slices.run(result)
    while isinstance(result, Coroutine):
        result = await result
    return result


async def answer(api: Api, services: Services, context: RequestContext, request: Any) -> Any:
    """Like `call`, but a KafkaError of the handler becomes an error response, as in the dispatcher."""
    try:
        return await call(api.handle, services, context, request)
    except KafkaError as error:
        response = error_response(api.response, error.code, error.message)
        assert response is not None, f"{api.key.name} has no field for an error of the whole request"
        return response


class LazyHandler:
    """Loads the handler of an API at its first request. Can be used as the `handle` of an `Api`.

    Importing the handler's module can take tens of milliseconds. A thread imports it, so that other clients are
    served meanwhile. The next request of the same connection waits, as for any other response."""

    def __init__(self, import_handler: Callable[[], Handle]) -> None:
        """`import_handler` imports the module and returns its handler."""
        self._import = import_handler
        self._handle: Handle | None = None

    def __call__(self, services: Services, context: RequestContext, request: Any) -> Any:
        if self._handle is None:
            return self._load_and_handle(services, context, request)
        return self._handle(services, context, request)

    def load(self) -> Handle:
        """Import the module now. Two threads may do this at the same time."""
        self._handle = self._import()
        return self._handle

    async def _load_and_handle(self, services: Services, context: RequestContext, request: Any) -> Any:
        with short_pauses:
            handle = await in_worker(self.load)
        return await call(handle, services, context, request)


def forwarded(handle: Handle, response_type: type[Message]) -> Handle:
    """A handler that calls `handle` on the active controller, and forwards the request on all other nodes.

    As in Kafka, the request is repeated if the controller changes meanwhile. Many clients fail on NOT_CONTROLLER.
    If no controller answers in time, `handle` is called here. It then answers with NOT_CONTROLLER."""

    async def attempt(services: Services, context: RequestContext, request: Request, timeout_ms: float) -> object:
        if not services.controller.is_active:
            try:
                return await services.forwarder.forward(context, request, response_type, timeout_ms=timeout_ms)
            except KafkaError as error:
                refusal = _too_new(context, response_type) if error.code is ErrorCode.UNSUPPORTED_VERSION else None
                if refusal is not None:
                    return refusal
                # `handle` puts the error into the right fields of the response.
        try:
            return await call(handle, services, context, request)
        except KafkaError as error:
            if error.code is not ErrorCode.NOT_CONTROLLER:
                raise
            if (refusal := error_response(response_type, error.code, error.message)) is None:
                raise
            return refusal

    @wraps(handle)
    async def handle_or_forward(services: Services, context: RequestContext, request: Request) -> object:
        left_ms = min(max(getattr(request, "timeout_ms", TIMEOUT_MS_DEFAULT), 0), TIMEOUT_MS_DEFAULT)
        deadline_ms = services.clock.monotonic_ms() + left_ms
        while True:
            response = await attempt(services, context, request, left_ms)
            left_ms = deadline_ms - services.clock.monotonic_ms() - CONTROLLER_RETRY_MS
            if left_ms <= 0 or not await services.slices.run(_lacks_controller(response)):
                return response
            await asyncio.sleep(CONTROLLER_RETRY_MS / 1000)

    return handle_or_forward


def _lacks_controller(part: object) -> Steps[bool]:
    """Whether a response, or an element of its arrays, has the error NOT_CONTROLLER."""
    if not isinstance(part, Struct):
        return False
    if getattr(part, "error_code", None) == ErrorCode.NOT_CONTROLLER:
        return True
    for field in part.__schema__.fields:
        # The settings of new topics are most of their response, and have no errors.
        if isinstance(field.wire, ArrayOf) and field.name != "configs":
            for element in getattr(part, field.name) or ():
                if (yield from _lacks_controller(element)):
                    return True
                yield
    return False


def for_logged_in(handle: Handle) -> Handle:
    """A handler that refuses clients that may not use delegation tokens.

    Apply it outside of `forwarded`, so that the check runs on the node that the client is connected to. The controller
    does not know how the client has logged in."""

    async def refuse_or_handle(services: Services, context: RequestContext, request: Request) -> object:
        if not context.session.may_use_tokens:
            raise KafkaError(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
        return await call(handle, services, context, request)

    return refuse_or_handle


def _too_new(context: RequestContext, response_type: type[Message]) -> object | None:
    """The error response for a forwarded request whose version the controller does not support during an upgrade.

    None if the response has no field for an error of the whole request."""
    problem = (
        f"the controller runs an older release, which does not support {ApiKey(context.api_key).name} "
        f"v{context.api_version}: upgrade it first"
    )
    logger.warning("%s", problem)
    return error_response(response_type, ErrorCode.UNSUPPORTED_VERSION, problem)


async def within(timeout_ms: int, change: Awaitable[T]) -> T:
    """Wait for a metadata change. Raises KafkaError(REQUEST_TIMED_OUT) after `timeout_ms`.

    The change may still happen after a timeout, as in Kafka."""
    try:
        async with asyncio.timeout(max(timeout_ms, 0) / 1000):
            return await change
    except TimeoutError:
        raise KafkaError(
            ErrorCode.REQUEST_TIMED_OUT, f"the change was not complete after {timeout_ms} ms; it may still happen"
        ) from None
