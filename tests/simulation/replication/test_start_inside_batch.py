"""Followers of a log whose start is in the middle of a batch, after DeleteRecords."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.topics import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection, admin_move_replicas
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_transaction_scenarios import address_of, create_topic, run, start_cluster
from simulation.storage import test_tiered_storage as tiered

BATCH_RECORDS = 10
START = 13
END = 30


def call(cluster, broker, request, version):
    async def ask():
        connection = await Connection.open(address_of(cluster, broker), "client", 0)
        response = await connection.call(request, version=version, within_s=60)
        connection.close()
        return response

    return run(cluster, ask())


def produce_batch(cluster, leader, records):
    data = PartitionProduceData(index=0, records=build_batch(records))
    topic = TopicProduceData(name=TOPIC, partition_data=[data])
    response = call(cluster, leader, ProduceRequest(acks=-1, timeout_ms=15_000, topic_data=[topic]), 9)
    assert response.responses[0].partition_responses[0].error_code == ErrorCode.NONE


def produce(cluster, leader, batches):
    for _ in range(batches):
        records = [Record(index, 0, b"%d" % index, b"value", [("header", b"1")]) for index in range(BATCH_RECORDS)]
        produce_batch(cluster, leader, records)


def delete_before(cluster, leader, offset):
    topic = DeleteRecordsTopic(name=TOPIC, partitions=[DeleteRecordsPartition(offset=offset)])
    response = call(cluster, leader, DeleteRecordsRequest(topics=[topic], timeout_ms=15_000), 2)
    assert response.topics[0].partitions[0].low_watermark == offset


def log_of(broker):
    partition = None if broker.table is None else broker.table.find(TOPIC, 0)
    return None if partition is None else partition.log


def offsets_of(broker):
    log = log_of(broker)
    return None if log is None else (log.log_start_offset, log.log_end_offset)


def wait_until_in_sync(cluster, leader, follower):
    def is_in_sync():
        return follower.node_id in leader.image.partition(TOPIC, 0).isr and offsets_of(follower) == (START, END)

    cluster.world.poll_until(is_in_sync, within_s=30, what="the follower is in sync")
    assert follower.records(TOPIC, 0) == leader.records(TOPIC, 0)


def add_replica(policy="delete"):
    cluster, third = start_cluster({"log.cleanup.policy": policy})
    leader, follower = (broker for broker in cluster.brokers.values() if broker is not third)
    create_topic(cluster, TOPIC, [leader.node_id])
    produce(cluster, leader, 3)
    delete_before(cluster, leader, START)
    run(cluster, admin_move_replicas(address_of(cluster, leader), (TOPIC, 0), [leader.node_id, follower.node_id]))
    return cluster, leader, follower


@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
def test_new_replica_gets_in_sync_and_keeps_the_start_after_a_power_failure_and_as_the_leader(policy):
    cluster, leader, follower = add_replica(policy)
    wait_until_in_sync(cluster, leader, follower)
    records = leader.records(TOPIC, 0)

    follower.power_loss()
    follower.start()
    cluster.world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    leader.kill()
    cluster.world.poll_until(lambda: follower.leads(TOPIC, 0), within_s=30, what="the follower leads")

    assert offsets_of(follower) == (START, END)
    assert follower.records(TOPIC, 0) == records
    cluster.world.close()


@pytest.mark.parametrize("end_offset", mostly_exhaustive([START, 10, END]))
@pytest.mark.parametrize("loses_power", [False, True])
def test_new_replica_gets_in_sync_when_it_fails_between_the_steps(end_offset, loses_power):
    cluster, leader, follower = add_replica()
    cluster.world.run_until(lambda: (offsets_of(follower) or (0, 0))[1] == end_offset, within_s=10)

    follower.power_loss() if loses_power else follower.kill()
    follower.start()

    wait_until_in_sync(cluster, leader, follower)
    cluster.world.close()


def test_follower_that_was_down_during_the_deletion_gets_in_sync():
    cluster, third = start_cluster()
    leader, follower = (broker for broker in cluster.brokers.values() if broker is not third)
    create_topic(cluster, TOPIC, [leader.node_id, follower.node_id, third.node_id])
    produce(cluster, leader, 1)
    follower.kill()
    cluster.world.run_for(10)
    produce(cluster, leader, 2)
    delete_before(cluster, leader, START)

    follower.start()

    wait_until_in_sync(cluster, leader, follower)
    cluster.world.close()


def test_new_replica_of_a_tiered_topic_gets_in_sync():
    cluster = tiered.start(replicas=1, internal_segment_bytes="300")
    leader = leader_of(cluster)
    follower = next(broker for broker in cluster.brokers.values() if broker is not leader)
    produce(cluster, leader, 3)
    cluster.world.poll_until(lambda: tiered.copies(leader).end_offset >= 20, within_s=60, what="segments are copied")
    delete_before(cluster, leader, 23)

    run(cluster, admin_move_replicas(address_of(cluster, leader), (TOPIC, 0), [leader.node_id, follower.node_id]))

    cluster.world.poll_until(lambda: follower.node_id in tiered.isr(leader), within_s=30, what="it is in sync")
    assert offsets_of(follower) == (23, END)
    assert follower.records(TOPIC, 0) == leader.records(TOPIC, 0)
    cluster.world.close()
