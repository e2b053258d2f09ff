"""The HTTP server with real sockets: its limits, and connections that serve several requests."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from http.client import HTTPConnection

import pytest
import uvloop
from support.network.http_exchange import exchange, get

from millstream.broker.network import http_connection
from millstream.broker.network.http import HttpRequest, HttpResponse, json_response
from millstream.broker.network.http_server import BODY_BYTES_MAX, CONNECTIONS_MAX, HttpServer

LONG = b"0123456789" * 500_000


async def echo(request: HttpRequest) -> HttpResponse:
    return json_response([request.method, request.path, request.body.decode()])


@asynccontextmanager
async def serving(answer: Callable[[HttpRequest], Awaitable[HttpResponse]] = echo) -> AsyncIterator[int]:
    server = HttpServer(answer)
    port = await server.start("127.0.0.1", 0)
    yield port
    server.stop()


def test_long_response_is_sent_in_chunks() -> None:
    async def parts() -> AsyncIterator[bytes]:
        yield b"first"
        yield b""
        yield b"second"

    async def answer(request: HttpRequest) -> HttpResponse:
        return HttpResponse(parts(), "text/plain")

    async def run() -> None:
        async with serving(answer) as port:
            assert await get(port, "/") == (200, b"5\r\nfirst\r\n6\r\nsecond\r\n0\r\n\r\n")
            assert await exchange(port, b"GET / HTTP/1.0\r\n\r\n") == (200, b"firstsecond")

    asyncio.run(run())


def test_large_bodies_wait_for_memory_and_small_ones_do_not():
    sizes, has_arrived, may_end = [], asyncio.Event(), asyncio.Event()

    async def answer(request):
        sizes.append(len(request.body))
        if len(request.body) > 1:
            has_arrived.set()
            await may_end.wait()
        return json_response(None)

    async def run():
        def post(size):
            return exchange(port, b"POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n%b" % (size, bytes(size)))

        server = HttpServer(answer, all_bodies_bytes_max=50_000)
        port = await server.start("127.0.0.1", 0)
        large = asyncio.gather(post(60_000), post(60_000))
        await has_arrived.wait()
        await post(1)
        assert sizes == [60_000, 1]
        may_end.set()
        assert [status for status, _ in await large] == [200, 200]
        server.stop()

    asyncio.run(run())


def test_one_connection_serves_many_requests() -> None:
    def ask(port: int) -> None:
        client = HTTPConnection("127.0.0.1", port)
        client.connect()
        socket_before = client.sock
        for body in (None, b"text", iter([b"in ", b"chunks"])):
            client.request("POST", "/a", body, encode_chunked=True)
            expected = b"" if body is None else b"text" if body == b"text" else b"in chunks"
            assert client.getresponse().read() == b'["POST", "/a", "%b"]\n' % expected
        client.request("HEAD", "/a")
        response = client.getresponse()
        assert (response.read(), response.headers["Content-Length"]) == (b"", str(len(b'["GET", "/a", ""]\n')))
        client.request("GET", "/b")
        assert client.getresponse().read() == b'["GET", "/b", ""]\n'
        assert client.sock is socket_before, "the server kept the connection open"
        client.close()

    async def run() -> None:
        async with serving() as port:
            await asyncio.to_thread(ask, port)

    asyncio.run(run())


def test_requests_that_arrive_together_are_answered_in_order() -> None:
    async def run() -> None:
        async with serving() as port:
            requests = [
                b"GET /1 HTTP/1.1\r\nHost: a\r\n\r\n",
                b"POST /2 HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx\r\n",
                "GET /ü HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode(),
            ]
            _, received = await exchange(port, b"".join(requests))
            answers = [line for line in received.splitlines() if line.startswith(b"[")]
            assert answers == [b'["GET", "/1", ""]', b'["POST", "/2", "x"]', b'["GET", "/%C3%BC", ""]']

    asyncio.run(run())


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        pytest.param(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", 400, id="TLS"),
        pytest.param(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505, id="HTTP/2"),
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", 400, id="no host"),
        pytest.param(b"GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", 400, id="two hosts"),
        pytest.param(b"GET / HTTP/1.1\r\nHost: a\r\nAccept: " + b"a" * 1_000_000, 431, id="long header"),
        pytest.param(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nshort", 400, id="incomplete body"),
        pytest.param(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip\r\n\r\n", 501, id="other encoding"),
        pytest.param(
            b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n" % (BODY_BYTES_MAX + 1),
            413,
            id="announced body",
        ),
        pytest.param(
            b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%b" % (len(LONG), LONG), 413, id="long body"
        ),
        pytest.param(
            b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n"
            % (len(LONG), LONG),
            413,
            id="long chunked body",
        ),
    ],
)
def test_refused_request_gets_a_reason(request_bytes: bytes, status: int) -> None:
    async def run() -> None:
        async with serving() as port:
            answered, body = await exchange(port, request_bytes)
            assert answered == status
            assert b'{"error": ' in body

    asyncio.run(run())


def test_response_to_a_refused_request_ends_at_once_while_the_client_still_sends() -> None:
    async def run() -> None:
        async with serving() as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (BODY_BYTES_MAX + 1))
            assert (await reader.read()).startswith(b"HTTP/1.1 413 ")
            writer.write(LONG)
            await writer.drain()
            writer.close()

    asyncio.run(run())


def test_client_may_wait_before_it_sends_the_body() -> None:
    async def run() -> None:
        async with serving() as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n")
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 100 ")
            writer.write(b"hi")
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
            writer.close()

    asyncio.run(run())


def test_client_that_offers_another_protocol_is_answered_in_this_one() -> None:
    """Java's HttpClient offers HTTP/2 with its first request, and may send a body with it."""

    async def run() -> None:
        async with serving() as port:
            offer = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAEAAEAAAAIAAAAB\r\n"
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            for _ in range(2):
                writer.write(b"POST / HTTP/1.1\r\nHost: a\r\n" + offer + b"Content-Length: 2\r\n\r\nhi")
                assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
                assert await reader.readline() == b'["POST", "/", "hi"]\n'
            writer.close()

    asyncio.run(run())


def test_response_ends_when_the_client_does_not_read_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_connection, "SEND_TIMEOUT_S", 0.01)

    async def run() -> None:
        ended = asyncio.Event()

        async def endless() -> AsyncIterator[bytes]:
            try:
                while True:
                    yield LONG
            finally:
                ended.set()

        async def answer(request: HttpRequest) -> HttpResponse:
            return HttpResponse(endless())

        async with serving(answer) as port:
            with socket.create_connection(("127.0.0.1", port)) as client:
                client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                await ended.wait()

    asyncio.run(run())


def test_idle_connections_are_dropped_when_the_server_stops() -> None:
    async def run() -> None:
        async with serving() as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            await reader.readuntil(b"]\n")
        assert await reader.read() == b""
        writer.close()

    asyncio.run(run())


def test_dropping_connections_is_not_an_error(caplog: pytest.LogCaptureFixture) -> None:
    async def run() -> None:
        async with serving() as port:
            for begun in (b"", b"GET / HT", b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\n"):
                clients = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CONNECTIONS_MAX)]
                for _, writer in clients:
                    writer.write(begun)
            assert (await get(port, "/"))[0] == 200
        for reader, writer in clients:
            assert await reader.read() == b""
            writer.close()
        # The tasks that served them end now.
        await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}))

    uvloop.run(run())

    assert not caplog.records


def test_idle_connections_make_way_for_new_clients() -> None:
    async def run() -> None:
        async with serving() as port:
            idle = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CONNECTIONS_MAX)]
            for reader, writer in reversed(idle):
                writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                await reader.readuntil(b"]\n")
            assert (await get(port, "/"))[0] == 200
            assert await idle[-1][0].read() == b"", "it was idle for the longest time"
            for _, writer in idle:
                writer.close()

    asyncio.run(run())


def test_server_notices_that_the_client_has_left() -> None:
    async def run() -> None:
        noticed = asyncio.Event()

        async def answer(request: HttpRequest) -> HttpResponse:
            while not request.has_client_left():  # noqa: ASYNC110 - there is no event
                await asyncio.sleep(0)
            noticed.set()
            return json_response({})

        async with serving(answer) as port:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            writer.close()
            await noticed.wait()

    asyncio.run(run())


def test_end_of_the_node_during_a_response_is_not_an_error(caplog: pytest.LogCaptureFixture) -> None:
    async def parts() -> AsyncIterator[bytes]:
        yield b"first"
        await asyncio.Event().wait()

    async def answer(request: HttpRequest) -> HttpResponse:
        return HttpResponse(parts(), "text/event-stream")

    async def run() -> asyncio.StreamWriter:
        async with serving(answer) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            await reader.readuntil(b"first")
            return writer

    asyncio.run(run())
    assert not caplog.records


def test_client_that_has_disconnected_causes_no_error(caplog: pytest.LogCaptureFixture) -> None:
    async def run() -> None:
        answered = asyncio.Event()

        async def answer(request: HttpRequest) -> HttpResponse:
            answered.set()
            return json_response(request.client_host)

        async with serving(answer) as port:
            # The request and the reset have both arrived before the event loop accepts the connection.
            with socket.create_connection(("127.0.0.1", port)) as client:
                client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            async with asyncio.timeout(60):
                await answered.wait()

    uvloop.run(run())

    assert not caplog.records


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_client_that_leaves_before_its_refusal_is_not_logged(run, caplog):
    async def leave():
        async with serving() as port:
            with socket.create_connection(("127.0.0.1", port)) as client:
                client.sendall(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (BODY_BYTES_MAX + 1))
            for _ in range(2):
                assert (await get(port, "/"))[0] == 200

    run(leave())

    assert not caplog.records
