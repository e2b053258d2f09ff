"""A clean-up job removes files of a running node."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.health.findings import Kind
from millstream.broker.log import Disk
from simulation.clients import admin_create_topic
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_stalled_followers import findings_of
from simulation.replication.test_start_inside_batch import log_of, produce
from simulation.replication.test_transaction_scenarios import address_of, run
from simulation.storage.test_repair import CHECKPOINTS, settle, start, stored, wait_for_bytes


def test_only_replica_refuses_records_and_health_says_why():
    cluster, leader, *_ = start({"log.flush.offset.checkpoint.interval.ms": "3000"}, replicas=1, batches=0)
    produce(cluster, leader, 1)

    leader.machine.disk.remove_directory(f"data/{TOPIC}-0")
    cluster.world.run_for(5)

    with pytest.raises(AssertionError, match=r"56|KAFKA_STORAGE_ERROR"):
        produce(cluster, leader, 1)
    assert [each.partitions for each in findings_of(cluster, leader, Kind.FILES_REMOVED)] == [(f"{TOPIC}-0",)]
    assert not findings_of(cluster, leader, Kind.JOURNAL_NOT_TRIMMED)
    cluster.world.close()


@pytest.mark.parametrize("place", mostly_exhaustive([0, 1]))
def test_removed_directory_is_copied_again_without_an_exit(place):
    cluster, *brokers = start(batches=2)
    broker, expected = brokers[place], stored(brokers[0])

    broker.machine.disk.remove_directory(f"data/{TOPIC}-0")
    cluster.world.run_for(25)

    assert broker in cluster.running and stored(broker) == expected
    cluster.world.close()


@pytest.mark.exhaustive
def test_node_stops_when_its_journal_is_removed_and_has_all_records_after_its_start(caplog):
    cluster, *brokers = start(batches=2)
    broker, expected = brokers[0], stored(brokers[0])

    broker.machine.disk.remove_directory("data/journal")
    cluster.world.poll_until(lambda: broker not in cluster.running, within_s=30, what="the node stops")

    assert "data/journal" in broker.failure
    broker.start()
    wait_for_bytes(cluster, brokers, expected)
    assert "did not make" not in caplog.text
    cluster.world.close()


@pytest.mark.exhaustive
def test_removed_metadata_log_is_a_finding_and_acknowledges_no_entry():
    cluster, broker, other, _ = start(batches=0)

    broker.machine.disk.remove_directory("data/metadata")
    cluster.world.run_for(2)
    assert findings_of(cluster, broker, Kind.FILES_REMOVED)

    run(cluster, admin_create_topic(address_of(cluster, other), "next", 1, 1))
    cluster.world.poll_until(lambda: "data/metadata" in broker.failure, within_s=30, what="the node stops")
    cluster.world.close()


@pytest.mark.parametrize("place", mostly_exhaustive([0, 1]))
def test_segment_that_a_log_rotation_has_emptied_is_repaired_before_anyone_reads_it(place):
    cluster, *brokers = start({"log.flush.offset.checkpoint.interval.ms": "1000"}, batches=2)
    cluster.world.run_for(3)
    expected = stored(brokers[0])

    Disk(brokers[place].machine.disk, 1).truncate(f"data/{TOPIC}-0/{0:020}.log", 0)

    wait_for_bytes(cluster, brokers, expected)
    cluster.world.close()


@pytest.mark.parametrize(("settings", "batches"), mostly_exhaustive([(CHECKPOINTS, 5), ({}, 1), ({"flush": "os"}, 1)]))
def test_records_acknowledged_after_the_removal_are_saved_and_can_be_served(settings, batches):
    cluster, leader, *_ = start(settings, replicas=1, batches=batches)
    cluster.world.run_for(3)
    disk = leader.machine.disk
    disk.remove_directory(f"data/{TOPIC}-0")
    produce(cluster, leader, 1)

    cluster.world.run_for(3)

    leader.power_loss()
    disk = leader.machine.disk
    [saved] = [name for name in disk.list("data") if name.endswith("-stray")]
    disk.rename(f"data/{saved}", f"data/{TOPIC}-0")
    leader.start()
    settle(cluster)
    assert [record.offset for record in leader.records(TOPIC, 0)] == list(range(10 * batches - 10, 10 * batches + 10))
    cluster.world.close()


@pytest.mark.parametrize(("batches", "message"), [(0, "has no records to save"), (1, "are saved in")])
def test_log_tells_the_operator_when_the_saving_of_removed_files_is_over(batches, message, caplog):
    cluster, leader, *_ = start(replicas=1, batches=batches)

    leader.machine.disk.remove_directory(f"data/{TOPIC}-0")
    cluster.world.run_for(5)

    [outcome] = [each.getMessage() for each in caplog.records if each.name.endswith(".rescue")]
    assert message in outcome
    cluster.world.close()


def test_older_segment_is_a_finding_while_it_is_missing():
    cluster, leader, *_ = start(CHECKPOINTS, replicas=1, batches=9)
    cluster.world.run_for(3)
    path = log_of(leader).segments[1].log_path

    leader.machine.disk.rename(path, f"{path}.away")
    cluster.world.run_for(2)

    [finding] = findings_of(cluster, leader, Kind.FILES_REMOVED)
    assert f"{TOPIC}-0 (from offset 40)" in finding.text
    produce(cluster, leader, 1)
    leader.machine.disk.rename(f"{path}.away", path)
    assert not findings_of(cluster, leader, Kind.FILES_REMOVED)
    cluster.world.close()
