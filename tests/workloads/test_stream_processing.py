"""Workloads of Flink.NET: 50 MiB records, 50 producers, and state in a compacted topic."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewPartitions
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, create_topic, deliver, read_partition, take
from support.processes.group_members import Members

pytestmark = pytest.mark.exhaustive

MESSAGE_BYTES_MAX = 52_428_800
# All broker settings of their test environment.
BROKER: dict[str, str] = {
    "auto.create.topics.enable": "true",
    "num.partitions": "15",
    "default.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "transaction.state.log.num.partitions": "10",
    "min.insync.replicas": "1",
    "log.retention.hours": "168",
    "log.segment.bytes": "134217728",
    "log.flush.interval.messages": "10000",
    "log.flush.interval.ms": "500",
    "message.max.bytes": str(MESSAGE_BYTES_MAX),
    "replica.fetch.max.bytes": str(MESSAGE_BYTES_MAX),
    "socket.request.max.bytes": "268435456",
    "socket.send.buffer.bytes": "8388608",
    "socket.receive.buffer.bytes": "8388608",
    "group.initial.rebalance.delay.ms": "0",
    "num.io.threads": "64",
    "num.network.threads": "16",
    "num.replica.fetchers": "8",
    "unclean.leader.election.enable": "false",
}
HIGH_THROUGHPUT: dict[str, Any] = {
    "batch.size": 64 * 1024 * 1024,
    "message.max.bytes": MESSAGE_BYTES_MAX,
    "linger.ms": 10,
    "queue.buffering.max.kbytes": 131_072,
    "queue.buffering.max.messages": 10_000_000,
    "socket.send.buffer.bytes": 100_000_000,
    "socket.receive.buffer.bytes": 100_000_000,
    "compression.type": "lz4",
    "enable.idempotence": True,
    "acks": "all",
    "retries": 3,
    "socket.nagle.disable": True,
    "socket.keepalive.enable": True,
}
SCRIPT: dict[str, Any] = {
    "batch.size": 250_000,
    "linger.ms": 0,
    "compression.type": "lz4",
    "max.in.flight.requests.per.connection": 5,
    "enable.idempotence": True,
    "acks": "all",
    "message.timeout.ms": 180_000,
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("flink"), BROKER) as running:
        yield running


def client(broker: BrokerProcess, settings: dict[str, Any]) -> Producer:
    return Producer({"bootstrap.servers": broker.bootstrap, **settings})


def test_record_of_50_mib_can_be_read(broker: BrokerProcess, topic: str) -> None:
    """The value consists of random bytes, so that lz4 cannot make it much smaller."""
    value = os.urandom(1024) * (MESSAGE_BYTES_MAX // 1024 // 2) + os.urandom(MESSAGE_BYTES_MAX // 2 - 100_000)

    deliver(client(broker, HIGH_THROUGHPUT), topic, [{"value": value, "partition": 0}, {"value": b"", "partition": 0}])

    records = read_partition(broker.bootstrap, topic)
    assert [len(record.value()) for record in records] == [len(value), 0]
    assert records[0].value() == value


def test_records_of_each_producer_keep_their_order_with_50_producers_and_50_partitions(
    broker: BrokerProcess, topic: str
) -> None:
    """A smaller version of their script produce-1-million-messages.ps1."""
    create_topic(broker.bootstrap, topic, 50, configs={"retention.ms": "3600000", "segment.ms": "60000"})
    producers = [client(broker, SCRIPT) for _ in range(50)]
    payload = b"x" * 230
    failures: list[object] = []

    for n in range(100):
        for index, producer in enumerate(producers):
            producer.produce(
                topic,
                b"%d:%d:" % (index, n) + payload,
                partition=(index + n) % 50,
                on_delivery=lambda error, message: failures.append(error) if error else None,
            )
            producer.poll(0)
    assert [producer.flush(DEADLINE_S) for producer in producers] == [0] * 50

    assert failures == []
    reader = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": topic, "auto.offset.reset": "earliest"})
    reader.subscribe([topic])
    last: dict[tuple[int, int], int] = {}
    for record in take(reader, 5000):
        index, n, _ = record.value().split(b":")
        place = (record.partition(), int(index))
        assert last.get(place, -1) < int(n), "out of order or duplicated"
        last[place] = int(n)
    reader.close()


def test_read_committed_consumer_restores_state_from_a_compacted_topic(broker: BrokerProcess, topic: str) -> None:
    """As KafkaRateLimiterStateStorage: the last value of each key is the state."""
    create_topic(broker.bootstrap, topic, 3, configs={"cleanup.policy": "compact"})
    sender = client(broker, {"acks": "all", "enable.idempotence": True, "compression.type": "lz4"})
    deliver(sender, topic, ({"key": b"limiter-%d" % (n % 7), "value": b"%d" % n} for n in range(700)))
    deliver(sender, topic, [{"key": b"limiter-3", "value": None}])

    state: dict[bytes, bytes] = {}
    for partition in range(3):
        for record in read_partition(broker.bootstrap, topic, partition, isolation_level="read_committed"):
            if record.value() is None:
                state.pop(record.key(), None)
            else:
                state[record.key()] = record.value()

    assert state == {b"limiter-%d" % n: b"%d" % (693 + n) for n in range(7) if n != 3}


def test_producer_can_use_new_partitions_when_a_topic_grows(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic, 50)
    sender = client(broker, {**SCRIPT, "topic.metadata.refresh.interval.ms": 200})
    deliver(sender, topic, ({"value": b"x", "partition": n} for n in range(50)))

    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_partitions([NewPartitions(topic, 100)])[topic].result(DEADLINE_S)

    fresh = client(broker, SCRIPT)
    deliver(fresh, topic, ({"value": b"y", "partition": n} for n in range(100)))
    assert len(read_partition(broker.bootstrap, topic, 99)) == 1
    assert len(read_partition(broker.bootstrap, topic, 0)) == 2


def test_all_records_are_consumed_when_members_join_and_leave_under_load(broker: BrokerProcess, topic: str) -> None:
    """Their rebalancing test, with the cooperative-sticky assignor."""
    create_topic(broker.bootstrap, topic, 12)
    sender = client(broker, SCRIPT)

    def produce(begin: int, end: int) -> None:
        deliver(sender, topic, ({"value": b"%d" % n, "partition": n % 12} for n in range(begin, end)))

    seen: set[int] = set()
    with Members(broker.bootstrap, topic, topic, partition_assignment_strategy="cooperative-sticky") as members:
        members.join("a", enable_auto_commit=True, auto_commit_interval_ms=100)
        produce(0, 1000)
        members.join("b", enable_auto_commit=True, auto_commit_interval_ms=100)
        produce(1000, 3000)
        members.until(lambda: members.cover(12))
        gone = members.leave("a")
        seen.update(int(record.value()) for record in gone.records)
        produce(3000, 4000)

        members.until(lambda: len(seen | {int(record.value()) for record in members.records()}) == 4000)
