"""Connections on real sockets: requests arrive in any pieces, and responses leave in order."""

from __future__ import annotations

import asyncio
import struct

import pytest
from support.network.manual_responses import ManualResponses, serve_manual_responses
from support.network.served import until

from millstream.broker.network.request import CloseConnection
from millstream.protocol.messages.groups import HeartbeatResponse
from millstream.protocol.messages.produce import ProduceResponse


def test_responses_leave_in_the_order_of_the_requests() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        for correlation_id in (1, 2, 3):
            client.send_produce(correlation_id)
        await until(lambda: len(served.produce) == 3)
        for pending in reversed(served.produce):
            pending.resolve(ProduceResponse())
        assert [(await client.receive())[0] for _ in range(3)] == [1, 2, 3]

    serve_manual_responses(scenario)


def test_only_consecutive_produce_requests_start_before_earlier_ones_are_answered() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1)
        client.send_produce(2)
        client.send_heartbeat(3)
        client.send_produce(4)
        await until(lambda: len(served.produce) == 2)
        assert served.requests == ["produce 1", "produce 2"]
        for pending in served.produce:
            pending.resolve(ProduceResponse())
        await until(lambda: len(served.heartbeat) == 1)
        # Behind a request that is not a produce request, even a produce request waits.
        assert served.requests[2:] == ["heartbeat 3"]
        served.heartbeat[0].set_result(HeartbeatResponse())
        await until(lambda: len(served.produce) == 3)
        served.produce[2].resolve(ProduceResponse())
        assert [(await client.receive())[0] for _ in range(4)] == [1, 2, 3, 4]

    serve_manual_responses(scenario)


def test_requests_keep_their_order_when_the_event_loop_has_no_time_for_them() -> None:
    async def scenario(served: ManualResponses) -> None:
        served.dispatcher._slices._ends_at_ms = 0  # the slice of this iteration is over, and no other one begins
        client = await served.connect()
        client.send_heartbeat(1)
        client.send_produce(2)
        client.send_heartbeat(3)
        await until(lambda: len(served.heartbeat) == 1)
        assert served.requests == ["heartbeat 1"]
        served.heartbeat[0].set_result(HeartbeatResponse())
        await until(lambda: len(served.produce) == 1)
        served.produce[0].resolve(ProduceResponse())
        await until(lambda: len(served.heartbeat) == 2)
        served.heartbeat[1].set_result(HeartbeatResponse())
        assert [(await client.receive())[0] for _ in range(3)] == [1, 2, 3]
        assert served.held_bytes == 0

    serve_manual_responses(scenario)


def test_response_of_none_sends_nothing_and_keeps_the_order() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1)
        client.send_produce(2)
        await until(lambda: len(served.produce) == 2)
        served.produce[0].resolve(None)
        served.produce[1].resolve(ProduceResponse())
        assert (await client.receive())[0] == 2

    serve_manual_responses(scenario)


def test_connection_is_closed_when_a_deferred_resolves_with_close_connection() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1)
        await until(lambda: len(served.produce) == 1)
        served.produce[0].resolve(CloseConnection("a produce request with acks=0 failed"))
        assert await client.is_closed()
        await served.until_held(0)

    serve_manual_responses(scenario)


def test_requests_are_answered_when_they_arrive_byte_by_byte() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        raw = struct.pack(">ihhih", 10, 18, 0, 7, -1) * 3
        for byte in raw:
            client.writer.write(bytes([byte]))
            await client.writer.drain()
        assert [(await client.receive())[0] for _ in range(3)] == [7, 7, 7]

    serve_manual_responses(scenario)


def test_connection_is_closed_when_a_handler_raises_close_connection() -> None:
    """This is how a produce request with acks=0 is refused."""

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1, acks=0)
        assert await client.is_closed()

    serve_manual_responses(scenario)


def test_stopping_listener_closes_connections_as_soon_as_they_are_idle() -> None:
    async def scenario(served: ManualResponses) -> None:
        busy, idle = await served.connect(), await served.connect()
        busy.send_heartbeat(1)
        idle.send_produce(1)
        await until(lambda: len(served.heartbeat) == 1 and len(served.produce) == 1)
        served.produce[0].resolve(ProduceResponse())
        await idle.receive()
        stopping = asyncio.ensure_future(served.listener.stop())
        assert await idle.is_closed()
        served.heartbeat[0].set_result(HeartbeatResponse())
        assert (await busy.receive())[0] == 1
        assert await busy.is_closed()
        await stopping

    serve_manual_responses(scenario)


def test_listener_stops_although_a_client_always_has_unanswered_requests() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_heartbeat(1)
        await until(lambda: len(served.heartbeat) == 1)
        stopping = asyncio.ensure_future(served.listener.stop())
        while not stopping.done():
            client.send_heartbeat(len(served.heartbeat) + 1)
            served.heartbeat[-1].set_result(HeartbeatResponse())
            await until(lambda: stopping.done() or not served.heartbeat[-1].done())
        await stopping

    serve_manual_responses(scenario)


@pytest.mark.parametrize(
    "refused",
    [b"\x7f\0\0\0", b"\0\0\0\x0a\0\0\0\3\0\0\0\2\xff\xff", b"\0\0\0\x0a\0\0\0\x63\0\0\0\2\xff\xff"],
    ids=["too large", "malformed", "unknown version"],
)
def test_earlier_request_is_answered_before_a_refused_one_closes_the_connection(refused, caplog):
    async def scenario(served):
        client = await served.connect()
        client.send_produce(1)
        client.writer.write(refused)
        client.send_produce(3)
        await until(lambda: "closing the connection" in caplog.text)
        served.produce[0].resolve(ProduceResponse())
        assert (await client.receive())[0] == 1
        assert await client.is_closed()
        assert served.requests == ["produce 1"]

    serve_manual_responses(scenario)
