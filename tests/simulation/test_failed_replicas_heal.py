"""One failed replica never fills the disk, and heals without an operator if others have its records."""

from __future__ import annotations

import errno

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.health.findings import Kind
from simulation.test_cluster_scenarios import TOPIC
from simulation.test_disk_remedies import assert_recovers, restart, send
from simulation.test_sick_disks import Scene

pytestmark = pytest.mark.slow


@pytest.fixture
def scene(request):
    """Each node also has a partition without other replicas."""
    scene = Scene({"min.insync.replicas": getattr(request, "param", "2")})
    scene.create("single", replicas=1)
    scene.assert_writable()
    scene.assert_writable("single")
    yield scene
    assert not scene.world.faults
    scene.world.close()


def remove_directory(scene, sick, index):
    sick.machine.disk.remove_directory(f"data/{TOPIC}-{index}")


def remove_segment(scene, sick, index):
    sick.machine.disk.remove(f"data/{TOPIC}-{index}/{0:020}.log")


def tear_a_write(scene, sick, index, topic=TOPIC):
    for operation in ("write", "truncate"):
        sick.machine.disk.fail(operation, errno.EIO, path_part=f"{topic}-{index}")
    assert send(scene, sick, 1000, topic)


def start_without_segment(scene, sick, index):
    scene.world.run_for(4)
    sick.ask_to_stop()
    scene.until(lambda: not sick.is_running, 30)
    remove_segment(scene, sick, index)
    restart(scene, sick)


def leftovers(broker):
    return [name for name in broker.machine.disk.list("data") if name.endswith(("-stray", "-delete"))]


@pytest.mark.parametrize(
    "fail", mostly_exhaustive([remove_directory, remove_segment, tear_a_write, start_without_segment])
)
def test_replica_is_copied_again_while_its_node_keeps_running(scene, fail):
    sick = scene.follower
    [index] = scene.led_by(sick)
    fail(scene, sick, index)
    scene.world.run_for(20)
    assert len(scene.findings(sick)) == 1 and sick.node_id not in scene.partitions()[index].isr
    saved = leftovers(sick)

    scene.until(lambda: sick.node_id in scene.partitions()[index].isr, 10)

    assert sick.records(TOPIC, index) == scene.third.records(TOPIC, index) != []
    assert_recovers(scene, 3)
    assert leftovers(sick) == saved
    sick.power_loss()
    restart(scene, sick)
    assert_recovers(scene, 3)
    assert sick.records(TOPIC, index) == scene.third.records(TOPIC, index)


@pytest.mark.exhaustive
@pytest.mark.parametrize("step", range(1, 17, 3))
def test_replica_heals_when_the_power_fails_as_its_copy_begins(scene, step):
    sick, disk = scene.follower, scene.follower.machine.disk
    [index] = scene.led_by(sick)
    tear_a_write(scene, sick, index)

    def crash_soon(operation, path):
        if (operation, path) == ("rename", f"data/{TOPIC}-{index}"):
            disk.crash_at = disk.operations + step

    disk.before_operation = crash_soon
    scene.until(lambda: not sick.is_running, 35)
    scene.world.run_for(0.1)

    restart(scene, sick)

    assert_recovers(scene, 2)
    assert sick.records(TOPIC, index) == scene.third.records(TOPIC, index)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("scene", "is_sync"), [("3", False), ("2", True)], indirect=["scene"])
def test_node_stops_for_a_restart_when_no_copy_can_help(scene, is_sync):
    sick = scene.follower
    if is_sync:
        sick.machine.disk.fail("datasync", errno.EIO, path_part=f"{TOPIC}-0")
    else:
        remove_directory(scene, sick, 0)

    scene.until(lambda: not sick.is_running, 30)

    restart(scene, sick)
    assert_recovers(scene, 5)


@pytest.mark.exhaustive
def test_replicas_in_sync_keep_their_files_when_all_have_failed(scene):
    for broker in scene.brokers:
        broker.machine.disk.remove(f"data/{TOPIC}-0/partition.metadata")
    scene.world.run_for(5)
    in_sync = [scene.cluster.brokers[node_id] for node_id in scene.partitions()[0].isr]

    scene.world.run_for(25)

    assert len(in_sync) >= 2 and all(scene.findings(each) == {Kind.FILES_REMOVED} for each in in_sync)
    assert all(each.machine.disk.size(f"data/{TOPIC}-0/{0:020}.log") for each in in_sync)


def outlast_journal_segments(scene, broker):
    """Returns the suffixes of the journal's files afterwards."""
    for _ in range(2):
        broker.node._storage.journal.end_segment()
        scene.assert_writable()
    scene.world.run_for(5)
    return [name.rpartition(".")[2] for name in broker.machine.disk.list("data/journal")]


@pytest.mark.parametrize("wait_s", mostly_exhaustive([0, 25]))
def test_journal_is_trimmed_and_keeps_the_records_of_an_only_replica_that_has_failed_or_is_offline(scene, wait_s):
    sick = scene.follower
    [index] = scene.led_by(sick, "single")
    path = f"data/single-{index}/{0:020}.log"
    scene.world.run_for(4)
    size_bytes = sick.machine.disk.size(path)
    assert not send(scene, sick, 10, "single")
    expected = sick.records("single", index)
    tear_a_write(scene, sick, index, "single")
    scene.world.run_for(wait_s)
    assert outlast_journal_segments(scene, sick) == ["kept", "wal"]

    sick.power_loss()
    sick.machine.disk.open(path).truncate(size_bytes)
    fault = sick.machine.disk.fail("open", errno.EACCES, path_part=f"single-{index}/", times=-1)
    restart(scene, sick)
    assert outlast_journal_segments(scene, sick) == ["kept", "wal"]
    assert scene.findings(sick) == {Kind.REPLICAS_OFFLINE}

    fault.times = 0
    assert_recovers(scene, 6)
    assert sick.records("single", index) == expected
    assert outlast_journal_segments(scene, sick) == ["wal"]
