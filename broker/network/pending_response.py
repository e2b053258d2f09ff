"""A request that has started, and its encoded response once it is complete."""

from __future__ import annotations

import asyncio
import struct
from typing import Any, Protocol

from millstream.broker.event_loop.slices import Steps, finish
from millstream.broker.network.client_quotas import ClientQuotas
from millstream.broker.network.request import CloseConnection, Deferred, EncodedResponse, PartlyEncoded, Session
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.encoding import DETACHED_BYTES_MIN, Detached, SlicedEncoder
from millstream.protocol.encoding import Encoder as MessageEncoder
from millstream.protocol.messages.produce import ProduceResponse

# Size and correlation id; a flexible response header has one more byte, its empty tagged fields.
_HEADER_BYTES = 8
_RESPONSE_PREFIX = struct.Struct(">ii")
_FLEXIBLE_PREFIX = struct.Struct(">iix")
_SIZE = struct.Struct(">i")
_THROTTLE_TIME = struct.Struct(">i")
# Limit for responses without records. librdkafka refuses larger ones (receive.message.max.bytes).
RESPONSE_BYTES_MAX = 100_000_000

Encoder = MessageEncoder[Any]
Frame = bytes | bytearray | list[bytes | memoryview]


class ResponseConnection(Protocol):
    """The connection that sends a response. `Connection` implements it."""

    session: Session
    quotas: ClientQuotas

    def admit_produce(self, request_bytes: int, acks: int, /) -> int: ...

    def mute(self, duration_ms: int, /) -> None: ...

    def response_ready(self) -> None: ...

    def send_short(self, pending: StartedRequest, frame: bytes | bytearray, /) -> None: ...

    def start_waiting_requests(self) -> None: ...

    def cancel_on_disconnect(self, work: asyncio.Future[Any], /) -> None: ...

    def close_with_warning(self, reason: str) -> None: ...


class StartedRequest(Protocol):
    """What a connection knows of an unanswered request. `PendingResponse` implements it, and describes the fields."""

    connection: ResponseConnection
    frame: Frame | None
    deferred: Deferred[Any] | None


class PendingResponse:
    """The response to one request of a connection. The connection sends it when all earlier responses are complete.

    `frame` is the encoded response:
    - None until the response is complete,
    - empty if no response is sent (acks=0),
    - a list of pieces if it holds long records, which are sent without copying them."""

    __slots__ = (
        "connection",
        "correlation_id",
        "deferred",
        "encode",
        "flexible_header",
        "frame",
        "request_bytes",
        "throttle_ms",
    )

    def __init__(
        self,
        connection: ResponseConnection,
        correlation_id: int,
        encode: Encoder,
        flexible_header: bool,
        request_bytes: int,
    ) -> None:
        self.connection = connection
        self.correlation_id = correlation_id
        self.encode = encode
        self.flexible_header = flexible_header
        self.request_bytes = request_bytes
        self.frame: Frame | None = None
        # Set if the handler returned a Deferred. It says which requests may start before this one is answered.
        self.deferred: Deferred[Any] | None = None
        # The time for which the admission of this request has muted the connection.
        self.throttle_ms = 0

    def admit(self, api_key: int, request: Any) -> None:
        """Apply the client's quotas now if its next request may start before this one is answered."""
        connection = self.connection
        if api_key == ApiKey.PRODUCE:
            self.throttle_ms = connection.admit_produce(self.request_bytes, request.acks)
        elif api_key == ApiKey.OFFSET_COMMIT:
            self.throttle_ms = connection.quotas.time_throttle_ms(connection.session)
            connection.mute(self.throttle_ms)

    def respond(self, response: object) -> None:
        """Encode the response. None sends nothing, and CloseConnection closes the connection."""
        assert self.frame is None, "a request was answered twice"
        if self.connection.quotas.are_set:
            self._throttle(response)
        if isinstance(response, EncodedResponse):
            self._send_encoded(response)
        elif response is None or isinstance(response, CloseConnection):
            if response is not None:
                self.connection.close_with_warning(str(response))
            self.frame = b""
            self.connection.response_ready()
        else:
            out = bytearray(_HEADER_BYTES + self.flexible_header)
            detached: list[Detached] = []
            if isinstance(response, PartlyEncoded):
                finish(response.encode(self.encode, out, detached))
            else:
                self.encode(response, out, detached, self._note_error)
            self._finish(out, detached)

    def respond_in_slices(self, response: object, encode: SlicedEncoder[Any]) -> Steps[None]:
        """Like `respond`, but encodes in steps. A response above `RESPONSE_BYTES_MAX` closes the connection."""
        if response is None or isinstance(response, CloseConnection | EncodedResponse):
            self.respond(response)
            return
        if self.connection.quotas.are_set:
            self._throttle(response)
        out = bytearray(_HEADER_BYTES + self.flexible_header)
        detached: list[Detached] = []
        if isinstance(response, PartlyEncoded):
            steps = response.encode(self.encode, out, detached)
        else:
            steps = encode(response, out, detached, self._note_error)
        for _ in steps:
            if len(out) > RESPONSE_BYTES_MAX:
                break
            yield
        if len(out) > RESPONSE_BYTES_MAX:
            self._refuse_size()
        else:
            self._finish(out, detached)

    def _note_error(self, code: int, /, *owners: Any) -> None:
        self.connection.session.activity.note_error(owners[-1].__schema__.api, code, *owners)

    def _send_encoded(self, response: EncodedResponse) -> None:
        body = response.body
        if len(body) < DETACHED_BYTES_MIN and not response.throttle_time_ms:
            prefix = _FLEXIBLE_PREFIX if self.flexible_header else _RESPONSE_PREFIX
            self.frame = prefix.pack(prefix.size - 4 + len(body), self.correlation_id) + body
            self.connection.send_short(self, self.frame)
            return
        if len(body) > RESPONSE_BYTES_MAX:
            self._refuse_size()
            return
        out, shared = bytearray(_HEADER_BYTES + self.flexible_header), memoryview(body)
        if response.has_throttle_time:
            out += _THROTTLE_TIME.pack(response.throttle_time_ms)
            shared = shared[_THROTTLE_TIME.size :]
        self._finish(out, [(len(out), shared)])

    def _refuse_size(self) -> None:
        self.respond(CloseConnection(f"the response has more than {RESPONSE_BYTES_MAX} bytes; request fewer elements"))

    def _throttle(self, response: Any) -> None:
        if response is None:
            return
        if isinstance(response, ProduceResponse):
            response.throttle_time_ms = self.throttle_ms  # its admission has applied all quotas
            return
        connection = self.connection
        throttle_ms = connection.quotas.response_throttle_ms(connection.session, response)
        connection.mute(throttle_ms)
        if (throttle_ms or self.throttle_ms) and hasattr(response, "throttle_time_ms"):
            response.throttle_time_ms = max(throttle_ms, self.throttle_ms)

    def _finish(self, out: bytearray, detached: list[Detached]) -> None:
        """Fill in the header at the start of `out`, and send the response."""
        _RESPONSE_PREFIX.pack_into(out, 0, len(out) - 4, self.correlation_id)
        self.frame = _in_pieces(out, detached) if detached else out
        if self.deferred is None or detached or len(out) >= DETACHED_BYTES_MIN:
            self.connection.response_ready()
        else:
            self.connection.send_short(self, out)


def _in_pieces(out: bytearray, detached: list[Detached]) -> list[bytes | memoryview]:
    """Split the encoded message `out` into pieces, and insert each of the `detached` records at its position.

    The records are not copied. Also sets the size field, to include them."""
    _SIZE.pack_into(out, 0, len(out) + sum([len(records) for _, records in detached]) - 4)
    written = memoryview(out)
    pieces: list[bytes | memoryview] = []
    start = 0
    for position, records in detached:
        pieces += (written[start:position], records)
        start = position
    pieces.append(written[start:])
    return pieces
