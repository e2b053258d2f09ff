"""Metrics of clients are not lost while the collector is busy."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from support.processes.otlp_receiver import OtlpReceiver, otlp_receiver

from millstream.broker.extensions.telemetry.collector import Collector
from millstream.broker.platform.clock import SystemClock
from millstream.broker.platform.memory import SHARE_BYTES_MIN, MemoryShares


@pytest.fixture
def receiver() -> Iterator[OtlpReceiver]:
    with otlp_receiver() as receiver:
        yield receiver


def send(url: str, *pushes: bytes) -> None:
    """Returns when each push was accepted or dropped."""

    async def run() -> None:
        collector = Collector(url, clock=SystemClock(), loop=asyncio.get_running_loop())
        assert all(collector.add(push) for push in pushes)
        await collector._sender.settled()

    asyncio.run(run())


@pytest.mark.exhaustive
@pytest.mark.parametrize("status", [429, 502, 503, 504])
@pytest.mark.parametrize("retry_after", [None, "0", "Wed, 21 Oct 2015 07:28:00 GMT", "soon"])
def test_metrics_are_sent_again_in_order_when_the_collector_is_busy(
    receiver: OtlpReceiver, status: int, retry_after: str | None
) -> None:
    receiver.failures = [(status, retry_after)]
    send(receiver.url, b"one", b"two")

    assert [receiver.next_body() for _ in range(3)] == [b"one", b"one", b"two"]


@pytest.mark.parametrize("failure", [(400, None), (503, "86400"), (503, "9" * 400)])
def test_metrics_are_dropped_when_the_collector_refuses_them_or_asks_for_too_long_a_wait(
    receiver: OtlpReceiver, failure: tuple[int, str | None], caplog: pytest.LogCaptureFixture
) -> None:
    receiver.failures = [failure]
    send(receiver.url, b"one", b"two")

    assert [receiver.next_body() for _ in range(2)] == [b"one", b"two"]
    assert [record.getMessage().startswith("the metrics of a client were dropped") for record in caplog.records] == [
        True
    ]


def test_grpc_port_is_named_in_one_warning(caplog: pytest.LogCaptureFixture) -> None:
    server = grpc.server(ThreadPoolExecutor(1))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        with caplog.at_level(logging.WARNING):
            send(f"http://127.0.0.1:{port}", b"one", b"two", b"three")
    finally:
        server.stop(None).wait()

    [record] = caplog.records
    assert f"http://127.0.0.1:{port} is a gRPC port" in record.getMessage()
    assert "telemetry.otlp.endpoint" in record.getMessage()


def test_push_above_the_share_of_memory_is_queued_alone(receiver: OtlpReceiver) -> None:
    async def run() -> None:
        loop = asyncio.get_running_loop()
        collector = Collector(receiver.url, clock=SystemClock(), loop=loop, memory=MemoryShares(limit_bytes=0))
        assert collector.add(bytes(SHARE_BYTES_MIN))
        assert not collector.add(b"next")
        await collector.stop()

    asyncio.run(run())
