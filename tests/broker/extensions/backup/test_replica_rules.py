"""Which replicas in backups count as complete, and what a new cluster gets from the backups of several nodes."""

import shutil

import msgspec
import pytest
from support.processes.backups import state_of, synced_around
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.extensions.backup import check_backup, create_backup, restore_backup
from millstream.broker.extensions.backup.combining import Source, choose_replicas
from millstream.broker.extensions.backup.completeness import Completeness, CopiedNode, compare
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, PartitionRecord, TopicRecord
from millstream.wal import StorageError


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    """Of two nodes. Clients write between the backups, and a group reads that."""
    directory, controller = tmp_path_factory.mktemp("cluster"), f"127.0.0.1:{free_ports(1)[0]}"
    quorum = {"controller.quorum.voters": f"1@{controller}", "controller.listener.names": "CONTROLLER"}
    first = ThreadNode(directory / "1", {**quorum, "node.id": "1"})
    second = ThreadNode(directory / "2", {**quorum, "node.id": "2", "process.roles": "broker"})
    first.settings["listeners"] += f",CONTROLLER://{controller}"
    paths = [str(node.directory / "backup") for node in (first, second)]
    with first, second:
        first.create("__consumer_offsets", assignment=[[2]], configs={"cleanup.policy": "compact"})
        for topic, replicas in {"first": [1], "second": [2], "both": [1, 2]}.items():
            first.create(topic, "ab", assignment=[replicas])
        first.delete_before("second", 1)
        create_backup(str(first.data), paths[0])
        first.write("first", "c")
        first.write("both", "c")
        commit_offsets(first.client, "billing", {("first", 0): 3})
        create_backup(str(second.data), paths[1])
    return paths


@pytest.fixture(scope="module")
def sources(backups):
    return check_backup(backups[0], others=backups[1:]).sources


def image_with(source, **fields):
    """Metadata with only the topic `both`. `fields` change its partition."""
    record = PartitionRecord(source.node.image.topic("both").topic_id, 0, [1, 2], [1, 2], 1)
    record = msgspec.structs.replace(record, **fields)
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([TopicRecord("both", record.topic_id), record])
    return delta.complete(1)


def copied_with(source, **fields):
    return CopiedNode(source.directory, source.node.node_id, source.manifest.files, image_with(source, **fields))


@pytest.mark.parametrize(
    ("when_copied", "newest", "kind"),
    [
        ({}, {}, None),
        ({}, {"isr": [2], "eligible_replicas": [1]}, None),
        ({}, {"isr": [2]}, "behind"),
        ({}, {"replicas": [2], "isr": [2]}, "elsewhere"),
        ({}, {"adding_replicas": [2]}, "moving"),
        ({"isr": [2]}, {}, "lost"),
        ({}, {"topic_id": b"n" * 16, "partition_epoch": 1}, "new"),
        ({"topic_id": b"n" * 16}, {"topic_id": b"n" * 16}, "new"),
        ({"topic_id": b"n" * 16}, {"topic_id": b"n" * 16, "partition_epoch": 1}, "lost"),
    ],
)
def test_replica_is_only_complete_when_it_was_in_sync_all_the_time(sources, when_copied, newest, kind):
    found = compare(image_with(sources[0], **newest), [copied_with(sources[0], **when_copied)])

    assert found == Completeness(**({kind: ["both-0"]} if kind else {}))


@pytest.mark.parametrize(
    ("isr", "ends", "chosen"), [([1, 2], (9, 5), 2), ([1], (5, 9), 1), ([3], (9, 5), 1), ([3], (5, 9), 2)]
)
def test_latest_replica_in_sync_is_chosen_or_else_the_longest(sources, isr, ends, chosen):
    copied = [Source(each.directory, each.manifest, copied_with(each, isr=isr)) for each in sources]
    segment_ends = {(node_id, "both-0"): end for node_id, end in enumerate(ends, 1)}

    assert choose_replicas(image_with(sources[0]), copied, segment_ends) == {"both-0": chosen}


def test_new_cluster_needs_the_partitions_of_all_nodes(backups):
    with pytest.raises(StorageError, match="only other nodes have: second-0"):
        check_backup(backups[0], as_new_cluster=True)
    assert "second-0" in check_backup(backups[0], as_new_cluster=True, accept_loss=True).missing


def test_node_that_returns_to_its_cluster_changes_no_offsets(backups, tmp_path):
    assert restore_backup(backups[1], str(tmp_path)).reconciled.groups == []


def test_new_cluster_has_its_own_id_the_newest_records_and_no_offset_beyond_them(backups, tmp_path):
    checked = restore_backup(backups[0], str(tmp_path / "data"), others=backups[1:], as_new_cluster=True)

    with ThreadNode(tmp_path) as node:
        assert node.client.metadata([]).cluster_id != checked.manifest.cluster_id
        assert [node.read(topic) for topic in ("first", "second", "both")] == ["ab", "b", "abc"]
        assert committed_offsets(node.client, "billing") == {("first", 0): 2}


def test_copies_of_several_processes_are_synced_before_they_look_complete(backups, tmp_path):
    data, backup, restored, combined = (tmp_path / name for name in ("data", "backup", "restored", "combined"))
    for source, target in zip(backups, (data, data / "processes/1"), strict=True):
        shutil.copytree(source, target, ignore=shutil.ignore_patterns("backup.json"))

    for new, marker, copy in [
        (backup, "backup.json", lambda: create_backup(str(data), str(backup))),
        (restored, "metadata", lambda: restore_backup(str(backup), str(restored))),
        (combined, "metadata", lambda: restore_backup(str(backup), str(combined), as_new_cluster=True)),
    ]:
        with synced_around(new / marker) as (before, after):
            copy()

        # A restore appends to journals with durable writes, which need no sync.
        paths = [path for path in new.rglob("[!.]*") if new == backup or path.suffix != ".wal"]
        assert [path for path in (tmp_path, *paths) if state_of(path) not in before] == []
        assert state_of(new) in after
