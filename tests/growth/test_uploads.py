"""What an object store that refuses uploads costs, and what health says about it."""

from __future__ import annotations

import pytest
from simulation.machines.object_store import store_has_only_copies
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_stalled_followers import findings_of
from simulation.storage.test_tiered_storage import copies, start, write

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
