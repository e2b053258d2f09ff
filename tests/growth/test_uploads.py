"""What uploads that fail cost, and what health says about them."""

from __future__ import annotations

import errno

import pytest
from simulation.machines.object_store import store_has_only_copies
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_stalled_followers import findings_of
from simulation.replication.test_transaction_scenarios import run
from simulation.storage.test_tiered_storage import copies, delete_topic, start, write

from millstream.broker.event_loop.task_failures import SETTLED_S
from millstream.broker.health.findings import Kind


@pytest.mark.exhaustive
def test_outage_of_a_hundred_checks_costs_one_attempt_and_a_few_probes():
    cluster = start(replicas=1)
    world, leader, store = cluster.world, leader_of(cluster), cluster.world.object_store
    store.refused = {"put", "delete"}
    write(cluster, 0, 3)
    world.run_until(lambda: copies(leader).deleting, within_s=10, what="the first attempt has failed")
    assert not findings_of(cluster, leader, Kind.REMOTE_UPLOADS_FAIL)

    world.run_for(20)
    assert len(copies(leader).deleting) == 1
    assert store.requests["put"] <= 12
    assert [each.partitions for each in findings_of(cluster, leader, Kind.REMOTE_UPLOADS_FAIL)] == [(f"{TOPIC}-0",)]

    store.refused = set()
    world.poll_until(lambda: copies(leader).end_offset == 2, within_s=30, what="the segments are copied")
    assert not findings_of(cluster, leader, Kind.REMOTE_UPLOADS_FAIL)
    world.poll_until(lambda: store_has_only_copies(cluster), within_s=60, what="no probe is left")
    world.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("ends_by", ["an upload", "the topic's deletion"])
def test_warning_about_an_unreadable_disk_ends_with_its_cause(ends_by, caplog):

    cluster = start(nodes=1, replicas=1, settings={"remote.log.manager.task.interval.ms": "3000"})
    world, leader = cluster.world, leader_of(cluster)
    write(cluster, 0, 2)
    fault = leader.machine.disk.fail("read", errno.EACCES, path_part=f"{TOPIC}-0/{0:020d}.log", times=-1)
    world.run_for(12)
    [finding] = findings_of(cluster, leader, Kind.BACKGROUND_TASK_FAILS)
    assert "traceback" not in finding.text and "trying again: cannot read" in caplog.text

    if ends_by == "an upload":
        fault.times = 0
        world.poll_until(lambda: copies(leader).end_offset, within_s=30, what="the segment is copied")
    else:
        run(cluster, delete_topic(cluster))
    world.run_for(3 + SETTLED_S)

    assert not findings_of(cluster, leader, Kind.BACKGROUND_TASK_FAILS)
    world.close()
