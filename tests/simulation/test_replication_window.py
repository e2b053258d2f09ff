"""A follower receives records while earlier ones are unacknowledged, and acknowledges only what is on its disk."""

from __future__ import annotations

import errno
import random

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import Record, build_batch
from simulation.blocking import SYNCS
from simulation.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.test_leases import others, produce
from simulation.test_throttle import fetches


@pytest.fixture
def start():
    clusters = []

    def start(**settings):
        cluster = cluster_with_topic({name.replace("_", "."): str(value) for name, value in settings.items()})
        clusters.append(cluster)
        leader = leader_of(cluster)
        assert produce(cluster, leader) is ErrorCode.NONE
        return cluster, leader, others(cluster, leader)[0]

    yield start
    clusters[0].world.close()


def replica(broker):
    return broker.table.find(TOPIC, 0)


def append(cluster, leader, count, *, size_bytes=10, apart_s=0.003):
    """Append without waiting for the followers."""
    for number in range(count):
        batch = build_batch([Record(0, 0, b"%d" % number, bytes(size_bytes), [("header", b"value")])])
        leader.machine.process.loop.call_soon(lambda batch=batch: replica(leader).append(batch, now_ms=0))
        cluster.world.run_for(apart_s)


def assert_replicas_become_equal(cluster, leader):
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="all replicas have all records")
    assert all(each.records(TOPIC, 0) == leader.records(TOPIC, 0) for each in cluster.running)


def test_follower_receives_records_during_its_sync_and_acknowledges_them_afterwards(start):
    cluster, leader, follower = start()
    follower.machine.disk_delays.hang(SYNCS)

    append(cluster, leader, 100)
    cluster.world.run_for(0.1)

    assert replica(follower).log.log_end_offset == 101
    assert replica(leader).high_watermark == 1
    follower.machine.disk_delays.release()
    cluster.world.run_for(0.1)
    assert replica(leader).high_watermark == 101


@pytest.mark.parametrize("setting", [{"replica_fetch_max_bytes": 5000}, {"replica_fetch_response_max_bytes": 10_000}])
def test_follower_receives_no_more_than_its_window_while_its_disk_hangs(start, setting):
    cluster, leader, follower = start(**setting)
    follower.machine.disk_delays.hang(SYNCS)

    append(cluster, leader, 100, size_bytes=1000, apart_s=0.01)

    assert replica(follower).log.log_end_offset == 1 + 10
    follower.machine.disk_delays.release()
    cluster.world.run_for(0.4)  # less than replica.fetch.wait.max.ms
    assert replica(leader).high_watermark == 101


def test_batches_that_exceed_the_window_are_replicated(start):
    cluster, leader, _ = start(replica_fetch_max_bytes=0, replica_fetch_response_max_bytes=0)

    append(cluster, leader, 20, size_bytes=1000, apart_s=0)
    cluster.world.run_for(0.4)

    assert replica(leader).high_watermark == 21


def test_records_leave_the_leader_while_no_request_of_the_follower_arrives(start):
    cluster, leader, follower = start()
    append(cluster, leader, 30)
    cluster.world.network.cut(follower.machine.name, leader.machine.name, one_way=True)

    append(cluster, leader, 10, apart_s=0.01)

    assert replica(follower).log.log_end_offset == 41


def test_idle_follower_sends_one_request_for_each_wait_again_after_a_load(start):
    cluster, leader, follower = start()
    append(cluster, leader, 50)
    cluster.world.run_for(1)
    before = fetches(cluster, follower)

    cluster.world.run_for(2)

    assert 3 <= fetches(cluster, follower) - before <= 4


@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 8)]])
def test_follower_has_no_gap_when_it_loses_records_while_later_ones_are_under_way(start, seed):
    cluster, leader, follower = start()
    rng, network = random.Random(seed), cluster.world.network
    network.slowness = rng.choice((5, 20))
    follower.machine.disk_delays.slow_down(SYNCS, 0.01)

    for _ in range(8):
        append(cluster, leader, rng.randrange(20, 40))
        if rng.random() < 0.7:
            follower.machine.disk.fail("write", errno.ENOSPC, path_part=f"{TOPIC}-0", times=rng.randint(1, 2))
        else:
            network.break_connections(leader.machine.name, follower.machine.name)

    assert_replicas_become_equal(cluster, leader)
