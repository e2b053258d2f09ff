"""An example from a book's chapter on Kafka consumers: 100 consumers with the round-robin assignor."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, create_topic, deliver, producer

pytestmark = pytest.mark.exhaustive

# The consumer settings of the chapter.
CONSUMER: dict[str, Any] = {
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
    "allow.auto.create.topics": False,
    "fetch.max.bytes": 10_485_760,
    "max.partition.fetch.bytes": 1_048_576,
    "fetch.wait.max.ms": 100,
    "max.poll.interval.ms": 300_000,
    "session.timeout.ms": 30_000,
    "heartbeat.interval.ms": 5_000,
    "statistics.interval.ms": 60_000,
    "reconnect.backoff.max.ms": 5_000,
    "partition.assignment.strategy": "roundrobin",
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """The broker settings that the book recommends, as far as they apply to one node. Topics are not auto-created."""
    settings = {
        "num.network.threads": "3",
        "num.io.threads": "8",
        "log.retention.hours": "168",
        "log.segment.bytes": "1073741824",
        "log.retention.check.interval.ms": "300000",
        "log.flush.interval.messages": "10000",
        "log.flush.interval.ms": "1000",
        "replica.fetch.max.bytes": "1048576",
        "replica.fetch.wait.max.ms": "500",
        "auto.create.topics.enable": "false",
        "group.initial.rebalance.delay.ms": "3000",
    }
    with BrokerProcess(tmp_path_factory.mktemp("book"), settings) as running:
        yield running


def book_consumer(broker: BrokerProcess, group: str, **settings: Any) -> Consumer:
    return Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group, **CONSUMER, **settings})


def poll_all(consumers: list[Consumer], on_message: Callable[[int, Any], None], done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not done():
        assert time.monotonic() < deadline
        for index, consumer in enumerate(consumers):
            message = consumer.poll(0.002)
            if message is not None:
                on_message(index, message)


def test_each_of_100_consumers_gets_one_of_100_partitions(broker: BrokerProcess, topic: str) -> None:
    """All of them join within group.initial.rebalance.delay.ms, so one rebalance assigns the partitions."""
    create_topic(broker.bootstrap, topic, 100)
    consumers = [book_consumer(broker, topic) for _ in range(100)]
    for consumer in consumers:
        consumer.subscribe([topic])
    deliver(producer(broker.bootstrap), topic, ({"value": b"%d" % n, "partition": n} for n in range(100)))
    seen: dict[int, int] = {}

    def note(index: int, message: Any) -> None:
        if message.error() is None:
            seen[int(message.value())] = index

    def one_each() -> bool:
        return len(seen) == 100 and all(len(consumer.assignment()) == 1 for consumer in consumers)

    poll_all(consumers, note, one_each)

    owned = sorted(consumer.assignment()[0].partition for consumer in consumers)
    assert owned == list(range(100))
    for consumer in consumers:
        consumer.unsubscribe()
    for consumer in consumers:
        consumer.close()
