"""What `recover` makes of the partitions that it finds in the directories of several processes."""

import pytest
from support.log import batch

from millstream.broker.extensions.backup import recover_partitions
from millstream.broker.extensions.object_lineage import Lineage, Run, read_lineages, write_lineages
from millstream.broker.metadata_log import read_metadata, uuid_text
from millstream.wal import CorruptionError, OsFilesystem

NOW_MS = 1_800_000_000_000


def store(directory, record_count=1, topic_id=b"t" * 16):
    directory.mkdir(parents=True)
    (directory / "partition.metadata").write_text(f"version: 0\ntopic_id: {uuid_text(topic_id)}\n")
    (directory / f"{0:020d}.log").write_bytes(batch(*[b"value"] * record_count))


@pytest.mark.parametrize(("counts", "replicas"), [((3, 2), [7, 1007]), ((2, 3), [1007, 7])])
def test_only_the_most_complete_replica_is_in_sync(tmp_path, counts, replicas):
    store(tmp_path / "orders-0", counts[0])
    store(tmp_path / "processes/1/orders-0", counts[1])

    recover_partitions(str(tmp_path), node_id=7)

    for log in ("metadata", "processes/1/metadata"):
        [partition] = read_metadata(OsFilesystem(), str(tmp_path / log)).topic("orders").partitions
        assert (list(partition.replicas), list(partition.isr)) == (replicas, replicas[:1])


def test_processes_with_different_topics_of_one_name_are_refused(tmp_path):
    store(tmp_path / "orders-0")
    store(tmp_path / "processes/1/orders-1", topic_id=b"u" * 16)

    with pytest.raises(CorruptionError, match="belongs to another topic"):
        recover_partitions(str(tmp_path), node_id=1)
    assert not list(tmp_path.rglob("meta.properties"))


def test_other_directories_beside_the_processes_are_left_alone(tmp_path):
    store(tmp_path / "processes/1/orders-0")
    store(tmp_path / "processes/1.copy/orders-0")
    (tmp_path / "processes/2026").mkdir()

    recover_partitions(str(tmp_path), node_id=1)

    assert [path.parent.name for path in tmp_path.glob("processes/*/metadata")] == ["1"]


def recovered_epoch(data, now_ms, stored_epoch=7):
    store(data / "orders-1")
    (data / "orders-1/leader-epoch-checkpoint").write_text(f"0\n1\n{stored_epoch} 0\n")
    recover_partitions(str(data), node_id=1, now_ms=now_ms)
    partitions = read_metadata(OsFilesystem(), str(data / "metadata")).topic("orders").partitions
    [epoch] = {epoch for each in partitions for epoch in (each.leader_epoch, each.unclean_leader_epoch)}
    return epoch


def test_later_recovery_of_another_node_gets_higher_epochs(tmp_path):
    first = recovered_epoch(tmp_path / "1", NOW_MS, stored_epoch=5000)
    again = recovered_epoch(tmp_path / "1-again", NOW_MS, stored_epoch=first + 3)

    assert first + 3 < again < recovered_epoch(tmp_path / "2", NOW_MS + 60_000) - 50


@pytest.mark.parametrize("now_ms", [0, 10 * NOW_MS])
def test_epochs_are_far_above_the_stored_ones_although_the_clock_is_wrong(tmp_path, now_ms):
    assert recovered_epoch(tmp_path, now_ms) == 100_007


def test_lineage_of_one_process_serves_all(tmp_path):
    store(tmp_path / "orders-0")
    store(tmp_path / "processes/1/orders-1")
    lineages = {b"t" * 16: (Lineage((Run(5),)),) * 3}
    write_lineages(OsFilesystem(), str(tmp_path / "processes/1"), lineages, "former")

    recovered = recover_partitions(str(tmp_path), node_id=1)

    assert (recovered.tiered, recovered.missing, recovered.lineage_problem) == (["orders"], ["orders-2"], "")
    for directory in (tmp_path, tmp_path / "processes/1"):
        assert read_lineages(OsFilesystem(), str(directory), recovered.cluster_id) == lineages
        assert read_lineages(OsFilesystem(), str(directory), "another") is None


def test_command_lists_what_it_leaves_out(tmp_path, message):
    store(tmp_path / "__consumer_offsets-1")

    said = message("recover", "--data", tmp_path, "--node-id", 1)

    assert "Left out: settings of topics and groups, ACLs, users, " in said
    assert all(words in said for words in ("some offsets", "schemas (none found)", "delayed jobs"))
    assert "some records" not in said
