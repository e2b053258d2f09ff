"""Backups, restores and recoveries of a node with several processes have the data of all of them."""

from __future__ import annotations

import json
import shutil

import pytest
from support.faults.directory_tree import tree
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.processes.ports import free_run_of_ports

import millstream
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.platform.data_directory import DirectoryLock
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.exhaustive
PARTITIONS = [("orders", 0), ("orders", 1), ("both", 0)]
GROUPS = "abcd"
OFFSETS = dict.fromkeys(PARTITIONS, 1)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """The `data` of a node that was killed, and an earlier `backup`. Each process has a replica of `both`."""
    directory = tmp_path_factory.mktemp("processes")
    with BrokerProcess(directory, {"processes": "2"}, port=free_run_of_ports(2)) as node:
        create_topic(node.bootstrap, "orders", 2, configs={"retention.ms": "123456789"})
        assert run(["topics", "create", "both", "--replica-assignment", "1:1001", "-b", node.bootstrap]) == 0
        write(node, b"early")
        with connected(node.bootstrap) as client:
            for group in GROUPS:
                commit_offsets(client, group, OFFSETS)
        assert run(["backup", str(directory / "backup"), "--data", str(node.data_directory)]) == 0
        write(node, b"late")
    return directory


@pytest.fixture
def node(tmp_path):
    node = BrokerProcess(tmp_path, {"processes": "2"}, port=free_run_of_ports(2))
    yield node
    node.kill()


@pytest.fixture
def data(original, node):
    """The node's data directory without the metadata of process 0."""
    shutil.copytree(original / "data", node.data_directory, ignore=shutil.ignore_patterns(".reserve"))
    shutil.rmtree(node.data_directory / "metadata")
    return node.data_directory


def write(node, value):
    writer = producer(node.bootstrap, enable_idempotence=True)
    for topic, index in PARTITIONS:
        deliver(writer, topic, [{"value": value, "partition": index}])


def assert_continues_after(node, *values):
    node.start()
    write(node, b"new")
    for partition in PARTITIONS:
        assert [record.value() for record in read_partition(node.bootstrap, *partition)] == [*values, b"new"]
    with connected(node.bootstrap) as client:
        assert all(committed_offsets(client, group) == OFFSETS for group in GROUPS)


def test_all_processes_are_restored(original, node, message):
    assert json.loads((original / "backup/backup.json").read_text())["processes"] == [1]
    message("restore", original / "backup", "--data", node.data_directory)
    assert_continues_after(node, b"early")


def test_new_cluster_has_the_partitions_of_all_processes_in_one(original, node, message):
    message("restore", original / "backup", "--data", node.data_directory, "--as-new-cluster")

    assert not (node.data_directory / "processes").exists()
    node.settings["processes"] = "1"
    assert_continues_after(node, b"early")


def test_backup_that_lacks_a_process_is_refused(original, tmp_path, message):
    backup = shutil.copytree(original / "backup", tmp_path / "backup")
    shutil.rmtree(backup / "processes/1")
    assert "is not a complete backup" in message("restore", backup, "--check", code=1)


def test_cluster_of_a_test_needs_the_processes_combined(original, tmp_path, message):
    with pytest.raises(millstream.ClusterError, match="has the data of 2 processes"):
        millstream.Cluster(restore=original / "backup").start()

    message("restore", original / "backup", "--data", tmp_path / "data", "--as-new-cluster")
    message("backup", tmp_path / "combined", "--data", tmp_path / "data")

    with millstream.Cluster(restore=tmp_path / "combined") as cluster:
        assert all(len(read_partition(cluster.bootstrap, *partition)) == 1 for partition in PARTITIONS)


@pytest.mark.parametrize("processes", ["2", "1"])
def test_recovered_node_has_the_partitions_of_all_processes(node, data, message, processes):
    former = (data / "processes/1/metadata").stat().st_ino

    [kept] = json.loads(message("recover", "--data", data, "--json"))["former_metadata"]

    assert (data / kept).stat().st_ino == former
    node.settings["processes"] = processes
    assert_continues_after(node, b"early", b"late")


def test_recovery_can_be_repeated_when_all_processes_have_lost_their_identity(node, data, message):
    shutil.rmtree(data / "processes/1/metadata")
    for path in list(data.rglob("meta.properties")):
        path.unlink()
    message("recover", "--data", data, "--node-id", 1)
    (data / "metadata").rename(data / "metadata.incomplete")

    message("recover", "--data", data)

    assert_continues_after(node, b"early", b"late")


def test_recovery_changes_nothing_when_it_checks_or_is_refused(data, message):
    before = tree(data)

    assert "Other processes still have the metadata" in message("recover", "--data", data, "--check")
    assert "nothing to recover" in message("recover", "--data", data / "processes/1", code=1)
    running = DirectoryLock(str(data / "processes/1"))
    assert "uses the data directory" in message("recover", "--data", data, code=1)
    running.release()

    assert tree(data) == before


def test_process_is_only_recovered_with_the_others(node, data, message):
    shutil.rmtree(data / "processes/1/metadata")

    assert "one of several processes" in message("recover", "--data", data / "processes/1", code=1)
    message("recover", "--data", data)

    assert_continues_after(node, b"early", b"late")


def test_metadata_of_another_process_keeps_the_settings(node, data, message):
    with pytest.raises(AssertionError, match=r"copy \S+/processes/1/metadata to"):
        node.start()

    shutil.copytree(data / "processes/1/metadata", data / "metadata")

    assert_continues_after(node, b"early", b"late")
    assert "retention.ms=123456789" in message("topics", "describe", "orders", "-b", node.bootstrap)


def test_metadata_of_a_backup_keeps_the_later_records(original, node, data):
    shutil.rmtree(data / "processes/1/metadata")
    for name in ("metadata", "processes/1/metadata"):
        shutil.copytree(original / "backup" / name, data / name)

    assert_continues_after(node, b"early", b"late")
