"""Loads of whole applications with librdkafka. Each waits for the result of one operation before it begins the next."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from laboratory.consumer_loads import percentiles
from laboratory.loads import COUNTED_LIMIT_S, create_topic
from laboratory.turn import LEAD_IN_S, Figures, Turn
from millstream.broker.tools.bench.cluster import BenchError

# The topic has as many partitions.
APPLICATIONS = 16
TRANSACTION_RECORDS, TRANSACTION_PARTITIONS = 12, 4
_VALUE = os.urandom(300)
_POLL_INTERVAL_S = 0.05

Operation = Callable[[], None]
# Gets its number among the applications. At its end, it checks what the broker has stored.
Application = Callable[[Turn, int], AbstractContextManager[Operation]]


def run_applications(turn: Turn, *, application: Application) -> Figures:
    create_topic(turn.options(partitions=APPLICATIONS))
    # The time and the broker's CPU time, whenever all applications have met.
    marks: list[tuple[float, float]] = []
    together = threading.Barrier(
        APPLICATIONS, lambda: marks.append((time.monotonic(), turn.server.cpu_s())), COUNTED_LIMIT_S
    )

    def run(number: int) -> list[float]:
        with application(turn, number) as operation:
            _repeat(operation, LEAD_IN_S)
            together.wait()
            times_s = _repeat(operation, turn.duration_s)
            together.wait()
        return times_s

    with ThreadPoolExecutor(APPLICATIONS) as threads:
        runs = [threads.submit(run, number) for number in range(APPLICATIONS)]
    # One failure breaks the barrier for all others.
    runs.sort(key=lambda each: isinstance(each.exception(), threading.BrokenBarrierError))
    times_s = [time_s for each in runs for time_s in each.result()]
    (began_s, cpu_before_s), (ended_s, cpu_after_s) = marks
    return {
        "operations_per_s": len(times_s) / (ended_s - began_s),
        "cpu_us": 1e6 * (cpu_after_s - cpu_before_s) / len(times_s),
        **percentiles(times_s),
    }


def _repeat(operation: Operation, duration_s: float) -> list[float]:
    times_s, ends_s = [], time.monotonic() + duration_s
    while (began_s := time.monotonic()) < ends_s:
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
        if [(each.key(), each.value()) for each in consumer.consume(1, COUNTED_LIMIT_S)] != [(b"%d" % count, _VALUE)]:
            raise BenchError("a consumer has not received the record that was sent")

    with closing(_consumer(turn, number)) as consumer:
        consumer.assign([TopicPartition(turn.topic, number, 0)])
        yield operation
    producer.flush(COUNTED_LIMIT_S)


@contextmanager
def commit_offsets(turn: Turn, number: int) -> Iterator[Operation]:
    """The only member of a group commits an offset."""
    count = 0

    def operation() -> None:
        nonlocal count
        count += 1
        consumer.commit(offsets=[TopicPartition(turn.topic, 0, count)], asynchronous=False)

    with closing(_consumer(turn, number)) as consumer:
        consumer.subscribe([turn.topic])
        deadline_s = time.monotonic() + COUNTED_LIMIT_S
        while not consumer.assignment():
            if time.monotonic() > deadline_s:
                raise BenchError("a consumer has got no partitions")
            consumer.poll(_POLL_INTERVAL_S)
        yield operation
        _require_committed(consumer, turn, count)


@contextmanager
def commit_transactions(turn: Turn, number: int) -> Iterator[Operation]:
    """Exactly-once processing: a transaction has records for several partitions, and an offset."""
    producer, count = Producer({**_settings(turn), "transactional.id": f"{turn.topic}-{number}"}), 0
    producer.list_topics(turn.topic, COUNTED_LIMIT_S)
    producer.init_transactions(COUNTED_LIMIT_S)

    def operation() -> None:
        nonlocal count
        count += 1
        producer.begin_transaction()
        for index in range(TRANSACTION_RECORDS):
            producer.produce(turn.topic, _VALUE, partition=(number + index % TRANSACTION_PARTITIONS) % APPLICATIONS)
        producer.send_offsets_to_transaction([TopicPartition(turn.topic, 0, count)], group, COUNTED_LIMIT_S)
        producer.commit_transaction(COUNTED_LIMIT_S)

    with closing(_consumer(turn, number)) as consumer:
        group = consumer.consumer_group_metadata()
        yield operation
        _require_committed(consumer, turn, count)


def _settings(turn: Turn) -> dict[str, Any]:
    return {"bootstrap.servers": turn.server.bootstrap, "log_level": 3}


def _consumer(turn: Turn, number: int) -> Consumer:
    return Consumer({**_settings(turn), "group.id": f"{turn.topic}-{number}", "enable.auto.commit": False})


def _require_committed(consumer: Consumer, turn: Turn, offset: int) -> None:
    [found] = consumer.committed([TopicPartition(turn.topic, 0)], COUNTED_LIMIT_S)
    if found.offset != offset:
        raise BenchError(f"offset {offset} was committed, but the broker has {found.offset}")
