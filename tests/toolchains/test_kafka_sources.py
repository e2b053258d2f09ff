"""Mirrors of former releases of Apache Kafka. They lack APIs, or versions of APIs, that a mirror prefers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaException, Message
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from support.mirrors import Mirrored, connected, stored_batches
from support.processes.confluent import consumer, create_topic, deliver, producer, read_partition, take
from support.toolchains.old_kafka import KafkaWithZooKeeper, release
from support.toolchains.plain_kafka import PlainKafka
from support.waiting import wait_until

import millstream
from millstream.broker.client.acls import EVERYTHING, acls_for, create_acls, describe_acls
from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.topics import add_partitions, delete_topic
from millstream.broker.security import AclEffect, Operation, PatternType, Resource
from millstream.broker.tools.cli.app import run
from millstream.protocol.config_numbers import ConfigSource

pytestmark = pytest.mark.toolchain

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
TIMEOUT_S = 60.0
KRAFT_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
OPEN = {"super.users": "User:ANONYMOUS"}
FEW_PARTITIONS = {"offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3"}
# The oldest release first: it lacks the most. Then the newest.
RELEASES = {
    "2.1.1": ("2.12", "kafka.security.auth.SimpleAclAuthorizer"),
    "4.4.0": ("2.13", KRAFT_AUTHORIZER),
    "2.8.2": ("2.13", "kafka.security.authorizer.AclAuthorizer"),
    "3.3.2": ("2.13", KRAFT_AUTHORIZER),
    "3.9.1": ("2.13", KRAFT_AUTHORIZER),
}
Source = KafkaWithZooKeeper | PlainKafka


def started(version: str, directory: Path) -> Source:
    scala, authorizer = RELEASES[version]
    settings = {"authorizer.class.name": authorizer, **OPEN, **FEW_PARTITIONS}
    wanted = release(version, scala)
    if authorizer == KRAFT_AUTHORIZER:
        return PlainKafka(directory / "kafka", settings, release=wanted)
    return KafkaWithZooKeeper(directory / "kafka", wanted, settings)


@pytest.fixture(params=RELEASES)
def source(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Source]:
    with started(request.param, tmp_path) as kafka:
        yield kafka


@pytest.fixture(scope="module")
def oldest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Source]:
    """Each test has its own topics."""
    with started(next(iter(RELEASES)), tmp_path_factory.mktemp("oldest")) as kafka:
        yield kafka


@pytest.fixture
def target() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(settings={"authorizer.class.name": KRAFT_AUTHORIZER, **OPEN}) as cluster:
        yield cluster


def write(bootstrap: str) -> None:
    """A thousand records in all codecs, and transactions of which some are aborted."""
    for codec in CODECS:
        client = producer(bootstrap, compression_type=codec, linger_ms=20)
        deliver(client, "orders", [{"key": b"%d" % n, "value": b"value %d" % n, "partition": 0} for n in range(200)])
    client = producer(bootstrap, transactional_id="t")
    client.init_transactions(TIMEOUT_S)
    for number in range(6):
        client.begin_transaction()
        deliver(client, "orders", [{"value": b"%d" % number, "partition": 1}])
        client.abort_transaction() if number % 3 == 0 else client.commit_transaction()


def allow(client: Client, principal: str) -> None:
    """To read the topic."""
    subjects = [(AclEffect.ALLOW, principal, "*")]
    create_acls(client, acls_for(subjects, [(Resource.TOPIC, "orders")], [Operation.READ], PatternType.LITERAL))


def set_configs(bootstrap: str, topic: str, configs: Mapping[str, str]) -> None:
    """With AlterConfigs, which every release has."""
    client = AdminClient({"bootstrap.servers": bootstrap})
    [done] = client.alter_configs([ConfigResource(ResourceType.TOPIC, topic, set_config=dict(configs))]).values()
    done.result(TIMEOUT_S)


def settings_of(bootstrap: str, topic: str) -> dict[str, Any]:
    with connected(bootstrap) as client:
        return {name: found.value for name, found in describe_topics_configs(client, [topic])[topic].items()}


def test_copy_equals_a_topic_of_a_former_release(source: Source, target: millstream.Cluster) -> None:
    old, mirrored = source.bootstrap, Mirrored(source.bootstrap, target.bootstrap)
    create_topic(old, "orders", 3, configs={"retention.ms": "111111111"})
    write(old)
    with connected(old) as client:
        commit_offsets(client, "billing", {("orders", 0): 500})
        allow(client, "User:alice")

    mirrored.copy("orders")
    for partition in range(3):
        copy = stored_batches(target.bootstrap, "orders", partition)
        assert copy == stored_batches(old, "orders", partition)

    # The nodes of the copy have a `min.insync.replicas` of their own.
    set_configs(old, "orders", {"retention.ms": "222222222", "min.insync.replicas": "1"})
    with connected(old) as client:
        add_partitions(client, "orders", 4)
        allow(client, "User:bob")
    deliver(producer(old), "orders", [{"value": b"first", "partition": 3}])
    mirrored.wait(lambda _: settings_of(target.bootstrap, "orders")["retention.ms"] == "222222222", "new retention")
    mirrored.wait(lambda found: len(found.topics[0].partitions) == 4, "a new partition")
    mirrored.wait_until_copied("orders")
    with connected(target.bootstrap) as client:
        mirrored.wait(lambda _: committed_offsets(client, "billing") == {("orders", 0): 500}, "offsets of the group")
        mirrored.wait(lambda _: len(describe_acls(client, EVERYTHING)) == 2, "the access control list")
        excluded = describe_topics_configs(client, ["orders"])["orders"]["min.insync.replicas"]
        assert excluded.config_source != ConfigSource.TOPIC
    # An offset is listed until its record is copied.
    # Kafka 3.6 to 3.9 have another default for a setting that mirrors exclude.
    limit = "message.timestamp.after.max.ms"
    other = {f"{limit} of orders"} if settings_of(old, "orders").get(limit, "3600000") != "3600000" else set()
    mirrored.wait(lambda found: {each.name for each in found.skipped} == other, "nothing else is skipped")
    assert not run(["mirrors", "verify", "main", "-b", target.bootstrap])

    mirrored.stop("promote", "orders")
    reader = consumer(target.bootstrap, group_id="billing")
    reader.subscribe(["orders"])
    found = [record.offset() for record in take(reader, 505) if record.partition() == 0]
    assert found == list(range(500, 1000))
    reader.close()
    assert read_partition(target.bootstrap, "orders", 3)[0].offset() == 0


@pytest.mark.parametrize("codec", ["none", "gzip"])
def test_records_in_former_formats_keep_their_offsets(codec: str, oldest: Source, target: millstream.Cluster) -> None:
    formats = {f"{codec}-0": "0.9.0", f"{codec}-1": "0.10.2"}
    for topic, version in formats.items():
        create_topic(oldest.bootstrap, topic, configs={"message.format.version": version, "retention.ms": "-1"})
        records = [{"key": b"%d" % n, "value": b"v%d" % n, "timestamp": 1_700_000_000_000 + n} for n in range(500)]
        deliver(producer(oldest.bootstrap, compression_type=codec, linger_ms=20), topic, records)
    mirrored = Mirrored(oldest.bootstrap, target.bootstrap)
    mirrored.create(f"{codec}-.")
    for topic in formats:
        mirrored.wait_until_copied(topic)
        copied, originals = (read_partition(each, topic) for each in (target.bootstrap, oldest.bootstrap))
        assert len(copied) == 500
        assert [described(record) for record in copied] == [described(record) for record in originals]
    remarks = {f"{version} of {topic}" for topic, version in formats.items()}
    mirrored.wait(lambda found: {each.name for each in found.skipped} == remarks, "a remark about each format")
    target.stop()
    target.start()
    for topic in formats:
        deliver(producer(oldest.bootstrap, compression_type=codec), topic, [{"value": b"after a restart"}])
        mirrored.wait_until_copied(topic)
        assert len(read_partition(target.bootstrap, topic)) == 501


def test_topic_without_an_id_is_recognized_when_it_was_created_again(
    oldest: Source, target: millstream.Cluster
) -> None:
    mirrored = Mirrored(oldest.bootstrap, target.bootstrap)
    create_topic(oldest.bootstrap, "orders")
    deliver(producer(oldest.bootstrap), "orders", [{"value": b"former %d" % number} for number in range(10)])
    mirrored.copy("orders")
    expected = stored_batches(target.bootstrap, "orders")
    mirrored.pause("orders")
    with connected(oldest.bootstrap) as client:
        delete_topic(client, "orders")
    mirrored.wait(lambda _: is_created(oldest.bootstrap, "orders"), "the deletion")
    deliver(producer(oldest.bootstrap), "orders", [{"value": b"new %d" % number} for number in range(40)])
    mirrored.change("resume")
    status = mirrored.wait(lambda found: found.topics[0].state == "FAILED", "the topic has failed")
    assert "created again" in status.topics[0].reason
    assert stored_batches(target.bootstrap, "orders") == expected


def is_created(bootstrap: str, topic: str) -> bool:
    """False while the former topic is still being deleted."""
    try:
        create_topic(bootstrap, topic)
    except KafkaException as error:
        assert error.args[0].name() == "TOPIC_ALREADY_EXISTS", error
        return False
    return True


def described(record: Message) -> tuple[Any, ...]:
    """Records of the oldest format have no timestamp."""
    _, time_ms = record.timestamp()
    return record.offset(), record.key(), record.value(), max(time_ms, 0)


def test_topics_go_back_to_a_former_release(oldest: Source, target: millstream.Cluster) -> None:
    here, there = target.bootstrap, oldest.bootstrap
    create_topic(here, "returned", configs={"retention.ms": "111111111"})
    deliver(producer(here), "returned", [{"value": b"%d" % number} for number in range(100)])
    with connected(here) as client:
        commit_offsets(client, "billing", {("returned", 0): 50})
    assert not run(["mirrors", "create", "back", "--to", there, "--topics", "returned", "-b", here])
    wait_until(lambda: not run(["mirrors", "sync", "back", "-b", here]))
    assert [record.value() for record in read_partition(there, "returned")] == [b"%d" % number for number in range(100)]
    assert settings_of(there, "returned")["retention.ms"] == "111111111"
    with connected(there) as client:
        assert committed_offsets(client, "billing") == {("returned", 0): 50}
