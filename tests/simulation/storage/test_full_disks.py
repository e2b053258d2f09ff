"""Disks that refuse writes. A node gives up its partitions only to one that can write, and stops only if it must."""

from __future__ import annotations

import errno

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.topics import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from simulation.clients import admin_create_topic
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.storage.test_sick_disks import Scene

pytestmark = pytest.mark.slow

FAILOVER_S = 3


@pytest.fixture
def scene(request):
    scene = Scene({"min.insync.replicas": getattr(request, "param", "1")})
    scene.assert_writable()
    yield scene
    assert not scene.world.faults
    scene.world.close()


def fill(scene, *brokers):
    """The simulated disk has no reserve, so the journal and the metadata log keep their space in another way."""
    for broker in brokers:
        for path_part in (f"{TOPIC}-", ".write-check"):
            broker.machine.disk.fail("write", errno.ENOSPC, path_part=path_part, times=-1)
    for broker in brokers:
        assert scene.produce(broker, scene.led_by(broker)[0]).error_code == ErrorCode.KAFKA_STORAGE_ERROR


def free(scene):
    for broker in scene.brokers:
        broker.machine.disk.forget_faults()


def fail_journal(scene, broker):
    broker.machine.disk.fail("write", errno.EIO, path_part="journal", times=-1)
    assert scene.produce(broker, scene.led_by(broker)[0]).error_code


def delete_first_records(scene):
    for each in scene.partitions():
        asked = DeleteRecordsPartition(partition_index=each.partition, offset=1)
        request = DeleteRecordsRequest(topics=[DeleteRecordsTopic(name=TOPIC, partitions=[asked])], timeout_ms=5000)
        [answer] = scene.call(scene.cluster.brokers[each.leader], request, 2).topics[0].partitions
        assert (answer.error_code, answer.low_watermark) == (ErrorCode.NONE, 1)


@pytest.mark.parametrize("count", mostly_exhaustive([2, 1]))
def test_others_take_over_from_full_nodes_which_return_without_a_restart(scene, count):
    full = [scene.controller, scene.follower][:count]

    fill(scene, *full)

    scene.until(lambda: not any(map(scene.led_by, full)), FAILOVER_S)
    scene.assert_writable()
    scene.world.run_for(10)
    assert all(map(scene.is_out, full))
    delete_first_records(scene)
    free(scene)
    scene.until(scene.cluster.is_quiet, 10)
    assert not any(broker.failure for broker in scene.brokers)


@pytest.mark.parametrize("is_at_once", mostly_exhaustive([True, False]))
def test_cluster_deletes_records_and_later_writes_again_when_all_disks_are_full(scene, is_at_once):
    if is_at_once:
        fill(scene, *scene.brokers)
    else:
        for broker in scene.brokers:
            fill(scene, broker)
            scene.world.run_for(FAILOVER_S)
            if broker is not scene.brokers[-1]:
                scene.assert_writable()

    scene.world.run_for(10)

    assert scene.cluster.running == scene.brokers
    delete_first_records(scene)
    free(scene)
    scene.until(scene.cluster.is_quiet, 10)
    scene.world.run_for(5)
    scene.assert_writable()


@pytest.mark.exhaustive
@pytest.mark.parametrize("scene", ["2"], indirect=True)
def test_full_leaders_stay_when_too_few_replicas_could_commit_without_them(scene):
    leaders = [each.leader for each in scene.partitions()]

    fill(scene, scene.controller, scene.follower)

    scene.world.run_for(10)
    assert [each.leader for each in scene.partitions()] == leaders
    delete_first_records(scene)
    free(scene)
    scene.assert_writable()


@pytest.mark.exhaustive
def test_no_leadership_moves_when_all_disks_get_space_at_about_the_same_time(scene, caplog):
    fill(scene, *scene.brokers)
    scene.world.run_for(10)
    caplog.clear()

    for broker in scene.brokers:
        broker.machine.disk.forget_faults()
        scene.world.run_for(0.5)
    scene.world.run_for(10)

    assert "its disk refuses writes" not in caplog.text
    scene.assert_writable()


@pytest.mark.exhaustive
def test_another_replica_leads_when_only_one_partition_cannot_be_written(scene):
    sick = scene.follower
    [index] = scene.led_by(sick)
    sick.machine.disk.fail("write", errno.EIO, path_part=f"{TOPIC}-{index}", times=-1)

    assert scene.produce(sick, index).error_code == ErrorCode.KAFKA_STORAGE_ERROR

    scene.until(lambda: not scene.led_by(sick), FAILOVER_S)
    scene.assert_writable()
    scene.until(lambda: sum(sick.node_id in each.isr for each in scene.partitions()) == 2, 10)


@pytest.mark.exhaustive
def test_no_leadership_moves_for_a_partition_without_other_replicas(scene):
    scene.create("single", replicas=1)
    sick = scene.follower
    sick.machine.disk.fail("write", errno.EIO, path_part="single-", times=-1)

    assert scene.produce(sick, scene.led_by(sick, "single")[0], topic="single").error_code

    scene.world.run_for(5)
    assert scene.cluster.is_healed() and scene.led_by(sick)


@pytest.mark.exhaustive
def test_node_with_a_failed_journal_stops_only_when_the_others_keep_a_majority(scene):
    first, second = scene.follower, scene.third
    fail_journal(scene, first)
    scene.until(lambda: not first.is_running, FAILOVER_S)
    scene.world.run_for(1)

    fail_journal(scene, second)

    scene.until(lambda: not scene.led_by(second), FAILOVER_S)
    assert not scene.produce(scene.controller, 0, acks=1).error_code
    assert second.is_running
    first.machine.disk.forget_faults()
    first.start()
    scene.until(lambda: not second.is_running, 10)
    assert "journal" in second.failure


@pytest.mark.exhaustive
def test_node_with_a_failed_journal_runs_while_it_has_the_last_replica_in_sync(scene):
    last, full = scene.third, [scene.controller, scene.follower]
    fill(scene, *full)
    scene.until(lambda: not any(map(scene.led_by, full)), FAILOVER_S)
    scene.assert_writable()

    fail_journal(scene, last)

    scene.world.run_for(10)
    assert all(last.leads(TOPIC, index) for index in range(3))
    free(scene)
    scene.until(lambda: not last.is_running, 15)
    scene.assert_writable()


@pytest.mark.parametrize("path_part", mostly_exhaustive(["", "journal", "metadata"]))
@pytest.mark.parametrize("which", mostly_exhaustive(["controller", "follower", "all"]))
def test_nodes_return_without_a_restart_when_their_logs_have_lacked_space(scene, which, path_part):
    full = scene.brokers if which == "all" else [getattr(scene, which)]
    for broker in full:
        broker.machine.disk.fail("write", errno.ENOSPC, path_part=path_part, times=-1)
    scene.keep_producing()
    scene.client.spawn(admin_create_topic(scene.cluster.bootstrap[scene.third.node_id - 1], "another", 1, 1))

    scene.world.run_for(9)
    if which != "all":
        scene.assert_writable()
    free(scene)

    scene.world.run_for(3)
    scene.until(lambda: all(len(each.isr) == 3 for each in scene.partitions()), 60)
    scene.assert_writable()
    assert not any(broker.failure for broker in scene.brokers)


@pytest.mark.exhaustive
def test_full_node_stays_out_of_idle_partitions_and_no_producer_waits_for_it(scene):
    fill(scene, scene.follower)
    scene.until(lambda: scene.is_out(scene.follower), 1)
    scene.world.run_for(1)
    before = scene.partitions()

    for each in before:
        scene.world.run_for(2.7)
        sent_s = scene.world.now_s
        assert not scene.produce(scene.cluster.brokers[each.leader], each.partition).error_code
        assert scene.world.now_s - sent_s < 0.1

    assert scene.partitions() == before


@pytest.mark.exhaustive
def test_follower_stays_in_sync_when_the_retry_of_its_write_succeeds(scene):
    before = scene.partitions()
    scene.follower.machine.disk.fail("write", errno.EIO, path_part=f"{TOPIC}-", times=2)

    assert not scene.produce(scene.third, scene.led_by(scene.third)[0]).error_code

    scene.world.run_for(2)
    assert scene.partitions() == before and not scene.findings(scene.follower)


@pytest.mark.exhaustive
def test_only_one_node_stops_when_two_journals_fail_together(scene):
    for broker in (scene.controller, scene.follower):
        fail_journal(scene, broker)

    scene.world.run_for(10)

    assert len(scene.cluster.running) == 2
    scene.assert_writable()


@pytest.mark.exhaustive
@pytest.mark.parametrize("scene", ["2"], indirect=True)
def test_all_partitions_take_writes_when_each_node_loses_the_files_of_another(scene):
    for index, broker in enumerate(scene.brokers):
        broker.machine.disk.remove_directory(f"data/{TOPIC}-{index}")
        scene.world.run_for(3)

    scene.world.run_for(15)

    assert scene.cluster.running == scene.brokers
    scene.assert_writable()
    scene.world.run_for(10)
    assert len(scene.cluster.running) >= 2, "the last may stop for a restart when the others have new copies"
    scene.assert_writable()


@pytest.mark.exhaustive
def test_leader_stays_when_the_retry_of_a_read_for_its_followers_succeeds(scene):
    scene.create("new", replicas=3)
    before = scene.partitions("new")
    fault = scene.third.machine.disk.fail("read", errno.EIO, path_part="new-")

    scene.assert_writable("new")

    scene.world.run_for(3)
    assert (fault.times, scene.partitions("new"), scene.findings(scene.third)) == (0, before, set())
