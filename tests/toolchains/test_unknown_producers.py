"""Producers of other languages that a partition does not know: new ones lose nothing, and forgotten ones get on."""

from __future__ import annotations

import pytest
from support.processes.confluent import read_partition

import millstream

pytestmark = pytest.mark.toolchain

every_client = pytest.mark.parametrize("client", ["java", "franz-go", "kafkajs", "platformatic"], indirect=True)


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster(settings={"auto.create.topics.enable": "false"}) as running:
        yield running


@pytest.fixture
def bootstrap(cluster):
    return cluster.bootstrap


def records(values):
    return [{"key": "key", "value": value, "partition": 0} for value in values]


def stored(cluster, topic):
    return [record.value.decode() for record in cluster.records(topic)]


@every_client
def test_records_arrive_in_order_when_the_first_batch_is_refused(cluster, client, topic):
    cluster.create_topic(topic)
    cluster.produce(topic, [b"earlier"])
    values = [f"{number}" * 20_000 for number in range(8)]  # Java sends each in a batch of its own
    fault = cluster.fail("Produce", topic=topic, error="NOT_ENOUGH_REPLICAS", times=1)
    client.ask("produce", topic=topic, idempotent=True, records=records(values))
    assert fault.applied == 1
    assert stored(cluster, topic) == ["earlier", *values]


@pytest.mark.parametrize("client", ["java", "kafkajs", "platformatic"], indirect=True)
def test_transactional_producer_gets_on_when_its_topic_was_created_again(cluster, client, topic):
    """franz-go keeps the id of the deleted topic, and reports UNKNOWN_TOPIC_ID before any sequence is checked."""
    for value in ("old", "new"):
        cluster.create_topic(topic)
        client.ask("begin transaction", id=topic, topic=topic, records=records([value]))
        client.ask("end transaction", id=topic, commit=True)
        assert [record.value().decode() for record in read_partition(cluster.bootstrap, topic)] == [value]
        cluster.delete_topic(topic)
    client.ask("close producer", id=topic)
