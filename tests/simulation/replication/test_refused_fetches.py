"""A client that repeats a refused fetch without a pause is slowed down. All other fetches keep their pace."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from millstream.broker.fetching.delayed_fetch import ERRORS_HELD_MS_MAX
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import fetch, share_fetch
from simulation.clients import Connection
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_leases import cut_off, others, produce
from simulation.replication.test_transaction_scenarios import address_of, create_topic, run

NOT_LEADER = ErrorCode.NOT_LEADER_OR_FOLLOWER
REPEATS = 15
# More than a request and its response need in the simulated network.
ROUND_TRIP_MS = 5


@pytest.fixture
def cluster():
    cluster = cluster_with_topic()
    cluster.world.network.split_probability = 0  # the second part of a write would add a delay of its own
    yield cluster
    cluster.world.close()


@pytest.fixture
def node(cluster):
    """It leads TOPIC, and the topic `own` with one record. It has no replica of the topic `foreign`."""
    node = leader_of(cluster)
    create_topic(cluster, "own", [node.node_id])
    create_topic(cluster, "foreign", [others(cluster, node)[0].node_id])
    assert produce(cluster, node, topic="own") is ErrorCode.NONE
    return node


def consumer_fetch(offsets, *, max_wait_ms=5000, rack="", leader_epoch=-1):
    asked = {"partition_max_bytes": 1000, "current_leader_epoch": leader_epoch}
    topics = [
        fetch.FetchTopic(topic=topic, partitions=[fetch.FetchPartition(fetch_offset=offset, **asked)])
        for topic, offset in offsets.items()
    ]
    return fetch.FetchRequest(max_wait_ms=max_wait_ms, min_bytes=1, rack_id=rack, topics=topics), 11


def worker_fetch(node, topic, *, max_wait_ms=5000):
    topic_id = node.image.topics_by_name[topic].topic_id
    topics = [share_fetch.FetchTopic(topic_id=topic_id, partitions=[share_fetch.FetchPartition(partition_index=0)])]
    member = {"group_id": "workers", "member_id": "worker"}
    return share_fetch.ShareFetchRequest(**member, max_wait_ms=max_wait_ms, max_records=10, topics=topics), 1


def waits_ms(cluster, node, request_and_version, error, *, backoff_ms=0):
    """Repeats the request on one connection. Returns how long each response took in simulated time."""
    request, version = request_and_version

    async def repeat():
        loop, found = asyncio.get_running_loop(), []
        with contextlib.closing(await Connection.open(address_of(cluster, node), "client", 0)) as connection:
            for _ in range(REPEATS):
                began_s = loop.time()
                response = await connection.call(request, version=version, within_s=20)
                found.append(1000 * (loop.time() - began_s))
                assert response.responses[0].partitions[0].error_code == error
                await asyncio.sleep(backoff_ms / 1000)
        return found

    return run(cluster, repeat(), within_s=20)


def is_slowed_gradually(found):
    return max(found[:2]) < ROUND_TRIP_MS and all(0 <= each - ERRORS_HELD_MS_MAX < ROUND_TRIP_MS for each in found[-3:])


def test_client_is_slowed_when_it_repeats_a_refused_fetch_at_once(cluster, node):
    refused = [
        (consumer_fetch({"foreign": 0}), NOT_LEADER),
        (consumer_fetch({"foreign": 0, "own": 1}), NOT_LEADER),
        (consumer_fetch({"own": 0}, leader_epoch=7), ErrorCode.UNKNOWN_LEADER_EPOCH),
        (consumer_fetch({"deleted": 0}), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (worker_fetch(node, "foreign"), NOT_LEADER),
    ]

    for request, error in refused:
        assert is_slowed_gradually(found := waits_ms(cluster, node, request, error)), str(found)


def test_client_is_slowed_at_a_leader_that_is_cut_off(cluster, node):
    cut_off(cluster, node)

    for request in (consumer_fetch({TOPIC: 0}), consumer_fetch({TOPIC: 0}, rack="south"), worker_fetch(node, TOPIC)):
        assert is_slowed_gradually(found := waits_ms(cluster, node, request, NOT_LEADER)), str(found)


def test_refusal_does_not_wait_when_the_client_has_a_backoff(cluster, node):
    for request in (consumer_fetch({"foreign": 0}), worker_fetch(node, "foreign")):
        assert max(waits_ms(cluster, node, request, NOT_LEADER, backoff_ms=ERRORS_HELD_MS_MAX + 1)) < ROUND_TRIP_MS


def test_refusal_does_not_wait_when_another_partition_has_records(cluster, node):
    assert max(waits_ms(cluster, node, consumer_fetch({"foreign": 0, "own": 0}), NOT_LEADER)) < ROUND_TRIP_MS


def test_refusal_waits_no_longer_than_the_fetch_allows(cluster, node):
    for request in (consumer_fetch({"foreign": 0}, max_wait_ms=10), worker_fetch(node, "foreign", max_wait_ms=10)):
        assert max(waits_ms(cluster, node, request, NOT_LEADER)) < 10 + ROUND_TRIP_MS
