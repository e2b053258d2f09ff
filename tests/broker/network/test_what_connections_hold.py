"""Limits for the memory of requests and the number of connections, and their release."""

from __future__ import annotations

import gc

from support.garbage import only_new_objects
from support.network.manual_responses import ManualResponses, serve_manual_responses
from support.network.served import LIMITS, until

from millstream.broker.fetching import FetchWait
from millstream.broker.network.pending_response import PendingResponse
from millstream.broker.network.request_budget import FREE_BYTES_MAX
from millstream.protocol import encode
from millstream.protocol.messages.fetch import FetchRequest
from millstream.protocol.messages.produce import ProduceRequest, ProduceResponse

COUNTED_PRODUCE = encode(ProduceRequest(acks=1), 3) + bytes(FREE_BYTES_MAX)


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
        client.send(0, 3, 2, COUNTED_PRODUCE)
        await until(lambda: len(served.produce) == 1)
        assert served.held_bytes > 0
        client.writer.close()
        served.produce[0].resolve(ProduceResponse())
        await until(lambda: served.held_bytes == 0)

    serve_manual_responses(scenario)


def test_memory_is_released_once_when_a_request_is_answered_after_the_client_disconnected(monkeypatch) -> None:
    monkeypatch.setattr("millstream.broker.network.connection.LINGER_S_MAX", 0)

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1)
        client.send(0, 3, 2, COUNTED_PRODUCE)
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
