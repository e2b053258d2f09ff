"""Connections between a test and its node, in both directions."""

from __future__ import annotations

import asyncio

from simulation.clients import Connection
from simulation.clients.connection import FRAME_BYTES_MAX, Disconnected

from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.framing import FrameSplitter, frame
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages import REQUESTS

# Longer than any test, in simulated time.
RESPONSE_TIMEOUT_S = 3600
API_KEYS = {int(key): key for key in (*ApiKey, *PrivateApiKey)}


class Call:
    """A request to the node. `response` is None until it has arrived."""

    def __init__(self):
        self.response = None

    @property
    def is_waiting(self):
        return self.response is None

    @property
    def error(self):
        assert not self.is_waiting, "the node has not answered"
        return ErrorCode(self.response.error_code)


class Client:
    """One connection to the node."""

    def __init__(self, process, address):
        self._process = process
        opening = process.spawn(Connection.open(address, "test", 0))
        process.world.run_until(opening.done, within_s=5)
        self._connection = opening.result()

    def send(self, request, version, select=lambda response: response):
        """`select` chooses the part of the response that the call gets."""
        call = Call()

        async def exchange():
            try:
                response = await self._connection.call(request, version=version, within_s=RESPONSE_TIMEOUT_S)
            except Disconnected:
                return
            call.response = select(response)

        self._process.spawn(exchange())
        return call

    def call(self, request, version):
        """Returns the response. Raises Disconnected."""
        asking = self._process.spawn(self._connection.call(request, version=version, within_s=RESPONSE_TIMEOUT_S))
        self._process.world.run_until(asking.done, within_s=RESPONSE_TIMEOUT_S)
        return asking.result()


class Served(asyncio.Protocol):
    """One connection from the node. `handle(request, respond)` gets each request. The response None closes it."""

    def __init__(self, handle):
        self._handle = handle
        self._frames = FrameSplitter(FRAME_BYTES_MAX)

    def connection_made(self, transport):
        self._transport = transport

    def data_received(self, data):
        for body in self._frames.feed(data):
            self._received(memoryview(body))

    def _received(self, body):
        header, position = decode_request_header(body)
        key, version = API_KEYS[header.api_key], header.api_version

        def respond(response):
            if response is None:
                self._transport.close()
                return
            head = response_header(key, version, header.correlation_id)
            self._transport.write(frame(head, encode(response, version)))

        self._handle(decode(REQUESTS[key], version, bytes(body[position:])), respond)
