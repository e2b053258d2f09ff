"""The client under quotas, and with topics that accept only small batches."""

import os
from contextlib import closing
from dataclasses import replace

import pytest
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, fetch_once
from millstream.broker.client.group_consumer import GroupConsumer
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.client.producer import Producer, new_producer_id
from millstream.broker.client.quotas import alter_quotas, describe_quotas
from millstream.broker.client.resumable_producer import write_once
from millstream.broker.client.topics import add_partitions, create_topic, create_topics, delete_topics
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.messages.topics import CreatableTopic
from millstream.protocol.records import Compression, Record

LIMITS = ["max.message.bytes", "internal.segment.bytes"]
VALUES = [f"{number}-{os.urandom(40).hex()}" for number in range(2000)]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"group.initial.rebalance.delay.ms": "0"}) as running:
        yield running


@pytest.fixture
def limited(node, topic):
    """Returns a client with these quotas."""
    entity = frozenset([("client-id", topic)])
    with closing(Client(replace(node.client.bootstrap, client_id=topic))) as client:

        def with_quotas(**quotas):
            alter_quotas(node.client, entity, quotas)
            wait_until(lambda: describe_quotas(node.client, entity))
            return client

        yield with_quotas


# --- quotas ---


def test_changes_of_topics_wait_for_the_mutation_quota(node, topic, limited):
    client = limited(controller_mutation_rate=10)
    create_topic(client, topic, partitions=111)  # more than the burst of eleven seconds
    wanted = [CreatableTopic(name=f"{topic}-{each}", num_partitions=1, replication_factor=1) for each in "abc"]

    created = create_topics(client, wanted, validate_only=False)
    add_partitions(client, wanted[0].name, 2)
    deleted = delete_topics(client, [*(each.name for each in wanted), "missing"])

    assert sorted((each.name, each.error_code) for each in created) == [(each.name, 0) for each in wanted]
    assert sorted(each.error_code for each in deleted) == [0, 0, 0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


def test_change_is_refused_when_the_quota_asks_for_more_than_an_hour(node, topic, limited):
    client = limited(controller_mutation_rate=0.0001)
    create_topic(client, topic)
    client.disconnect()  # the broker ignores this connection now

    with pytest.raises(KafkaError) as refusal:
        add_partitions(client, topic, 2)

    assert refusal.value.code is ErrorCode.THROTTLING_QUOTA_EXCEEDED


def write_two_large_batches(node, topic):
    producer = Producer(node.client, topic)
    for _ in range(2):
        producer.add(None, bytes(50_000), [])
        producer.flush()


def test_fetch_that_a_quota_holds_back_is_not_idle_but_has_its_own_limit(node, topic, limited):
    write_two_large_batches(node, topic)
    client, partitions = limited(consumer_byte_rate=10), [(topic, 0)]
    progress = Progress({(topic, 0): 0}, idle_s_max=0)
    assert len(list(fetch_once(client, progress, partitions))) == 1

    assert not list(fetch_once(client, progress, partitions))
    assert (progress.has_timed_out, progress.throttled_s > 0) == (False, True)

    client.disconnect()
    progress.throttled_s_max = 0
    with pytest.raises(KafkaError, match="a quota prevents reading"):
        list(fetch_once(client, progress, partitions))


def test_group_commits_while_the_broker_ignores_the_connection_of_its_fetches(node, topic, limited):
    write_two_large_batches(node, topic)
    member = GroupConsumer(
        limited(consumer_byte_rate=10), topic, joins=True, start_of=lambda assigned: dict.fromkeys(assigned, 0),
        follow=True, read_committed=True,
    )  # fmt: skip
    member.subscribe([(topic, 0)])

    with closing(member):
        assert [len(list(member.poll())) for _ in range(2)] == [1, 0]

    assert committed_offsets(node.client, topic) == {(topic, 0): 1}


def test_producer_without_acks_learns_of_a_quota(node, topic, limited):
    producer = Producer(limited(producer_byte_rate=10), topic, acks=0)

    producer.add(None, bytes(100_000), [])
    producer.flush()

    assert (producer.confirm(), node.end_offset(topic)) == (True, 1)


# --- the size of batches ---


@pytest.mark.parametrize("setting", LIMITS)
@pytest.mark.parametrize(
    ("acks", "compression"),
    [(0, Compression.NONE), (0, Compression.GZIP), (1, Compression.NONE), (-1, Compression.GZIP)],
)
def test_batches_fit_the_limit_of_the_topic(node, topic, setting, acks, compression):
    create_topic(node.client, topic, configs={setting: "30000"})
    producer = Producer(node.client, topic, acks=acks, compression=compression)

    for number, value in enumerate(VALUES):
        producer.add(None, value.encode(), [])
        if number < 3:
            producer.flush()  # small batches prove nothing about large ones
    producer.flush()

    assert producer.confirm()
    wait_until(lambda: node.end_offset(topic) == len(VALUES))
    assert node.read(topic) == "".join(VALUES)


def test_batch_no_larger_than_an_accepted_one_is_sent_without_acks(node, topic):
    producer = Producer(node.client, topic, acks=0)

    for _ in range(3):
        producer.add(None, b"a", [], timestamp=NOW_MS)
        producer.add(None, b"b", [], timestamp=NOW_MS)
        producer.flush()

    assert (producer.confirm(), producer.last_offsets) == (True, {0: 0})
    wait_until(lambda: node.read(topic) == "ababab")


@pytest.mark.parametrize("setting", LIMITS)
def test_seed_data_fits_a_limit_that_the_writer_does_not_know(node, topic, setting):
    create_topic(node.client, topic, configs={setting: "30000"})
    records = [Record(0, NOW_MS, None, value.encode(), []) for value in VALUES]
    producer_id, _ = node.client.retry(lambda: new_producer_id(node.client))

    write_once(node.client, topic, producer_id, {0: records}, {}, 1024 * 1024)

    assert node.read(topic) == "".join(VALUES)
