"""The tool kafka-client-metrics of Kafka 4.3, and the metrics of a Java client."""

from __future__ import annotations

import pytest
from support.processes.broker_process import StartBroker
from support.processes.otlp_receiver import otlp_receiver
from support.toolchains.kafka_tools import KafkaTools

pytestmark = pytest.mark.toolchain


def test_subscription_is_created_shown_used_and_deleted(kafka_tools: KafkaTools, start_broker: StartBroker) -> None:
    with otlp_receiver() as receiver:
        broker = start_broker({"telemetry.otlp.endpoint": receiver.url})
        server = ("--bootstrap-server", broker.bootstrap)

        def tool(*arguments: str) -> str:
            return kafka_tools.run("kafka-client-metrics", *server, *arguments).output

        settings = ("--metrics", "org.apache.kafka.", "--interval", "1000", "--match", "client_id=console.*")
        tool("--alter", "--name", "java", *settings)
        described = tool("--describe", "--name", "java")
        assert "interval.ms=1000" in described
        assert "match=client_id=console.*" in described
        assert tool("--list").strip() == "java"

        while not receiver.has_received:
            # A producer that ends before it knows the subscription sends nothing.
            kafka_tools.run("kafka-console-producer", *server, "--topic", "orders", typed="hello\n")
        # Java sends each metric with a resource of its own.
        for attributes, names in receiver.next_resources():
            assert attributes["client_id"] == "console-producer"
            assert attributes["client_software_name"] == "apache-kafka-java"
            assert all(name.startswith("org.apache.kafka.") for name in names)

        tool("--delete", "--name", "java")
        assert tool("--list").strip() == ""
