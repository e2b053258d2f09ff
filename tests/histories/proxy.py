"""Stands between the clients and the brokers, and disturbs single requests. It works with any Kafka broker."""

from __future__ import annotations

import asyncio
import contextlib
import struct
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

from millstream.broker.extensions.faults.refusals import refusal
from millstream.protocol import ApiKey, ErrorCode, decode, encode
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages import REQUESTS, RESPONSES

PROBE_S = 0.3
PACKET_BYTES = 1500
INVALID_ACKS = 2
SIZE = struct.Struct(">i")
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
        self._directions = {"requests": asyncio.Lock(), "responses": asyncio.Lock()}

    async def write(self, direction: str, data: bytes, writer: asyncio.StreamWriter) -> None:
        for start in range(0, len(data), PACKET_BYTES):
            packet = data[start : start + PACKET_BYTES]
            async with self._directions[direction]:
                await asyncio.sleep(len(packet) / self._bytes_per_s)
            writer.write(packet)
            await writer.drain()


@dataclass
class _Route:
    """Of one connection. `replaced` has responses by their correlation id."""

    replaced: dict[bytes, bytes] = field(default_factory=dict)
    line: SlowLine | None = None

    async def write(self, direction: str, frame: bytes, writer: asyncio.StreamWriter) -> None:
        if self.line is not None:
            await self.line.write(direction, SIZE.pack(len(frame)) + frame, writer)
        else:
            writer.write(SIZE.pack(len(frame)) + frame)
            await writer.drain()


class Proxy:
    def __init__(self) -> None:
        self.line: SlowLine | None = None
        self.disturb: Disturb | None = None
        self.delayed_requests = 0
        self._tasks: set[asyncio.Task[None]] = set()

    def forward(self, port: int, target_port: int) -> None:
        self._start(self._listen(port, target_port))

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _listen(self, port: int, target_port: int) -> None:
        """Only while the broker does. Clients treat a refused connection differently from one that is closed."""
        refused = asyncio.Event()

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self._start(self._serve(target_port, refused, reader, writer))

        while True:
            await asyncio.sleep(PROBE_S)
            with contextlib.suppress(OSError):
                (await asyncio.open_connection("127.0.0.1", target_port))[1].close()
                refused.clear()
                with contextlib.closing(await asyncio.start_server(accept, "127.0.0.1", port)):
                    await refused.wait()

    async def _serve(self, target_port: int, refused: asyncio.Event, requests, client) -> None:
        route = _Route()
        with contextlib.closing(client), contextlib.suppress(OSError, EOFError):
            try:
                responses, broker = await asyncio.open_connection("127.0.0.1", target_port)
            except OSError:
                refused.set()
                raise
            responding = asyncio.create_task(_pass_responses(responses, client, route))
            try:
                await self._pass_requests(requests, client, broker, route)
            finally:
                responding.cancel()
                broker.close()

    async def _pass_requests(self, requests, client, broker, route: _Route) -> None:
        while True:
            frame = await _read_frame(requests)
            key, version, correlation_id = HEAD.unpack_from(frame)
            if self.line and decode_request_header(memoryview(frame))[0].client_id == self.line.client_id:
                route.line = self.line
            first_batches = _first_batches_in(frame) if self.disturb and key == ApiKey.PRODUCE else frozenset()
            disturbance = self.disturb and self.disturb(key, version, first_batches)
            if disturbance:
                if disturbance.disconnects:
                    client.close()
                self.delayed_requests += 1
                await asyncio.sleep(disturbance.delay_s)
                self.delayed_requests -= 1
                if disturbance.error is not None:
                    route.replaced[SIZE.pack(correlation_id)] = _refusal(frame, disturbance.error)
                if not disturbance.has_effect:
                    frame = _without_effect(frame)
            await route.write("requests", frame, broker)


async def _pass_responses(responses, client: asyncio.StreamWriter, route: _Route) -> None:
    with contextlib.closing(client), contextlib.suppress(OSError, EOFError):
        while not client.is_closing():
            frame = await _read_frame(responses)
            await route.write("responses", route.replaced.pop(frame[: SIZE.size], frame), client)


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(SIZE.unpack(await reader.readexactly(SIZE.size))[0])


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
