"""Loads with librdkafka's consumers as applications run them: most of the time they wait, or they read old records."""

from __future__ import annotations

import os
import struct
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition

from laboratory.loads import COUNTED_LIMIT_S, create_topic
from laboratory.servers import Server
from laboratory.turn import LEAD_IN_S, Figures, Turn
from millstream.broker.tools.bench.cluster import BenchError

OLD_PARTITIONS, OLD_RECORDS, OLD_VALUE_BYTES = 24, 12_000, 100_000
# The pause of the producer that writes while old records are read.
_PAUSE_S = 0.002
# A value: the number of the record, and the time at which it was sent.
_STAMP = struct.Struct("qd200x")


def wait_for_records(turn: Turn, *, partitions: int, active: int, consumers: int, rate: int) -> Figures:
    """Each consumer reads all partitions. A producer sends `rate` records per second to the first `active` ones."""
    create_topic(turn.options(partitions=partitions))
    producer, count = new_producer(turn), round(rate * turn.duration_s)
    for index in range(partitions):
        producer.produce(turn.topic, b"", partition=index)
    flush(producer)
    together = threading.Barrier(consumers + 1, timeout=COUNTED_LIMIT_S)

    def consume() -> list[float]:
        with closing(_consumer(turn, partitions)) as consumer:
            list(_values(consumer, partitions))
            together.wait()
            received = [(*_STAMP.unpack(value), time.monotonic()) for value in _values(consumer, count)]
            together.wait()
        if sorted(number for number, _, _ in received) != list(range(count)):
            raise BenchError("a consumer has not received each record once")
        return [arrived_s - sent_s for _, sent_s, arrived_s in received]

    with ThreadPoolExecutor(consumers) as threads:
        readers = [threads.submit(consume) for _ in range(consumers)]
        together.wait()
        time.sleep(LEAD_IN_S)
        began_s, cpu_before_s = time.monotonic(), turn.server.cpu_s()
        for number in range(count):
            time.sleep(max(0.0, began_s + number / rate - time.monotonic()))
            producer.produce(turn.topic, _STAMP.pack(number, time.monotonic()), partition=number % active)
        together.wait()
        cores = (turn.server.cpu_s() - cpu_before_s) / (time.monotonic() - began_s)
    return {**percentiles([wait_s for reader in readers for wait_s in reader.result()]), "cores": cores}


def read_from_disk(turn: Turn) -> Figures:
    """The times of a producer's acknowledgements, while a consumer reads other partitions that are not cached."""
    create_topic(turn.options(partitions=OLD_PARTITIONS + 1))
    producer, old_value = new_producer(turn), os.urandom(OLD_VALUE_BYTES)
    for number in range(OLD_RECORDS):
        producer.produce(turn.topic, old_value, partition=number % OLD_PARTITIONS)
        if number % 1000 == 0:
            flush(producer)
    producer.produce(turn.topic, b"", partition=OLD_PARTITIONS)
    flush(producer)
    _empty_page_cache(turn)
    waits_s: list[float] = []
    with closing(_consumer(turn, OLD_PARTITIONS)) as consumer, ThreadPoolExecutor(1) as thread:
        began_s, cpu_before_s = time.monotonic(), turn.server.cpu_s()
        intact = thread.submit(lambda: sum(value == old_value for value in _values(consumer, OLD_RECORDS)))
        sent_count = 0
        while not intact.done():
            # Records are sent when they are due, so a pause of the broker counts for all records that it delays.
            if time.monotonic() >= (due_s := began_s + sent_count * _PAUSE_S):
                on_delivery = partial(_note_wait, waits_s, due_s)
                producer.produce(turn.topic, bytes(200), partition=OLD_PARTITIONS, on_delivery=on_delivery)
                sent_count += 1
            else:
                producer.poll(0.001)
        flush(producer)
        took_s, cpu_s = time.monotonic() - began_s, turn.server.cpu_s() - cpu_before_s
        if intact.result() != OLD_RECORDS or len(waits_s) != sent_count:
            raise BenchError("old records were damaged, or new ones were refused")
        consumer.assign([TopicPartition(turn.topic, OLD_PARTITIONS, 1)])
        list(_values(consumer, sent_count))
    return {
        **percentiles(waits_s),
        "cores": cpu_s / took_s,
        "read_bytes_per_s": OLD_RECORDS * OLD_VALUE_BYTES / took_s,
    }


def _note_wait(waits_s: list[float], due_s: float, error: object, _: object) -> None:
    if error is None:
        waits_s.append(time.monotonic() - due_s)


def _empty_page_cache(turn: Turn) -> None:
    assert isinstance(turn.server, Server), "this load has one node"
    os.sync()
    if sys.platform == "linux":  # as the whole suite
        for path in turn.server.directory.glob(f"data/{turn.topic}-*/*.log"):
            with path.open() as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def new_producer(turn: Turn) -> Producer:
    return Producer({"bootstrap.servers": turn.server.bootstrap, "log_level": 3, "linger.ms": 0})


def flush(producer: Producer) -> None:
    if producer.flush(COUNTED_LIMIT_S):
        raise BenchError("records were not acknowledged")


def _consumer(turn: Turn, partitions: int) -> Consumer:
    # By default, librdkafka pauses for a second when its queue is full.
    settings = {"group.id": turn.topic, "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    consumer = Consumer({"bootstrap.servers": turn.server.bootstrap, "log_level": 3, **settings})
    consumer.assign([TopicPartition(turn.topic, index, 0) for index in range(partitions)])
    return consumer


def _values(consumer: Consumer, count: int) -> Iterator[bytes]:
    for _ in range(count):
        record = consumer.poll(COUNTED_LIMIT_S)
        if record is None or record.error():
            raise BenchError(f"a record is missing: {record.error() if record is not None else 'none has arrived'}")
        yield record.value() or b""


def percentiles(waits_s: list[float]) -> Figures:
    waits_s = sorted(waits_s)
    return {f"p{rank}_us": 1e6 * waits_s[len(waits_s) * rank // 100] for rank in (50, 99)}
