"""`records erase` ends when no replica has a value of the key, and leaves the topic's settings as they were."""

import pytest
from support.thread_node import ThreadNode, controller_and_brokers

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.topics import create_topic
from millstream.broker.operations.erasure import plan_erasure
from millstream.protocol.records import RecordColumns

OFTEN = {"log.cleaner.backoff.ms": "20", "log.flush.offset.checkpoint.interval.ms": "200"}
COMPACTED = {"cleanup.policy": "compact"}


def write(node, topic, *records):
    producer = Producer(node.client, topic)
    for partition, key, value in records:
        producer.add(key, value, [("trace", b"secret")], partition=partition)
    producer.flush()


def stored(node, topic, replica=None):
    ends = end_offsets(node.client, [(topic, index) for index in node.client.partitions(topic)])
    blocks = consume(node.client, Progress(dict.fromkeys(ends, 0), ends, replica=replica))
    return {(one[1], each.key, each.value, len(each.headers)) for one, records in blocks for each in records}


def of_ada(records):
    return RecordColumns.of([each for each in records if each.key == b"ada"])


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), OFTEN) as node:
        yield node


@pytest.mark.parametrize("own", [{}, {"max.compaction.lag.ms": "86400000"}], ids=["default", "own"])
def test_key_is_erased_in_every_partition_that_has_it(node, message, own):
    topic = f"customers{len(own)}"
    create_topic(node.client, topic, partitions=3, configs=COMPACTED | own)
    write(node, topic, (0, b"ada", b"1"), (0, b"bob", b"2"), (0, b"ada", b"3"), (2, b"ada", b"4"), (1, b"cy", b"5"))
    line = "records", "erase", topic, "--key", "ada", "-b", node.bootstrap

    assert "3 values in 2 partitions" in message(*line, "--dry-run") and len(stored(node, topic)) == 5
    assert "The values are erased" in message(*line, "--yes")

    tombstones = {(0, b"ada", None, 0), (2, b"ada", None, 0)}
    assert stored(node, topic) == tombstones | {(0, b"bob", b"2", 1), (1, b"cy", b"5", 1)}
    assert node.services.metadata.image.topic_configs(topic) == COMPACTED | own
    assert "The values are erased" in message(*line) and len(stored(node, topic)) == 4
    assert "No record with this key" in message(*line[:4], "zoe", *line[5:])


def test_topic_without_compaction_is_refused_before_anything_is_written(node):
    node.create("events")
    write(node, "events", (0, b"ada", b"1"))

    with pytest.raises(ClientError, match=r"not compacted.*records delete"):
        plan_erasure(node.client, "events", of_ada)


def test_erasure_fails_and_restores_the_lag_while_values_remain(node):
    settings = COMPACTED | {"min.compaction.lag.ms": "3600000"}
    node.create("held", configs=settings)
    write(node, "held", (0, b"ada", b"1"))
    plan, reports = plan_erasure(node.client, "held", of_ada), []

    with pytest.raises(ClientError, match="may have values in held-0"):
        plan.apply(node.client, reports.append, wait_s=0.4)

    assert "60 min" in plan.notes[0]
    assert node.services.metadata.image.topic_configs("held") == settings


def test_tombstones_are_repeated_only_where_the_key_has_no_later_value(node):
    node.create("again", partitions=2, configs=COMPACTED)
    write(node, "again", (0, b"ada", b"1"), (1, b"ada", b"2"))
    plan = plan_erasure(node.client, "again", of_ada)
    write(node, "again", (0, b"ada", None), (0, b"bob", b"3"), (1, b"ada", None), (1, b"ada", b"4"))

    plan.repeat_tombstones(node.client, {0: 1, 1: 1})

    assert end_offsets(node.client, [("again", 0), ("again", 1)]) == {("again", 0): 4, ("again", 1): 3}


@pytest.mark.exhaustive
def test_erasure_waits_for_the_followers(tmp_path):
    controller, two, three = controller_and_brokers(tmp_path)
    two.settings |= OFTEN
    three.settings |= OFTEN | {"log.cleaner.backoff.ms": "3000"}
    with controller, two, three:
        create_topic(two.client, "customers", assignment=[[2, 3]], configs=COMPACTED)
        write(two, "customers", (0, b"ada", b"1"))

        plan_erasure(two.client, "customers", of_ada).apply(two.client, print)

        assert stored(two, "customers", replica=2) == stored(two, "customers", replica=3) == {(0, b"ada", None, 0)}
