"""A follower that makes no progress, or catches up, does not hold up producers with acks=all."""

from __future__ import annotations

import errno

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.protocol.errors import ErrorCode
from simulation.machines.blocking import SYNCS
from simulation.replication.test_cluster_scenarios import cluster_with_topic, controller_of
from simulation.replication.test_leases import others, produce
from simulation.replication.test_transaction_scenarios import create_topic

TOPIC = "payments"


@pytest.fixture
def start():
    clusters = []

    def start(replicas=3, **settings):
        cluster = cluster_with_topic({name.replace("_", "."): str(value) for name, value in settings.items()})
        clusters.append(cluster)
        controller = controller_of(cluster)
        leader, follower = others(cluster, controller)
        create_topic(cluster, TOPIC, [leader.node_id, follower.node_id, controller.node_id][:replicas])
        assert produce(cluster, leader, topic=TOPIC) is ErrorCode.NONE
        return cluster, leader, follower

    yield start
    clusters[0].world.close()


def assigned(broker):
    return broker.image.topics_by_name[TOPIC].partitions[0]


def cut_link(cluster, leader, follower):
    cluster.world.network.cut(leader.machine.name, follower.machine.name)


def fill_disk(cluster, leader, follower):
    follower.machine.disk.fail("write", errno.ENOSPC, path_part=f"{TOPIC}-0", times=-1)


@pytest.mark.parametrize("fault", mostly_exhaustive([cut_link, fill_disk]))
def test_follower_without_progress_leaves_the_isr_once_and_returns(start, fault):
    cluster, leader, follower = start()
    epoch = assigned(leader).partition_epoch

    fault(cluster, leader, follower)

    assert produce(cluster, leader, topic=TOPIC, timeout_ms=7000) is ErrorCode.NONE
    for _ in range(10):
        assert produce(cluster, leader, topic=TOPIC, timeout_ms=50) is ErrorCode.NONE
        cluster.world.run_for(0.4)
    assert follower.node_id not in assigned(leader).isr
    assert assigned(leader).partition_epoch == epoch + 1
    follower.machine.disk.forget_faults()
    cluster.world.network.restore_all()
    cluster.world.poll_until(cluster.is_quiet, within_s=10, what="the follower is in sync again")


def test_first_record_does_not_wait_for_a_follower_that_has_long_been_silent(start):
    cluster, leader, follower = start()
    cut_link(cluster, leader, follower)
    cluster.world.run_for(7)

    assert produce(cluster, leader, topic=TOPIC, timeout_ms=600) is ErrorCode.NONE


@pytest.mark.exhaustive
@pytest.mark.parametrize(("minimum", "expected"), [(1, ErrorCode.NONE), (2, ErrorCode.REQUEST_TIMED_OUT)])
def test_last_follower_leaves_early_only_if_producers_gain_by_it(start, minimum, expected):
    cluster, leader, follower = start(replicas=2, min_insync_replicas=minimum)

    cut_link(cluster, leader, follower)

    assert produce(cluster, leader, topic=TOPIC, timeout_ms=10_000) is expected
    cluster.world.run_for(0.1)
    assert len(assigned(leader).isr) == minimum


@pytest.mark.exhaustive
def test_no_follower_leaves_when_all_disks_are_slow(start):
    cluster, leader, _ = start(min_insync_replicas=1)
    before = assigned(leader)

    for broker in cluster.running:
        broker.machine.disk_delays.slow_down(SYNCS, 3 + broker.node_id / 5)

    for _ in range(3):
        assert produce(cluster, leader, topic=TOPIC) is ErrorCode.NONE
    assert assigned(leader) == before


@pytest.mark.exhaustive
def test_partition_has_a_connection_of_its_own_while_it_catches_up(start):
    cluster, leader, follower = start(replica_fetch_max_bytes=100)
    create_topic(cluster, "idle", [leader.node_id, follower.node_id])
    follower.kill()
    for _ in range(40):
        assert produce(cluster, leader, topic=TOPIC) is ErrorCode.NONE

    def fetcher_of(topic):
        key = (leader.image.topics_by_name[topic].topic_id, 0)
        return follower.node._partition_services.replication._fetcher_of[key]

    follower.start()

    cluster.world.run_until(lambda: follower.has_joined and len(follower.records(TOPIC, 0)) > 30, within_s=10)
    assert fetcher_of("idle") is not fetcher_of(TOPIC)
    cluster.world.poll_until(cluster.is_quiet, within_s=10, what="the follower has caught up")
    assert fetcher_of("idle") is fetcher_of(TOPIC)
