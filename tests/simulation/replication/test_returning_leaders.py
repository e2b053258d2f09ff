"""A replica that returns with records which its leader lacks. It leads only if no committed record is lost by that."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_transaction_scenarios import run
from simulation.storage.test_compaction import produce

SETTINGS = {
    "min.insync.replicas": "1",
    "auto.leader.rebalance.enable": "false",
    "replica.high.watermark.checkpoint.interval.ms": "500",
}


def write(cluster, value):
    run(cluster, produce(cluster, None, value))


def values(broker):
    return [record.value for record in broker.records(TOPIC, 0)]


def assignment(broker):
    return broker.image.topics_by_name[TOPIC].partitions[0]


def restart_without(cluster, absent):
    others = [broker for broker in cluster.brokers.values() if broker is not absent]
    for broker in others:
        broker.start()
    cluster.world.poll_until(
        lambda: all(each.has_joined and set(assignment(each).isr) == {b.node_id for b in others} for each in others),
        within_s=30,
        what="the other two replicas are the ISR",
    )


def cluster_whose_isr_has_lost_a_record(settings=SETTINGS):
    """Two disks are replaced by snapshots, which nothing reveals. Also returns the stopped node that has the record."""
    cluster = cluster_with_topic(settings)
    write(cluster, b"first")
    complete = leader_of(cluster)
    snapshots = {each: each.machine.disk.snapshot() for each in cluster.running if each is not complete}
    write(cluster, b"committed")
    cluster.world.run_for(1)
    for broker in cluster.running:
        broker.kill()
    for broker, snapshot in snapshots.items():
        broker.machine.disk = snapshot
    restart_without(cluster, complete)
    assert values(leader_of(cluster)) == [b"first"]
    return cluster, complete


@pytest.mark.parametrize(
    "flush", mostly_exhaustive([{"flush": "os"}, {"flush": "interval", "log.flush.interval.ms": "1000"}])
)
def test_killed_leader_with_an_uncommitted_record_does_not_replace_its_successor(flush):
    cluster = cluster_with_topic(SETTINGS | flush)
    write(cluster, b"first")
    world, former = cluster.world, leader_of(cluster)
    for broker in cluster.running:
        if broker is not former:
            broker.kill()
    world.machine("producer").start_process().spawn(produce(cluster, None, b"uncommitted"))
    world.run_for(0.1)
    assert former.table.find(TOPIC, 0).log.log_end_offset == 2
    world.machine("producer").kill()
    former.kill()
    restart_without(cluster, former)
    epoch = assignment(leader_of(cluster)).leader_epoch

    former.start()
    world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")

    assert (assignment(former).leader_epoch, values(former)) == (epoch, [b"first"])
    world.close()


def test_replica_with_committed_records_takes_over_when_its_leader_has_committed_no_others():
    cluster, complete = cluster_whose_isr_has_lost_a_record()

    complete.start()
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")

    assert [values(broker) for broker in cluster.running] == [[b"first", b"committed"]] * 3
    cluster.world.close()


def test_replica_with_committed_records_takes_over_from_a_leader_with_others_that_it_cannot_commit():
    cluster, complete = cluster_whose_isr_has_lost_a_record(SETTINGS | {"min.insync.replicas": "2"})
    leader = leader_of(cluster)
    next(each for each in cluster.running if each is not leader).kill()
    run(cluster, produce(cluster, None, b"uncommitted", acks=1))

    complete.start()
    cluster.world.poll_until(lambda: b"committed" in values(leader), within_s=30, what="the record is copied")

    assert values(leader) == values(complete) == [b"first", b"committed"]
    cluster.world.close()


def test_leader_stays_when_it_commits_a_record_just_after_a_follower_has_offered_to_lead():
    cluster, complete = cluster_whose_isr_has_lost_a_record()
    world, leader = cluster.world, leader_of(cluster)

    def has_offered():
        partition = complete.table and complete.table.find(TOPIC, 0)
        return bool(partition and partition.following and partition.following.refused_truncations)

    complete.start()
    world.run_until(has_offered, within_s=30)
    complete.pause()
    write(cluster, b"acknowledged")
    complete.resume()
    world.run_for(5)

    assert leader_of(cluster) is leader
    assert (values(leader), values(complete)) == ([b"first", b"acknowledged"], [b"first", b"committed"])
    world.close()
