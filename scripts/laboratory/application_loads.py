"""Loads of whole applications with librdkafka. Each waits for the result of one operation before it begins the next."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from laboratory.consumer_loads import percentiles
from laboratory.loads import COUNTED_LIMIT_S, create_topic
from laboratory.together import together
from laboratory.turn import LEAD_IN_S, Figures, RunLoad, Turn
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import end_offsets
from millstream.broker.tools.bench.cluster import BenchError, new_client

# The topic has as many partitions, unless a load says otherwise.
APPLICATIONS = 16
TRANSACTION_RECORDS, TRANSACTION_PARTITIONS = 12, 4
# Of each application that runs `process_records`.
PROCESSED_PARTITIONS = 3
_VALUE = os.urandom(300)
_POLL_INTERVAL_S = 0.05

Operation = Callable[[], None]
# Gets its number among the applications. At its end, it checks what the broker has stored.
Application = Callable[[Turn, int], AbstractContextManager[Operation]]


def run_applications(turn: Turn, *, application: Application) -> Figures:
    with _running(turn, application, {}) as run:
        run(LEAD_IN_S)
        began_s, cpu_before_s = time.monotonic(), turn.server.cpu_s()
        times_s = run(turn.duration_s)
        return {
            "operations_per_s": len(times_s) / (time.monotonic() - began_s),
            "cpu_us": 1e6 * (turn.server.cpu_s() - cpu_before_s) / len(times_s),
            **percentiles(times_s),
        }


@contextmanager
def connected_applications(turn: Turn, *, application: Application, **topic: Any) -> Iterator[RunLoad]:
    """The same applications, for short turns. `topic` has fields of `BenchOptions`."""
    with _running(turn, application, topic) as run:
        yield lambda duration_s: len(run(duration_s))


@contextmanager
def _running(turn: Turn, application: Application, topic: dict[str, Any]) -> Iterator[Callable[[float], list[float]]]:
    """Yields a function that runs all applications for some seconds, and returns the time of each operation."""

    def run(duration_s: float) -> list[float]:
        repeat = partial(_repeat, ends_s=time.monotonic() + duration_s)
        return [time_s for times_s in threads.map(repeat, operations) for time_s in times_s]

    create_topic(turn.options(**{"partitions": APPLICATIONS, **topic}))
    # librdkafka pauses for up to a second if the topic of a coordinator is still to be created.
    with closing(new_client(turn.server.bootstrap)) as client:
        client.retry(lambda: client.coordinator(turn.topic))
    applications = [application(turn, number) for number in range(APPLICATIONS)]
    with together(applications) as operations, ThreadPoolExecutor(APPLICATIONS) as threads:
        run(0.0)  # opens the remaining connections
        yield run


def _repeat(operation: Operation, ends_s: float) -> list[float]:
    times_s: list[float] = []
    while (began_s := time.monotonic()) < ends_s or not times_s:
        operation()
        times_s.append(time.monotonic() - began_s)
    return times_s


@contextmanager
def pass_records(turn: Turn, number: int) -> Iterator[Operation]:
    """An idempotent producer sends a record, and the next when a consumer has received it."""
    producer, count = Producer({**_settings(turn), "enable.idempotence": True, "linger.ms": 0}), 0
    producer.list_topics(turn.topic, COUNTED_LIMIT_S)

    def operation() -> None:
        nonlocal count
        count += 1
        producer.produce(turn.topic, _VALUE, b"%d" % count, partition=number)
        _require_received(consumer, b"%d" % count)

    with closing(_consumer(turn, number)) as consumer:
        consumer.assign([TopicPartition(turn.topic, number, 0)])
        yield operation
    producer.flush(COUNTED_LIMIT_S)


@contextmanager
def process_records(turn: Turn, number: int) -> Iterator[Operation]:
    """The loop of frameworks: fetch a record, produce a result, and commit when that is acknowledged.

    The result goes to the application's next partition, and is its next input."""
    producer, count = Producer({**_settings(turn), "enable.idempotence": True, "linger.ms": 0}), 0
    producer.list_topics(turn.topic, COUNTED_LIMIT_S)
    partitions = range(number * PROCESSED_PARTITIONS, (number + 1) * PROCESSED_PARTITIONS)
    committed: dict[int, int] = {}

    def send() -> None:
        errors: list[object] = []
        key, partition = b"%d" % count, partitions[count % len(partitions)]
        producer.produce(turn.topic, _VALUE, key, partition, on_delivery=lambda error, _: errors.append(error))
        producer.flush(COUNTED_LIMIT_S)
        if errors != [None]:
            raise BenchError(f"a record was not acknowledged: {errors}")

    def operation() -> None:
        nonlocal count
        _require_received(consumer, b"%d" % count)
        offset, index = divmod(count, len(partitions))
        count += 1
        send()
        _commit(consumer, turn, {partitions[index]: offset + 1})
        committed[partitions[index]] = offset + 1

    with closing(_consumer(turn, number)) as consumer:
        consumer.assign([TopicPartition(turn.topic, partition, 0) for partition in partitions])
        send()
        for _ in partitions:  # connects to all leaders
            operation()
        yield operation
        _require_received(consumer, b"%d" % count)
        _require_committed(consumer, turn, committed)


@contextmanager
def commit_offsets(turn: Turn, number: int, offsets: int = 1) -> Iterator[Operation]:
    """The only member of a group commits the offsets of this many partitions."""
    count = 0

    def operation() -> None:
        nonlocal count
        count += 1
        _commit(consumer, turn, dict.fromkeys(range(offsets), count))

    with closing(_consumer(turn, number)) as consumer:
        consumer.subscribe([turn.topic])
        deadline_s = time.monotonic() + COUNTED_LIMIT_S
        while not consumer.assignment():
            if time.monotonic() > deadline_s:
                raise BenchError("a consumer has got no partitions")
            consumer.poll(_POLL_INTERVAL_S)
        yield operation
        _require_committed(consumer, turn, dict.fromkeys(range(offsets), count))


@contextmanager
def commit_transactions(turn: Turn, number: int) -> Iterator[Operation]:
    """Exactly-once processing: a transaction has records for several partitions, and an offset."""
    producer, count = Producer({**_settings(turn), "transactional.id": f"{turn.topic}-{number}"}), 0
    producer.list_topics(turn.topic, COUNTED_LIMIT_S)
    producer.init_transactions(COUNTED_LIMIT_S)
    prefix = b"%d:" % number
    sent: dict[int, list[bytes]] = {}

    def operation() -> None:
        nonlocal count
        count += 1
        producer.begin_transaction()
        for index in range(TRANSACTION_RECORDS):
            partition = (number + index % TRANSACTION_PARTITIONS) % APPLICATIONS
            value = (b"%s%d:%d:%s" % (prefix, count, index, _VALUE))[: len(_VALUE)]
            producer.produce(turn.topic, value, partition=partition)
            sent.setdefault(partition, []).append(value)
        producer.send_offsets_to_transaction([TopicPartition(turn.topic, 0, count)], group, COUNTED_LIMIT_S)
        producer.commit_transaction(COUNTED_LIMIT_S)

    with closing(_consumer(turn, number)) as consumer:
        group = consumer.consumer_group_metadata()
        yield operation
        _require_committed(consumer, turn, {0: count})
    _require_stored(turn, prefix, sent)


def _settings(turn: Turn) -> dict[str, Any]:
    return {"bootstrap.servers": turn.server.bootstrap, "log_level": 3}


def _consumer(turn: Turn, number: int) -> Consumer:
    return Consumer({**_settings(turn), "group.id": f"{turn.topic}-{number}", "enable.auto.commit": False})


def _commit(consumer: Consumer, turn: Turn, offsets: Mapping[int, int]) -> None:
    wanted = [TopicPartition(turn.topic, *each) for each in offsets.items()]
    if errors := [each.error for each in consumer.commit(offsets=wanted, asynchronous=False) if each.error]:
        raise BenchError(f"a commit failed: {errors}")


def _require_received(consumer: Consumer, key: bytes) -> None:
    if [(each.key(), each.value()) for each in consumer.consume(1, COUNTED_LIMIT_S)] != [(key, _VALUE)]:
        raise BenchError("a consumer has not received the record that was sent")


def _require_committed(consumer: Consumer, turn: Turn, offsets: Mapping[int, int]) -> None:
    stored = consumer.committed([TopicPartition(turn.topic, partition) for partition in offsets], COUNTED_LIMIT_S)
    if (found := {each.partition: each.offset for each in stored}) != offsets:
        raise BenchError(f"the offsets {offsets} were committed, but the broker has {found}")


def _require_stored(turn: Turn, prefix: bytes, sent: Mapping[int, list[bytes]]) -> None:
    """`sent` has the values that begin with `prefix`, by partition."""
    found: dict[int, list[bytes]] = {partition: [] for partition in sent}
    with closing(new_client(turn.server.bootstrap)) as client:
        ends = end_offsets(client, [(turn.topic, partition) for partition in sent])
        progress = Progress(dict.fromkeys(ends, 0), ends, read_committed=True, idle_s_max=COUNTED_LIMIT_S)
        for (_, partition), records in consume(client, progress):
            found[partition] += [each.value for each in records if each.value and each.value.startswith(prefix)]
    if found != sent:
        raise BenchError("the records that were read back are not those of the committed transactions")
