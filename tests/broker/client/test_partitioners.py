"""Whether Java's partitioner may place a key, given the keys that a topic has."""

import confluent_kafka
import pytest
from support.thread_node import ThreadNode

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.partitioners import SAMPLE_OFFSETS, Partitioner, PartitionerCheck
from millstream.broker.client.producer import Producer
from millstream.broker.client.topics import create_topic

JAVA, LIBRDKAFKA = Partitioner
KEYS = [b"c%d" % number for number in range(8 * SAMPLE_OFFSETS)]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node")) as running:
        yield running


def write(node, topic, keys, **options):
    producer = Producer(node.client, topic, **options)
    for key in keys:
        producer.add(key, b"v", [])
    producer.flush()


def refusals(node, topic):
    """For an ordinary record, and for a tombstone."""
    check = PartitionerCheck(node.client, topic)
    return [check.refusal(is_tombstone=each) for each in (False, True)]


@pytest.mark.parametrize(("ours", "settings"), [(LIBRDKAFKA, {}), (JAVA, {"partitioner": "murmur2_random"})])
def test_partitioner_agrees_with_a_real_producer(node, topic, ours, settings):
    create_topic(node.client, topic, partitions=7)
    producer = confluent_kafka.Producer({"bootstrap.servers": node.bootstrap, **settings})
    for key in KEYS:
        producer.produce(topic, b"v", key)
    assert not producer.flush(60)

    ends = end_offsets(node.client, [(topic, index) for index in range(7)])
    batches = consume(node.client, Progress(dict.fromkeys(ends, 0), ends))

    assert {each.key: one[1] for one, records in batches for each in records} == {
        key: ours.partition_of(key, 7) for key in KEYS
    }


@pytest.mark.parametrize(("partitions", "keys"), [(3, [b"c7"]), (2, KEYS), (40, KEYS)], ids=["one", "many", "wide"])
def test_keys_of_librdkafka_refuse_every_key(node, topic, partitions, keys):
    create_topic(node.client, topic, partitions=partitions)
    write(node, topic, keys, partitioner=LIBRDKAFKA)

    assert all("fit librdkafka's partitioner" in each for each in refusals(node, topic))


@pytest.mark.parametrize(
    ("partitions", "keys", "options"),
    [(3, [], {}), (3, KEYS, {}), (3, [None, b""], {"partition": 1}), (1, KEYS, {"partitioner": LIBRDKAFKA})],
    ids=["empty", "java", "no keys", "one partition"],
)
def test_topic_without_a_misplaced_key_accepts_every_key(node, topic, partitions, keys, options):
    create_topic(node.client, topic, partitions=partitions)
    write(node, topic, keys, **options)

    assert refusals(node, topic) == ["", ""]


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_chosen_partitions_refuse_only_records_that_replace_others(node, topic, policy):
    create_topic(node.client, topic, partitions=3, configs={"cleanup.policy": policy})
    write(node, topic, KEYS, partition=0)

    assert ["fit neither" in each for each in refusals(node, topic)] == [policy == "compact", True]


def test_oldest_keys_count_only_for_tombstones(node, topic):
    create_topic(node.client, topic, partitions=3, configs={"cleanup.policy": "compact"})
    write(node, topic, KEYS, partitioner=LIBRDKAFKA)
    write(node, topic, KEYS)

    assert [bool(each) for each in refusals(node, topic)] == [False, True]
