"""Nodes whose wall clocks are wrong lose nothing, and expire data again when the clocks are right."""

from __future__ import annotations

import errno

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.metadata_log.raft_quorum import TERMS_BEGIN_MS
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.machines.clock import BEGINNING_MS
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import (
    TOPIC,
    cluster_with_topic,
    controller_of,
    create_topic,
    leader_of,
)
from simulation.replication.test_transaction_scenarios import address_of, run
from simulation.scenarios.wrong_clocks import EXPIRING_SETTINGS, HOUR_MS, IN_1970_MS, MONTH_MS, run_clock_seed
from simulation.storage import test_tiered_storage as tiered
from simulation.storage.test_compaction import DELETE_RETENTION_S, compact, content, produce
from simulation.storage.test_compaction import SETTINGS as COMPACTED

RETENTION_S = 10
SHORT_RETENTION = EXPIRING_SETTINGS | {"log.retention.ms": str(RETENTION_S * 1000)}


def write(cluster):
    run(cluster, produce(cluster, b"key", b"value"))


def counts(cluster):
    return [len(broker.records(TOPIC, 0)) for broker in cluster.running]


def boot(cluster, broker, error_ms):
    broker.power_loss()
    broker.machine.clock.set_error(error_ms)
    broker.start()
    cluster.world.poll_until(lambda: broker.has_joined, within_s=30, what="the node is back")


def single_node(settings, error_ms):
    """A node that has run with the right time, and has then started with a wrong one."""
    cluster = SimulatedCluster(World(seed=1), nodes=1, settings=settings | {"min.insync.replicas": "1"})
    cluster.start()
    cluster.world.run_until(cluster.is_ready, within_s=10)
    create_topic(cluster, TOPIC, replicas=1)
    boot(cluster, cluster.brokers[1], error_ms)
    return cluster


def clock_problems(cluster):
    asked = [broker.process.spawn(broker.node._health.findings()) for broker in cluster.running]
    cluster.world.run_until(lambda: all(each.done() for each in asked), within_s=10)
    return [finding.problem for each in asked for finding in each.result() if finding.kind.startswith("clock")]


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 10, 2)))
def test_nothing_is_lost_when_one_clock_is_wrong_under_faults(first_seed):
    for seed in (first_seed, first_seed + 1):
        run_clock_seed(seed, faults_max=3)


@pytest.mark.parametrize(
    "error_ms, problem", mostly_exhaustive([(MONTH_MS, "ahead"), (-HOUR_MS, "behind"), (IN_1970_MS, "not set")])
)
@pytest.mark.parametrize("choose", mostly_exhaustive([leader_of, controller_of]))
def test_records_stay_and_health_names_the_node_when_its_clock_is_wrong(choose, error_ms, problem):
    cluster = cluster_with_topic(EXPIRING_SETTINGS | {"leader.imbalance.check.interval.seconds": "2"})
    world, wrong = cluster.world, choose(cluster)

    wrong.machine.clock.set_error(error_ms)
    write(cluster)
    world.run_for(1)
    boot(cluster, wrong, error_ms)
    world.run_for(5)

    [found] = clock_problems(cluster)
    assert f"node {wrong.node_id} " in found and problem in found
    wrong.machine.clock.set_error(0)
    world.run_for(3)
    assert counts(cluster) == [1, 1, 1]
    assert not clock_problems(cluster)
    world.close()


@pytest.mark.exhaustive
def test_followers_delete_old_records_only_after_their_leader():
    cluster = cluster_with_topic(SHORT_RETENTION)
    world, leader = cluster.world, leader_of(cluster)
    write(cluster)
    leader.machine.clock.set_error(HOUR_MS)
    world.run_for(RETENTION_S + 5)
    assert counts(cluster) == [1, 1, 1]

    leader.machine.clock.set_error(0)
    world.run_for(2)

    assert [partition.log.size_bytes for broker in cluster.running for partition in broker.table] == [0, 0, 0]
    world.close()


def test_retention_that_a_test_applies_has_reached_the_followers_when_it_returns():
    cluster = cluster_with_topic()
    leader = leader_of(cluster)
    write(cluster)

    done = leader.process.spawn(leader.node._housekeeping.apply_retention_everywhere())
    cluster.world.run_until(done.done, within_s=10)

    assert counts(cluster) == [0, 0, 0]
    cluster.world.close()


@pytest.mark.exhaustive
def test_two_nodes_with_different_clocks_keep_their_records_and_terms():
    cluster = cluster_with_topic(EXPIRING_SETTINGS)
    world, wrong = cluster.world, leader_of(cluster)
    write(cluster)
    right, _ = others = [broker for broker in cluster.running if broker is not wrong]
    for broker in others:
        broker.power_loss()

    right.start()
    for _ in range(4):
        boot(cluster, wrong, MONTH_MS)
        boot(cluster, right, 0)
    world.run_for(5)

    assert counts(cluster) == [1, 1]
    assert ["majority" in problem for problem in clock_problems(cluster)] == [True, True]
    assert TERMS_BEGIN_MS + wrong.quorum.status().term * 1000 < BEGINNING_MS + HOUR_MS
    world.close()


@pytest.mark.parametrize("error_ms", [IN_1970_MS, -MONTH_MS])
def test_records_expire_by_their_real_age_when_a_single_node_gets_the_time_after_its_start(error_ms):
    cluster = single_node(SHORT_RETENTION, error_ms)
    world = cluster.world
    write(cluster)

    cluster.brokers[1].machine.clock.set_error(0)

    world.run_for(RETENTION_S - 1)
    assert counts(cluster) == [1]
    assert not clock_problems(cluster)
    world.run_for(2)
    assert counts(cluster) == [0]
    world.close()


def test_tombstone_stays_for_its_time_when_it_was_compacted_in_1970():
    cluster = single_node(COMPACTED, IN_1970_MS)
    [broker] = cluster.running
    run(cluster, produce(cluster, b"gone", None))
    compact(cluster)

    broker.machine.clock.set_error(0)

    for is_kept in (True, False):
        write(cluster)
        compact(cluster)
        assert (b"gone" in content(broker)) is is_kept
        cluster.world.run_for(DELETE_RETENTION_S)
    cluster.world.close()


@pytest.mark.exhaustive
def test_remote_segments_stay_when_the_clock_of_their_leader_is_ahead():
    cluster = tiered.start(settings=EXPIRING_SETTINGS, retention_ms=str(HOUR_MS // 2))
    world, leader = cluster.world, leader_of(cluster)
    tiered.write(cluster, 0, 5)
    world.poll_until(lambda: tiered.copies(leader).end_offset >= 4, within_s=60, what="the segments are copied")

    leader.machine.clock.set_error(HOUR_MS)
    world.run_for(5)
    assert len(tiered.copies(leader).segments) == 4

    for broker in cluster.running:
        broker.machine.clock.set_error(HOUR_MS)
    world.poll_until(lambda: not tiered.copies(leader).segments, within_s=60, what="they expire when all clocks agree")
    world.close()


@pytest.mark.exhaustive
def test_files_are_removed_after_their_delay_when_the_clocks_are_set_back():
    cluster = cluster_with_topic(SHORT_RETENTION | {"log.segment.delete.delay.ms": "5000"})
    world, disk = cluster.world, leader_of(cluster).machine.disk

    def has_deleted():
        return any(name.endswith(".deleted") for name in disk.list(f"data/{TOPIC}-0"))

    write(cluster)
    world.poll_until(has_deleted, within_s=30, what="the segment expires")
    world.run_for(2)
    for broker in cluster.running:
        broker.machine.clock.set_error(-MONTH_MS)
    world.poll_until(lambda: not has_deleted(), within_s=10, what="its files are removed")
    world.close()


@pytest.mark.exhaustive
def test_follower_with_a_full_disk_deletes_what_its_leader_has_deleted():
    cluster = cluster_with_topic(SHORT_RETENTION | {"replica.lag.time.max.ms": "1000"})
    world = cluster.world
    follower = next(broker for broker in cluster.running if broker is not leader_of(cluster))
    write(cluster)
    world.run_for(6)
    follower.machine.disk.fail("write", errno.ENOSPC, path_part=f"{TOPIC}-0", times=-1)
    write(cluster)

    [partition] = follower.table
    world.poll_until(
        lambda: partition.log.log_start_offset == 1, within_s=7, what="the follower drops the first record"
    )
    world.close()


async def produce_with_the_time_of(cluster, leader, size_bytes=1):
    records = build_batch([Record(0, leader.machine.clock.now_ms(), None, bytes(size_bytes), [])])
    topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(records=records)])
    connection = await Connection.open(address_of(cluster, leader), "client", 0)
    response = await connection.call(
        ProduceRequest(acks=1, timeout_ms=10_000, topic_data=[topic]), version=9, within_s=10
    )
    connection.close()
    return response.responses[0].partition_responses[0].error_code


@pytest.mark.parametrize("sleep_ms, size_bytes", mostly_exhaustive([(10 * HOUR_MS, 1), (MONTH_MS, 500_000)]))
def test_right_timestamp_is_accepted_when_all_clocks_were_just_set(sleep_ms, size_bytes):
    cluster = cluster_with_topic()
    for broker in cluster.running:
        broker.machine.clock.set_error(sleep_ms)

    assert run(cluster, produce_with_the_time_of(cluster, leader_of(cluster), size_bytes), 0.5) == ErrorCode.NONE
    cluster.world.close()


@pytest.mark.parametrize("is_one_silent", mostly_exhaustive([False, True]))
def test_wrong_timestamp_is_refused_when_only_the_clock_of_its_leader_was_just_set(is_one_silent):
    cluster = cluster_with_topic()
    leader = leader_of(cluster)
    if is_one_silent:
        next(each for each in cluster.running if each not in (leader, controller_of(cluster))).power_loss()
    leader.machine.clock.set_error(10 * HOUR_MS)

    assert run(cluster, produce_with_the_time_of(cluster, leader), 8) == ErrorCode.INVALID_TIMESTAMP
    cluster.world.close()


@pytest.mark.parametrize("is_corrected", mostly_exhaustive([True, False]))
def test_records_expire_by_their_real_age_when_a_single_node_starts_with_its_clock_ahead(is_corrected):
    cluster = single_node(EXPIRING_SETTINGS | {"log.retention.ms": "30000"}, 0)
    node = cluster.brokers[1]
    write(cluster)

    boot(cluster, node, MONTH_MS)
    cluster.world.run_for(10)
    if is_corrected:
        node.machine.clock.set_error(0)
    cluster.world.run_for(10)

    assert counts(cluster) == [1]
    assert not clock_problems(cluster)
    cluster.world.run_for(30)
    assert counts(cluster) == [0]
    cluster.world.close()
