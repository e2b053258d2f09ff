"""Metrics of clients are not lost while the collector is busy."""

from __future__ import annotations

import asyncio
import logging
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceResponse
from support.network.canned_http import answer, serving
from support.processes.otlp_receiver import OtlpReceiver, otlp_receiver

from millstream.broker.config import BrokerConfig, ConfigError, describe_broker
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


@pytest.mark.parametrize(
    ("login", "sent"), [("alice:s%2Fe@cret", b"alice:s/e@cret"), ("secret", b"secret:"), (":secret", b":secret")]
)
def test_login_and_query_reach_the_collector_and_nothing_else(login, sent, caplog):
    with serving(answer(status="401 Unauthorized")) as server:
        endpoint = server.url.replace("//", f"//{login}@") + "/otlp/?key=secret"
        config = BrokerConfig.from_properties({"telemetry.otlp.endpoint": endpoint})
        send(config.telemetry_otlp_endpoint, b"one")

    [request] = server.requests
    assert request.path == "/otlp/v1/metrics?key=secret"
    assert request.headers["Authorization"] == f"Basic {b64encode(sent).decode()}"
    assert f"dropped: {server.url}/otlp/v1/metrics: HTTP Error 401" in caplog.text
    assert "cret" not in caplog.text + repr(config) + repr(
        [(each.value, each.synonyms) for each in describe_broker(config)]
    )


@pytest.mark.parametrize("login", ["alice:se/cret", "alice:12/cret", "alice:se#cret", "alice:se,cret", "alice:[secret"])
def test_ambiguous_login_is_refused_without_showing_it(login):
    with pytest.raises(ConfigError, match="percent-encoded") as refusal:
        BrokerConfig.from_properties({"telemetry.otlp.endpoint": f"http://{login}@127.0.0.1:4318"})
    assert "cret" not in str(refusal.value)


def partial_success(**fields):
    content = ExportMetricsServiceResponse(partial_success=fields).SerializeToString()
    return answer(content, header="Content-Type: application/x-protobuf")


@pytest.mark.parametrize(
    ("response", "logged"),
    [
        (answer(status="302 Found", header="Location: /login"), "HTTP Error 302"),
        (answer(b"<html>", header="Content-Type: text/html; charset=utf-8"), "a web page"),
        (answer(b"\x0a\x7f", header="Content-Type: application/x-protobuf"), "cannot be read"),
        (partial_success(rejected_data_points=300, error_message="too\nold"), r"rejected 300 data points: 'too\nold'"),
        (partial_success(), ""),
        (answer(b"{}", header="Content-Type: application/json"), ""),
    ],
    ids=["redirect", "page", "malformed", "partial", "complete", "json"],
)
def test_metrics_count_as_delivered_only_when_the_collector_has_accepted_them(response, logged, caplog):
    with serving(response) as server:
        send(server.url, b"one")

    assert len(server.requests) == 1
    assert logged in caplog.text if logged else not caplog.text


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
