"""The load is the one that the result names. Other clients read what the benchmark has written."""

from __future__ import annotations

import time
from collections import Counter
from contextlib import closing

import confluent_kafka
import pytest
from kafka.record import MemoryRecords
from support.exhaustive import mostly_exhaustive
from support.waiting import wait_until

import millstream
from millstream.broker.client.consumer import fetch_batch
from millstream.broker.tools.bench.cluster import new_client
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.payload import IDENTITY
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import run_benchmark
from millstream.broker.tools.bench.target import describe_target

pytestmark = pytest.mark.slow


def options_for(broker, topic, **changes):
    usual = {"concurrency": 2, "message_count": 120, "message_size": 200}
    return BenchOptions(bootstrap_servers=broker.bootstrap, topic=topic, **{**usual, **changes})


def consume(options):
    """All records of the topic, as librdkafka reads them."""
    settings = {
        "group.id": options.topic,
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "check.crcs": True,
    }
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": options.bootstrap_servers, "fetch.wait.max.ms": 10, **settings}
    )
    messages = []

    def has_all():
        messages.extend(consumer.consume(1000, 0.01))
        return sum(bool(each.error()) for each in messages) == options.partitions

    with closing(consumer):
        consumer.assign(
            [confluent_kafka.TopicPartition(options.topic, index, 0) for index in range(options.partitions)]
        )
        wait_until(has_all)
    return [each for each in messages if not each.error()]


def first_batch(options):
    """As kafka-python decodes it."""
    with closing(new_client(options.bootstrap_servers)) as client:
        return MemoryRecords(bytes(fetch_batch(client, (options.topic, 0), 0).records)).next_batch()


@pytest.mark.parametrize(
    "changes",
    mostly_exhaustive(
        [
            {"partitions": 7, "in_flight": 4, "headers": ("source=shop",)},
            {
                "partitions": 5,
                "partitions_per_request": 2,
                "records_per_request": 3,
                "idempotent": True,
                "concurrency": 1,
            },
            {"partitions": 4, "processes": 2, "key_pattern": "sequential", "records_per_request": 5, "acks": 0},
            {"key_pattern": "fixed", "payload_pattern": "zeros", "processes": 2, "message_count": 1},
            {"partitions": 3, "compression": "gzip", "records_per_request": 20, "in_flight": 2},
            {
                "partitions": 3,
                "compression": "gzip",
                "payload_pattern": "text",
                "client": "librdkafka",
                "message_size": 900,
            },
        ]
    ),
    ids=str,
)
def test_topic_has_the_partitions_keys_sizes_and_codec_of_the_options(broker, topic, changes):
    options = options_for(broker, topic, **changes)

    result = run_benchmark(options, SilentObserver())

    records, batch = consume(options), first_batch(options)
    assert result.is_clean and len(records) == result.total_messages == options.message_count
    assert len({each.partition() for each in records}) == result.partitions_written == options.partitions
    assert set(Counter(each.key() for each in records).values()) == {options.partitions_per_request}
    assert {len(each.value()) for each in records} == {options.message_size}
    assert {tuple(f"{name}={value.decode()}" for name, value in each.headers() or ()) for each in records} == {
        options.headers
    }
    rests = {each.value()[IDENTITY.size :] for each in records}
    assert all(any(rest) for rest in rests) == (options.payload_pattern != "zeros")
    assert all(rest.isascii() for rest in rests) == (options.payload_pattern != "random")
    assert batch.compression_type == options.codec
    if options.codec:
        assert len(rests) > len(records) // 2
    if options.key_pattern == "sequential":
        assert sorted(each.key() for each in records) == [b"key-%012d" % number for number in range(120)]
    if options.client == "raw":
        assert (len(list(batch)), batch.producer_id >= 0) == (options.records_per_request, options.uses_producer_ids)


@pytest.mark.exhaustive
def test_records_are_due_at_the_rate_and_do_not_arrive_earlier(broker, topic):
    stamped = {"message.timestamp.type": "LogAppendTime"}
    options = options_for(broker, topic, rate_limit=500.0, records_per_request=2, topic_configs=stamped)
    clock_difference_ns = time.time_ns() - time.monotonic_ns()

    run_benchmark(options, SilentObserver())

    requests = sorted((IDENTITY.unpack_from(each.value())[2], each.timestamp()[1]) for each in consume(options)[::2])
    assert [round((due_ns - requests[0][0]) / 1e6) for due_ns, _ in requests] == list(range(0, 240, 4))
    assert all(stored_ms > (due_ns + clock_difference_ns) / 1e6 - 50 for due_ns, stored_ms in requests)


@pytest.mark.exhaustive
def test_result_warns_when_one_key_leaves_partitions_empty(broker, topic):
    options = options_for(broker, topic, client="librdkafka", key_pattern="fixed", partitions=3)

    result = run_benchmark(options, SilentObserver())

    with closing(new_client(broker.bootstrap)) as client:
        result.target = describe_target(client, topic, is_new=True, is_temporary=False)
    assert len({(each.partition(), each.key()) for each in consume(options)}) == result.distinct_keys == 1
    assert any("only 1 of the 3 partitions got records" in warning for warning in result.warnings)


@pytest.mark.exhaustive
def test_records_that_a_broker_has_compacted_are_neither_lost_nor_consumed():
    class WaitsForCompaction(SilentObserver):
        def on_step(self, text):
            wait_until(lambda: first_batch(options).base_offset > 0)

    configs = {"cleanup.policy": "compact", "segment.bytes": "1048576"}
    load = {"key_pattern": "fixed", "records_per_request": 3, "message_size": 10_000, "topic_configs": configs}
    with millstream.Cluster(1, settings={"log.cleaner.backoff.ms": "50"}) as cluster:
        options = options_for(cluster, "compacted", **load)
        found = run_benchmark(options, WaitsForCompaction()).verification
        kept = len(consume(options))
        reading = BenchOptions(
            bootstrap_servers=cluster.bootstrap, topic="compacted", mode="consume", message_count=120
        )
        consumed = run_benchmark(reading, SilentObserver()).total_messages

    assert found.is_clean and found.read_back == consumed == kept
    assert found.removed_by_compaction == 120 - kept > 0
