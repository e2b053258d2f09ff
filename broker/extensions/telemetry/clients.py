"""The clients that send metrics, and when each of them may do so. The rules are those of Kafka's ClientMetricsManager.

| the client | response |
|---|---|
| asks for its subscription, or pushes, before the interval is over | THROTTLING_QUOTA_EXCEEDED |
| pushes for a subscription that has changed | UNKNOWN_SUBSCRIPTION_ID; it may ask for the new one at once |
| pushes for the last time (`terminating`) | accepted at any time; later pushes get INVALID_REQUEST |
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from millstream.broker.extensions.telemetry.subscriptions import Subscription, Wanted, wanted_of
from millstream.broker.network.request import Session
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.telemetry import PushTelemetryRequest
from millstream.protocol.records import Compression

# Above this many clients, the node forgets the client that was silent for the longest time. That client can then push
# once before its interval is over.
CLIENTS_MAX = 16_384
# The UUIDs 0 and 1, which Kafka reserves. A client that sends one of them has no instance id yet.
RESERVED_IDS = (bytes(16), bytes(15) + b"\x01")
# After these errors a client asks for its subscription at once.
_ASK_AGAIN = (ErrorCode.UNKNOWN_SUBSCRIPTION_ID, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE)


@dataclass(slots=True)
class _Client:
    wanted: Wanted
    version: int
    last_request_ms: float = -math.inf
    # After a client has asked for its subscription, its first push is never too early: clients pick a random time.
    may_push_now: bool = True
    has_ended: bool = False
    last_error: ErrorCode = ErrorCode.NONE


class TelemetryClients:
    def __init__(self, *, new_id: Callable[[], bytes], now_ms: Callable[[], int], bytes_max: int) -> None:
        """`bytes_max` limits the metrics in one push."""
        self._new_id = new_id
        self._now_ms = now_ms
        self._bytes_max = bytes_max
        self._subscriptions: list[Subscription] = []
        self._version = 0
        self._clients: OrderedDict[bytes, _Client] = OrderedDict()

    def subscribe(self, subscriptions: list[Subscription]) -> None:
        """Replace all subscriptions."""
        self._subscriptions = subscriptions
        self._version += 1

    def subscription(self, instance_id: bytes, session: Session) -> tuple[bytes, Wanted]:
        """Returns the client's id and what it has to send.

        The id is new if the client has none yet. Raises KafkaError."""
        if instance_id in RESERVED_IDS:
            instance_id = self._new_id()
        client, now_ms = self._client(instance_id, session), self._now_ms()
        is_early = now_ms - client.last_request_ms < client.wanted.interval_ms
        if is_early and client.last_error not in _ASK_AGAIN:
            raise _too_early(client)
        client.last_request_ms, client.may_push_now, client.last_error = now_ms, True, ErrorCode.NONE
        return instance_id, client.wanted

    def check_push(self, request: PushTelemetryRequest, session: Session) -> None:
        """Raises KafkaError if the push is refused."""
        if request.client_instance_id in RESERVED_IDS:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the client has no instance id")
        client = self._client(request.client_instance_id, session)
        try:
            self._check(client, request)
        except KafkaError as error:
            client.last_error = error.code
            raise
        finally:
            client.has_ended |= request.terminating
        client.last_error = ErrorCode.NONE

    def _check(self, client: _Client, request: PushTelemetryRequest) -> None:
        if client.has_ended:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the client has sent its last metrics before")
        now_ms = self._now_ms()
        if client.may_push_now or now_ms - client.last_request_ms >= client.wanted.interval_ms:
            client.last_request_ms, client.may_push_now = now_ms, False
        elif not request.terminating:
            raise _too_early(client)
        if request.subscription_id != client.wanted.subscription_id:
            raise KafkaError(ErrorCode.UNKNOWN_SUBSCRIPTION_ID, "the subscription has changed")
        if request.compression_type not in tuple(Compression):
            raise KafkaError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"codec {request.compression_type} is unknown")
        if len(request.metrics) > self._bytes_max:
            raise KafkaError(ErrorCode.TELEMETRY_TOO_LARGE, f"telemetry.max.bytes is {self._bytes_max}")

    def _client(self, instance_id: bytes, session: Session) -> _Client:
        client = self._clients.get(instance_id)
        if client is None or client.version != self._version:
            client = _Client(wanted_of(self._subscriptions, instance_id, session), self._version)
            self._clients[instance_id] = client
        self._clients.move_to_end(instance_id)
        if len(self._clients) > CLIENTS_MAX:
            self._clients.popitem(last=False)
        return client


def _too_early(client: _Client) -> KafkaError:
    return KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, f"the interval is {client.wanted.interval_ms} ms")
