"""One connection of an HTTP client. h11 parses requests and frames responses (RFC 9112).

A connection serves one request after the other. The client may send the next ones early (pipelining), and may close its
own direction after the last one. Each wait for the client has a limit.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import suppress
from http import HTTPStatus

import h11

from millstream.broker.network.connection import client_host
from millstream.broker.network.http import HttpError, HttpRequest, HttpResponse

HEADER_BYTES_MAX = 16 * 1024
PART_BYTES = 64 * 1024
# A body up to this size never waits for memory.
SMALL_BODY_BYTES = 32 * 1024
# How long to wait for the next request. Go's clients close idle connections after 90 s. Waiting longer keeps them from
# sending a request on a connection that the server is just closing.
IDLE_TIMEOUT_S = 120.0
HEAD_TIMEOUT_S = 10.0
BODY_TIMEOUT_S = 60.0
# Time limit for the client to read each part of a response.
SEND_TIMEOUT_S = 30.0
# How long to read and discard the rest of a refused request. With unread data, closing would reset the connection, and
# the client could lose the error response.
DISCARD_TIMEOUT_S = 5.0
NOT_ASCII = re.compile(rb"[\x80-\xff]")

# Waits until there is memory for a body of this size.
Reserve = Callable[[int], Awaitable[None]]


class HttpConnection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, body_bytes_max: int) -> None:
        self._reader = reader
        self._writer = writer
        self._body_bytes_max = body_bytes_max
        self._client_host = client_host(writer.get_extra_info("peername"))
        self._protocol = h11.Connection(h11.SERVER)
        self._has_request_line = False
        self._wants_content = True

    # --- requests --------------------------------------------------------------------------------------------------

    async def receive(self, reserve: Reserve) -> HttpRequest | None:
        """The next request. None if the client sends no more. Raises HttpError if it is refused."""
        received = await self._next_bytes()
        if not received:
            return None
        self._protocol = h11.Connection(h11.SERVER, max_incomplete_event_size=HEADER_BYTES_MAX)
        self._has_request_line = False
        self._wants_content = True
        self._feed(received)
        try:
            async with asyncio.timeout(HEAD_TIMEOUT_S):
                head = await self._next_event()
            assert isinstance(head, h11.Request)
            if not head.http_version.startswith(b"1."):
                raise HttpError(HTTPStatus.HTTP_VERSION_NOT_SUPPORTED, "use HTTP/1.1")
            self._wants_content = head.method != b"HEAD"
            async with asyncio.timeout(BODY_TIMEOUT_S):
                return self._request(head, await self._body(head, reserve))
        except h11.RemoteProtocolError as error:
            raise HttpError(HTTPStatus(error.error_status_hint), f"this is not an HTTP request: {error}") from None
        except TimeoutError:
            raise HttpError(HTTPStatus.REQUEST_TIMEOUT, "the request did not arrive in time") from None

    async def _next_bytes(self) -> bytes:
        """Wait for the first bytes of the next request. Returns b"" if the client disconnects or is idle too long."""
        received, _ = self._protocol.trailing_data
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_S):
                # Old clients send an empty line after a body.
                while not (received := received.lstrip(b"\r\n")):
                    received = await self._reader.read(PART_BYTES)
                    if not received:
                        break
        except TimeoutError:
            return b""
        return received

    async def _next_event(self) -> h11.Event:
        while True:
            event = self._protocol.next_event()
            if isinstance(event, h11.Event):
                return event
            self._feed(await self._reader.read(PART_BYTES))

    def _feed(self, received: bytes) -> None:
        if not self._has_request_line:
            # Percent-encode non-ASCII bytes in the request line: curl sends URLs as typed, but h11 accepts only ASCII.
            line, end, rest = received.partition(b"\n")
            received = NOT_ASCII.sub(lambda found: b"%%%02X" % ord(found[0]), line) + end + rest
            self._has_request_line = bool(end)
        self._protocol.receive_data(received)

    async def _body(self, head: h11.Request, reserve: Reserve) -> bytes:
        too_long = HttpError(
            HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the body has more than {self._body_bytes_max} bytes"
        )
        size_bytes = int(dict(head.headers).get(b"content-length", self._body_bytes_max))
        if size_bytes > self._body_bytes_max:
            raise too_long
        if self._protocol.they_are_waiting_for_100_continue:
            await self._write(self._protocol.send(h11.InformationalResponse(status_code=100, headers=[])))
        body = bytearray()
        while isinstance(event := await self._next_event(), h11.Data):
            if len(body) <= SMALL_BODY_BYTES < len(body) + len(event.data):
                await reserve(size_bytes)
            body += event.data
            if len(body) > self._body_bytes_max:
                raise too_long
        return bytes(body)

    def _request(self, head: h11.Request, body: bytes) -> HttpRequest:
        headers: dict[str, str] = {}
        for name, value in head.headers:
            key, text = name.decode(), value.decode("latin-1")
            headers[key] = f"{headers[key]}, {text}" if key in headers else text
        method, target = head.method.decode(), head.target.decode()
        if target.startswith(("http://", "https://")):
            # The target is a full URL, as clients send it to a proxy. Its host replaces the Host header (RFC 9112,
            # 3.2.2).
            headers["host"], slash, path = target.partition("://")[2].partition("/")
            target = slash + path or "/"
        path, _, query = target.partition("?")
        parameters = {name: value for name, _, value in (each.partition("=") for each in query.split("&") if each)}
        method = "GET" if method == "HEAD" else method
        return HttpRequest(method, path, parameters, body, headers, self._client_host, self._reader.at_eof, query)

    # --- responses -------------------------------------------------------------------------------------------------

    @property
    def is_reusable(self) -> bool:
        """Whether another request can follow the response."""
        return self._protocol.our_state is h11.DONE and self._protocol.their_state is h11.DONE

    @property
    def _has_whole_request(self) -> bool:
        return self._protocol.their_state not in (h11.IDLE, h11.SEND_BODY, h11.ERROR)

    async def send(self, response: HttpResponse) -> None:
        """Send a response. Raises ConnectionError or TimeoutError if the client does not read the response."""
        # Encode the headers as UTF-8 here. Given a str, h11 would refuse characters that are not ASCII.
        headers = [(name.encode(), value.encode()) for name, value in response.headers.items()]
        if response.status is not HTTPStatus.NO_CONTENT:
            headers.insert(0, (b"Content-Type", response.content_type.encode()))
            if isinstance(response.content, bytes):
                headers.insert(1, (b"Content-Length", b"%d" % len(response.content)))
        if not self._has_whole_request:
            headers.append((b"Connection", b"close"))
        status, reason = response.status.value, response.status.phrase.encode()
        head = self._protocol.send(h11.Response(status_code=status, headers=headers, reason=reason))
        try:
            if self._wants_content:
                async for part in _parts(response.content):
                    # An empty chunk would end the response.
                    await self._write(head + (self._protocol.send(h11.Data(data=part)) if part else b""))
                    head = b""
        finally:
            if isinstance(response.content, AsyncGenerator):
                await response.content.aclose()
        await self._write(head + self._protocol.send(h11.EndOfMessage()))

    async def _write(self, data: bytes) -> None:
        self._check_open()
        self._writer.write(data)
        async with asyncio.timeout(SEND_TIMEOUT_S):
            await self._writer.drain()

    async def close(self) -> None:
        """Close the connection when the client has received the last response. Raises like `send`."""
        self._check_open()
        if not self._has_whole_request:
            if self._writer.can_write_eof():  # not with TLS
                self._writer.write_eof()
            with suppress(TimeoutError):
                async with asyncio.timeout(DISCARD_TIMEOUT_S):
                    while await self._reader.read(PART_BYTES):
                        pass
        self._writer.close()
        async with asyncio.timeout(SEND_TIMEOUT_S):
            await self._writer.wait_closed()

    def _check_open(self) -> None:
        if self._writer.is_closing():
            raise ConnectionResetError("the server has dropped this connection")


async def _parts(content: bytes | AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the content of a response in parts, so that a slow client can receive each within the time limit."""
    if isinstance(content, bytes):
        for position in range(0, len(content), PART_BYTES):
            yield content[position : position + PART_BYTES]
    else:
        async for part in content:
            for position in range(0, len(part) or 1, PART_BYTES):
                yield part[position : position + PART_BYTES]
