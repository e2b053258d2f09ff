"""Compaction in a cluster in which a replica is missing."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, leader_of
from simulation.replication.test_transaction_scenarios import address_of, run

DELETE_RETENTION_S = 5
SETTINGS = {"log.cleanup.policy": "compact", "log.cleaner.delete.retention.ms": str(DELETE_RETENTION_S * 1000)}

# A segment is closed a second after its first record.
ROLLED = {
    "log.roll.ms": "1000",
    "log.message.timestamp.type": "LogAppendTime",
    "log.cleaner.min.cleanable.ratio": "0.01",
}


async def produce(cluster: SimulatedCluster, key: bytes, value: bytes | None, acks: int = -1) -> None:
    records = build_batch([Record(0, 0, key, value, [])])
    topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=records)])
    request = ProduceRequest(acks=acks, timeout_ms=10_000, topic_data=[topic])
    connection = await Connection.open(address_of(cluster, leader_of(cluster)), "client", 0)
    response = await connection.call(request, version=9, within_s=10)
    connection.close()
    assert response.responses[0].partition_responses[0].error_code == ErrorCode.NONE


def compact(cluster: SimulatedCluster, brokers: Iterable[SimulatedBroker] | None = None) -> None:
    """Compact the logs of these brokers, or of all that run."""
    for broker in cluster.running if brokers is None else brokers:
        assert broker.process is not None and broker.node is not None
        done = broker.process.spawn(broker.node._housekeeping.compact_everything())
        cluster.world.run_until(done.done, within_s=30)


def content(broker: SimulatedBroker) -> dict[bytes | None, bytes | None]:
    return {record.key: record.value for record in broker.records(TOPIC, 0)}


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_missing", [True, False])
def test_tombstones_stay_until_all_replicas_have_them(is_missing: bool) -> None:
    """Otherwise, a replica that was down for longer than delete.retention.ms would still have the deleted record."""
    cluster = cluster_with_topic(SETTINGS)
    world = cluster.world
    follower = next(broker for broker in cluster.brokers.values() if broker is not leader_of(cluster))
    run(cluster, produce(cluster, b"key", b"deleted"))
    world.poll_until(cluster.is_quiet, within_s=30, what="the replicas agree")
    if is_missing:
        follower.kill()
        world.run_for(10)

    run(cluster, produce(cluster, b"key", None))
    for number in range(3):
        run(cluster, produce(cluster, b"other", b"%d" % number))
        world.run_for(1)
        compact(cluster)
        world.run_for(DELETE_RETENTION_S + 1)
    is_kept = b"key" in content(leader_of(cluster))
    if is_missing:
        follower.start()
    world.poll_until(cluster.is_quiet, within_s=60, what="the replicas agree")

    assert is_kept is is_missing
    assert content(follower).get(b"key") is None
    world.close()


@pytest.mark.exhaustive
def test_closed_segment_is_compacted_in_the_next_round_of_the_cleaner():
    """By default a round begins every 15 seconds, but a checkpoint only every minute."""
    cluster = cluster_with_topic(SETTINGS | ROLLED)
    world = cluster.world
    for round_ in range(3):
        for number in range(5):
            run(cluster, produce(cluster, b"key", b"%d-%d" % (round_, number)))
        world.run_for(1)
        run(cluster, produce(cluster, b"other", b"begins a new segment"))
        world.poll_until(
            lambda: all(len(broker.records(TOPIC, 0)) <= 3 for broker in cluster.brokers.values()),
            within_s=17,
            what="all replicas are compacted",
        )
    world.close()


@pytest.mark.parametrize("is_committed", [True, False])
def test_compaction_of_a_test_covers_the_records_that_a_follower_has_just_stored(is_committed):
    """If the high watermark does not come, the wait for it ends, the records stay, and the test learns why."""
    cluster = cluster_with_topic(SETTINGS)
    world, leader = cluster.world, leader_of(cluster)
    follower = next(broker for broker in cluster.brokers.values() if broker is not leader)
    run(cluster, produce(cluster, b"key", b"old"))
    run(cluster, produce(cluster, b"key", b"new"))
    if not is_committed:
        for other in cluster.brokers.values():
            if other is not follower:
                other.kill()

    done = follower.process.spawn(follower.node._housekeeping.compact_when_committed())
    world.run_until(done.done, within_s=1 if is_committed else 10)

    assert done.result() == "" if is_committed else "not all in-sync replicas" in done.result()
    assert [record.value for record in follower.records(TOPIC, 0)] == ([b"new"] if is_committed else [b"old", b"new"])
    world.close()
