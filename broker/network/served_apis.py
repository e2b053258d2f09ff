"""The description of a served API for the dispatcher: its versions, handler, codecs and error responses."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from millstream.broker.network.connection import Connection
from millstream.broker.network.pending_response import Encoder, PendingResponse, StartedRequest
from millstream.broker.network.request import HandlerResult, RequestContext
from millstream.protocol import Message
from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import REQUESTS, RESPONSES
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse

# The fast path of an API, see `Api.begin_fast`. Arguments: services, connection, response encoder, correlation id,
# version, received data, start of the message in the data, end of the frame in the data.
BeginFast = Callable[[Any, Connection, Encoder, int, int, bytes, int, int], StartedRequest | None]


@dataclass(frozen=True, slots=True)
class Api:
    """An API that is served, with its versions and its handler.

    `handle(services, context, request)` returns a `HandlerResult`, which is one of:
    - the response,
    - a `Deferred`. Frequent requests use this, because it needs no task,
    - a coroutine that returns the response, a `Deferred`, or one further coroutine,
    - a generator that returns the response and yields between steps. Handlers whose work grows with the size of the
      request use this, so that other clients are served meanwhile (broker/event_loop/slices.py).
    """

    key: ApiKey | PrivateApiKey
    min_version: int
    max_version: int
    handle: Callable[[Any, RequestContext, Any], HandlerResult[Any]]
    # Fast path: handles a request without decoding it into objects. Returns None if `handle` must be used instead.
    begin_fast: BeginFast | None = None
    # Returns the class of the pending responses of a version, for requests that `handle` serves.
    pending_response: Callable[[int], type[PendingResponse]] = lambda version: PendingResponse
    # Gets the version, the frame and the start of the message. Returns a partly decoded request for `handle`, or None.
    split: Callable[[int, memoryview, int], object | None] | None = None

    @property
    def request(self) -> type[Message]:
        """The class of the requests. Its module is imported at the first use."""
        return REQUESTS[self.key]

    @property
    def response(self) -> type[Message]:
        return RESPONSES[self.key]


@dataclass(frozen=True, slots=True)
class Route:
    """The handler and codecs of one API version. `flexible_header` is about the response."""

    api: Api
    key: int
    version: int
    decode: Callable[[memoryview, int], tuple[Any, int]]
    encode: Encoder
    flexible_request: bool
    flexible_header: bool
    pending_response: type[PendingResponse]


def error_response(response: type, code: ErrorCode, message: str = "") -> object | None:
    """Build a response that has only an error. Returns None if the response type has no top-level error code."""
    answer: Any = response()
    if not hasattr(answer, "error_code"):
        return None
    answer.error_code = code
    if message and hasattr(answer, "error_message"):
        answer.error_message = message
    refusal: object = answer
    return refusal


def unsupported_version_response(api: Api) -> object | None:
    if api.key is not ApiKey.API_VERSIONS:
        return error_response(api.response, ErrorCode.UNSUPPORTED_VERSION)
    served = ApiVersion(api_key=api.key, min_version=api.min_version, max_version=api.max_version)
    return ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[served])
