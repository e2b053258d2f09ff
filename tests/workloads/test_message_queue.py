"""Workloads of SharpMUSH, a game server that uses Kafka as message queue, with its client settings."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient
from kafka import KafkaConsumer, TopicPartition
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, deliver, take
from support.waiting import wait_until

pytestmark = pytest.mark.exhaustive

MESSAGE_BYTES_MAX = 6 * 1024 * 1024
PRODUCER: dict[str, Any] = {
    "compression.type": "lz4",
    "batch.size": 32768,
    "linger.ms": 5,
    "acks": "1",
    "enable.idempotence": False,
    "max.in.flight.requests.per.connection": 5,
    "message.max.bytes": MESSAGE_BYTES_MAX,
    "socket.keepalive.enable": True,
    "queue.buffering.max.messages": 100_000,
    "queue.buffering.max.kbytes": 1_048_576,
    "allow.auto.create.topics": True,
}
CONSUMER: dict[str, Any] = {
    "auto.offset.reset": "latest",
    "enable.auto.commit": True,
    "enable.auto.offset.store": False,
    "session.timeout.ms": 30_000,
    "max.poll.interval.ms": 300_000,
    "fetch.max.bytes": MESSAGE_BYTES_MAX,
    "message.max.bytes": MESSAGE_BYTES_MAX,
    "fetch.min.bytes": 1,
    "fetch.wait.max.ms": 100,
    "allow.auto.create.topics": True,
    # An additional setting: look for a missing topic sooner than every five minutes.
    "topic.metadata.refresh.interval.ms": 300,
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """The broker settings of their compose file: records up to 6 MiB, and one partition in each topic."""
    settings = {"message.max.bytes": str(MESSAGE_BYTES_MAX), "num.partitions": "1"}
    with BrokerProcess(tmp_path_factory.mktemp("sharpmush"), settings) as running:
        yield running


@pytest.fixture
def producer(broker: BrokerProcess) -> Producer:
    return Producer({"bootstrap.servers": broker.bootstrap, **PRODUCER})


def subscribed(broker: BrokerProcess, group: str, topic: str, **settings: Any) -> Consumer:
    client = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group, **CONSUMER, **settings})
    client.subscribe([topic])
    return client


def test_consumer_finds_a_topic_that_is_created_after_it_subscribed(
    broker: BrokerProcess, producer: Producer, topic: str
) -> None:
    """librdkafka does not create topics for subscriptions, regardless of `allow.auto.create.topics`.

    The consumer must get an error that is not fatal, and find the topic soon after a producer has created it.
    """
    reader = subscribed(broker, topic, topic, **{"auto.offset.reset": "earliest"})
    message = reader.poll(DEADLINE_S)
    assert message is not None
    assert message.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART
    assert not message.error().fatal()

    deliver(producer, topic, [{"value": b"first"}])

    assert [record.value() for record in take(reader, 1)] == [b"first"]
    reader.close()


def test_topic_is_created_when_a_consumer_with_auto_creation_subscribes(
    broker: BrokerProcess, producer: Producer, topic: str
) -> None:
    """kafka-python requests auto-creation for its subscription."""
    reader = KafkaConsumer(topic, bootstrap_servers=broker.bootstrap, group_id=topic, auto_offset_reset="earliest")
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})

    with ThreadPoolExecutor(1) as pool:
        # A single call, because kafka-python 3.0.12 loses an assignment that arrives between two polls.
        polling = pool.submit(reader.poll, timeout_ms=1000 * DEADLINE_S)
        wait_until(lambda: topic in admin.list_topics(timeout=DEADLINE_S).topics, "the topic is created")
        deliver(producer, topic, [{"value": b"first"}])
        found = polling.result()

    assert [record.value for record in found[TopicPartition(topic, 0)]] == [b"first"]
    assert reader.assignment() == {TopicPartition(topic, 0)}
    reader.close()


def test_record_of_the_maximum_size_can_be_read(broker: BrokerProcess, producer: Producer, topic: str) -> None:
    value = bytes(n * 7 % 251 for n in range(1024)) * (MESSAGE_BYTES_MAX // 1024 - 1)

    deliver(producer, topic, [{"value": value}, {"value": b"next"}])

    reader = subscribed(broker, topic, topic, **{"auto.offset.reset": "earliest"})
    assert [record.value() for record in take(reader, 2)] == [value, b"next"]
    reader.close()


def test_restarted_consumer_resumes_after_the_last_stored_offset(
    broker: BrokerProcess, producer: Producer, topic: str
) -> None:
    """With `auto.offset.reset=latest` and StoreOffset after processing, no record is skipped or processed twice."""
    deliver(producer, topic, [{"value": b"before"}])
    first = subscribed(broker, topic, topic, **{"enable.partition.eof": True})
    at_end = first.poll(DEADLINE_S)
    assert at_end is not None
    assert (at_end.error().code(), at_end.offset()) == (KafkaError._PARTITION_EOF, 1)
    deliver(producer, topic, [{"value": b"a"}, {"value": b"b"}, {"value": b"c"}])
    records = take(first, 3)
    assert [record.value() for record in records] == [b"a", b"b", b"c"]
    first.store_offsets(records[1])
    first.close()
    deliver(producer, topic, [{"value": b"d"}])

    second = subscribed(broker, topic, topic)

    assert [record.value() for record in take(second, 2)] == [b"c", b"d"]
    second.close()


def test_each_member_receives_its_topic_when_subscriptions_differ(
    broker: BrokerProcess, producer: Producer, topic: str
) -> None:
    topics = [f"{topic}.{n}" for n in range(10)]
    for name in topics:
        deliver(producer, name, [{"value": name.encode()}])
    readers = {name: subscribed(broker, topic, name, **{"auto.offset.reset": "earliest"}) for name in topics}
    seen: dict[str, bytes] = {}

    deadline = time.monotonic() + DEADLINE_S
    while len(seen) < len(topics) and time.monotonic() < deadline:
        for name, reader in readers.items():
            message = reader.poll(0.02)
            if message is not None and message.error() is None:
                assert message.topic() == name
                seen[name] = message.value()

    assert seen == {name: name.encode() for name in topics}
    for reader in readers.values():
        reader.close()
