"""A follower receives records while earlier ones are unacknowledged, and acknowledges only what is on its disk."""

from __future__ import annotations

import errno
import random
from contextlib import contextmanager

import pytest

from millstream.protocol import replica_window
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsRequest
from millstream.protocol.messages.fetch import FetchRequest, ReplicaState
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection, admin_create_topic
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.blocking import SYNCS
from simulation.metadata.test_node_logins import SETTINGS as EXPIRING_LOGINS
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_leases import others, produce
from simulation.replication.test_throttle import TOPIC_RESOURCE, alter_configs, fetches
from simulation.replication.test_transaction_scenarios import address_of, run


@pytest.fixture
def start():
    clusters = []

    def start(listeners=None, **settings):
        settings = {name.replace("_", "."): str(value) for name, value in settings.items()}
        cluster = cluster_with_topic(settings | (listeners or {}))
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


@pytest.mark.parametrize("is_awaited", [False, True])
def test_many_small_records_share_a_response_unless_a_producer_waits(start, is_awaited):
    cluster, leader, follower = start()
    cluster.world.network.split_probability = 0  # a split write is as late as the delay that this test looks for
    append(cluster, leader, 50, apart_s=0)
    append(cluster, leader, 50, apart_s=0.00001)
    if is_awaited:
        replica(leader).when_committed(1000, lambda error: None)
    lags = []

    for _ in range(200):
        append(cluster, leader, 1, apart_s=0.0004)
        lags.append(replica(leader).log.log_end_offset - replica(follower).log.log_end_offset)

    assert max(lags[100:]) in (range(12) if is_awaited else range(45, 60))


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


def more_partitions(cluster, leader, count):
    """Create the topic "more". Returns `count` of its partitions, which `leader` leads."""
    assert run(cluster, admin_create_topic(cluster.bootstrap[0], "more", 3 * count, 3)) is ErrorCode.NONE
    cluster.world.run_for(1)
    return [leader.table.find("more", index) for index in range(3 * count) if leader.leads("more", index)]


def append_together(leader, partitions, size_bytes=10, timestamp_ms=0):
    batch = build_batch([Record(0, timestamp_ms, b"key", bytes(size_bytes), [])])
    leader.machine.process.loop.call_soon(lambda: [each.append(batch, now_ms=0) for each in partitions])


def are_committed_everywhere(cluster, partitions):
    return all(
        broker.table.find(each.topic, each.index).high_watermark == each.log.log_end_offset
        for each in partitions
        for broker in cluster.running
    )


@contextmanager
def no_memory(cluster, broker, refused_operation, partition, monkeypatch):
    """One kind of operation on the files of `partition` raises MemoryError. `world.faults` gets the reports."""

    def refuse(operation, path):
        if operation == refused_operation and f"{partition}/" in path:
            raise MemoryError

    with InternalErrors(cluster.world), monkeypatch.context() as patch:
        patch.setattr(broker.machine.disk, "before_operation", refuse)
        yield


def test_follower_has_no_gap_when_the_leader_fails_to_read_another_partition_of_a_response(start, monkeypatch):
    cluster, leader, follower = start(replica_fetch_max_bytes=1000)
    healthy, failing = more_partitions(cluster, leader, 2)
    cluster.world.run_for(0.2)  # between two deadlines of the fetches

    with no_memory(cluster, leader, "read", failing, monkeypatch):
        append_together(leader, [healthy])
        append_together(leader, [failing], size_bytes=2000)
        cluster.world.run_for(0.1)
    append_together(leader, [healthy])
    cluster.world.run_for(1)

    assert cluster.world.faults
    assert [len(follower.records("more", each.index)) for each in (healthy, failing)] == [2, 1]


def test_follower_pauses_only_the_partition_that_it_has_no_memory_for(start, monkeypatch):
    cluster, leader, follower = start()
    partitions = failing, healthy = more_partitions(cluster, leader, 2)
    alter_configs(cluster, TOPIC_RESOURCE, "more", **{"segment.ms": "1000"})
    append_together(leader, partitions)
    cluster.world.run_for(2)

    with no_memory(cluster, follower, "open", failing, monkeypatch):
        append_together(leader, partitions, timestamp_ms=5000)  # the append opens a new segment
        cluster.world.run_for(1)

    assert 1 <= len(cluster.world.faults) <= 10
    assert are_committed_everywhere(cluster, [healthy])
    cluster.world.run_until(lambda: are_committed_everywhere(cluster, partitions), within_s=5)


def test_request_behind_a_queued_fetch_does_not_wait_for_its_deadline(start):
    """Such a request is a step of a re-authentication, and acknowledgements wait behind it."""
    cluster, leader, follower = start()
    state = ReplicaState(replica_id=follower.node_id, replica_epoch=leader.image.brokers[follower.node_id].broker_epoch)

    def fetch(**fields):
        request = FetchRequest(replica_state=state, **fields)
        replica_window.add_to_request(request, 0.0, [])
        return request

    async def send_together():
        connection = await Connection.open(address_of(cluster, leader), "another-lane", 0)
        first = await connection.call(fetch(session_epoch=0), version=18, within_s=1)
        sent = []
        for epoch in range(1, 20):
            waiting = fetch(session_id=first.session_id, session_epoch=epoch, max_wait_ms=60_000)
            sent += [connection.send(waiting, version=18), connection.send(ApiVersionsRequest(), version=0)]
        return {(await each.answer(within_s=1)).error_code for each in sent}

    assert run(cluster, send_together()) == {ErrorCode.NONE}


@pytest.mark.exhaustive
@pytest.mark.parametrize(("partition_bytes", "response_bytes"), [(0, 0), (500, 3000), (1 << 20, 10 << 20)])
def test_nothing_waits_for_the_deadline_of_a_fetch_under_faults(start, partition_bytes, response_bytes):
    cluster, leader, follower = start(
        EXPIRING_LOGINS,
        replica_fetch_max_bytes=partition_bytes,
        replica_fetch_response_max_bytes=response_bytes,
        replica_fetch_wait_max_ms=900,
    )
    rng, world, process = random.Random(response_bytes), cluster.world, leader.machine.process
    partitions, deletions = more_partitions(cluster, leader, 5), []
    follower.machine.disk_delays.slow_down(SYNCS, 0.008)

    def resign_and_resume():
        process.loop.call_soon(leader.table.require_leases, lambda topic_id, assigned: False)
        process.loop.call_soon(leader.table.require_leases, None)

    faults = (
        resign_and_resume,
        lambda: deletions.append(process.spawn(rng.choice(partitions).delete_records_before(-1, timeout_ms=5000))),
        lambda: follower.machine.disk.fail("write", errno.ENOSPC, path_part="more-"),
        lambda: None,
    )
    for _ in range(30):
        for _ in range(rng.randrange(1, 12)):
            append_together(leader, [rng.choice(partitions)], rng.choice((5, 300)))
            world.run_for(rng.choice((0.0001, 0.003)))
        rng.choice(faults)()
        world.run_for(0.002)
        world.run_until(
            lambda: all(each.done() for each in deletions) and are_committed_everywhere(cluster, partitions),
            within_s=0.5,
        )
        world.run_for(rng.choice((0, 0.05, 0.3)))

    assert all(each.result() >= 0 for each in deletions)
