"""Limits for the memory of requests and the number of connections, and their release."""

from __future__ import annotations

import gc
import struct

import pytest
from support.garbage import only_new_objects
from support.network.manual_responses import ManualResponses, serve_manual_responses
from support.network.served import LIMITS, until

from millstream.broker.fetching import FetchWait
from millstream.broker.network.flow_control import RequestBytes
from millstream.broker.network.pending_response import PendingResponse
from millstream.protocol import encode
from millstream.protocol.messages.fetch import FetchRequest
from millstream.protocol.messages.produce import ProduceResponse


def half_and_rest(correlation_id: int) -> tuple[bytes, bytes]:
    """An ApiVersions request of a thousand bytes in two pieces."""
    frame = struct.pack(">ihhih", 1000, 18, 0, correlation_id, -1) + bytes(990)
    return frame[:600], frame[600:]


def test_partially_received_requests_count_towards_the_memory_limit() -> None:
    """Otherwise a thousand slow clients could use any amount of memory."""

    async def scenario(served: ManualResponses) -> None:
        slow = [await served.connect(), await served.connect()]
        for number, client in enumerate(slow):
            client.writer.write(half_and_rest(number)[0])
        await served.until_held(1200)
        for number, client in enumerate(slow):
            client.writer.write(half_and_rest(number)[1])
        assert [(await client.receive())[0] for client in slow] == [0, 1]
        assert served.held_bytes == 0

    serve_manual_responses(scenario)


def test_other_clients_are_served_when_stalled_requests_reach_the_memory_limit(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(served: ManualResponses) -> None:
        served.dispatcher.request_bytes = RequestBytes(1200)
        stalled = [await served.connect(), await served.connect()]
        for number, client in enumerate(stalled):
            client.writer.write(half_and_rest(number)[0])
        for client in stalled:
            assert await client.is_closed()
        other = await served.connect()
        other.send(18, 0, 7, b"")
        assert (await other.receive())[0] == 7

    serve_manual_responses(scenario)
    assert "the node has no memory left for requests" in caplog.text


def test_requests_behind_unread_responses_are_dropped_when_they_reach_the_memory_limit() -> None:
    async def scenario(served: ManualResponses) -> None:
        served.dispatcher.request_bytes = RequestBytes(2000)
        deaf = await served.connect()
        deaf.send_produce(1)
        deaf.send(18, 0, 2, bytes(1000))
        await served.until_waiting(1)
        (connection,) = served.listener._connections
        # The transport calls this when the client does not read.
        connection.pause_writing()
        served.dispatcher.request_bytes.take(1000)
        assert await deaf.is_closed()
        await served.until_held(1000)

    serve_manual_responses(scenario)


def test_memory_of_a_partial_request_is_released_when_the_client_disconnects() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.writer.write(half_and_rest(1)[0])
        await served.until_held(600)
        client.writer.close()
        await served.until_held(0)

    serve_manual_responses(scenario)


def test_connection_is_refused_when_its_address_has_reached_its_limit() -> None:
    async def scenario(served: ManualResponses) -> None:
        admitted = [await served.connect() for _ in range(LIMITS.connections_per_ip_max)]
        for client in admitted:
            client.send(18, 0, 1, b"")
            await client.receive()
        refused = await served.connect()
        assert await refused.is_closed()
        admitted[0].writer.close()
        await until(lambda: len(served.listener.connections) == LIMITS.connections_per_ip_max - 1)
        again = await served.connect()
        again.send(18, 0, 2, b"")
        assert (await again.receive())[0] == 2

    serve_manual_responses(scenario)


def test_memory_is_released_when_a_client_disconnects_during_a_waiting_fetch() -> None:
    """Otherwise the node would eventually reach the memory limit and stop reading from all clients."""

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(1, 4, 1, encode(FetchRequest(), 4))
        client.send_produce(2)
        await until(lambda: len(served.produce) == 1)
        request_bytes = served.dispatcher.request_bytes
        assert request_bytes.held_bytes > 0
        client.writer.close()
        served.produce[0].resolve(ProduceResponse())
        await until(lambda: request_bytes.held_bytes == 0)

    serve_manual_responses(scenario)


def test_memory_is_released_once_when_a_request_is_answered_after_the_client_disconnected(monkeypatch) -> None:
    monkeypatch.setattr("millstream.broker.network.connection.LINGER_S_MAX", 0)

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1)
        client.send_produce(2)
        await until(lambda: len(served.produce) == 2)
        assert served.held_bytes > 0

        client.writer.close()
        await served.until_held(0)

        # This response must not release the same bytes again.
        served.produce[0].resolve(ProduceResponse())
        other = await served.connect()
        other.send(18, 0, 9, b"")
        assert (await other.receive())[0] == 9
        assert served.held_bytes == 0

    serve_manual_responses(scenario)


def test_answered_fetch_leaves_no_reference_cycle() -> None:
    """The garbage collector would block the event loop to free thousands of them."""

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(1, 4, 1, encode(FetchRequest(), 4))
        await until(lambda: served.requests == ["fetch 1"])
        (connection,) = served.listener._connections
        waiting = connection._in_flight[0].deferred
        assert waiting is not None
        waiting.node_is_stopping()
        del waiting
        assert (await client.receive())[0] == 1
        assert not [thing for thing in gc.get_objects() if isinstance(thing, (FetchWait, PendingResponse))]

    with only_new_objects():
        serve_manual_responses(scenario)


def test_only_clients_with_unanswered_requests_wait_while_requests_hold_much_memory(monkeypatch):
    monkeypatch.setattr("millstream.broker.network.connection.PIPELINED_BYTES_MAX", 1)

    async def scenario(served):
        fast, other = await served.connect(), await served.connect()
        fast.send_produce(1)
        fast.send_produce(2)
        await until(lambda: len(served.produce) == 2)
        fast.send_produce(3)
        other.send(18, 0, 9, b"")
        assert (await other.receive())[0] == 9
        assert len(served.produce) == 2

        for number in range(3):
            await until(lambda number=number: len(served.produce) > number)
            served.produce[number].resolve(ProduceResponse())
        assert [(await fast.receive())[0] for _ in range(3)] == [1, 2, 3]

    serve_manual_responses(scenario)
