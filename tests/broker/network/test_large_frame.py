"""Large requests, which are received into a buffer of their own."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
import uvloop
from support.network.served import NewLoop, Served, serve

from millstream.broker.network import Api
from millstream.broker.network.frame_reader import LARGE_FRAME_BYTES_MIN
from millstream.broker.network.request import RequestContext
from millstream.protocol import encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)

RECORDS = bytes(range(256)) * (LARGE_FRAME_BYTES_MIN // 256)
LOOPS: list[NewLoop] = [uvloop.new_event_loop, asyncio.new_event_loop]


class Produced(Served):
    """The records of all produce requests, in the order in which they were handled."""

    def __init__(self) -> None:
        super().__init__()
        self.records: list[bytes] = []

    def handle(self, services: object, context: RequestContext, request: Any) -> ProduceResponse:
        self.records.append(bytes(request.topic_data[0].partition_data[0].records))
        return ProduceResponse()

    def apis(self) -> dict[int, Api]:
        return {0: Api(ApiKey.PRODUCE, 3, 8, self.handle)}


def records_produced(
    scenario: Callable[[Produced], Awaitable[None]], new_loop: NewLoop = uvloop.new_event_loop
) -> list[bytes]:
    served = Produced()
    serve(served, scenario, new_loop=new_loop)
    return served.records


def produce(correlation_id: int, records: bytes) -> bytes:
    """A produce request as bytes, beginning with its size field."""
    data = [TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=records)])]
    message = struct.pack(">hhih", 0, 3, correlation_id, -1) + encode(ProduceRequest(acks=1, topic_data=data), 3)
    return struct.pack(">i", len(message)) + message


@pytest.mark.parametrize("new_loop", LOOPS)
def test_large_and_small_requests_are_handled_complete_and_in_order(
    new_loop: NewLoop,
) -> None:
    sent = [b"first", RECORDS, b"between", RECORDS * 9, RECORDS[::-1], b"last"]

    async def scenario(served: Produced) -> None:
        client = await served.connect()
        client.writer.write(b"".join(produce(number, records) for number, records in enumerate(sent)))
        assert [(await client.receive())[0] for _ in sent] == [0, 1, 2, 3, 4, 5]
        assert served.held_bytes == 0

    assert records_produced(scenario, new_loop) == sent


@pytest.mark.parametrize("new_loop", LOOPS)
def test_partial_large_request_counts_with_its_full_size_until_the_client_disconnects(
    new_loop: NewLoop,
) -> None:
    async def scenario(served: Produced) -> None:
        frame = produce(1, RECORDS)
        client = await served.connect()
        client.writer.write(frame[: len(frame) // 2])
        await served.until_held(len(frame))
        client.writer.close()
        await served.until_held(0)

    assert records_produced(scenario, new_loop) == []


def test_stopping_listener_closes_a_connection_with_a_partial_large_request() -> None:
    async def scenario(served: Produced) -> None:
        frame = produce(1, RECORDS)
        client = await served.connect()
        client.writer.write(frame[: len(frame) // 2])
        await served.until_held(len(frame))
        await served.listener.stop()
        await served.until_held(0)
        client.writer.close()

    assert records_produced(scenario) == []
