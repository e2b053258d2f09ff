"""A record that is written after `wait_for_group` reaches consumers with default settings."""

import uuid
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition
from support.exhaustive import mostly_exhaustive
from support.processes.confluent import poll_until
from support.processes.default_consumers import CONSUMERS, application
from support.waiting import wait_until

import millstream

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=mostly_exhaustive([1, 3]))
def cluster(request):
    with millstream.Cluster(request.param) as started:
        yield started


@pytest.fixture
def name(cluster):
    """The name of a new topic and of a group. Consumers are slow to learn where they begin."""
    name = uuid.uuid4().hex
    cluster.create_topic(name, partitions=3)
    with cluster.delay("ListOffsets", seconds=0.2):
        yield name


def assert_next_records_arrive(cluster, group, topic, *lists):
    cluster.wait_for_group(group, members=len(lists))
    sent = {uuid.uuid4().hex.encode() for _ in range(20)}
    cluster.produce(topic, [(each, each) for each in sent])
    wait_until(lambda: sent <= {each for values in lists for each in values}, "all records have arrived")


@pytest.mark.parametrize("kind", mostly_exhaustive(CONSUMERS))
def test_new_consumer_gets_the_next_records_and_no_older_one(cluster, name, kind):
    cluster.produce(name, "older")
    with application(kind, cluster.bootstrap, name, name) as values:
        assert_next_records_arrive(cluster, name, name, values)
    assert b"older" not in values


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ["consumer", "classic", "kafka-python", "aiokafka"])
def test_reader_with_the_same_client_id_does_not_count_for_another_group(cluster, name, kind):
    with application(kind, cluster.bootstrap, f"{name}-first", name):
        cluster.wait_for_group(f"{name}-first")
        with application(kind, cluster.bootstrap, name, name) as values:
            assert_next_records_arrive(cluster, name, name, values)


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", CONSUMERS)
def test_records_arrive_after_a_member_has_joined_and_after_it_has_left(cluster, name, kind):
    with application(kind, cluster.bootstrap, name, name) as first:
        cluster.wait_for_group(name)
        with application(kind, cluster.bootstrap, name, name) as second:
            assert_next_records_arrive(cluster, name, name, first, second)
        assert_next_records_arrive(cluster, name, name, first)


@pytest.mark.exhaustive
def test_consumer_with_an_offset_beyond_the_end_gets_the_next_records(cluster, name):
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name})) as former:
        former.commit(offsets=[TopicPartition(name, index, 1000) for index in range(3)], asynchronous=False)
    with application("classic", cluster.bootstrap, name, name) as values:
        assert_next_records_arrive(cluster, name, name, values)


@pytest.mark.exhaustive
def test_wait_fails_while_a_member_is_paused(cluster, name):
    def pause(consumer, partitions):
        consumer.assign(partitions)
        consumer.pause(partitions)

    with closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name})) as consumer:
        consumer.subscribe([name], on_assign=pause)
        poll_until(consumer, consumer.assignment)
        with pytest.raises(millstream.ClusterError, match=f"has not begun to read {name}-0"):
            cluster.wait_for_group(name, timeout_s=0.3)
        consumer.resume(consumer.assignment())
        cluster.wait_for_group(name)
