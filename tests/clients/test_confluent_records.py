"""confluent-kafka (librdkafka): producing and consuming records of every kind."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import pytest
from confluent_kafka import TIMESTAMP_CREATE_TIME, TIMESTAMP_LOG_APPEND_TIME, KafkaError
from support.exhaustive import mostly_exhaustive
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import (
    DEADLINE_S,
    consumer,
    create_topic,
    deliver,
    delivery_error,
    poll_until,
    producer,
    read_partition,
    take,
)

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


@pytest.mark.parametrize(
    ("codec", "acks"), [("none", "all"), ("gzip", "0"), ("snappy", "1"), ("lz4", "all"), ("zstd", "1")]
)
def test_records_can_be_read_with_every_codec_and_acks(
    broker: BrokerProcess, topic: str, codec: str, acks: str
) -> None:
    values = [b"payload-%d-" % n * 20 for n in range(50)]
    client = producer(broker.bootstrap, compression_type=codec, acks=acks, linger_ms=20)

    reports = deliver(client, topic, ({"value": value} for value in values))

    if acks != "0":  # with acks=0 there is no response with an offset
        assert [report.offset() for report in reports] == list(range(50))
    reader = consumer(broker.bootstrap)
    reader.subscribe([topic])
    assert [record.value() for record in take(reader, 50)] == values
    reader.close()


@pytest.mark.parametrize("codec", mostly_exhaustive(CODECS))
def test_idempotent_producer_stores_each_record_once_and_in_order(
    broker: BrokerProcess, topic: str, codec: str
) -> None:
    client = producer(broker.bootstrap, enable_idempotence=True, compression_type=codec, batch_num_messages=7)

    reports = deliver(client, topic, ({"value": b"%d" % n} for n in range(300)))

    assert [report.offset() for report in reports] == list(range(300))
    records = read_partition(broker.bootstrap, topic)
    assert [int(record.value()) for record in records] == list(range(300))


@pytest.mark.parametrize("isolation_level", ["read_uncommitted", "read_committed"])
def test_large_fetches_return_unchanged_records(broker: BrokerProcess, topic: str, isolation_level: str) -> None:
    """Large responses are sent directly from segment files. Many of them end at the end of a small segment."""
    create_topic(broker.bootstrap, topic, configs={"segment.bytes": str(1 << 20)})
    values = [b"%d-" % number * (1 + number % 300) for number in range(8000)]
    deliver(producer(broker.bootstrap, linger_ms=5), topic, ({"value": value} for value in values))

    found = read_partition(broker.bootstrap, topic, check_crcs=True, isolation_level=isolation_level)

    assert [record.offset() for record in found] == list(range(8000))
    assert [record.value() for record in found] == values


def test_null_and_empty_keys_values_and_headers_are_preserved(broker: BrokerProcess, topic: str) -> None:
    sent: list[dict[str, Any]] = [
        {"key": None, "value": None},
        {"key": b"", "value": b""},
        {"key": b"k", "value": None},
        {"key": None, "value": b"v"},
        {"value": b"h", "headers": [("a", b"1"), ("empty", b""), ("null", None), ("a", b"twice")]},
    ]
    create_topic(broker.bootstrap, topic)

    deliver(producer(broker.bootstrap), topic, sent)

    records = read_partition(broker.bootstrap, topic)
    assert [(record.key(), record.value()) for record in records] == [
        (None, None),
        (b"", b""),
        (b"k", None),
        (None, b"v"),
        (None, b"h"),
    ]
    assert records[4].headers() == [("a", b"1"), ("empty", b""), ("null", None), ("a", b"twice")]
    assert not records[3].headers()


def test_producer_timestamps_are_preserved(broker: BrokerProcess, topic: str) -> None:
    now_ms = int(time.time() * 1000)
    timestamps = [now_ms, now_ms - 86_400_000, now_ms - 5]

    deliver(producer(broker.bootstrap), topic, ({"value": b"x", "timestamp": stamp} for stamp in timestamps))

    records = read_partition(broker.bootstrap, topic)
    assert [record.timestamp() for record in records] == [(TIMESTAMP_CREATE_TIME, stamp) for stamp in timestamps]


@pytest.mark.parametrize("codec", mostly_exhaustive(CODECS))
def test_timestamp_is_the_brokers_when_the_topic_uses_log_append_time(
    broker: BrokerProcess, topic: str, codec: str
) -> None:
    create_topic(broker.bootstrap, topic, configs={"message.timestamp.type": "LogAppendTime"})
    before_ms = int(time.time() * 1000)
    client = producer(broker.bootstrap, compression_type=codec)

    reports = deliver(client, topic, [{"value": b"x", "timestamp": 1_000}, {"value": b"y", "timestamp": 2_000}])

    records = read_partition(broker.bootstrap, topic)
    for record, report in zip(records, reports, strict=True):
        kind, stamp = record.timestamp()
        assert kind == TIMESTAMP_LOG_APPEND_TIME
        assert stamp >= before_ms
        assert report.timestamp()[1] == stamp


@pytest.mark.parametrize("codec", mostly_exhaustive(["none", "lz4", "zstd"]))
def test_record_of_ten_megabytes_can_be_read_when_the_topic_allows_it(
    broker: BrokerProcess, topic: str, codec: str
) -> None:
    create_topic(broker.bootstrap, topic, configs={"max.message.bytes": "12582912"})
    value = bytes(range(256)) * (10 * 1024 * 1024 // 256)
    client = producer(broker.bootstrap, compression_type=codec, message_max_bytes=12_000_000)

    deliver(client, topic, [{"value": value}, {"value": b"small"}])

    # A fetch returns at least one batch, even if it is larger than fetch.message.max.bytes.
    records = read_partition(broker.bootstrap, topic, fetch_message_max_bytes=1_000_000)
    assert [record.value() for record in records] == [value, b"small"]


def test_record_is_rejected_when_too_large_and_the_next_is_stored(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic, configs={"max.message.bytes": "1000"})
    client = producer(broker.bootstrap)

    error = delivery_error(client, topic, value=b"x" * 2000)

    assert error.code() == KafkaError.MSG_SIZE_TOO_LARGE
    assert not error.retriable()
    deliver(client, topic, [{"value": b"x" * 500}])
    assert len(read_partition(broker.bootstrap, topic)) == 1


def test_records_keep_their_order_without_idempotence_when_five_requests_are_in_flight(
    broker: BrokerProcess, topic: str
) -> None:
    settings = {"max.in.flight.requests.per.connection": 5, "batch.num.messages": 1, "acks": "1", "linger.ms": 0}
    client = producer(broker.bootstrap, **settings)

    reports = deliver(client, topic, ({"value": b"%d" % n} for n in range(500)))

    assert [int(report.value()) for report in reports] == list(range(500))
    assert [int(record.value()) for record in read_partition(broker.bootstrap, topic)] == list(range(500))


@pytest.mark.parametrize("version", mostly_exhaustive(["0.9.0.1", "0.10.0.0", "0.11.0.0", "1.0.0", "2.4.0"]))
def test_client_without_api_versions_works_with_every_fallback_version(
    broker: BrokerProcess, topic: str, version: str
) -> None:
    """With `api.version.request=false`, the client uses the protocol and message format of the fallback version."""
    fallback = {"api_version_request": False, "broker_version_fallback": version}
    codec = "gzip" if version < "0.10" else "lz4"
    client = producer(broker.bootstrap, compression_type=codec, **fallback)

    deliver(client, topic, ({"value": b"value-%d" % n, "key": b"k"} for n in range(20)))

    reader = consumer(broker.bootstrap, group_id=topic, **fallback)
    reader.subscribe([topic])
    records = take(reader, 20)
    assert [record.value() for record in records] == [b"value-%d" % n for n in range(20)]
    reader.commit(asynchronous=False)
    reader.close()
    # A current client can read the records, too.
    assert [record.value() for record in read_partition(broker.bootstrap, topic)] == [
        b"value-%d" % n for n in range(20)
    ]


def test_clients_get_an_error_when_the_topic_is_unknown_and_auto_creation_is_off(
    topic: str, start_broker: Callable[..., BrokerProcess]
) -> None:
    running = start_broker({"auto.create.topics.enable": "false"})

    error = delivery_error(producer(running.bootstrap, topic_metadata_propagation_max_ms=100), topic, value=b"x")

    assert error.code() in (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC)
    reader = consumer(running.bootstrap, allow_auto_create_topics=True)
    reader.subscribe([topic])
    message = reader.poll(DEADLINE_S)
    reader.close()
    assert message is not None
    assert message.error().code() == KafkaError.UNKNOWN_TOPIC_OR_PART


def test_consumer_gets_the_end_offset_of_each_partition(broker: BrokerProcess, topic: str) -> None:
    """`enable.partition.eof` needs the exact high watermark in every fetch response, including empty ones."""
    create_topic(broker.bootstrap, topic, 3)
    client = producer(broker.bootstrap)
    for partition, count in enumerate([0, 1, 5]):
        deliver(client, topic, [{"value": b"x", "partition": partition}] * count)
    reader = consumer(broker.bootstrap, enable_partition_eof=True)
    reader.subscribe([topic])

    def next_ends(count: int) -> dict[int, int]:
        ends: dict[int, int] = {}
        while len(ends) < count:
            message = reader.poll(DEADLINE_S)
            assert message is not None, ends
            if message.error() is not None:
                assert message.error().code() == KafkaError._PARTITION_EOF
                ends[message.partition()] = message.offset()
        return ends

    assert next_ends(3) == {0: 0, 1: 1, 2: 5}
    # After another record, the consumer reports the new end.
    deliver(client, topic, [{"value": b"x", "partition": 2}])
    assert next_ends(1) == {2: 6}
    reader.close()


def test_two_groups_each_read_all_records(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic, 4)
    readers = [consumer(broker.bootstrap, group_id=f"{topic}-{n}") for n in range(2)]
    for reader in readers:
        reader.subscribe([topic])

    deliver(producer(broker.bootstrap), topic, ({"value": b"%d" % n, "partition": n % 4} for n in range(40)))

    for reader in readers:
        seen: set[int] = set()
        poll_until(reader, lambda seen=seen: len(seen) == 40, lambda record, seen=seen: seen.add(int(record.value())))  # type: ignore[misc]
        reader.close()
