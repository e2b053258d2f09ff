"""A follower that makes no progress is a finding, and is logged."""

from __future__ import annotations

import errno

import pytest

from millstream.broker.health.findings import Kind, naming_only
from simulation.machines.cluster import CLIENT_PORT
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_start_inside_batch import produce
from simulation.replication.test_transaction_scenarios import create_topic, start_cluster


def findings_of(cluster, broker, kind):
    asking = broker.process.spawn(broker.node._health.findings())
    cluster.world.run_until(asking.done, within_s=10)
    return [finding for finding in asking.result() if finding.kind == kind]


def start():
    cluster, third = start_cluster({"replica.lag.time.max.ms": "2000"})
    leader, follower = (broker for broker in cluster.brokers.values() if broker is not third)
    create_topic(cluster, TOPIC, [leader.node_id, follower.node_id, third.node_id])
    produce(cluster, leader, 1)
    return cluster, leader, follower


@pytest.mark.exhaustive
def test_follower_is_reported_while_it_cannot_store_records(caplog):
    cluster, leader, follower = start()
    follower.machine.disk.fail("write", errno.ENOSPC, path_part=f"{TOPIC}-0", times=-1)

    produce(cluster, leader, 1)
    cluster.world.run_for(5)

    [finding] = findings_of(cluster, follower, Kind.REPLICAS_STALLED)
    assert f"from node {leader.node_id} (1 partition): {TOPIC}-0 (at offset 10: " in finding.text
    assert TOPIC not in naming_only(finding, lambda topic: False).text
    assert caplog.text.count(f"{TOPIC}-0: no progress in copying from leader {leader.node_id}, at offset 10") == 1

    follower.machine.disk.forget_faults()
    cluster.world.run_for(5)

    assert not findings_of(cluster, follower, Kind.REPLICAS_STALLED)
    cluster.world.close()


def test_follower_is_reported_while_it_cannot_reach_its_leader():
    cluster, leader, follower = start()

    cluster.world.network.close_port(follower.machine.name, leader.machine.name, CLIENT_PORT)
    cluster.world.run_for(10)

    assert findings_of(cluster, follower, Kind.REPLICAS_STALLED)
    cluster.world.close()


@pytest.mark.exhaustive
def test_idle_followers_are_not_reported_after_changes_of_leaders(caplog):
    cluster, leader, _ = start()

    leader.kill()
    leader.start()
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    cluster.world.run_for(15)

    assert not [each for broker in cluster.running for each in findings_of(cluster, broker, Kind.REPLICAS_STALLED)]
    cluster.world.close()
