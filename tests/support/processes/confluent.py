"""Helpers for confluent-kafka (librdkafka): produce with delivery reports, consume a number of records."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

# Only a failing test reaches this. It is long because other tests may keep the computer busy.
DEADLINE_S = 60.0
POLL_S = 0.2


def producer(bootstrap: str, **settings: Any) -> Producer:
    """`settings` are librdkafka's, with underscores for dots."""
    return Producer({"bootstrap.servers": bootstrap, **dotted(settings)})


def consumer(bootstrap: str, **settings: Any) -> Consumer:
    """Reads from the beginning, does not commit automatically, and checks the CRC of every batch."""
    defaults = {
        "bootstrap.servers": bootstrap,
        "group.id": "none",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "check.crcs": True,
        "fetch.wait.max.ms": 100,
        # How soon a subscription finds a topic that is created later.
        "topic.metadata.refresh.interval.ms": 500,
    }
    return Consumer({**defaults, **dotted(settings)})


def dotted(settings: dict[str, Any]) -> dict[str, Any]:
    # Callbacks, such as `throttle_cb`, keep their names.
    return {name if name.endswith("_cb") else name.replace("_", "."): value for name, value in settings.items()}


def deliver(client: Producer, topic: str, records: Iterable[dict[str, Any]]) -> list[Message]:
    """Produce `records` (arguments of Producer.produce) and return their delivery reports, in order of delivery."""
    reports: list[Message] = []

    def delivered(error: KafkaError | None, message: Message) -> None:
        if error is not None:
            raise KafkaException(error)
        reports.append(message)

    expected = 0
    for record in records:
        client.produce(topic, on_delivery=delivered, **record)
        client.poll(0)
        expected += 1
    left = client.flush(DEADLINE_S)
    assert left == 0, f"{left} records were neither delivered nor refused"
    assert len(reports) == expected
    return reports


def delivery_error(client: Producer, topic: str, **record: Any) -> KafkaError:
    """Returns the broker's error for a record that it must refuse."""
    errors: list[KafkaError | None] = []
    try:
        client.produce(topic, on_delivery=lambda error, message: errors.append(error), **record)
    except KafkaException as refusal:  # librdkafka's own thread already has the topic's error from Metadata
        return refusal.args[0]
    assert client.flush(DEADLINE_S) == 0
    assert errors[0] is not None, "the record was accepted"
    return errors[0]


def take(client: Consumer, count: int, *, deadline_s: float = DEADLINE_S) -> list[Message]:
    """Poll until `count` records have arrived. Any error except the end of a partition fails the test."""
    records: list[Message] = []
    poll_until(client, lambda: len(records) >= count, records.append, deadline_s=deadline_s)
    return records


def poll_until(
    client: Consumer,
    done: Callable[[], bool],
    on_record: Callable[[Message], object] = lambda message: None,
    *,
    deadline_s: float = DEADLINE_S,
) -> None:
    """Poll until `done()`. Polling also runs the group's callbacks."""
    deadline = time.monotonic() + deadline_s
    while not done():
        assert time.monotonic() < deadline, f"not within {deadline_s} s"
        message = client.poll(POLL_S)
        if message is None:
            continue
        error = message.error()
        if error is None:
            on_record(message)
        elif error.code() != KafkaError._PARTITION_EOF:
            raise KafkaException(error)


def assign(client: Consumer, *partitions: TopicPartition) -> None:
    """Read these partitions of a topic. librdkafka waits for half a second if it does not know their leaders yet."""
    client.list_topics(partitions[0].topic, timeout=DEADLINE_S)
    client.assign(list(partitions))


def read_partition(bootstrap: str, topic: str, partition: int = 0, **settings: Any) -> list[Message]:
    """All records of a partition, up to the end that the broker reports."""
    client = consumer(bootstrap, enable_partition_eof=True, **settings)
    records: list[Message] = []
    try:
        assign(client, TopicPartition(topic, partition, OFFSET_BEGINNING))
        deadline = time.monotonic() + DEADLINE_S
        while time.monotonic() < deadline:
            message = client.poll(POLL_S)
            if message is None:
                continue
            error = message.error()
            if error is None:
                records.append(message)
            elif error.code() == KafkaError._PARTITION_EOF:
                return records
            else:
                raise KafkaException(error)
    finally:
        client.close()
    raise AssertionError(f"{topic}-{partition} did not reach its end within {DEADLINE_S} s")


def create_topic(bootstrap: str, topic: str, partitions: int = 1, *, configs: Mapping[str, str] | None = None) -> None:
    client = AdminClient({"bootstrap.servers": bootstrap})
    new = NewTopic(topic, num_partitions=partitions, replication_factor=1, config=dict(configs or {}))
    client.create_topics([new])[topic].result(DEADLINE_S)
