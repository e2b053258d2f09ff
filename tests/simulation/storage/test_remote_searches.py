"""A search by timestamp waits for the object store, and then continues on the leader's disk."""

from __future__ import annotations

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.list_offsets import (
    MAX_TIMESTAMP,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from simulation.clients import Connection, admin_move_replicas
from simulation.machines import object_store
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_transaction_scenarios import address_of, run
from simulation.storage.test_tiered_storage import start, write


async def search(address):
    topic = ListOffsetsTopic(name=TOPIC, partitions=[ListOffsetsPartition(timestamp=MAX_TIMESTAMP)])
    connection = await Connection.open(address, "client", 0)
    response = await connection.call(ListOffsetsRequest(replica_id=-1, topics=[topic]), version=7, within_s=30)
    connection.close()
    return response.topics[0].partitions[0].error_code


def move_away(cluster, leader):
    others = [each.node_id for each in cluster.running if each is not leader]
    assert run(cluster, admin_move_replicas(address_of(cluster, leader), (TOPIC, 0), others)) is ErrorCode.NONE


def upload_more(cluster, leader):
    write(cluster, 6, 12)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "change, code",
    [
        (None, ErrorCode.NONE),
        (move_away, ErrorCode.NOT_LEADER_OR_FOLLOWER),
        (upload_more, ErrorCode.OFFSET_NOT_AVAILABLE),
    ],
)
def test_search_gets_a_retriable_error_only_when_the_partition_changes_during_its_wait(change, code, monkeypatch):
    monkeypatch.setattr(object_store, "LOST_SHARE", 0)
    cluster = start()
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 6)
    world.poll_until(
        lambda: leader.table.find(TOPIC, 0).log.log_start_offset > 2, within_s=30, what="records are remote"
    )

    monkeypatch.setattr(object_store, "WAY_S", (5,))
    answer = world.machine("consumer").start_process().spawn(search(address_of(cluster, leader)))
    world.run_for(0.1)
    monkeypatch.setattr(object_store, "WAY_S", (0.001,))
    if change is not None:
        change(cluster, leader)
    world.run_until(answer.done, within_s=30)

    assert answer.result() == code
    world.close()
