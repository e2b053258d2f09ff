"""A new replica of a compacted topic whose leader changes while it copies the log.

The first leader still has some records that the second one has compacted away, together with the tombstone or the
marker that came after them. The new replica must not keep these records.
"""

from __future__ import annotations

import pytest

from simulation.clients import admin_move_replicas
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.mutants.cluster import new_replicas_copy_from_several_leaders
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_transaction_scenarios import Transaction, address_of, create_topic, run, start_cluster
from simulation.storage.test_compaction import DELETE_RETENTION_S, compact, content, produce

SETTINGS = {
    "log.cleanup.policy": "compact",
    "log.cleaner.delete.retention.ms": str(DELETE_RETENTION_S * 1000),
    # A follower copies one batch with each request.
    "replica.fetch.max.bytes": "1",
    # No broker changes the leaders by itself.
    "leader.imbalance.check.interval.seconds": "3600",
}
BATCHES = 20


def start() -> tuple[SimulatedCluster, SimulatedBroker, SimulatedBroker, SimulatedBroker]:
    """The first broker leads the partition, and the second one follows it. The third one has no replica yet, and
    coordinates all transactions."""
    cluster, coordinator = start_cluster(SETTINGS)
    first, second = (broker for broker in cluster.brokers.values() if broker is not coordinator)
    create_topic(cluster, TOPIC, [first.node_id, second.node_id])
    return cluster, first, second, coordinator


def write_batches(cluster: SimulatedCluster) -> None:
    for number in range(BATCHES):
        run(cluster, produce(cluster, b"%d" % number, b"value"))


def compact_until_markers_are_removed(cluster: SimulatedCluster, broker: SimulatedBroker) -> None:
    for _ in range(3):
        run(cluster, produce(cluster, b"other", b"value"))
        cluster.world.run_for(1)
        compact(cluster, [broker])
        cluster.world.run_for(DELETE_RETENTION_S + 1)


def copy_from_two_leaders(
    cluster: SimulatedCluster, first: SimulatedBroker, second: SimulatedBroker, new: SimulatedBroker
) -> None:
    """`new` has copied a part of the log when `first` fails. It copies the rest from `second`."""
    world = cluster.world
    move = admin_move_replicas(address_of(cluster, second), (TOPIC, 0), [first.node_id, second.node_id, new.node_id])
    run(cluster, move)
    world.run_until(lambda: len(new.records(TOPIC, 0)) >= BATCHES // 2, within_s=10)
    assert len(new.records(TOPIC, 0)) < BATCHES
    first.kill()

    def is_in_sync() -> bool:
        assigned = second.image.partition(TOPIC, 0)
        return assigned is not None and set(assigned.isr) == {second.node_id, new.node_id}

    world.poll_until(is_in_sync, within_s=60, what="the new replica is in sync")


@pytest.mark.exhaustive
@pytest.mark.parametrize("copies_again", [True, False])
def test_new_replica_has_no_deleted_record_because_it_copies_again_when_its_leader_changes(
    copies_again: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not copies_again:
        new_replicas_copy_from_several_leaders(monkeypatch)
    cluster, first, second, new = start()
    run(cluster, produce(cluster, b"key", b"deleted"))
    write_batches(cluster)
    run(cluster, produce(cluster, b"key", None))
    compact_until_markers_are_removed(cluster, second)
    assert b"key" in content(first)
    assert b"key" not in content(second)

    copy_from_two_leaders(cluster, first, second, new)

    assert (b"key" not in content(new)) is copies_again
    assert (new.records(TOPIC, 0) == second.records(TOPIC, 0)) is copies_again
    cluster.world.close()


@pytest.mark.exhaustive
def test_new_replica_has_no_open_transaction_when_its_leader_changes() -> None:
    """Consumers of committed records would wait for ever for the end of the transaction. Or they would see its records,
    if the same producer commits its next transaction."""
    cluster, first, second, new = start()
    transaction = Transaction(address_of(cluster, new), "any", TOPIC)
    run(cluster, transaction.begin())
    run(cluster, transaction.produce(address_of(cluster, first)))
    write_batches(cluster)
    run(cluster, transaction.abort())
    compact_until_markers_are_removed(cluster, second)
    assert any(record.is_control for record in first.records(TOPIC, 0))
    assert not any(record.is_control for record in second.records(TOPIC, 0))

    copy_from_two_leaders(cluster, first, second, new)

    assert new.records(TOPIC, 0) == second.records(TOPIC, 0)
    assert new.table is not None
    partition = new.table.find(TOPIC, 0)
    assert partition is not None and partition.last_stable_offset == partition.high_watermark
    cluster.world.close()
