"""Mirrors of topics in Apache Kafka."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any

import pytest
from support.mirrors import Mirrored, connected, stored_batches
from support.processes.cluster_waits import wait_for_markers
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.toolchains.kafka_tools import KafkaTools
from support.toolchains.plain_kafka import PlainKafka

import millstream
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.protocol.config_numbers import ResourceType

pytestmark = pytest.mark.toolchain

PARTITIONS = 3
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
RECORDS_PER_CODEC = 4_000
TIMEOUT_S = 60.0
# What kafka-dump-log prints of a batch and of its records. The position depends on the segments.
DUMPED = re.compile(r"^(baseOffset: .*?) position: \d+ (.*)$|^(\| offset: .*)$", re.MULTILINE)


def write_records(bootstrap: str) -> None:
    for codec in CODECS:
        records = [record(number) for number in range(RECORDS_PER_CODEC)]
        client = producer(bootstrap, compression_type=codec, linger_ms=20, queue_buffering_max_messages=1_000_000)
        deliver(client, "orders", records)


def record(number: int) -> dict[str, Any]:
    """Some have no key, no value, or headers."""
    return {
        "key": b"%d" % number if number % 5 else None,
        "value": b"value %d" % number if number % 7 else None,
        "headers": [("number", b"%d" % number), ("nothing", None)] if number % 11 == 0 else None,
        "partition": number % PARTITIONS,
    }


def write_transactions(bootstrap: str) -> None:
    client = producer(bootstrap, transactional_id="t")
    client.init_transactions()
    for number in range(12):
        client.begin_transaction()
        for partition in range(PARTITIONS):
            client.produce("orders", b"%d" % number, partition=partition)
        client.abort_transaction() if number % 3 == 0 else client.commit_transaction()
    wait_for_markers(bootstrap, "orders")


def write_compacted(source: PlainKafka) -> None:
    """A topic with holes, in which Kafka compacts nothing any more."""
    configs = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
    create_topic(source.bootstrap, "compacted", configs=configs)
    for number in range(30):  # each in a batch of its own
        deliver(producer(source.bootstrap), "compacted", [{"key": b"%d" % (number % 3), "value": b"%d" % number}])
    deadline = time.monotonic() + TIMEOUT_S
    while len(read_partition(source.bootstrap, "compacted")) > 20:
        assert time.monotonic() < deadline
        deliver(producer(source.bootstrap), "compacted", [{"key": b"next", "value": b"begins a segment"}])
    with connected(source.bootstrap) as client:
        never = Alterations(set={"min.cleanable.dirty.ratio": "1"})
        alter_configs(client, ResourceType.TOPIC, "compacted", never, validate_only=False)
    source.stop()
    source.start()


def dumped(tools: KafkaTools, directory: Path, topic: str, partition: int) -> list[tuple[str, ...]]:
    """Every batch and record on the disk."""
    segments = ",".join(str(path) for path in sorted(directory.rglob(f"{topic}-{partition}/*.log")))
    found = DUMPED.findall(tools.run("kafka-dump-log", "--print-data-log", "--files", segments).output)
    assert found
    return found


def test_copy_of_a_topic_in_apache_kafka_is_equal_byte_by_byte(tmp_path: Path, kafka_tools: KafkaTools) -> None:
    settings = {"log.cleaner.backoff.ms": "100"}
    # A copy is compacted on its own, and would then lack records that the source still has.
    target = millstream.Cluster(directory=tmp_path / "copy", settings={"log.cleaner.enable": "false"})
    with PlainKafka(tmp_path / "kafka", settings) as source, target:
        mirrored = Mirrored(source.bootstrap, target.bootstrap)
        write_compacted(source)
        create_topic(source.bootstrap, "orders", PARTITIONS)
        write_records(source.bootstrap)
        mirrored.create("orders|compacted")
        write_transactions(source.bootstrap)
        mirrored.wait_until_copied("orders")
        source.kill()
        target.kill()
        source.start()
        target.start()
        write_transactions(source.bootstrap)
        copied = [("compacted", 0), *(("orders", partition) for partition in range(PARTITIONS))]
        for topic, partition in copied:
            mirrored.wait_until_copied(topic)
            copy = stored_batches(target.bootstrap, topic, partition)
            assert copy == stored_batches(source.bootstrap, topic, partition)
        source.stop()
        target.stop()
        for topic, partition in copied:
            copy_dump = dumped(kafka_tools, tmp_path / "copy", topic, partition)
            assert copy_dump == dumped(kafka_tools, tmp_path / "kafka", topic, partition)
        target.start()
        mirrored.stop("failover", "orders")
        deliver(producer(target.bootstrap), "orders", [{"value": b"after the failover"}])
