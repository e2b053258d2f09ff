"""A backup is whole or refused, and neither a restore nor a recovery replaces what exists."""

import errno
import json
import os
import shutil
from contextlib import nullcontext

import pytest
from support.faults.directory_tree import tree
from support.processes.backups import once_after, state_of, synced_around
from support.thread_node import ThreadNode

from millstream.broker.client.topics import delete_topic
from millstream.broker.extensions.backup import check_backup, create_backup, recover_partitions, restore_backup
from millstream.broker.extensions.backup.node_backup import NodeBackup
from millstream.broker.metadata_log import WrongDirectory, read_metadata
from millstream.broker.platform.data_directory import DirectoryInUse, no_changed_files
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN, Record, build_batch
from millstream.wal import CorruptionError, OsFilesystem, StorageError

SEGMENT = f"orders-0/{0:020d}.log"


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """The backup of a stopped node."""
    with ThreadNode(tmp_path_factory.mktemp("original")) as node:
        node.create("orders", "abc", partitions=2)
        for topic, configs in {"aged": {}, "kept": {"retention.ms": "-1"}}.items():
            node.create(topic, configs=configs)
            node.write(topic, "a", timestamp=1000)
    create_backup(str(node.data), str(node.directory / "backup"))
    return node.directory / "backup"


@pytest.fixture
def backup(original, tmp_path):
    return shutil.copytree(original, tmp_path / "backup")


@pytest.fixture
def data(original, tmp_path):
    return shutil.copytree(original, tmp_path / "data", ignore=shutil.ignore_patterns("backup.json"))


def flip(path, position):
    content = bytearray(path.read_bytes())
    content[position] ^= 1
    path.write_bytes(content)


def batches(letters, first=0, **header):
    records = [Record(offset, 1, None, letter.encode()) for offset, letter in enumerate(letters, first)]
    return b"".join(build_batch([each], base_offset=each.offset, **header) for each in records)


def change_manifest(backup, **fields):
    path = backup / "backup.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


@pytest.mark.parametrize(("is_restore", "marker"), [(False, "backup.json"), (True, "metadata")])
def test_copy_is_synced_before_it_looks_complete(original, data, tmp_path, is_restore, marker):
    copy, source = (restore_backup, original) if is_restore else (create_backup, data)
    new = tmp_path / "year/month/new"

    with synced_around(new / marker) as (before, after):
        copy(str(source), str(new))

    assert [path for path in (*new.parents[:3], *new.rglob("[!.]*")) if state_of(path) not in before] == []
    assert state_of(new) in after


# --- backup ---


@pytest.mark.parametrize(("code", "succeeds"), [(errno.EACCES, True), (errno.EINVAL, True), (errno.EIO, False)])
def test_parent_of_a_backup_may_refuse_its_sync_but_not_fail_in_it(data, tmp_path, monkeypatch, code, succeeds):
    def open_others(path, *arguments, real_open=os.open, **options):
        if path == str(tmp_path):
            raise OSError(code, os.strerror(code))
        return real_open(path, *arguments, **options)

    monkeypatch.setattr(os, "open", open_others)

    with nullcontext() if succeeds else pytest.raises(StorageError, match="cannot sync directory"):
        create_backup(str(data), str(tmp_path / "new"))

    assert (tmp_path / "new/backup.json").exists() is succeeds


@pytest.mark.parametrize(("target", "reason"), [("backup", "is not empty"), ("data/new", "is inside")])
def test_backup_overwrites_neither_another_backup_nor_the_node(data, backup, tmp_path, target, reason):
    before = tree(tmp_path)

    with pytest.raises(StorageError, match=reason):
        create_backup(str(data), str(tmp_path / target))

    assert tree(tmp_path) == before


@pytest.mark.parametrize("is_last", [True, False])
def test_backup_fails_when_a_synced_record_is_damaged(data, tmp_path, is_last):
    flip(data / SEGMENT, -2)
    if not is_last:
        (data / f"orders-0/{3:020d}.log").write_bytes(batches("d", 3))

    with pytest.raises(CorruptionError, match=r"\(offset 2\)"):
        create_backup(str(data), str(tmp_path / "new"))

    assert not (tmp_path / "new/backup.json").exists()


def test_backup_fails_when_the_directory_of_a_partition_is_lost(data, tmp_path):
    shutil.rmtree(data / "orders-0")

    with pytest.raises(StorageError, match="lacks records of orders-0"):
        create_backup(str(data), str(tmp_path / "new"))


@pytest.mark.parametrize("copied", [SEGMENT, "journal"], ids=["full copy", "final copy"])
def test_backup_fails_when_the_node_gains_a_process_meanwhile(original, data, tmp_path, copied):
    add_process = once_after(tmp_path / "new" / copied, lambda: shutil.copytree(original, data / "processes/1"))

    with pytest.raises(StorageError, match="number of processes"):
        create_backup(str(data), str(tmp_path / "new"), add_process)

    assert not (tmp_path / "new/backup.json").exists()


def test_backup_has_the_files_of_the_operator_but_not_the_claim_of_a_container(data, tmp_path):
    names = {".claim", ".env"}
    for name in names:
        (data / name).write_text("text")

    create_backup(str(data), str(tmp_path / "new"))

    assert names.intersection(os.listdir(tmp_path / "new")) == {".env"}


def test_backup_leaves_out_a_batch_that_is_being_written(data, tmp_path):
    whole = (data / SEGMENT).read_bytes()
    (data / SEGMENT).write_bytes(whole + batches("d", 3)[:-1])

    create_backup(str(data), str(tmp_path / "new"))

    assert (tmp_path / "new" / SEGMENT).read_bytes() == whole


@pytest.mark.parametrize(("letters", "is_new_file"), [("abcd", False), ("a", False), ("axyz", False), ("xbc", True)])
def test_second_copy_follows_a_segment_that_has_grown_or_was_rewritten(data, tmp_path, letters, is_new_file):
    (data / SEGMENT).write_bytes(batches("abc"))
    copy = NodeBackup(str(data), str(tmp_path / "new"))
    copy.partitions()
    if is_new_file:
        (data / SEGMENT).rename(tmp_path / "replaced")
    (data / SEGMENT).write_bytes(batches(letters))

    copy.partitions()

    assert (tmp_path / "new" / SEGMENT).read_bytes() == batches(letters)


def test_final_copy_holds_the_lock_that_pauses_the_clean_up(data, tmp_path):
    refusals = []

    def take_lock():
        with pytest.raises((TimeoutError, DirectoryInUse)) as refusal, no_changed_files(str(data), wait_s=0):
            pass
        refusals.append(refusal.type)

    create_backup(str(data), str(tmp_path / "new"), once_after(tmp_path / "new/journal", take_lock))

    assert refusals


def test_final_copy_is_repeated_when_the_node_ran_meanwhile(data, tmp_path):
    written = []

    def run_node():
        with ThreadNode(tmp_path) as node:
            node.write("orders", "d")
            written.append(node.read("orders"))

    create_backup(str(data), str(tmp_path / "new"), once_after(tmp_path / "new/meta.properties", run_node))

    assert written == ["abcd"]
    assert (tmp_path / "new" / SEGMENT).read_bytes() == (data / SEGMENT).read_bytes()


@pytest.mark.parametrize(("is_created_again", "letters"), [(False, "abcd"), (True, "d")])
def test_backup_has_what_changes_between_segments_and_journal(data, tmp_path, is_created_again, letters):
    def change():
        if is_created_again:
            delete_topic(node.client, "orders")
            node.create("orders")
        node.write("orders", "d")

    with ThreadNode(tmp_path) as node:
        create_backup(str(data), str(tmp_path / "new"), once_after(tmp_path / "new/meta.properties", change))
    shutil.rmtree(data)

    restore_backup(str(tmp_path / "new"), str(data))

    with node:
        assert node.read("orders") == letters


# --- restore ---


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda backup: flip(backup / SEGMENT, -2), r"\(offset 2\)"),
        (lambda backup: flip(backup / SEGMENT, 15), "log is damaged"),  # the checksum of a batch omits its epoch
        (lambda backup: flip(backup / "meta.properties", 5), "meta.properties is damaged"),
        (lambda backup: (backup / SEGMENT).write_bytes(b""), "has 0 bytes"),
        (lambda backup: (backup / SEGMENT).unlink(), "log is missing"),
        (lambda backup: (backup / "backup.json").unlink(), "not a complete backup"),
        (lambda backup: (backup / "backup.json").write_text("{"), "backup.json is damaged"),
        (lambda backup: change_manifest(backup, format=3), "has format 3"),
    ],
)
def test_nothing_is_restored_from_a_damaged_backup(backup, tmp_path, damage, reason):
    damage(backup)

    with pytest.raises(StorageError, match=reason):
        restore_backup(str(backup), str(tmp_path / "new"))

    assert not (tmp_path / "new").exists()


def test_backup_without_a_partition_is_refused_unless_the_loss_is_accepted(backup):
    files = json.loads((backup / "backup.json").read_text())["files"]
    change_manifest(backup, files={name: each for name, each in files.items() if name != SEGMENT})

    with pytest.raises(StorageError, match="lacks records of orders-0"):
        check_backup(str(backup))
    assert check_backup(str(backup), accept_loss=True).completeness.lost == ["orders-0"]


@pytest.mark.parametrize("other", [{"moment_ms": 1}, {"cluster_id": "another"}])
def test_process_of_another_backup_is_refused(original, backup, other):
    change_manifest(shutil.copytree(original, backup / "processes/1"), node_id=1001, **other)
    change_manifest(backup, processes=[1])

    with pytest.raises(StorageError, match="belongs to another backup"):
        check_backup(str(backup))


@pytest.mark.parametrize(("other", "reason"), [({}, "both backups"), ({"cluster_id": "x"}, "different clusters")])
def test_only_different_nodes_of_one_cluster_are_combined(original, backup, other, reason):
    change_manifest(backup, **other)

    with pytest.raises(StorageError, match=reason):
        check_backup(str(original), others=[str(backup)])


def test_restore_does_not_overwrite_a_node(original, data):
    before = tree(data)

    with pytest.raises(StorageError, match="is not empty"):
        restore_backup(str(original), str(data))

    assert tree(data) == before


def test_restore_accepts_a_new_volume_and_gives_it_the_metadata_log_last(original, tmp_path):
    (tmp_path / "lost+found").mkdir()
    could_start = set()

    restore_backup(str(original), str(tmp_path), lambda _: could_start.add((tmp_path / "metadata").exists()))

    assert could_start == {False}
    assert {"metadata", "restored"} <= {each.name for each in tmp_path.iterdir()}


def test_check_names_the_topics_that_retention_will_shorten(original):
    assert check_backup(str(original)).expiring == ["aged"]


# --- recovery without a metadata log ---


def test_recovery_does_not_replace_a_metadata_log(data):
    before = tree(data / "metadata")

    with pytest.raises(WrongDirectory, match="nothing to recover"):
        recover_partitions(str(data))

    assert tree(data / "metadata") == before


@pytest.mark.parametrize(
    ("name", "node_id", "reason"),
    [("kept-1", 1, "another topic"), ("copy-0", 1, "copies of the same"), ("orders-2", 2, "not of node 2")],
)
def test_recovery_does_not_guess_when_directories_contradict(data, name, node_id, reason):
    shutil.rmtree(data / "metadata")
    shutil.copytree(data / "orders-0", data / name)

    with pytest.raises((CorruptionError, WrongDirectory), match=reason):
        recover_partitions(str(data), node_id=node_id)


def test_check_of_a_recovery_names_missing_partitions_and_creates_no_cluster(data):
    for name in ("metadata", "orders-0"):
        shutil.rmtree(data / name)

    assert recover_partitions(str(data), only_check=True).missing == ["orders-0"]
    assert not (data / "metadata").exists()


def test_recovered_cluster_keeps_the_longest_replica_and_reuses_no_epoch_or_producer_id(data):
    other = data / "processes/1"
    shutil.copytree(data / "orders-0", other / "orders-0")
    (data / "metadata").rename(other / "metadata")
    written = batches("abc", producer_id=5_000_000, partition_leader_epoch=7)
    (other / SEGMENT).write_bytes(written + batches("d", 3, producer_id=CHOSEN_PRODUCER_ID_MIN))

    recover_partitions(str(data))

    image = read_metadata(OsFilesystem(), str(data / "metadata"))
    partition = image.partition("orders", 0)
    assert (partition.replicas, partition.isr) == ((1001, 1), (1001,))
    assert partition.leader_epoch > 7
    assert 5_000_000 < image.next_producer_id < CHOSEN_PRODUCER_ID_MIN
    assert image.topic_configs("aged") == {"retention.ms": "-1", "retention.bytes": "-1"}
    assert list(other.glob("metadata.before.*"))
