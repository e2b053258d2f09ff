"""Transactional clients for the benchmark suite, built with librdkafka. They know which records must be readable."""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import count
from struct import Struct

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from millstream.broker.bench.cluster import BenchError
from millstream.broker.bench.events import make_event

RECORDS_PER_TRANSACTION = 100
# The first bytes of each value: the number of the record.
_NUMBER = Struct(">q")
_READ_AT_ONCE = 10_000
_READ_WAIT_S = 0.1
# How long to wait for missing records before they count as lost. Markers are written after the commit's response.
_MISSING_WAIT_S = 60.0
_INPUT_WAIT_S = 60.0

# Numbers of records by partition, in the order of the log.
Numbers = Mapping[int, list[int]]


def _producer(bootstrap: str, name: str) -> Producer:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": f"{name}-{os.urandom(4).hex()}"})
    producer.init_transactions()
    return producer


class Writer:
    """A producer that writes numbered events to `partitions` in turn. `committed` has those that must be readable."""

    def __init__(self, bootstrap: str, topic: str, partitions: Sequence[int]) -> None:
        self.committed: Numbers = {partition: [] for partition in partitions}
        self._producer = _producer(bootstrap, topic)
        self._topic = topic
        self._partitions = partitions
        self._events = [make_event(number) for number in range(RECORDS_PER_TRANSACTION)]
        self._numbers = count()

    def run_transaction(self, *, is_committed: bool = True) -> None:
        written = [
            (next(self._numbers), self._partitions[place % len(self._partitions)])
            for place in range(RECORDS_PER_TRANSACTION)
        ]
        self._producer.begin_transaction()
        for (number, partition), (key, value, headers) in zip(written, self._events, strict=True):
            self._producer.produce(self._topic, _NUMBER.pack(number) + value, key, partition, headers=headers)
        if not is_committed:
            self._producer.flush()  # librdkafka does not send what is still queued at an abort
            self._producer.abort_transaction()
            return
        self._producer.commit_transaction()
        for number, partition in written:
            self.committed[partition].append(number)


class Copier:
    """Copies a topic with one partition exactly once. Each copy has the offset of its original as its number."""

    def __init__(self, bootstrap: str, source: str, target: str) -> None:
        self.copied = 0
        self._target = target
        self._producer = _producer(bootstrap, target)
        self._consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": f"copy-{os.urandom(4).hex()}",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
            }
        )
        self._consumer.subscribe([source])

    def run_transaction(self) -> None:
        messages = self._consumer.consume(RECORDS_PER_TRANSACTION, _INPUT_WAIT_S)
        if len(messages) < RECORDS_PER_TRANSACTION:
            raise BenchError(f"there was no more input after {self.copied:,} records")
        self._producer.begin_transaction()
        for message in messages:
            _, offset, value = content_of(message)
            copy = _NUMBER.pack(offset) + value[_NUMBER.size :]
            self._producer.produce(self._target, copy, message.key(), 0, headers=message.headers() or [])
        positions = self._consumer.position(self._consumer.assignment())
        self._producer.send_offsets_to_transaction(positions, self._consumer.consumer_group_metadata())
        self._producer.commit_transaction()
        self.copied += len(messages)

    def close(self) -> int:
        """Leave the group. Returns its committed offset."""
        [committed] = self._consumer.committed(self._consumer.assignment())
        self._consumer.close()
        return int(committed.offset)


def content_of(message: Message) -> tuple[int, int, bytes]:
    """Partition, offset and value. Raises BenchError for an error of the consumer."""
    error = message.error()
    if error is not None:
        raise BenchError(f"cannot read the records: {error.str()}")
    partition, offset, value = message.partition(), message.offset(), message.value()
    assert partition is not None and offset is not None and isinstance(value, bytes), "a record of this suite"
    return partition, offset, value


def count_faults(bootstrap: str, topic: str, expected: Numbers) -> int:
    """Read the topic with read_committed. Returns how many records are missing, unexpected or out of order."""
    found = _read_committed(bootstrap, topic, expected)
    faults = 0
    for partition, numbers in expected.items():
        if found[partition] != numbers:
            wanted, stored = Counter(numbers), Counter(found[partition])
            faults += (wanted - stored).total() + (stored - wanted).total() or 1
    return faults


def _read_committed(bootstrap: str, topic: str, expected: Numbers) -> Numbers:
    """Read every partition to its end, and wait a moment for records that are missing."""
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "unused",
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
            "enable.partition.eof": True,
        }
    )
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in expected])
    found: Numbers = {partition: [] for partition in expected}
    at_end: set[int | None] = set()
    progress_s = time.monotonic()
    try:
        while len(at_end) < len(expected) or any(len(found[each]) < len(expected[each]) for each in expected):
            if time.monotonic() > progress_s + _MISSING_WAIT_S:
                break
            for message in consumer.consume(_READ_AT_ONCE, _READ_WAIT_S):
                error = message.error()
                if error is not None and error.code() == KafkaError._PARTITION_EOF:
                    at_end.add(message.partition())
                    continue
                partition, _, value = content_of(message)
                at_end.discard(partition)
                found[partition].append(_NUMBER.unpack_from(value)[0])
                progress_s = time.monotonic()
    except KafkaException as error:
        raise BenchError(f"cannot read back the records: {error}") from error
    finally:
        consumer.close()
    return found
