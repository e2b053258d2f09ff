"""Workloads of KubeSentiment: eight kafka-python 2.0.2 consumers with large fetches, also over TLS."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from support.codecs.optional import needs_lz4
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver
from support.processes.legacy_client import run_legacy
from support.processes.ports import free_ports
from support.processes.secure_broker import ALICE, PASSWORD, SecureBroker

pytestmark = pytest.mark.exhaustive

StartBroker = Callable[..., BrokerProcess]
DEADLINE_S = 60.0
# The first settings of their app/services/kafka_consumer.py.
CONSUMER: dict[str, Any] = {
    "max_poll_records": 1000,
    "fetch_min_bytes": 1024 * 1024,
    "fetch_max_wait_ms": 500,
    "max_partition_fetch_bytes": 8 * 1024 * 1024,
    "session_timeout_ms": 30_000,
    "heartbeat_interval_ms": 3_000,
    "max_poll_interval_ms": 300_000,
    "receive_buffer_bytes": 65536,
    "send_buffer_bytes": 65536,
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """The broker settings of their compose file."""
    settings = {"num.partitions": "8", "message.max.bytes": "10485760", "delete.topic.enable": "true"}
    with BrokerProcess(tmp_path_factory.mktemp("kubesentiment"), settings) as running:
        yield running


def sentiment(n: int) -> bytes:
    text = "x" * (50, 100, 200, 500, 1000)[n % 5]
    return json.dumps({"id": n, "text": text}).encode()


@pytest.fixture
def requests(broker: BrokerProcess, topic: str) -> str:
    """A topic with eight partitions and 4,000 records, with the settings of their load generator."""
    client = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "lz4", "linger.ms": 10})
    deliver(client, topic, ({"key": b"%d" % n, "value": sentiment(n), "partition": n % 8} for n in range(4000)))
    return topic


@pytest.mark.parametrize("version", [[0, 10, 2], None], ids=["0.10.2", "unpinned"])
@needs_lz4
def test_eight_consumers_read_all_records_with_the_round_robin_assignor(
    broker: BrokerProcess, requests: str, version: list[int] | None
) -> None:
    """Pinned to 0.10.2, the clients use Fetch v3 and get lz4 batches in message format v1."""
    answer = run_legacy(
        "round_robin_group",
        broker.bootstrap,
        topic=requests,
        group=f"{requests}-{version}",
        api_version=version,
        members=8,
        records=4000,
        consumer=CONSUMER,
    )

    assert answer["failures"] == []
    assert answer["distinct"] == 4000


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureBroker]:
    with SecureBroker(tmp_path_factory.mktemp("secure")) as running:
        yield running


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
def test_consumers_read_all_records_over_tls(secure: SecureBroker, topic: str, protocol: str) -> None:
    """With their settings for encryption: certificates of clients, or a user and password with PLAIN."""
    certificate = str(secure.client_certificate)
    settings: dict[str, Any] = {"security_protocol": protocol, "ssl_cafile": str(secure.authority)}
    if protocol == "SSL":
        settings |= {"ssl_certfile": certificate, "ssl_keyfile": certificate}
    else:
        settings |= {"sasl_mechanism": "PLAIN", "sasl_plain_username": ALICE, "sasl_plain_password": PASSWORD}
    plaintext = secure.addresses["PLAINTEXT"]
    create_topic(plaintext, topic, 8)
    deliver(
        Producer({"bootstrap.servers": plaintext}),
        topic,
        ({"value": sentiment(n), "partition": n % 8} for n in range(800)),
    )
    answer = run_legacy(
        "round_robin_group",
        secure.addresses["MUTUAL" if protocol == "SSL" else "SASL_SSL"],
        topic=topic,
        group=topic,
        api_version=[0, 10, 2],
        members=4,
        records=800,
        consumer=CONSUMER | settings,
    )
    assert (answer["failures"], answer["distinct"]) == ([], 800)


def test_fetch_returns_fewer_than_min_bytes_when_its_wait_time_is_over(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic, 8)
    settings = {"auto_offset_reset": "earliest", "fetch_min_bytes": 1024 * 1024, "fetch_max_wait_ms": 500}
    consumer = KafkaConsumer(bootstrap_servers=broker.bootstrap, **settings)
    consumer.assign([TopicPartition(topic, n) for n in range(8)])
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap)
    seen: set[bytes] = set()

    for n in range(3):
        producer.send(topic, b"%d" % n, partition=n).get(DEADLINE_S)
        while len(seen) <= n:
            for batch in consumer.poll(timeout_ms=int(DEADLINE_S * 1000)).values():
                seen.update(record.value for record in batch)

    assert seen == {b"0", b"1", b"2"}
    consumer.close()
    producer.close()


def test_fetch_returns_as_soon_as_min_bytes_are_available(broker: BrokerProcess, topic: str) -> None:
    """fetch.min.bytes counts the bytes of all partitions. The wait time is longer than the test."""
    create_topic(broker.bootstrap, topic, 8)
    settings = {"auto_offset_reset": "earliest", "fetch_min_bytes": 1024 * 1024, "fetch_max_wait_ms": 300_000}
    consumer = KafkaConsumer(
        bootstrap_servers=broker.bootstrap, request_timeout_ms=305_000, connections_max_idle_ms=540_000, **settings
    )
    consumer.assign([TopicPartition(topic, n) for n in range(8)])
    consumer.poll(timeout_ms=200)  # sends the fetch, which finds no records
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap, linger_ms=5)

    for n in range(16):
        producer.send(topic, b"%d" % n * 100_000, partition=n % 8)
    producer.flush(DEADLINE_S)

    assert consumer.poll(timeout_ms=int(DEADLINE_S * 1000)), "min.bytes are available, but the fetch did not return"
    consumer.close()
    producer.close()


def test_metadata_contains_the_advertised_address_of_the_listener_that_the_client_uses(
    topic: str, start_broker: StartBroker
) -> None:
    """A usual setup: kafka:29092 for other containers, localhost:9092 for clients on the host."""
    inside, outside = free_ports(2)
    start_broker(
        {
            "listeners": f"PLAINTEXT://127.0.0.1:{inside},PLAINTEXT_HOST://127.0.0.1:{outside}",
            "advertised.listeners": "PLAINTEXT://inside.invalid:29092,PLAINTEXT_HOST://outside.invalid:9092",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
            "inter.broker.listener.name": "PLAINTEXT",
        }
    )

    def advertised(port: int) -> str:
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}"})
        [node] = admin.list_topics(timeout=DEADLINE_S).brokers.values()
        return f"{node.host}:{node.port}"

    assert advertised(inside) == "inside.invalid:29092"
    assert advertised(outside) == "outside.invalid:9092"
