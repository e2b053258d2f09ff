"""Complete requests are served although their client has closed the connection."""

import asyncio
import socket
import ssl
import struct

import pytest
import trustme
import uvloop
from support.network.manual_responses import ManualResponses
from support.network.served import Client, serve, until

from millstream.broker.network import TlsRules
from millstream.protocol import encode
from millstream.protocol.messages.fetch import FetchRequest
from millstream.protocol.messages.groups import HeartbeatResponse

pytestmark = pytest.mark.parametrize(
    "new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"]
)


async def until_close_is_noticed(served):
    await until(lambda: all(each._linger_timer for each in served.listener.connections))


async def answer_heartbeats(served, count):
    for number in range(count):
        await until(lambda number=number: len(served.heartbeat) > number or not served.listener.connections)
        served.heartbeat[number].set_result(HeartbeatResponse())


@pytest.mark.parametrize("how", ["close", "reset", "tls"])
def test_requests_are_served_in_order_and_fetches_do_not_wait(new_loop, how):
    served, trusting = ManualResponses(), None
    if how == "tls":
        authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("127.0.0.1").configure_cert(context)
        authority.configure_trust(trusting := ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        served.tls_rules = TlsRules(context, lambda _: "nobody")

    async def scenario(served):
        client = Client(*await asyncio.open_connection("127.0.0.1", served.listener.port, ssl=trusting))
        client.send_heartbeat(1)
        client.send_heartbeat(2)
        client.send(1, 4, 3, encode(FetchRequest(), 4))
        client.send_heartbeat(4)
        client.writer.write(b"\0\0\1\0incomplete")
        await served.until_waiting(3)
        if how == "reset":
            linger = struct.pack("ii", 1, 0)
            client.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        client.writer.close()
        await until_close_is_noticed(served)

        await answer_heartbeats(served, 3)

        await until(lambda: not served.listener.connections)
        assert served.requests == ["heartbeat 1", "heartbeat 2", "fetch 3", "heartbeat 4"]
        assert served.held_bytes == 0

    serve(served, scenario, new_loop=new_loop)


def test_client_gets_its_responses_when_it_has_only_stopped_sending(new_loop):
    async def scenario(served):
        client = await served.connect()
        client.send_heartbeat(1)
        client.send_heartbeat(2)
        await served.until_waiting(1)
        client.writer.write_eof()
        await until_close_is_noticed(served)

        await answer_heartbeats(served, 2)

        assert [(await client.receive())[0] for _ in range(2)] == [1, 2]
        assert await client.is_closed()

    serve(ManualResponses(), scenario, new_loop=new_loop)


def test_waiting_requests_are_dropped_when_the_node_closes_the_connection(new_loop):
    async def scenario(served):
        client = await served.connect()
        client.send_heartbeat(1)
        client.send(18, 0, 2, b"")
        await served.until_waiting(1)
        [connection] = served.listener.connections

        connection.abort()

        await served.until_held(0)
        assert "api_versions 2" not in served.requests

    serve(ManualResponses(), scenario, new_loop=new_loop)
