"""Duplicates of topics with the console: their settings and their messages."""

from __future__ import annotations

from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.console_client import ConsoleClient, console_url
from support.waiting import pause, wait_until

import millstream

pytestmark = pytest.mark.slow


def messages(cluster: millstream.Cluster, topic: str, partition: int, count: int) -> list[Any]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader"})
    consumer.assign([TopicPartition(topic, partition, 0)])
    found = consumer.consume(count, 60)
    consumer.close()
    return [(each.key(), each.value(), each.headers(), each.timestamp()) for each in found]


@pytest.mark.exhaustive
def test_duplicate_has_the_settings_and_all_committed_messages(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("original", partitions=2, configs={"retention.ms": 3_600_000, "max.message.bytes": 50_000})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "t", "compression.type": "zstd"})
    producer.init_transactions(60)
    for number in range(6):
        producer.begin_transaction()
        value = b"x" * 400_000 if number == 4 else None if number == 2 else b"\xff%d" % number
        producer.produce(
            "original", value, key=str(number), partition=number % 2, headers={"n": b"\xfe"}, timestamp=number + 1
        )
        producer.abort_transaction(60) if number == 1 else producer.commit_transaction(60)
    wait_until(lambda: len(cluster.records("original")) == 5, "the last commit marker is written")

    assert console.change("/topics/original/duplicate", to="duplicate", messages="true") == "/topics/duplicate"

    while (page := console.view("/topics/duplicate"))["copying"]["is_running"]:
        pause()
    assert page["copying"]["error"] == ""
    assert page["copying"]["messages"] == 5
    changed = {setting["name"]: setting["value"] for setting in page["settings"] if setting["is_changed"]}
    assert changed == {"retention.ms": "3600000", "max.message.bytes": "50000"}
    for partition, count in ((0, 3), (1, 2)):
        copied = messages(cluster, "duplicate", partition, count)
        assert len(copied) == count
        assert copied == messages(cluster, "original", partition, count)


def test_duplicate_copies_no_messages_when_the_switch_is_false(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("filled", partitions=1)
    console.change("/topics/filled/messages", value="a")

    console.change("/topics/filled/duplicate", to="unfilled", messages="false")

    assert console.view("/topics/unfilled")["copying"] is None
    assert cluster.records("unfilled") == []


@pytest.mark.exhaustive
def test_duplicate_goes_on_when_messages_are_deleted_meanwhile(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("short", partitions=2, configs={"max.message.bytes": 50_000})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.size": 20_000})
    for number in range(4_000):
        producer.produce("short", b"x" * 1_000, partition=number % 2)
    assert producer.flush(60) == 0
    console.change("/topics/short/duplicate", to="short2", messages="true")
    while not console.view("/topics/short2")["copying"]["total"]:
        pass

    console.change("/topics/short/deletion", offsets='{"1": 1500}', confirm="short")

    while (copying := console.view("/topics/short2")["copying"])["is_running"]:
        pause()
    assert copying["error"] == ""
    assert copying["messages"] >= 2_500


def test_duplicate_without_messages_is_empty(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("form", partitions=3)
    console.change("/topics/form/duplicate", to="form2")
    page = console.view("/topics/form2")
    assert (page["summary"]["partitions"], page["summary"]["records"], page["copying"]) == (3, 0, None)
    assert "already exists" in console.refusal("/topics/form/duplicate", {"to": "form2", "messages": "true"})[1]
    assert "no messages are being copied" in console.refusal("/topics/form2/stop-copying", {})[1]


@pytest.mark.exhaustive
def test_duplicate_has_every_message_once_when_a_node_is_lost_meanwhile() -> None:
    with millstream.Cluster(nodes=3, settings={"admin.port": 0}) as cluster:
        console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
        cluster.create_topic("original", partitions=3)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "queue.buffering.max.messages": 100_000})
        count = 6_000
        for number in range(count):
            producer.produce("original", b"x" * 2_000, key=str(number), partition=number % 3)
        assert producer.flush(120) == 0
        console.change("/topics/original/duplicate", to="duplicate", messages="true")

        cluster.kill(3)

        while (copying := console.view("/topics/duplicate")["copying"])["is_running"]:
            pause()
        assert (copying["error"], copying["messages"]) == ("", count)
        for partition in range(3):
            keys = [key for key, *_ in messages(cluster, "duplicate", partition, count // 3)]
            assert keys == [str(number).encode() for number in range(partition, count, 3)]
