"""Stands between the clients and the brokers, and disturbs single requests. It works with any Kafka broker."""

from __future__ import annotations

import socket
import struct
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any

from support.processes.proxy import Connection, Proxy

from millstream.broker.extensions.faults.refusals import refusal
from millstream.protocol import ApiKey, ErrorCode, decode, encode
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages import REQUESTS, RESPONSES

PACKET_BYTES = 1500
INVALID_ACKS = 2
# API key, version, correlation id.
HEAD = struct.Struct(">hhi")
# In a batch: producer id, epoch, base sequence.
PRODUCER = struct.Struct(">43xqhi")


@dataclass(frozen=True)
class Disturbance:
    """What happens to a request after `delay_s`. Later requests of the connection wait behind it."""

    delay_s: float = 0.0
    # Replaces the broker's response.
    error: ErrorCode | None = None
    has_effect: bool = True
    # The client's connection is closed before the delay, so the client retries while the request is still on its way.
    disconnects: bool = False


# Gets the API, its version, and something that identifies each first batch of a producer in the request.
Disturb = Callable[[int, int, frozenset[object]], Disturbance | None]


class SlowLine:
    """All connections of one client id share its bandwidth, in each direction."""

    def __init__(self, client_id: str, bytes_per_s: int) -> None:
        self.client_id = client_id
        self._bytes_per_s = bytes_per_s
        self._requests, self._responses = threading.Lock(), threading.Lock()

    def write(self, connection: Connection, side: socket.socket, data: bytes) -> None:
        for start in range(0, len(data), PACKET_BYTES):
            packet = data[start : start + PACKET_BYTES]
            with self._requests if side is connection.node else self._responses:
                time.sleep(len(packet) / self._bytes_per_s)
            side.sendall(packet)


class DisturbingProxy(Proxy):
    def __init__(self) -> None:
        super().__init__()
        self.line: SlowLine | None = None
        self.disturb: Disturb | None = None
        # The connections on which a request is being delayed.
        self.delayed: set[Connection] = set()
        self._choosing = threading.Lock()

    def on_request(self, connection: Connection, frame: bytes) -> None:
        header, _ = decode_request_header(memoryview(frame))
        line, disturb, key = self.line, self.disturb, header.api_key
        if line and header.client_id == line.client_id:
            connection.write = partial(line.write, connection)
        first_batches = _first_batches_in(frame) if disturb and key == ApiKey.PRODUCE else frozenset()
        with self._choosing:
            disturbance = disturb and disturb(key, header.api_version, first_batches)
        if not disturbance:
            connection.forward(frame)
            return
        self.delayed.add(connection)
        if disturbance.disconnects:
            connection.end(connection.client)
        time.sleep(disturbance.delay_s)
        self.delayed.remove(connection)
        refuse = None if disturbance.error is None else lambda _: connection.respond(_refusal(frame, disturbance.error))
        connection.forward(frame if disturbance.has_effect else _without_effect(frame), refuse)


def _request_in(frame: bytes) -> Any:
    header, position = decode_request_header(memoryview(frame))
    return decode(REQUESTS[ApiKey(header.api_key)], header.api_version, frame[position:])


def _first_batches_in(frame: bytes) -> frozenset[object]:
    # franz-go sends no records for a batch that has failed since it built the request.
    batches = [
        (topic.name, topic.topic_id, each.index, *PRODUCER.unpack_from(each.records))
        for topic in _request_in(frame).topic_data
        for each in topic.partition_data
        if each.records
    ]
    return frozenset(batch for batch in batches if batch[-1] == 0 and batch[-3] >= 0)


def _without_effect(frame: bytes) -> bytes:
    """A request that takes the place of a refused one, so that the responses stay in order.

    Produce gets invalid acks. The broker then refuses its batches itself, and can keep later ones from overtaking."""
    key, version, correlation_id = HEAD.unpack_from(frame)
    if key != ApiKey.PRODUCE:
        return HEAD.pack(ApiKey.API_VERSIONS, 0, correlation_id) + b"\0\0"
    request = _request_in(frame)
    request.acks = INVALID_ACKS
    return frame[: decode_request_header(memoryview(frame))[1]] + encode(request, version)


def _refusal(frame: bytes, error: ErrorCode) -> bytes:
    number, version, correlation_id = HEAD.unpack_from(frame)
    key, request = ApiKey(number), _request_in(frame)
    response = refusal(SimpleNamespace(key=key, response=RESPONSES[key]), request, error, version)
    return response_header(key, version, correlation_id) + encode(response, version)
