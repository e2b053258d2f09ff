"""Every client reads a compacted log whose segments end with batches that have no record for it."""

from __future__ import annotations

import pytest
from kafka import KafkaConsumer, TopicPartition
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_waits import wait_for_coordinators
from support.processes.confluent import DEADLINE_S, create_topic, deliver, producer, read_partition
from support.waiting import wait_until

pytestmark = pytest.mark.toolchain

TOPIC = "state"
SEGMENT_BYTES = 1024 * 1024


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory):
    settings = {"log.cleaner.backoff.ms": "200", "log.flush.offset.checkpoint.interval.ms": "300"}
    with BrokerProcess(tmp_path_factory.mktemp("compacting"), settings) as running:
        wait_for_coordinators(running.bootstrap)
        yield running.bootstrap


@pytest.fixture(scope="module")
def offsets(bootstrap):
    return write_log(bootstrap, TOPIC, transactions=["committed", "aborted"])


def write_log(bootstrap, topic, *, transactions):
    """Returns the offsets of the records, when librdkafka reads just these."""
    configs = {"cleanup.policy": "compact", "segment.bytes": str(SEGMENT_BYTES), "min.cleanable.dirty.ratio": "0.01"}
    create_topic(bootstrap, topic, configs=configs)
    plain, transactional = producer(bootstrap, linger_ms=100), producer(bootstrap, transactional_id="writer")
    transactional.init_transactions(DEADLINE_S)
    latest = {}

    def write(client, *keys, size_bytes=1):
        reports = deliver(client, topic, [{"key": key, "value": b"x" * size_bytes} for key in keys])
        latest.update({report.key(): report.offset() for report in reports})

    def begin_segment():
        write(plain, f"large-{len(latest)}", size_bytes=SEGMENT_BYTES // 2)

    for keys in (["replaced"], ["kept", "replaced"]):
        begin_segment()
        write(plain, *keys)
    for key in transactions:
        begin_segment()
        transactional.begin_transaction()
        write(transactional, key)
        (transactional.abort_transaction if key == "aborted" else transactional.commit_transaction)(DEADLINE_S)
    begin_segment()
    write(plain, "replaced")
    begin_segment()
    latest.pop(b"aborted", None)

    def stored():
        return [each.offset() for each in read_partition(bootstrap, topic, isolation_level="read_uncommitted")]

    wait_until(lambda: stored() == sorted(latest.values()), "the log is compacted")
    return sorted(latest.values())


@pytest.mark.parametrize("client", ["java", "kafkajs", "platformatic", "franz-go"], indirect=True)
def test_client_reads_all_records(client, offsets):
    read = client.ask("read", topic=TOPIC, partition=0, offset=0, count=len(offsets))
    assert [record["offset"] for record in read] == offsets


@pytest.mark.parametrize("client", ["rskafka"], indirect=True)
def test_client_without_transactions_reads_all_records(client, topic):
    """rskafka 0.6 cannot decode a transaction marker of any broker."""
    offsets = write_log(client.bootstrap, topic, transactions=[])
    read = client.ask("read", topic=topic, partition=0, offset=0, count=len(offsets))
    assert [record["offset"] for record in read] == offsets


@pytest.mark.parametrize("api_version", [(0, 9), (0, 10, 1), None], ids=str)
def test_kafka_python_reads_all_records_in_each_message_format(bootstrap, offsets, api_version):
    reader = KafkaConsumer(bootstrap_servers=bootstrap, api_version=api_version, consumer_timeout_ms=DEADLINE_S * 1000)
    reader.assign([TopicPartition(TOPIC, 0)])
    reader.seek(TopicPartition(TOPIC, 0), 0)
    read = [record.offset for _, record in zip(offsets, reader, strict=False)]
    reader.close()
    assert read == offsets
