"""Scenarios for failures that the cluster simulation found."""

from __future__ import annotations

import errno
import logging
from random import Random

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.protocol.errors import ErrorCode
from simulation.clients import ClientContext, IdempotentProducer, admin_create_topic, admin_move_replicas
from simulation.invariants.history import History
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World

TOPIC = "orders"


def cluster_with_topic(settings: dict[str, str] | None = None, *, replicas: int = 3) -> SimulatedCluster:
    world = World(seed=1)
    cluster = SimulatedCluster(world, settings=settings)
    cluster.start()
    world.run_until(cluster.is_ready, within_s=10)
    create_topic(cluster, TOPIC, replicas=replicas)
    world.run_for(1)
    assert cluster.is_quiet()
    return cluster


def create_topic(cluster: SimulatedCluster, name: str, *, at: int = 1, replicas: int = 3) -> None:
    """Send the request to the broker `at`."""
    world = cluster.world
    client = world.machine(f"client-{name}").start_process()
    created = client.spawn(admin_create_topic(cluster.bootstrap[at - 1], name, 1, replicas))
    world.run_until(created.done, within_s=10)
    assert created.result() is ErrorCode.NONE


def leader_of(cluster: SimulatedCluster) -> SimulatedBroker:
    [leader] = [broker for broker in cluster.brokers.values() if broker.leads(TOPIC, 0)]
    return leader


def controller_of(cluster: SimulatedCluster) -> SimulatedBroker:
    [controller] = [broker for broker in cluster.brokers.values() if broker.quorum and broker.quorum.is_leader]
    return controller


def test_followers_rejoin_the_isr_when_a_leader_resumes_in_the_same_epoch() -> None:
    """A broker without a controller stops leading, and later resumes in the same epoch. It must learn the positions of
    its followers again, even if the partition gets no new records."""
    cluster = cluster_with_topic({"replica.lag.time.max.ms": "1000"})
    leader = leader_of(cluster)
    assert leader.process is not None and leader.table is not None
    leader.process.loop.call_soon(leader.table.require_leases, lambda topic_id, assigned: False)
    leader.process.loop.call_soon(leader.table.require_leases, None)
    cluster.world.run_for(5)
    assert cluster.is_healed()
    cluster.world.close()


def test_node_stops_when_its_disk_is_full_at_the_start() -> None:
    """If the metadata log fails directly after it was opened, the node must not wait forever for its registration."""
    cluster = cluster_with_topic()
    world, broker = cluster.world, cluster.brokers[1]
    broker.kill()
    broker.machine.capacity_bytes = broker.machine.disk.names.used_bytes()
    broker.start()
    world.run_until(lambda: not broker.is_running, within_s=10)
    assert "No space left on device" in broker.failure
    broker.machine.capacity_bytes = None
    broker.start()
    world.poll_until(cluster.is_quiet, within_s=10, what="the broker is back")
    world.close()


def test_node_stops_leading_at_once_when_it_cannot_write_metadata() -> None:
    """During its controlled shutdown the node has old metadata. It must not accept offset commits for groups whose
    coordinator has moved."""
    cluster = cluster_with_topic()
    world, leader = cluster.world, leader_of(cluster)
    leader.machine.disk.fail("datasync", errno.EIO, path_part="metadata", times=-1)
    create_topic(cluster, "another", at=2 if leader.node_id == 1 else 1)
    world.run_until(lambda: leader.node is not None and leader.node.failure, within_s=10)
    assert leader.is_running
    assert not leader.leads(TOPIC, 0)
    world.close()


def test_another_node_becomes_the_controller_at_once_when_the_disk_of_the_active_one_fails() -> None:
    """The process still runs, and its connections are open. So no other node notices that by itself."""
    cluster = cluster_with_topic()
    world, controller = cluster.world, controller_of(cluster)
    controller.machine.disk.fail("write", errno.EIO, path_part="metadata", times=-1)
    others = [broker for broker in cluster.brokers.values() if broker is not controller]
    client = world.machine("client").start_process()
    client.spawn(admin_create_topic(cluster.bootstrap[controller.node_id - 1], "another", 1, 3))
    world.run_until(lambda: controller.node is not None and controller.node.failure, within_s=10)
    world.run_until(lambda: any(broker.quorum.is_leader for broker in others), within_s=0.2, what="another controller")
    world.close()


def test_records_do_not_expire_when_the_clock_of_their_leader_is_set_forward_by_mistake() -> None:
    """Retention would delete them on all nodes."""
    settings = {"log.retention.check.interval.ms": "1000", "log.message.timestamp.type": "LogAppendTime"}
    cluster = cluster_with_topic(settings)
    world, leader = cluster.world, leader_of(cluster)
    context = ClientContext(cluster.bootstrap, History(lambda: world.now_s), Random(1))
    producer = IdempotentProducer("p", context, [(TOPIC, 0)], batches_max=5)
    work = world.machine("producer").start_process().spawn(producer.run())
    world.run_until(work.done, within_s=10)
    leader.machine.clock.jump(30 * 24 * 3600 * 1000)
    world.run_for(5)
    assert leader.records(TOPIC, 0)[0].offset == 0
    world.close()


def test_broker_does_not_report_a_lost_controller_right_after_its_start() -> None:
    """The time since the last response must count from the start, not from the zero of the monotonic clock."""
    cluster = cluster_with_topic()
    world, warnings = cluster.world, list[str]()
    with InternalErrors(world, level=logging.WARNING) as log:
        log.echo = warnings.append
        for broker in cluster.brokers.values():
            broker.kill()
            broker.start()
        world.poll_until(cluster.is_ready, within_s=10, what="all brokers are back")
    assert not [warning for warning in warnings if "no controller has answered" in warning]
    world.close()


def test_normal_starts_and_stops_log_no_warnings() -> None:
    """Brokers that look for the controller must not cause warnings on the other nodes."""
    world = World(seed=1)
    cluster = SimulatedCluster(world)
    with InternalErrors(world, level=logging.WARNING) as log:
        warnings = list[str]()
        log.echo = warnings.append
        for _ in range(3):
            cluster.start()
            world.poll_until(cluster.is_ready, within_s=20, what="all brokers are members")
            for broker in cluster.brokers.values():
                broker.ask_to_stop()
            world.run_until(lambda: not cluster.running, within_s=20)
        cluster.start()
        world.poll_until(cluster.is_ready, within_s=20, what="all brokers are members")
        for broker in cluster.brokers.values():
            broker.ask_to_stop()
            world.run_until(lambda: not broker.is_running, within_s=20)  # noqa: B023
            broker.start()
            world.poll_until(cluster.is_ready, within_s=20, what="the broker is back")
    assert warnings == []
    world.close()


def test_late_fetch_response_is_ignored_when_the_replica_was_removed_and_added_again() -> None:
    """The response for the removed replica must not be written to the empty log of the new one, because the earlier
    records would be missing."""
    cluster = cluster_with_topic()
    world, leader = cluster.world, leader_of(cluster)
    follower = next(broker for broker in cluster.brokers.values() if broker is not leader)
    assert follower.process is not None
    context = ClientContext(cluster.bootstrap, History(lambda: world.now_s), Random(1))
    producer = IdempotentProducer("p", context, [(TOPIC, 0)], pause_s=0.005)
    work = world.machine("producer").start_process().spawn(producer.run())
    world.network.slowness = 20
    for _ in range(30):
        world.run_for(0.1)
        offsets = [record.offset for record in follower.records(TOPIC, 0)]
        assert offsets == list(range(len(offsets)))
        follower.process.loop.call_soon(move_away_and_back, follower)
    producer.stop()
    world.network.slowness = 1
    world.run_until(work.done, within_s=30)
    world.run_until(lambda: follower.table.find(TOPIC, 0) is not None, within_s=1, what="the last move ends")
    world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    assert follower.records(TOPIC, 0) == leader.records(TOPIC, 0)
    world.close()


def move_away_and_back(follower: SimulatedBroker) -> None:
    """Apply both metadata changes directly after each other."""
    table, topic = follower.table, follower.image.topics_by_name[TOPIC]
    assert table is not None
    partition = table.find(TOPIC, 0)
    assert partition is not None
    table._remove_replica(partition)
    table._apply(topic, topic.partitions[0])


def test_replica_is_set_aside_at_the_start_when_it_was_moved_while_the_node_was_down() -> None:
    cluster = cluster_with_topic()
    world, leader = cluster.world, leader_of(cluster)
    away = next(broker for broker in cluster.brokers.values() if broker is not leader)
    others = [broker.node_id for broker in cluster.brokers.values() if broker is not away]
    away.kill()
    world.run_until(lambda: leader.image.brokers[away.node_id].fenced, within_s=20)
    move_replicas(cluster, leader, others)
    world.run_until(lambda: sorted(leader.image.topics_by_name[TOPIC].partitions[0].replicas) == others, within_s=10)

    with InternalErrors(world, level=logging.WARNING) as log:
        log.echo = (warnings := list[str]()).append
        away.start()
        world.run_until(lambda: away.has_joined, within_s=20)

    names = away.machine.disk.list("data")
    assert f"{TOPIC}-0" not in names
    assert [name for name in names if name.startswith(f"{TOPIC}-0.") and name.endswith("-stray")]
    assert [warning for warning in warnings if f"{TOPIC}-0 is no longer assigned to this node" in warning]

    # When it is assigned again, it starts empty and copies the leader's log, also after a crash.
    move_replicas(cluster, leader, [*others, away.node_id])
    world.poll_until(cluster.is_quiet, within_s=20, what="the replica is back")
    away.kill()
    away.start()
    world.poll_until(cluster.is_quiet, within_s=20, what="the replica is in sync again")
    assert away.records(TOPIC, 0) == leader.records(TOPIC, 0)
    world.close()


def move_replicas(cluster: SimulatedCluster, at: SimulatedBroker, replicas: list[int]) -> None:
    client = cluster.world.machine("operator").start_process()
    moved = client.spawn(admin_move_replicas(cluster.bootstrap[at.node_id - 1], (TOPIC, 0), replicas))
    cluster.world.run_until(moved.done, within_s=10)
    assert moved.result() is ErrorCode.NONE
    client.machine.kill()


def fail_metadata_log(cluster: SimulatedCluster, broker: SimulatedBroker) -> None:
    broker.machine.disk.fail("write", errno.EIO, path_part="metadata", times=-1)
    client = cluster.world.machine("operator").start_process()
    client.spawn(admin_create_topic(cluster.bootstrap[broker.node_id - 1], "another", 1, 1))


@pytest.mark.parametrize("node_id", mostly_exhaustive([1, 2, 3]))
def test_node_without_its_metadata_log_stops_when_the_others_have_a_majority(node_id: int) -> None:
    cluster = cluster_with_topic()
    failed = cluster.brokers[node_id]

    fail_metadata_log(cluster, failed)

    cluster.world.run_until(lambda: not failed.is_running, within_s=1, what="the broker stops")
    assert "data/metadata" in failed.failure
    cluster.world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("node_id", [1, 2])
def test_node_without_its_metadata_log_runs_until_the_others_have_a_majority(node_id: int) -> None:
    """Its image never shows that the third node is back."""
    cluster = cluster_with_topic()
    world, failed, killed = cluster.world, cluster.brokers[node_id], cluster.brokers[3]
    killed.kill()
    world.run_until(lambda: failed.image.brokers[killed.node_id].fenced, within_s=20)

    fail_metadata_log(cluster, failed)
    world.run_for(8)
    assert failed.is_running and not failed.failure

    killed.start()
    world.run_until(lambda: not failed.is_running, within_s=5, what="the broker stops")
    assert "data/metadata" in failed.failure
    world.close()
