"""What `recover` makes of the partitions that it finds in the directories of several processes."""

import pytest
from support.log import batch

from millstream.broker.extensions.backup import recover_partitions
from millstream.broker.metadata_log import read_metadata, uuid_text
from millstream.wal import CorruptionError, OsFilesystem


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


def test_command_lists_what_it_leaves_out(tmp_path, message):
    store(tmp_path / "__consumer_offsets-1")

    said = message("recover", "--data", tmp_path, "--node-id", 1)

    assert "Left out: settings of topics and groups, ACLs, users, " in said
    assert all(words in said for words in ("some offsets", "schemas (none found)", "delayed jobs", "--beyond-end"))
    assert "some records" not in said
