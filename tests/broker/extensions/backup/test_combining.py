"""No node has all partitions, so a new cluster needs the backups of several."""

from __future__ import annotations

import json
import re
import shutil

import pytest
from confluent_kafka import TopicPartition
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import DEADLINE_S, consumer, deliver, producer, read_partition
from support.waiting import wait_until

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

SETTINGS = {
    "transaction.state.log.num.partitions": "2",
    "log.segment.bytes": "1048576",
    "log.cleaner.backoff.ms": "50",
    "offsets.topic.replication.factor": "1",
}
COMPACTED = ("-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=0")
LARGE = [bytes([index]) * 600_000 for index in range(4)]


@pytest.fixture(scope="module")
def backups(tmp_path_factory):
    """The backups of two nodes. Between them, `both` gets a record, and the topic `gone` is deleted."""
    directory = tmp_path_factory.mktemp("combining")
    with ClusterProcess(directory, 2, SETTINGS) as cluster:

        def millstream(*words):
            assert run([*words, "-b", cluster.bootstrap]) == 0

        def back_up(node_id):
            cluster.wait_until_applied()
            data = cluster.nodes[node_id].data_directory
            assert run(["backup", str(directory / f"backup-{node_id}"), "--data", str(data)]) == 0

        millstream("topics", "create", "__consumer_offsets", "-p", "50", "-r", "1", "-c", "cleanup.policy=compact")
        for topic, replicas in {"orders": "1,2", "payments": "2", "both": "1:2", "gone": "1"}.items():
            millstream("topics", "create", topic, "--replica-assignment", replicas)
        plain, writer = producer(cluster.bootstrap), producer(cluster.bootstrap, transactional_id="writer")
        millstream("topics", "create", "users", "--replica-assignment", "2", *COMPACTED)
        for key, value in zip("abbc", LARGE, strict=True):
            deliver(plain, "payments", [{"value": value}])
            deliver(plain, "users", [{"key": key, "value": value}])
        wait_until(lambda: len(values(cluster, "users")) == len("abc"))
        millstream("records", "delete", "payments", "--to-offset", "1", "--yes")
        deliver(plain, "both", [{"value": b"early"}])
        writer.init_transactions(DEADLINE_S)
        for value, end in ((b"aborted", writer.abort_transaction), (b"paid", writer.commit_transaction)):
            writer.begin_transaction()
            deliver(writer, "orders", [{"value": value, "partition": index} for index in range(2)])
            end(DEADLINE_S)
        writer.begin_transaction()
        deliver(writer, "orders", [{"value": b"open", "partition": 1}])
        reader = consumer(cluster.bootstrap, group_id="billing")
        reader.commit(offsets=[TopicPartition("payments", 0, 3)], asynchronous=False)
        reader.close()
        back_up(1)
        deliver(plain, "both", [{"value": b"late"}])
        millstream("topics", "delete", "gone")
        back_up(2)
        writer.abort_transaction(DEADLINE_S)
    return directory / "backup-1", directory / "backup-2"


def values(node, topic, index=0):
    return [each.value() for each in read_partition(node.bootstrap, topic, index, isolation_level="read_committed")]


def test_new_cluster_has_the_partitions_of_all_backups(backups, tmp_path, message):
    node = BrokerProcess(tmp_path, {"node.id": "1"})

    said = message("restore", *backups, "--data", node.data_directory, "--as-new-cluster")

    assert "Start the node with node.id=1" in said
    assert "deleted before the newest of these backups: gone" in said
    assert "empty" not in said
    with node:
        assert not re.search("shut down cleanly|may be missing|did not make|set aside", node.log_text())
        deliver(producer(node.bootstrap), "orders", [{"value": b"new", "partition": 1}])
        node.kill()
        node.start()
        assert "did not shut down cleanly" in node.log_text()
        assert [values(node, "orders", index) for index in range(2)] == [[b"paid"], [b"paid", b"new"]]
        assert values(node, "payments") == LARGE[1:]
        assert values(node, "users") == [LARGE[0], *LARGE[2:]]
        assert values(node, "both") == [b"early", b"late"]
        [group] = json.loads(message("groups", "describe", "billing", "--json", "-b", node.bootstrap))
        assert group["offsets"][0]["committed"] == 3


@pytest.mark.parametrize("check", [(), ("--check",)])
def test_new_cluster_that_would_lack_partitions_is_refused(backups, tmp_path, message, check):
    said = message("restore", backups[0], "--data", tmp_path / "data", "--as-new-cluster", *check, code=1)

    assert "only other nodes have: orders-1, payments-0, users-0, __consumer_offsets-" in said
    assert not (tmp_path / "data").exists()


def test_accepted_loss_names_the_empty_partitions(backups, tmp_path, message):
    said = message("restore", backups[0], "--data", tmp_path / "data", "--as-new-cluster", "--accept-loss")

    assert "will be empty in the new cluster: orders-1, payments-0, " in said


def test_node_of_the_former_cluster_needs_no_partitions_of_other_nodes(backups, tmp_path, message):
    said = message("restore", backups[0], "--data", tmp_path / "data")

    assert "backups of their own: orders-1, payments-0, " in said
    assert "Left out: some offsets, some records, " in said
    assert "Stop all clients" in said


def test_backups_that_do_not_belong_together_are_refused(backups, tmp_path, message):
    first, second = backups
    foreign = shutil.copytree(second, tmp_path / "foreign")
    manifest = json.loads((foreign / "backup.json").read_text())
    (foreign / "backup.json").write_text(json.dumps(manifest | {"cluster_id": "another"}))
    target = ("--data", tmp_path / "data")

    assert "different clusters" in message("restore", first, foreign, *target, "--as-new-cluster", code=1)
    assert "both backups of node 1" in message("restore", first, first, *target, "--as-new-cluster", code=1)
    assert "together with --as-new-cluster" in message("restore", first, second, *target, code=2)
    assert "Only on other nodes" not in message("restore", first, second, "--check")
