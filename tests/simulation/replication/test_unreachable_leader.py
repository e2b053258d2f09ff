"""A leader that some nodes reach, and others do not."""

from __future__ import annotations

from random import Random

import pytest

from simulation.clients import ClientContext, IdempotentProducer
from simulation.invariants.history import History
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster
from simulation.replication.test_cluster_scenarios import (
    TOPIC,
    cluster_with_topic,
    controller_of,
    create_topic,
    leader_of,
)
from simulation.replication.test_leases import produce
from simulation.replication.test_transaction_scenarios import move_replicas


def close_data_port(cluster: SimulatedCluster, leader: SimulatedBroker) -> None:
    for broker in cluster.brokers.values():
        if broker is not leader:
            cluster.world.network.close_port(broker.machine.name, leader.machine.name, CLIENT_PORT)


def open_data_port(cluster: SimulatedCluster, leader: SimulatedBroker) -> None:
    for broker in cluster.brokers.values():
        if broker is not leader:
            cluster.world.network.open_port(broker.machine.name, leader.machine.name, CLIENT_PORT)


def test_leadership_moves_when_no_follower_can_fetch() -> None:
    """Otherwise, producers with acks=all would wait until the fault ends."""
    cluster = cluster_with_topic({"leader.imbalance.check.interval.seconds": "2"})
    world, leader = cluster.world, leader_of(cluster)
    history = History(lambda: world.now_s)
    producer = IdempotentProducer("p", ClientContext(cluster.bootstrap, history, Random(1)), [(TOPIC, 0)], pause_s=0.05)
    work = world.machine("producer").start_process().spawn(producer.run())
    world.run_for(1)
    close_data_port(cluster, leader)
    world.run_until(lambda: not leader.leads(TOPIC, 0), within_s=6, what="another broker leads")
    world.run_for(1)
    successor = leader_of(cluster)
    written = len(successor.records(TOPIC, 0))
    world.run_for(10)
    assert leader_of(cluster) is successor, "an unreachable broker became leader again"
    assert len(successor.records(TOPIC, 0)) > written, "no new records were acknowledged"
    open_data_port(cluster, leader)
    world.poll_until(lambda: leader.leads(TOPIC, 0), within_s=10, what="the preferred leader leads again")
    producer.stop()
    world.run_until(work.done, within_s=30)
    world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    world.close()


def test_leadership_does_not_move_when_an_interruption_is_short() -> None:
    cluster = cluster_with_topic()
    world, leader = cluster.world, leader_of(cluster)
    epoch = leader.image.topics_by_name[TOPIC].partitions[0].leader_epoch
    for _ in range(5):
        close_data_port(cluster, leader)
        world.run_for(1)
        open_data_port(cluster, leader)
        world.run_for(1)
    assert leader.image.topics_by_name[TOPIC].partitions[0].leader_epoch == epoch
    world.close()


def test_third_node_becomes_the_controller_when_the_link_to_the_active_one_is_cut() -> None:
    cluster = cluster_with_topic()
    world, former = cluster.world, controller_of(cluster)
    cut_off, third = (broker for broker in cluster.brokers.values() if broker is not former)

    world.network.cut(former.machine.name, cut_off.machine.name)
    world.poll_until(lambda: third.quorum.is_leader, within_s=8, what="the third node leads")
    term = third.quorum.term
    world.run_for(8)

    assert cluster.is_ready() and third.quorum.term == term
    world.close()


@pytest.mark.exhaustive
def test_truncations_of_one_response_share_a_log_line(caplog) -> None:
    cluster = cluster_with_topic()
    world, leader, topics = cluster.world, cluster.brokers[1], (TOPIC, "other")
    create_topic(cluster, "other")
    for topic in topics:
        move_replicas(cluster, topic, [1, 2, 3])
    world.run_for(1)  # each follower then has one fetch at the leader, so both receive the same records
    close_data_port(cluster, leader)
    for topic in topics * 2:
        produce(cluster, leader, acks=1, topic=topic)
    caplog.set_level("INFO", "millstream")

    world.run_for(8)

    [line] = [message for message in caplog.messages if "truncating" in message]
    assert all(f"{topic}-0 (truncating from offset 2 to" in line for topic in topics)
    world.close()
