"""One failed replica never fills the disk, and heals without an operator if others have its records."""

from __future__ import annotations

import errno

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.health.findings import Kind
from simulation.clients.admin import delete_request, reassignment_request
from simulation.machines.command_line import run_command
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.storage.test_disk_remedies import MIB, assert_recovers, restart, send
from simulation.storage.test_sick_disks import Scene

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
    scene.world.run_for(15)
    assert len(scene.findings(sick) - {Kind.LEFTOVER_FILES}) == 1 and sick.node_id not in scene.partitions()[index].isr

    scene.until(lambda: sick.node_id in scene.partitions()[index].isr, 10)

    assert sick.records(TOPIC, index) == scene.third.records(TOPIC, index) != []
    assert_recovers(scene, 3)
    assert not leftovers(sick)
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

    assert_recovers(scene, 4)
    assert sick.records(TOPIC, index) == scene.third.records(TOPIC, index)


@pytest.mark.exhaustive
def test_node_serves_its_only_replicas_after_a_failed_sync_until_space_is_short(scene):
    sick = scene.follower
    sick.machine.disk.fail("datasync", errno.EIO, path_part=f"{TOPIC}-0")
    scene.world.run_for(30)
    assert sick.is_running and scene.findings(sick) == {Kind.JOURNAL_NOT_TRIMMED}
    assert not send(scene, sick, MIB // 2, "single")

    sick.machine.capacity_bytes = sick.machine.disk.names.used_bytes() + 2 * MIB

    scene.until(lambda: not sick.is_running, 30)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("scene", "is_sync"), [("3", False), ("2", True)], indirect=["scene"])
def test_node_stops_for_a_restart_when_no_copy_can_help(scene, is_sync):
    sick = scene.follower
    if is_sync:
        scene.call(scene.third, delete_request("single"), 6)
        scene.create("empty", replicas=1)
        sick.machine.disk.fail("datasync", errno.EIO, path_part=f"{TOPIC}-0")
        scene.assert_writable()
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

    assert len(in_sync) >= 2
    assert all(scene.findings(each) == {Kind.FILES_REMOVED, Kind.LEFTOVER_FILES} for each in in_sync)
    assert all(each.machine.disk.size(f"data/{TOPIC}-0/{0:020}.log") for each in in_sync)


def fail_follower(scene, leader, sick):
    [index] = scene.led_by(leader)
    sick.machine.disk.remove(f"data/{TOPIC}-{index}/partition.metadata")
    scene.until(lambda: sick.node_id not in scene.partitions()[index].isr, 10)
    return index


def test_copy_does_not_join_the_isr_with_the_offset_of_the_former_log(scene):
    sick, disk = scene.follower, scene.follower.machine.disk
    index = fail_follower(scene, scene.controller, sick)
    path = f"data/{TOPIC}-{index}"
    disk.fail("make_directory", errno.ENOSPC, path_part=path, times=-1)
    scene.until(lambda: not disk.exists(path), 30)
    former = leftovers(sick)

    scene.third.kill()
    sick.machine.capacity_bytes = disk.names.used_bytes() + 100_000
    assert send(scene, sick, 200_000, "single")
    scene.world.run_for(8)

    assert scene.partitions()[index].isr == (scene.controller.node_id,)
    assert leftovers(sick) == former


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_moved", [False, True])
def test_former_directory_stays_when_an_unclean_election_came_before_the_copy(scene, is_moved):
    sick, behind = scene.follower, scene.third
    scene.create("pair", replicas=2)
    options = ["--bootstrap-server", "{}:{}".format(*scene.cluster.bootstrap[scene.controller.node_id - 1])]
    [index] = [each.partition for each in scene.partitions("pair") if scene.controller.node_id not in each.replicas]
    assert not run_command(
        scene.world, [*["configs", "alter", "topic", "pair", "--set", "min.insync.replicas=1"], *options]
    )[0]
    behind.kill()
    scene.until(lambda: scene.partitions("pair")[index].isr == (sick.node_id,), 15)
    scene.world.run_for(1)
    assert not scene.produce(sick, index, topic="pair").error_code
    assert not scene.produce(sick, index, topic="pair").error_code
    outlast_journal_segments(scene, sick)
    sick.kill()
    segment = sick.machine.disk.open(f"data/pair-{index}/{0:020}.log")
    segment.truncate(segment.size() - 1)
    restart(scene, sick)
    restart(scene, behind)
    scene.world.run_for(2)

    assert not run_command(scene.world, ["partitions", "elect-leaders", f"pair:{index}", "--unclean", *options])[0]
    if is_moved:
        move_away_during_the_copy(scene, sick, "pair", index)
    else:
        scene.until(lambda: len(scene.partitions("pair")[index].isr) == 2, 40)
    scene.world.run_for(3)

    [former] = leftovers(sick)
    assert sick.machine.disk.size(f"data/{former}/{0:020}.log")


@pytest.mark.exhaustive
def test_former_directory_of_a_replica_that_was_moved_away_stays_until_its_topic_is_deleted(scene):
    sick = scene.follower
    [index] = scene.led_by(sick)
    tear_a_write(scene, sick, index)

    move_away_during_the_copy(scene, sick, TOPIC, index)

    scene.world.run_for(3)
    assert scene.findings(sick) == {Kind.LEFTOVER_FILES}
    scene.call(scene.third, delete_request(TOPIC), 6)
    scene.until(lambda: not any(name.endswith("-stray") for name in leftovers(sick)), 5)


def move_away_during_the_copy(scene, sick, topic, index):
    sick.machine.disk.fail("make_directory", errno.EACCES, path_part=f"{topic}-{index}", times=-1)
    scene.until(lambda: leftovers(sick), 40)
    others = [each.node_id for each in scene.brokers if each is not sick]
    scene.call(scene.controller, reassignment_request((topic, index), others), 0)
    scene.until(lambda: sick.node_id not in scene.partitions(topic)[index].replicas, 10)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("fits", "is_third_down"), [(False, False), (True, True)])
def test_copy_needs_room_for_both_directories(scene, fits, is_third_down):
    sick, disk = scene.follower, scene.follower.machine.disk
    for _ in range(6):
        assert not send(scene, scene.controller, MIB // 2)
    outlast_journal_segments(scene, sick)
    path = f"data/{TOPIC}-{fail_follower(scene, scene.controller, sick)}"
    scene.world.run_for(5)
    saved = leftovers(sick)
    sick.machine.capacity_bytes = disk.names.used_bytes() + (20 if fits else 2) * MIB
    held = disk.fail("make_directory", errno.EACCES, path_part=path, times=-1)
    if is_third_down:
        scene.third.kill()

    scene.world.run_for(24)

    assert disk.exists(path) != fits
    assert (leftovers(sick) != saved) == fits
    held.times, sick.machine.capacity_bytes = 0, None
    if is_third_down:
        restart(scene, scene.third)
    assert_recovers(scene, 6)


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
    assert scene.findings(sick) == {Kind.REPLICAS_OFFLINE, Kind.LEFTOVER_FILES}

    fault.times = 0
    assert_recovers(scene, 9)
    assert sick.records("single", index) == expected
    assert outlast_journal_segments(scene, sick) == ["wal"]
