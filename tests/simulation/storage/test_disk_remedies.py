"""Each warning about a disk: it names the true cause, what it advises ends it, and writes resume."""

from __future__ import annotations

import errno

import pytest
from support.exhaustive import mostly_exhaustive
from support.log.batches import batch

from millstream.broker.health.findings import Kind
from millstream.broker.metadata import RESOURCE_TOPIC
from millstream.protocol.errors import ErrorCode
from simulation.clients.admin import delete_request
from simulation.replication.test_cluster_scenarios import TOPIC, controller_of
from simulation.replication.test_throttle import alter_configs
from simulation.storage.test_sick_disks import Scene

pytestmark = pytest.mark.slow

MIB = 1 << 20
SETTINGS = {
    "log.flush.offset.checkpoint.interval.ms": "60000",
    "message.max.bytes": str(64 * MIB),
}


@pytest.fixture
def scene():
    scene = Scene(SETTINGS, reserve_bytes_max=2 * MIB)
    scene.assert_writable()
    yield scene
    assert not scene.world.faults
    scene.world.close()


def leave(broker, free_bytes):
    """The free space beside the whole reserve. Other programs have the rest of a large disk."""
    disk = broker.machine.disk
    disk.total_bytes = lambda path: 1 << 30
    broker.machine.capacity_bytes = disk.names.used_bytes() - disk.size("data/.reserve") + 2 * MIB + free_bytes


def send(scene, broker, size_bytes, topic=TOPIC):
    records = batch(bytes(size_bytes), timestamp=broker.machine.clock.now_ms())
    return scene.produce(broker, scene.led_by(broker, topic)[0], topic=topic, records=records).error_code


def restart(scene, broker):
    if broker.is_running:
        broker.kill()
    broker.start()
    scene.until(lambda: broker.has_joined, 30)


def assert_recovers(scene, within_s, left=frozenset()):
    scene.world.run_for(within_s)
    assert set().union(*map(scene.findings, scene.brokers)) <= left
    scene.until(lambda: all(len(each.isr) == 3 for each in scene.partitions()), 10)
    scene.assert_writable()


REMEDIES = {
    "retention.ms": lambda scene: alter_configs(scene.cluster, RESOURCE_TOPIC, "large", retention_ms="1"),
    "retention.bytes": lambda scene: alter_configs(scene.cluster, RESOURCE_TOPIC, "large", retention_bytes="0"),
    "delete": lambda scene: scene.call(scene.third, delete_request("large"), 6),
    "enlarge": lambda scene: [leave(each, 20 * MIB) for each in scene.brokers],
}


@pytest.mark.parametrize("remedy", mostly_exhaustive(list(REMEDIES)))
@pytest.mark.parametrize(("count", "free_bytes"), mostly_exhaustive([(1, MIB), (3, MIB), (1, 0), (3, 0)]))
def test_disk_full(scene, remedy, count, free_bytes):
    scene.create("large", replicas=3)
    for broker in scene.brokers:
        assert not send(scene, broker, MIB, "large")
    full = [scene.follower, scene.third, scene.controller][:count]
    for broker in full:
        leave(broker, free_bytes)
    for broker in full:
        assert send(scene, broker, 600_000) == ErrorCode.KAFKA_STORAGE_ERROR
    scene.world.run_for(3)
    assert [scene.findings(each) for each in full] == [{Kind.DISK_FULL}] * count

    REMEDIES[remedy](scene)

    assert_recovers(scene, 4, left={Kind.DISK_NEARLY_FULL})
    assert not send(scene, scene.cluster.brokers[scene.partitions()[0].leader], 600_000)


@pytest.mark.parametrize("size_bytes", mostly_exhaustive([990_000, 1000, 100_000, 5_000_000, 50_000_000]))
def test_health_says_full_exactly_when_a_producer_is_refused(scene, size_bytes):
    """`test_free_space.py` has the finer grid."""
    scene.create("single", replicas=1)
    broker, refused = scene.follower, []
    for free_bytes in (0, size_bytes // 2, size_bytes + 300_000, 64 * MIB):
        leave(broker, free_bytes)

        refused.append(bool(send(scene, broker, size_bytes, "single")))

        if refused[-1]:
            scene.world.run_for(1)
        else:
            leave(broker, free_bytes)
        assert scene.findings(broker) == {Kind.DISK_FULL if refused[-1] else Kind.DISK_NEARLY_FULL}, free_bytes
    assert refused[0] and not refused[-1]


@pytest.mark.parametrize("role", mostly_exhaustive(["controller", "follower"]))
def test_disk_that_another_program_keeps_full_does_not_hang(scene, role):
    full = getattr(scene, role)
    full.machine.capacity_bytes = 0
    scene.keep_producing()
    scene.create("another", replicas=2)

    scene.world.run_for(12)

    assert scene.findings(full) == {Kind.DISK_FULL, Kind.REPLICAS_OFFLINE}, "it cannot create the new replicas"
    assert controller_of(scene.cluster) is not full
    scene.assert_writable()
    full.machine.capacity_bytes = None
    assert_recovers(scene, 6)


def test_disk_nearly_full(scene):
    leave(scene.follower, 50 * MIB)
    scene.assert_writable()
    assert scene.findings(scene.follower) == {Kind.DISK_NEARLY_FULL}

    leave(scene.follower, 500 * MIB)

    assert_recovers(scene, 0)


@pytest.mark.exhaustive
def test_disk_hangs(scene):
    scene.keep_producing()
    scene.hang_until_out(scene.follower)
    scene.world.run_for(1)
    assert scene.findings(scene.follower) == {Kind.DISK_HANGS, Kind.NODE_DEMOTED}

    scene.follower.machine.disk_delays.release()

    assert_recovers(scene, 10)


@pytest.mark.exhaustive
@pytest.mark.parametrize("error", [errno.EIO, errno.ENOSPC])
def test_storage_failed(scene, error):
    for broker in scene.brokers:
        broker.machine.disk.fail("datasync", error, path_part="journal")
    assert send(scene, scene.follower, 10)
    assert scene.findings(scene.follower) == {Kind.STORAGE_FAILED}

    for broker in scene.brokers:
        restart(scene, broker)

    assert_recovers(scene, 5)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("operations", "needs_restart"), [(["write"], False), (["write", "truncate"], True)])
def test_replicas_failed(scene, operations, needs_restart):
    sick = scene.follower
    for operation in operations:
        sick.machine.disk.fail(operation, errno.EIO, path_part=f"{TOPIC}-{scene.led_by(sick)[0]}", times=-1)
    assert send(scene, sick, 1000)
    scene.world.run_for(2)
    assert scene.findings(sick) == {Kind.REPLICAS_FAILED}

    sick.machine.disk.forget_faults()
    if needs_restart:
        restart(scene, sick)

    assert_recovers(scene, 10)


@pytest.mark.exhaustive
def test_journal_not_trimmed(scene):
    fault = scene.follower.machine.disk.fail("rename", errno.EACCES, path_part="logs-checkpoint", times=-1)
    scene.world.run_for(62)
    assert scene.findings(scene.follower) == {Kind.JOURNAL_NOT_TRIMMED}

    fault.times = 0

    assert_recovers(scene, 6)


def lose_unsynced_records_on_a_full_disk(scene, broker):
    """Returns the partition, and its end offset. The journal has its 3 MiB of records, and its segment has none."""
    scene.create("large", replicas=1)
    [index] = scene.led_by(broker, "large")
    assert not any(send(scene, broker, MIB // 8, "large") for _ in range(24))
    segments = broker.table.find("large", index).log.segments
    broker.kill()
    leave(broker, MIB // 8)
    for segment in segments:
        del broker.machine.disk.content(segment.log_path)[:]
    return index, 24


def test_partition_is_served_after_a_power_failure_on_a_full_disk(scene):
    broker = scene.follower
    index, end_offset = lose_unsynced_records_on_a_full_disk(scene, broker)

    restart(scene, broker)

    assert broker.table.find("large", index).log.log_end_offset == end_offset


def test_replay_leaves_the_reserve_alone_if_that_would_not_be_enough(scene):
    broker = scene.follower
    index, end_offset = lose_unsynced_records_on_a_full_disk(scene, broker)
    leave(broker, 3 * MIB // 2)

    restart(scene, broker)

    assert broker.table.find("large", index) is None
    assert broker.machine.disk.size("data/.reserve") == 2 * MIB
    leave(broker, 20 * MIB)
    scene.until(lambda: broker.table.find("large", index), 10)
    assert broker.table.find("large", index).log.log_end_offset == end_offset
