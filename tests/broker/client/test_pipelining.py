"""The producer while it has requests in flight to several leaders."""

from collections import defaultdict
from contextlib import closing

import pytest
from support.other_software import OtherSoftware

import millstream
from millstream.broker.client.client import Bootstrap, parse_addresses
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.producer import Producer

pytestmark = pytest.mark.slow

PARTITIONS, BLOCKS, BLOCK_RECORDS = 6, 12, 60
COUNT = BLOCKS * BLOCK_RECORDS


@pytest.fixture(scope="module")
def three_nodes():
    with millstream.Cluster(nodes=3) as running:
        yield running


@pytest.fixture
def cluster(three_nodes):
    yield three_nodes
    three_nodes.clear_faults()


@pytest.fixture
def client(cluster):
    with closing(OtherSoftware(Bootstrap(parse_addresses(cluster.bootstrap), 60))) as connected:
        yield connected


def write(producer, between=lambda block: None, size_of=lambda number: 100):
    """Returns the reasons for refused records. `between` runs while the requests for a block are in flight."""
    for block in range(BLOCKS):
        numbers = range(block * BLOCK_RECORDS, (block + 1) * BLOCK_RECORDS)
        producer.add_all(
            NewRecords.of(NewRecord(n, b"%d" % n, bytes(size_of(n)), partition=n % PARTITIONS) for n in numbers)
        )
        between(block)
    return producer.drain()


def assert_stored_once_and_in_order(cluster, topic, without=()):
    stored = defaultdict(list)
    for record in cluster.records(topic):
        stored[record.partition].append(int(record.key))
    assert stored == {
        index: [number for number in range(index, COUNT, PARTITIONS) if number not in without]
        for index in range(PARTITIONS)
    }


FAULTS = {
    "lost response": lambda cluster: cluster.disconnect("Produce", served=True, node=2, skip=2, times=2),
    "lost request": lambda cluster: cluster.disconnect("Produce", node=1, times=3),
    "timeout after the write": lambda cluster: cluster.fail(
        "Produce", error="REQUEST_TIMED_OUT", served=True, skip=3, times=4
    ),
    "other leader": lambda cluster: cluster.fail("Produce", error="NOT_LEADER_OR_FOLLOWER", node=3, skip=1, times=2),
}


@pytest.mark.parametrize("name", FAULTS)
def test_retry_neither_repeats_nor_reorders_records(cluster, client, topic, name):
    cluster.create_topic(topic, partitions=PARTITIONS)
    fault = FAULTS[name](cluster)

    assert not write(Producer(client, topic, send_bytes_max=1))

    assert fault.applied
    assert_stored_once_and_in_order(cluster, topic)


@pytest.mark.parametrize("node", [1, 2], ids=["which also answers other requests", "which only leads"])
def test_failure_of_one_leader_repeats_nothing_at_the_others_without_idempotence(cluster, client, topic, node):
    cluster.create_topic(topic, partitions=PARTITIONS)
    fault = cluster.disconnect("Produce", node=node, skip=1, times=2)
    producer = Producer(client, topic, acks=1, send_bytes_max=1)

    write(producer, between=lambda block: client.partitions(topic))  # that request shares a connection with them

    assert fault.applied
    cluster.wait_for_records(topic, COUNT)
    assert_stored_once_and_in_order(cluster, topic)


def test_refused_records_are_named_and_the_others_keep_their_order(cluster, client, topic):
    cluster.create_topic(topic, partitions=PARTITIONS, configs={"max.message.bytes": 1000})
    fault = cluster.disconnect("Produce", served=True, skip=4, times=2)
    large = [0, 7, 13, COUNT - 1]
    producer = Producer(client, topic, send_bytes_max=30_000)

    refused = write(producer, size_of=lambda number: 2000 if number in large else 100)

    assert fault.applied
    assert (list(refused), producer.written_count) == (large, COUNT - len(large))
    assert_stored_once_and_in_order(cluster, topic, without=large)


@pytest.mark.exhaustive
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_new_leaders_get_each_record_once(cluster, client, topic, end):
    cluster.create_topic(topic, partitions=PARTITIONS)
    leader = cluster.leader(topic, 0)

    try:
        write(Producer(client, topic, send_bytes_max=1), lambda block: block == 3 and getattr(cluster, end)(leader))
    finally:
        cluster.start(leader)

    assert_stored_once_and_in_order(cluster, topic)


@pytest.mark.parametrize(
    ("value", "headers"), [(bytes(10_000), ()), (None, [("trace", bytes(10_000))])], ids=["value", "header"]
)
def test_all_bytes_of_a_record_count_for_what_the_producer_holds(cluster, client, topic, value, headers):
    cluster.create_topic(topic, partitions=PARTITIONS)
    producer = Producer(client, topic, send_bytes_max=100_000)

    for number in range(60):
        producer.add(None, value, headers, partition=number % PARTITIONS)

    assert producer.written_count == 50  # the last 100,000 bytes are in flight
