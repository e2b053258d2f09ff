"""Faults that a test makes on purpose, as clients see them."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from confluent_kafka import KafkaError
from support.log.batches import batch
from support.processes.confluent import consumer, deliver, delivery_error, producer, take
from support.processes.raw_client import RawClient, produce_request
from support.waiting import wait_until

import millstream
from millstream.broker.handler_support.all_topics import PARTITIONS_MIN
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def shared() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as running:
        yield running


@pytest.fixture
def cluster(shared: millstream.Cluster) -> Iterator[millstream.Cluster]:
    yield shared
    shared.clear_faults()


def values(cluster: millstream.Cluster, topic: str) -> list[bytes | None]:
    return [record.value for record in cluster.records(topic)]


def test_producer_retries_after_the_requested_number_of_errors(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic)
    fault = cluster.fail("Produce", topic=topic, error="NOT_LEADER_OR_FOLLOWER", times=2)
    deliver(producer(cluster.bootstrap), topic, [{"value": b"one"}])
    assert fault.applied == 2
    assert values(cluster, topic) == [b"one"]

    with cluster.fail("Produce", topic=topic, error="TOPIC_AUTHORIZATION_FAILED"):
        error = delivery_error(producer(cluster.bootstrap), topic, value=b"two")
        assert error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    deliver(producer(cluster.bootstrap), topic, [{"value": b"three"}])
    assert values(cluster, topic) == [b"one", b"three"]


@pytest.mark.parametrize("is_idempotent", [True, False])
def test_lost_response_creates_a_duplicate_without_idempotence(
    cluster: millstream.Cluster, topic: str, is_idempotent: bool
) -> None:
    cluster.create_topic(topic)
    fault = cluster.disconnect("Produce", topic=topic, served=True, times=1)
    client = producer(cluster.bootstrap, enable_idempotence=is_idempotent)
    deliver(client, topic, [{"value": b"one"}])
    assert fault.applied == 1
    assert values(cluster, topic) == [b"one"] * (1 if is_idempotent else 2)


@pytest.mark.exhaustive
def test_error_of_a_topic_is_in_the_list_of_all_topics_of_a_large_cluster(
    cluster: millstream.Cluster, topic: str
) -> None:
    """Such a list is encoded once for all clients."""
    cluster.create_topic(topic, partitions=PARTITIONS_MIN)
    cluster.fail("Metadata", topic=topic, error="LEADER_NOT_AVAILABLE")
    with RawClient(cluster.bootstrap) as client:
        known = client.call(MetadataRequest(topics=None), version=8)
    assert {each.name: each.error_code for each in known.topics}[topic] == 5


def test_other_topics_of_the_same_request_are_served(cluster: millstream.Cluster, topic: str) -> None:
    names = [f"{topic}.{number}" for number in (1, 2)]
    for name in names:
        cluster.create_topic(name)
    cluster.fail("Produce", topic=names[0], error="NOT_LEADER_OR_FOLLOWER")
    cluster.fail("Fetch", topic=names[1], error="OFFSET_NOT_AVAILABLE")
    cluster.fail("Metadata", topic=names[1], error="LEADER_NOT_AVAILABLE")
    data = [TopicProduceData(name=name, partition_data=[PartitionProduceData(records=batch(b"x"))]) for name in names]
    wanted = [FetchTopic(topic=name, partitions=[FetchPartition(partition_max_bytes=1000)]) for name in names]
    with RawClient(cluster.bootstrap) as client:
        written = client.call(ProduceRequest(acks=-1, timeout_ms=1000, topic_data=data), version=8)
        read = client.call(FetchRequest(session_epoch=0, topics=wanted), version=11)
        known = client.call(MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names]), version=8)

    assert {each.name: each.partition_responses[0].error_code for each in written.responses} == {
        names[0]: 6,
        names[1]: 0,
    }
    assert {each.topic: each.partitions[0].error_code for each in read.responses} == {names[0]: 0, names[1]: 78}
    assert {each.name: each.error_code for each in known.topics} == {names[0]: 0, names[1]: 5}
    assert len(known.brokers) == 1
    assert read.session_id == 0  # so that the next request names its topics again


def test_consumer_continues_after_faults(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic)
    cluster.produce(topic, [b"one"])
    faults = [
        cluster.fail("FindCoordinator", group=topic, error="COORDINATOR_NOT_AVAILABLE", times=1),
        cluster.fail("JoinGroup", group=topic, error="COORDINATOR_LOAD_IN_PROGRESS", times=1),
        cluster.disconnect("Fetch", topic=topic, times=1),
    ]
    client = consumer(cluster.bootstrap, group_id=topic)
    client.subscribe([topic])
    assert [record.value() for record in take(client, 1)] == [b"one"]
    assert [fault.applied for fault in faults] == [1, 1, 1]

    cluster.wait_for_group(topic, members=1)
    cluster.expire_session(topic)
    cluster.produce(topic, [b"two"])
    assert take(client, 1)
    client.close()


def test_requests_wait_until_their_fault_is_removed(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic)
    delay = cluster.delay("Produce", topic=topic, seconds=600)
    silence = cluster.silence("Fetch")
    with RawClient(cluster.bootstrap) as writer, RawClient(cluster.bootstrap) as reader:
        writer.send(produce_request(topic, batch(b"late")), version=8)
        reader.send(FetchRequest(), version=11)
        wait_until(lambda: delay.applied and silence.applied, "both requests have arrived")
        assert values(cluster, topic) == []

        delay.remove()
        silence.remove()
        assert writer.receive()[1].responses[0].partition_responses[0].error_code == 0
        with pytest.raises(ConnectionError):
            reader.receive()
    assert values(cluster, topic) == [b"late"]


def test_command_line_adds_lists_and_removes_faults(
    cluster: millstream.Cluster, topic: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def faults(*arguments: str) -> int:
        return run(["faults", *arguments, "--control", cluster.control_address])

    assert faults("add", "produce", "--error", "NOT_CONTROLLER", "--topic", topic, "--times", "1", "--json") == 0
    rule_id = json.loads(capsys.readouterr().out)["id"]
    with RawClient(cluster.bootstrap) as client:
        assert client.produce(topic, batch(b"x")).error_code == 41
    assert faults("list", "--json") == 0
    [listed] = json.loads(capsys.readouterr().out)
    assert (listed["id"], listed["action"], listed["applied"]) == (rule_id, "error", 1)

    assert faults("clear", rule_id) == 0
    assert faults("clear", rule_id) == 1
    assert f"there is no fault {rule_id}" in capsys.readouterr().err
    assert faults("add", "Fetch", "--error", "NOPE") == 1
    assert "NOPE is not a Kafka error" in capsys.readouterr().err
    assert faults("add", "Fetch") == 2
    assert faults("add", "Fetch", "--silence", "--node", "9") == 1
    assert "there is no node 9" in capsys.readouterr().err
    assert faults("add", "Vote", "--silence", "--node", "1") == 0


@pytest.mark.exhaustive
def test_compact_raises_until_a_transaction_has_ended(cluster, topic):
    cluster.create_topic(topic, configs={"cleanup.policy": "compact"})
    cluster.produce(topic, [("key", "one"), ("key", "two")])
    writer = producer(cluster.bootstrap, transactional_id=topic)
    writer.init_transactions(60)
    writer.begin_transaction()
    deliver(writer, topic, [{"key": b"key", "value": b"three"}])

    with pytest.raises(millstream.ClusterError, match=f"{topic}-0 is not compacted.* open transaction"):
        cluster.compact()
    writer.commit_transaction(60)
    cluster.wait_for_records(topic, 3)
    cluster.compact()

    assert values(cluster, topic) == [b"three"]


def test_compact_keeps_the_young_records_that_a_topic_asks_for(cluster, topic):
    cluster.create_topic(topic, configs={"cleanup.policy": "compact", "min.compaction.lag.ms": 3_600_000})
    cluster.produce(topic, [("key", "one"), ("key", "two")])
    cluster.compact()
    assert values(cluster, topic) == [b"one", b"two"]


def test_retention_and_compaction_run_at_once(cluster: millstream.Cluster, topic: str) -> None:
    expiring, compacted = f"{topic}.expiring", f"{topic}.compacted"
    cluster.create_topic(expiring, configs={"retention.ms": 0})
    cluster.create_topic(compacted, configs={"cleanup.policy": "compact"})
    cluster.produce(expiring, [b"old"])
    cluster.produce(compacted, [(b"key", b"one"), (b"key", b"two"), (b"other", b"three")])

    cluster.compact()
    cluster.apply_retention()

    assert values(cluster, compacted) == [b"two", b"three"]
    assert values(cluster, expiring) == []
