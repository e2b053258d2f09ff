"""Healthy situations that resemble a health warning. All timeouts are the defaults."""

from __future__ import annotations

from contextlib import closing

import pytest

from millstream.broker.health.findings import Kind
from simulation.clients.admin import delete_request
from simulation.machines.blocking import SYNCS
from simulation.machines.cluster import CLIENT_PORT
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_start_inside_batch import log_of
from simulation.storage.test_operator_scenarios import findings
from simulation.storage.test_repair import CHECKPOINTS
from simulation.storage.test_sick_disks import Scene
from simulation.storage.test_tiered_storage import delete_records

pytestmark = pytest.mark.slow


@pytest.fixture
def scene():
    scene = Scene(CHECKPOINTS | {"log.segment.delete.delay.ms": "0", "log.retention.check.interval.ms": "500"})
    with closing(scene.world):
        scene.assert_writable()
        yield scene
        assert not scene.world.faults


def kinds(scene):
    return {each.kind for each in findings(scene.cluster)}


def kinds_during(scene, seconds):
    """What the running nodes find about themselves."""
    found = set()
    for _ in range(4 * seconds):
        scene.world.run_for(0.25)
        found.update(*map(scene.findings, scene.cluster.running))
    return found


def test_node_that_answers_late_is_neither_silent_nor_unavailable(scene):
    asked, late = scene.brokers[0], scene.third
    late.pause()
    scene.world.after(1, late.resume)
    assert kinds(scene) == set()
    assert not late.is_paused

    scene.world.network.close_port(asked.machine.name, late.machine.name, CLIENT_PORT)
    assert Kind.NODE_SILENT in kinds(scene)


def test_election_is_neither_a_missing_controller_nor_an_isolation(scene):
    scene.controller.kill()

    assert Kind.NO_CONTROLLER not in kinds(scene)
    assert kinds_during(scene, 2) == set()


def test_quick_start_after_a_power_loss_is_no_second_node_and_no_damaged_or_offline_replica(scene):
    scene.follower.power_loss()
    scene.follower.start()
    scene.until(scene.cluster.is_quiet, 10)

    assert kinds(scene) == set()


def test_single_long_sync_is_no_slow_disk_no_demotion_and_no_failed_checkpoint(scene):
    delays = scene.follower.machine.disk_delays
    scene.keep_producing()
    delays.hang(SYNCS)
    assert kinds_during(scene, 2) == set()

    delays.release()
    assert kinds_during(scene, 1) == set()


def test_deleted_records_and_topics_are_neither_removed_files_nor_failed_replicas(scene):
    disk, path = scene.follower.machine.disk, log_of(scene.follower).segments[0].log_path
    log_of(scene.follower).roll()
    scene.assert_writable()

    scene.run(delete_records(scene.cluster, 1))
    assert kinds_during(scene, 2) == set()
    assert not disk.exists(path)

    scene.call(scene.controller, delete_request(TOPIC), 6)
    assert kinds_during(scene, 2) == set()
    assert not disk.exists(f"data/{TOPIC}-0")
