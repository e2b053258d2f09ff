"""Metrics that librdkafka sends reach an OpenTelemetry collector."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from confluent_kafka import Producer
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.otlp_receiver import OtlpReceiver, otlp_receiver
from support.processes.raw_client import RawClient

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from millstream.protocol.messages.telemetry import GetTelemetrySubscriptionsRequest, PushTelemetryRequest

TELEMETRY = {ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY}


@pytest.fixture
def receiver() -> Iterator[OtlpReceiver]:
    with otlp_receiver() as receiver:
        yield receiver


def subscribe(broker: BrokerProcess, **settings: str) -> None:
    configs = [AlterableConfig(name=name.replace("_", "."), value=value) for name, value in settings.items()]
    resource = AlterConfigsResource(
        resource_type=ResourceType.CLIENT_METRICS, resource_name="everything", configs=configs
    )
    with RawClient(broker.bootstrap) as client:
        [response] = client.call(IncrementalAlterConfigsRequest(resources=[resource]), version=1).responses
    assert not response.error_code, response.error_message


def advertised(broker: BrokerProcess) -> set[int]:
    with RawClient(broker.bootstrap) as client:
        return {each.api_key for each in client.call(ApiVersionsRequest(), version=0).api_keys}


def test_metrics_of_a_producer_are_forwarded_with_its_name(start_broker: StartBroker, receiver: OtlpReceiver) -> None:
    broker = start_broker({"telemetry.otlp.endpoint": receiver.url})
    assert advertised(broker) >= TELEMETRY
    subscribe(broker, metrics="org.apache.kafka.producer.", interval_ms="100", match="client_id=bill.*")
    broker.restart()  # subscriptions are part of the cluster's metadata

    producer = Producer({"bootstrap.servers": broker.bootstrap, "client.id": "billing"})
    producer.produce("orders", b"x")
    producer.flush(30)
    [(attributes, names)] = receiver.next_resources()

    assert attributes["client_id"] == "billing"
    assert attributes["client_software_name"].endswith("librdkafka") or "python" in attributes["client_software_name"]
    assert names
    assert all(name.startswith("org.apache.kafka.producer.") for name in names)


def test_node_without_a_collector_does_not_ask_for_metrics(start_broker: StartBroker) -> None:
    assert not advertised(start_broker()) & TELEMETRY


@pytest.mark.exhaustive
def test_metrics_above_the_announced_size_are_refused(start_broker, receiver):
    broker = start_broker({"telemetry.otlp.endpoint": receiver.url, "telemetry.max.bytes": "10"})
    for resources, expected in ((5, ErrorCode.NONE), (6, ErrorCode.TELEMETRY_TOO_LARGE)):
        with RawClient(broker.bootstrap) as client:
            given = client.call(GetTelemetrySubscriptionsRequest(), version=0)
            push = PushTelemetryRequest(
                client_instance_id=given.client_instance_id,
                subscription_id=given.subscription_id,
                metrics=b"\x0a\x00" * resources,
            )
            assert (given.telemetry_max_bytes, client.call(push, version=0).error_code) == (10, expected)
