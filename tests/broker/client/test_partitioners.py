"""Whether Java's partitioner may place a key, given the keys that a topic has."""

import confluent_kafka
import pytest
from support.thread_node import ThreadNode

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.new_records import NewRecords
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.partitioners import SAMPLE_OFFSETS, Partitioner, PartitionerCheck
from millstream.broker.client.producer import Producer
from millstream.broker.client.topics import add_partitions, create_topic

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


def refusals(node, topic, key=b"new"):
    """For an ordinary record, and for a tombstone."""
    check = PartitionerCheck(node.client, topic)
    found = [check.refused_among(NewRecords([1], [key], [value], [[]], [None], [None])) for value in (b"v", None)]
    return [each[1] if each else "" for each in found]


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


@pytest.mark.parametrize(("partitions", "keys"), [(3, KEYS[:8]), (2, KEYS), (40, KEYS)], ids=["few", "many", "wide"])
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
    write(node, topic, KEYS, partition=2)

    assert ["fit neither" in each for each in refusals(node, topic)] == [policy == "compact", True]


def test_oldest_keys_count_only_for_tombstones(node, topic):
    create_topic(node.client, topic, partitions=3, configs={"cleanup.policy": "compact"})
    write(node, topic, KEYS, partitioner=LIBRDKAFKA)
    write(node, topic, KEYS)

    assert [bool(each) for each in refusals(node, topic)] == [False, True]


def test_single_key_that_fits_librdkafka_by_chance_refuses_only_itself(node, topic):
    create_topic(node.client, topic, partitions=3)
    write(node, topic, [b"c7"], partition=0)

    assert all("fit librdkafka's partitioner" in each for each in refusals(node, topic, b"c7"))
    assert refusals(node, topic) == ["", ""]


def test_more_partitions_refuse_only_the_keys_that_would_move(node, topic):
    create_topic(node.client, topic, partitions=2, configs={"cleanup.policy": "compact"})
    write(node, topic, KEYS[:SAMPLE_OFFSETS])
    add_partitions(node.client, topic, 5)
    moves = {JAVA.partition_of(key, 2) != JAVA.partition_of(key, 5): key for key in KEYS[:SAMPLE_OFFSETS]}

    assert all(refusals(node, topic, moves[True]))
    assert refusals(node, topic, moves[False]) == refusals(node, topic) == ["", ""]
