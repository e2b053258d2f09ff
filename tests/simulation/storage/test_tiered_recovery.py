"""Tiered storage after lost disks, unclean elections and restores: nothing that was uploaded is destroyed."""

from __future__ import annotations

from copy import deepcopy
from random import Random

import pytest

from millstream.broker.health.findings import Kind
from millstream.broker.metadata import RESOURCE_BROKER, RESOURCE_TOPIC, owner_of, place_of
from millstream.broker.partition import IsolationLevel
from millstream.protocol.errors import ErrorCode, KafkaError
from simulation.clients import admin_create_topic
from simulation.machines.broker import DATA_DIRECTORY
from simulation.machines.filesystem import SimulatedFilesystem
from simulation.machines.object_store import store_has_only_copies
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_throttle import alter_configs
from simulation.replication.test_transaction_scenarios import run
from simulation.storage.test_tiered_storage import (
    copies,
    delete_records,
    delete_topic,
    findings,
    isr,
    keys,
    local_start,
    start,
    wait_for_finding,
    write,
)

pytestmark = pytest.mark.exhaustive

UNCLEAN = {"unclean.leader.election.enable": "true"}


def until(cluster, what, holds):
    cluster.world.poll_until(holds, within_s=120, what=what)


def numbers(first, end):
    return [b"%d" % number for number in range(first, end)]


def write_and_upload(cluster, first, end):
    write(cluster, first, end)
    leader = leader_of(cluster)
    log = leader.table.find(TOPIC, 0).log
    until(cluster, "the closed segments are uploaded", lambda: copies(leader).end_offset >= log.active.base_offset)


def logs_in_store(cluster):
    """The segment files that the metadata names."""
    ids = {each.segment_id.hex() for each in copies(leader_of(cluster)).segments}
    return {key for key in cluster.world.object_store.objects if key.removesuffix(".log")[-32:] in ids}


def snapshot(cluster):
    return {broker: deepcopy(broker.machine.disk.names) for broker in cluster.running}


def restore(cluster, disks, inode):
    for broker, names in disks.items():
        broker.kill()
        broker.machine.disk = SimulatedFilesystem(names=deepcopy(names), now_ms=broker.machine.clock.now_ms).kill()
        broker.inode = inode
    cluster.start()
    until(cluster, "the restored cluster runs", cluster.is_quiet)


def replicas(cluster):
    leader = leader_of(cluster)
    return leader, next(each for each in cluster.running if each is not leader and each.table.find(TOPIC, 0))


def leave_follower_behind(cluster, first, end):
    leader, follower = replicas(cluster)
    follower.kill()
    until(cluster, "the follower has left", lambda: len(isr(leader)) == 1)
    write_and_upload(cluster, first, end)
    return leader, follower


def replace_leader(cluster, leader, follower):
    leader.kill()
    follower.start()
    until(cluster, "the follower leads", lambda: follower.leads(TOPIC, 0))
    leader.start()
    until(cluster, "the replicas agree", cluster.is_quiet)


def lose_directories(lost):
    for broker in lost:
        broker.kill()
        broker.machine.disk.remove_directory(f"{DATA_DIRECTORY}/{TOPIC}-0")
    for broker in lost:
        broker.start()


def lose_replicas(cluster):
    lose_directories(lost := replicas(cluster))
    until(cluster, "a replica leads", lambda: cluster.is_quiet() and any(each.leads(TOPIC, 0) for each in lost))


@pytest.mark.parametrize("seed", range(1, 21))
def test_uploaded_and_new_records_survive_lost_disks_unclean_elections_and_restores(seed):
    cluster, rng = start(replicas=2, settings=UNCLEAN, seed=seed), Random(seed)
    store, uploaded = cluster.world.object_store, set()
    write_and_upload(cluster, 0, 3)
    for first, mishap in zip((100, 200, 300), rng.sample(("lost disks", "unclean", "restore"), 3), strict=True):
        leader, end = leader_of(cluster), first + rng.randrange(2, 6)
        pair = leave_follower_behind(cluster, first, end) if mishap == "unclean" else None
        kept = keys(leader)[: copies(leader).end_offset]
        uploaded |= logs_in_store(cluster)
        if pair:
            replace_leader(cluster, *pair)
        elif mishap == "lost disks":
            lose_replicas(cluster)
        else:
            disks = snapshot(cluster)
            write_and_upload(cluster, first, end)
            uploaded |= logs_in_store(cluster)
            restore(cluster, disks, rng.choice(("original", "copy")))

        write_and_upload(cluster, end, end + 4)
        until(cluster, "the replicas agree", cluster.is_quiet)

        assert uploaded <= store.objects.keys(), f"no uploaded segment is deleted: {mishap}"
        for found in map(keys, replicas(cluster)):
            assert found[: len(kept)] == kept, f"uploaded records stay readable: {mishap}"
            assert found[-4:] == numbers(end, end + 4), f"new records stay readable: {mishap}"
    assert not cluster.world.faults
    cluster.world.close()


def test_empty_replica_continues_after_the_uploads_although_the_store_hangs():
    cluster = start(replicas=2, settings=UNCLEAN)
    write_and_upload(cluster, 0, 3)
    cluster.world.object_store.unanswered = {"head", "get_range"}
    lost = replicas(cluster)

    lose_directories(lost)

    until(cluster, "a replica leads", lambda: any(each.leads(TOPIC, 0) for each in lost))
    assert keys(leader_of(cluster)) == numbers(0, 2)
    cluster.world.close()


def test_new_records_get_no_offsets_of_deleted_ones_after_an_unclean_election():
    cluster = start(replicas=2, settings=UNCLEAN)
    write(cluster, 0, 1)
    leader, follower = leave_follower_behind(cluster, 1, 5)
    run(cluster, delete_records(cluster, 5))

    replace_leader(cluster, leader, follower)
    write_and_upload(cluster, 5, 11)

    assert keys(follower) == numbers(5, 11)
    cluster.world.close()


@pytest.mark.parametrize("is_lost", [False, True])
def test_unclean_leader_keeps_its_records_while_the_store_cannot_supply_them(is_lost):
    cluster = start(replicas=2, settings=UNCLEAN)
    store = cluster.world.object_store
    write(cluster, 0, 1)
    leader, follower = leave_follower_behind(cluster, 1, 3)
    store.objects, store.refused = ({}, set()) if is_lost else (store.objects, {"get_range"})

    leader.kill()
    follower.start()
    if not is_lost:
        cluster.world.run_for(15)
        assert (follower.leads(TOPIC, 0), local_start(follower)) == (False, 0)
        assert Kind.REMOTE_READS_FAIL in findings(cluster)
        store.refused = set()

    until(cluster, "the follower leads", lambda: follower.leads(TOPIC, 0))
    assert keys(follower) == numbers(0, 1 if is_lost else 2)
    cluster.world.close()


@pytest.mark.parametrize("deleted", ["records", "topic", "tiering"])
def test_copy_deletes_inherited_objects_only_after_the_hand_over(deleted):
    cluster = start(nodes=1, replicas=1)
    store, node = cluster.world.object_store, leader_of(cluster)
    # A hand-over to the original does not count for its copy.
    alter_configs(cluster, RESOURCE_BROKER, "", remote_log_delete_inherited="true")
    write_and_upload(cluster, 0, 3)
    until(cluster, "failed attempts are deleted", lambda: store_has_only_copies(cluster))
    inherited = dict(store.objects)
    restore(cluster, snapshot(cluster), "copy")
    write_and_upload(cluster, 3, 5)
    assert keys(node) == numbers(0, 5)
    assert Kind.REMOTE_OBJECTS_INHERITED in findings(cluster)

    if deleted == "tiering":
        alter_configs(
            cluster, RESOURCE_TOPIC, TOPIC, remote_storage_enable="false", remote_log_delete_on_disable="true"
        )
    else:
        run(cluster, delete_topic(cluster) if deleted == "topic" else delete_records(cluster, 5))
    until(cluster, "the copy has deleted its own objects", lambda: store.objects.keys() <= inherited.keys())
    cluster.world.run_for(15)
    assert store.objects == inherited

    if deleted == "topic":
        run(cluster, admin_create_topic(cluster.bootstrap[0], TOPIC, 1, 1, {}))
    alter_configs(cluster, RESOURCE_BROKER, "", remote_log_delete_inherited="true")
    until(cluster, "the inherited objects are deleted", lambda: not store.objects)
    assert not findings(cluster)
    cluster.world.close()


def test_cloned_machine_counts_as_a_copy_when_the_store_is_newer(caplog):
    cluster = start(nodes=1, replicas=1)
    write_and_upload(cluster, 0, 3)
    disks = snapshot(cluster)
    write_and_upload(cluster, 3, 5)
    uploaded = logs_in_store(cluster)

    restore(cluster, disks, "original")
    run(cluster, delete_records(cluster, 1))

    wait_for_finding(cluster, Kind.REMOTE_OBJECTS_UNKNOWN)
    assert Kind.REMOTE_OBJECTS_INHERITED in findings(cluster)
    store = cluster.world.object_store
    assert uploaded <= store.objects.keys()

    named = " ".join(each for each in caplog.messages if "unknown objects" in each)
    store.delete([key for key in store.objects if key in named])
    until(cluster, "the warning ends", lambda: Kind.REMOTE_OBJECTS_UNKNOWN not in findings(cluster))
    assert keys(leader_of(cluster)) == numbers(1, 3)
    cluster.world.close()


@pytest.mark.parametrize("is_clone", [True, False])
def test_node_uploads_but_deletes_no_object_until_the_store_can_be_listed(is_clone):
    cluster = start(nodes=1, replicas=1)
    store = cluster.world.object_store
    write_and_upload(cluster, 0, 3)
    disks = snapshot(cluster)
    write_and_upload(cluster, 3, 5)
    first, store.refused = min(logs_in_store(cluster)), {"list"}

    restore(cluster, disks if is_clone else snapshot(cluster), "original")
    before = set(store.objects)
    run(cluster, delete_records(cluster, 1))
    write_and_upload(cluster, 5, 9)
    wait_for_finding(cluster, Kind.REMOTE_LISTINGS_FAIL)
    assert set(store.objects) > before

    store.refused = set()
    write_and_upload(cluster, 9, 10)
    if is_clone:
        wait_for_finding(cluster, Kind.REMOTE_OBJECTS_INHERITED)
        assert before < set(store.objects)
    else:
        until(cluster, "the object is deleted", lambda: first not in store.objects)
    cluster.world.close()


def test_node_uploads_after_a_start_although_listings_and_deletions_hang():
    cluster = start(nodes=1, replicas=1)
    write_and_upload(cluster, 0, 3)
    cluster.world.object_store.unanswered = {"list", "delete"}

    restore(cluster, snapshot(cluster), "original")
    run(cluster, delete_records(cluster, 1))

    write_and_upload(cluster, 3, 5)
    assert copies(leader_of(cluster)).end_offset == 4
    cluster.world.close()


@pytest.mark.parametrize(
    ("operation", "kind"),
    [
        ("put", Kind.REMOTE_UPLOADS_FAIL),
        ("get_range", Kind.REMOTE_UPLOADS_FAIL),
        ("list", Kind.REMOTE_LISTINGS_FAIL),
        ("delete", Kind.REMOTE_DELETIONS_FAIL),
    ],
)
def test_health_names_a_refused_operation_until_the_work_resumes(operation, kind):
    cluster = start(nodes=1, replicas=1)
    node, store = leader_of(cluster), cluster.world.object_store
    write_and_upload(cluster, 0, 2)
    store.refused = {operation}
    run(cluster, delete_records(cluster, 1))
    write(cluster, 2, 7)

    wait_for_finding(cluster, kind)
    [finding] = node.node._partition_services.findings()
    assert finding.partitions == (f"{TOPIC}-0",) and f"Cause: no response to {operation}." in finding.advice

    store.refused = set()
    until(cluster, "segments move to the store", lambda: copies(node).end_offset == 6 and local_start(node) > 2)
    until(cluster, "objects are deleted", lambda: store_has_only_copies(cluster) and not findings(cluster))
    assert keys(node) == numbers(1, 7)
    cluster.world.close()


def test_health_names_topics_that_are_newer_than_the_metadata():
    cluster = start(nodes=1, replicas=1)
    node, old = leader_of(cluster), snapshot(cluster)
    run(cluster, admin_create_topic(cluster.bootstrap[0], "newer", 1, 1, {}))
    cluster.world.run_for(2)
    newer = snapshot(cluster)

    for backup, expected in ((old, [(Kind.REPLICAS_UNKNOWN, ("newer-0",))]), (newer, [])):
        disks = snapshot(cluster)
        disks[node].directory(DATA_DIRECTORY).visible["metadata"] = backup[node].directory(f"{DATA_DIRECTORY}/metadata")
        restore(cluster, disks, "original")
        assert [(each.kind, each.partitions) for each in node.node._partition_services.findings()] == expected
    cluster.world.close()


def test_cluster_stays_the_owner_when_its_nodes_move_one_at_a_time():
    cluster = start()
    write_and_upload(cluster, 0, 2)
    owner = owner_of(leader_of(cluster).image)

    for broker in cluster.running:
        broker.kill()
        until(cluster, "another controller is active", lambda: any(each.quorum.is_leader for each in cluster.running))
        broker.inode = "moved"
        broker.start()
        until(cluster, "the node has joined", cluster.is_quiet)
        until(cluster, "its place is known", lambda each=broker: place_of(each.image, each.node_id).inode == "moved")
    restore(cluster, snapshot(cluster), "moved")
    assert owner_of(leader_of(cluster).image) == owner

    restore(cluster, snapshot(cluster), "copy")
    assert owner_of(leader_of(cluster).image) != owner
    cluster.world.close()


def test_all_replicas_keep_their_segments_until_the_uploads_can_be_read():
    cluster = start(replicas=2)
    cluster.world.object_store.refused = {"get_range"}
    write_and_upload(cluster, 0, 6)

    wait_for_finding(cluster, Kind.REMOTE_UPLOADS_FAIL)
    assert list(map(local_start, replicas(cluster))) == [0, 0]

    cluster.world.object_store.refused = set()
    until(cluster, "local segments are deleted", lambda: all(map(local_start, replicas(cluster))))
    cluster.world.close()


def test_health_reports_a_lost_object_until_its_records_are_deleted():
    cluster = start(nodes=1, replicas=1)
    write_and_upload(cluster, 0, 6)
    until(cluster, "local segments are deleted", lambda: local_start(leader_of(cluster)))
    cluster.world.run_for(2)
    del cluster.world.object_store.objects[min(logs_in_store(cluster))]
    restore(cluster, snapshot(cluster), "original")

    wait_for_finding(cluster, Kind.REMOTE_OBJECTS_MISSING)

    run(cluster, delete_records(cluster, 1))
    assert Kind.REMOTE_OBJECTS_MISSING not in findings(cluster)
    cluster.world.close()


@pytest.mark.parametrize("inode", ["original", "copy"])
def test_only_its_owner_uploads_a_lost_object_again(inode):
    cluster = start(nodes=1, replicas=1)
    node, store = leader_of(cluster), cluster.world.object_store
    store.refused = {"get_range"}
    write_and_upload(cluster, 0, 6)
    content = store.objects.pop(key := min(logs_in_store(cluster)))
    store.refused = set()

    restore(cluster, snapshot(cluster), inode)

    if inode == "original":
        until(cluster, "local segments are deleted", lambda: local_start(node))
        assert store.objects[key] == content
        until(cluster, "the warning ends", lambda: Kind.REMOTE_OBJECTS_MISSING not in findings(cluster))
    else:
        wait_for_finding(cluster, Kind.REMOTE_UPLOADS_FAIL)
        assert key not in store.objects
    cluster.world.close()


def upload_in_progress(cluster, first):
    """Returns the disks at a moment at which the metadata names a running upload, which then succeeds."""
    node = leader_of(cluster)
    write(cluster, first, first + 1)
    while copies(node).end_offset < first:
        cluster.world.run_until(lambda: copies(node).copying, within_s=60, what="an upload has begun")
        disks = snapshot(cluster)
        cluster.world.run_until(lambda: not copies(node).copying, within_s=60, what="it has ended")
    return disks


def test_machine_cloned_during_an_upload_leaves_that_upload_to_the_original():
    cluster = start(nodes=1, replicas=1)
    write_and_upload(cluster, 0, 2)
    disks = upload_in_progress(cluster, 2)
    write_and_upload(cluster, 3, 4)
    uploaded = logs_in_store(cluster)

    restore(cluster, disks, "original")
    cluster.world.run_for(10)

    assert uploaded <= cluster.world.object_store.objects.keys()
    cluster.world.close()


def restore_old_metadata(cluster, moment):
    """The store refuses listings afterwards, so nothing is taken back yet."""
    node, old = leader_of(cluster), snapshot(cluster)
    write_and_upload(cluster, 0, 2)
    during = upload_in_progress(cluster, 2)
    write_and_upload(cluster, 3, 8)
    until(cluster, "local segments are deleted", lambda: local_start(node) > 3)
    cluster.world.run_for(2)
    disks, backup = snapshot(cluster), during if moment == "during an upload" else old
    disks[node].directory(DATA_DIRECTORY).visible["metadata"] = backup[node].directory(f"{DATA_DIRECTORY}/metadata")
    cluster.world.object_store.refused = {"list"}
    restore(cluster, disks, "copy")
    return node, node.table.find(TOPIC, 0)


def read_error(partition, offset):
    with pytest.raises(KafkaError) as raised:
        partition.read(offset, max_bytes=1, isolation=IsolationLevel.READ_UNCOMMITTED, at_least_one_batch=True)
    return raised.value.code


@pytest.mark.parametrize("is_empty", [False, True])
def test_partition_starts_at_its_local_log_if_the_later_uploads_never_return(is_empty):
    cluster = start(nodes=1, replicas=1)
    node, partition = restore_old_metadata(cluster, "before the first upload")
    if is_empty:
        cluster.world.object_store.objects, cluster.world.object_store.refused = {}, set()

    until(cluster, "the search has ended", lambda: partition.log_start_offset == local_start(node))

    assert read_error(partition, 3) is ErrorCode.OFFSET_OUT_OF_RANGE
    cluster.world.close()


@pytest.mark.parametrize("moment", ["before the first upload", "during an upload"])
def test_metadata_from_a_backup_takes_the_later_uploads_back(moment):
    cluster = start(nodes=1, replicas=1)
    node, partition = restore_old_metadata(cluster, moment)
    assert (partition.log_start_offset, read_error(partition, 3)) == (0, ErrorCode.KAFKA_STORAGE_ERROR)
    assert read_error(partition, 100) is ErrorCode.OFFSET_OUT_OF_RANGE

    cluster.world.object_store.refused = set()

    until(cluster, "the uploads are known", lambda: copies(node).end_offset >= 7)
    assert keys(node) == numbers(0, 8)
    cluster.world.close()


@pytest.mark.parametrize("reason", ["expired", "deleted"])
def test_restored_cluster_uploads_although_the_objects_of_its_backup_are_gone(reason):
    cluster = start(nodes=1, replicas=1)
    node, store = leader_of(cluster), cluster.world.object_store
    write_and_upload(cluster, 0, 3)
    if reason == "expired":  # the records have the timestamp 0
        alter_configs(cluster, RESOURCE_TOPIC, TOPIC, retention_ms=str(node.machine.clock.now_ms() + 5000))
    disks, inherited = snapshot(cluster), logs_in_store(cluster)
    if reason == "deleted":
        write_and_upload(cluster, 3, 5)
        run(cluster, delete_records(cluster, 3))
    until(cluster, "the objects are gone", lambda: not store.objects.keys() & inherited)

    restore(cluster, disks, "copy")
    write_and_upload(cluster, 5, 8)

    assert inherited and copies(node).end_offset >= 5
    cluster.world.close()


def test_restored_cluster_uploads_nothing_to_an_empty_store_until_its_objects_are_given_up():
    cluster = start(nodes=1, replicas=1)
    store = cluster.world.object_store
    write_and_upload(cluster, 0, 3)
    store.objects = {}

    restore(cluster, snapshot(cluster), "copy")
    write(cluster, 3, 5)
    cluster.world.run_for(5)

    assert not store.objects
    assert Kind.REMOTE_UPLOADS_FAIL in findings(cluster)

    first_local = local_start(leader_of(cluster))
    alter_configs(cluster, RESOURCE_TOPIC, TOPIC, remote_storage_enable="false", remote_log_delete_on_disable="true")
    until(cluster, "the warning ends", lambda: Kind.REMOTE_UPLOADS_FAIL not in findings(cluster))
    alter_configs(cluster, RESOURCE_TOPIC, TOPIC, remote_storage_enable="true")
    write_and_upload(cluster, 5, 7)

    assert store.objects
    assert keys(leader_of(cluster)) == numbers(first_local, 7)
    cluster.world.close()


def test_copy_takes_no_records_of_its_original_for_offsets_that_it_has_discarded():
    cluster = start(nodes=1, replicas=1)
    node, disks = leader_of(cluster), snapshot(cluster)
    write_and_upload(cluster, 0, 6)
    restore(cluster, disks, "copy")
    write_and_upload(cluster, 100, 106)
    until(cluster, "local segments are deleted", lambda: local_start(node))
    alter_configs(cluster, RESOURCE_TOPIC, TOPIC, remote_storage_enable="false", remote_log_delete_on_disable="true")
    until(cluster, "its objects are deleted", lambda: not copies(node).attempts)
    kept = keys(node)

    alter_configs(cluster, RESOURCE_TOPIC, TOPIC, remote_storage_enable="true")
    write_and_upload(cluster, 106, 107)

    assert keys(node) == [*kept, b"106"]
    cluster.world.close()
