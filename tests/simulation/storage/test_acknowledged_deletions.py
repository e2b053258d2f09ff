"""An acknowledged deletion holds on every replica, whatever `flush` is and however the nodes end."""

from __future__ import annotations

import pytest

from millstream.protocol.messages.topics import DeleteTopicsRequest, DeleteTopicState
from simulation.machines.broker import SimulatedBroker
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_start_inside_batch import END, START, call, delete_before, offsets_of, produce
from simulation.replication.test_transaction_scenarios import create_topic, start_cluster

FLUSH = {
    "os": {"flush": "os"},
    "interval": {"flush": "interval", "log.flush.interval.ms": "600000"},
    "commit": {},
}


def filled(flush):
    cluster, _ = start_cluster(FLUSH[flush])
    create_topic(cluster, TOPIC, list(cluster.brokers))
    produce(cluster, leader_of(cluster), 3)
    return cluster


def end_all_and_start(cluster, end):
    for broker in cluster.brokers.values():
        end(broker)
    cluster.start()


@pytest.mark.parametrize("end", [SimulatedBroker.kill, SimulatedBroker.power_loss])
@pytest.mark.parametrize("flush", FLUSH)
def test_each_replica_starts_without_the_deleted_records(flush, end):
    cluster = filled(flush)
    delete_before(cluster, leader_of(cluster), START)
    opened = {}

    def have_all_opened():
        for node_id, broker in cluster.brokers.items():
            if offsets := offsets_of(broker):
                opened.setdefault(node_id, offsets)
        return opened.keys() == cluster.brokers.keys()

    end_all_and_start(cluster, end)
    cluster.world.run_until(have_all_opened, within_s=60)

    assert set(opened.values()) == {(START, END)}
    cluster.world.close()


@pytest.mark.parametrize("flush", ["os", "interval"])
def test_new_topic_has_no_records_of_the_deleted_one_after_a_power_failure(flush):
    cluster = filled(flush)
    call(cluster, leader_of(cluster), DeleteTopicsRequest(topics=[DeleteTopicState(name=TOPIC)], timeout_ms=15_000), 6)
    create_topic(cluster, TOPIC, list(cluster.brokers))

    end_all_and_start(cluster, SimulatedBroker.power_loss)
    cluster.world.poll_until(lambda: all(map(offsets_of, cluster.brokers.values())), within_s=60, what="open logs")

    assert set(map(offsets_of, cluster.brokers.values())) == {(0, 0)}
    cluster.world.close()
