"""A backup has all partitions that its metadata gives to its nodes, or it is refused."""

from __future__ import annotations

import json
import shutil

import pytest
from confluent_kafka.admin import AdminClient
from support.processes.backups import as_earlier_release, once_after
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, create_topic, deliver, producer, read_partition
from support.processes.ports import free_run_of_ports
from support.thread_node import controller_and_brokers
from support.waiting import wait_until

from millstream.broker.extensions.backup import create_backup

pytestmark = pytest.mark.exhaustive
PARTITIONS = 4
RECORDS = [{"key": b"k", "value": b"%d" % number, "partition": number % PARTITIONS} for number in range(40)]


@pytest.fixture
def service(tmp_path, message):
    """Two processes. The first one has all partitions of `orders`."""
    with BrokerProcess(tmp_path / "node", {"processes": "2"}, port=free_run_of_ports(2)) as node:
        create_topic(node.bootstrap, "orders", PARTITIONS)
        move(node, message, range(PARTITIONS), 1)
        deliver(producer(node.bootstrap), "orders", RECORDS)
        yield node


def move(node, message, indexes, node_id):
    message(
        "partitions",
        "move",
        f"orders:{','.join(map(str, indexes))}",
        "--to",
        node_id,
        "--execute",
        "-b",
        node.bootstrap,
    )
    former = node.data_directory / ("processes/1" if node_id == 1 else "")
    wait_until(lambda: not any((former / f"orders-{index}").exists() for index in indexes))


def restored_values(node, message, backup, *options):
    node.kill()
    shutil.rmtree(node.data_directory)
    message("restore", backup, "--data", node.data_directory, *options)
    node.start()
    return [
        [record.value() for record in read_partition(node.bootstrap, "orders", index)] for index in range(PARTITIONS)
    ]


@pytest.mark.parametrize("copied", ["orders-0", "processes/1/journal", "journal"])
def test_backup_has_all_records_when_partitions_move_meanwhile(service, tmp_path, message, copied):
    backup = tmp_path / "backup"
    create_topic(service.bootstrap, "other", 2)
    deliver(producer(service.bootstrap), "other", [{"value": b"x", "partition": index} for index in range(2)])

    create_backup(
        str(service.data_directory),
        str(backup),
        once_after(backup / copied, lambda: move(service, message, [2, 3], 1001)),
    )

    assert (backup / "processes/1/orders-3").exists()
    expected = [[record["value"] for record in RECORDS[index::PARTITIONS]] for index in range(PARTITIONS)]
    assert restored_values(service, message, backup) == expected


def test_backup_of_an_earlier_release_is_refused_when_a_partition_moved_between_its_copies(service, tmp_path, message):
    message("backup", tmp_path / "before", "--data", service.data_directory)
    move(service, message, [3], 1001)
    backup = tmp_path / "backup"
    message("backup", backup, "--data", service.data_directory)
    shutil.rmtree(backup / "processes/1")
    shutil.copytree(tmp_path / "before/processes/1", backup / "processes/1")
    assert "belongs to another backup" in message("restore", backup, "--check", code=1)
    as_earlier_release(backup)

    assert "it lacks records of orders-3" in message("restore", backup, "--check", code=1)
    assert "--accept-loss" in message("restore", backup, "--data", tmp_path / "new", code=1)
    assert not (tmp_path / "new").exists()
    accepted = message("restore", backup, "--check", "--accept-loss")
    assert "Records are missing: orders-3" in accepted
    assert "No damage" not in accepted
    assert [len(values) for values in restored_values(service, message, backup, "--accept-loss")] == [10, 10, 10, 0]


def test_topic_that_is_created_again_during_the_backup_has_only_its_new_records(start_broker, tmp_path, message):
    node, backup = start_broker(), tmp_path / "backup"
    create_topic(node.bootstrap, "orders", PARTITIONS)
    deliver(producer(node.bootstrap), "orders", RECORDS)

    def create_again():
        admin = AdminClient({"bootstrap.servers": node.bootstrap})
        admin.delete_topics(["orders"])["orders"].result(DEADLINE_S)
        create_topic(node.bootstrap, "orders", PARTITIONS)
        deliver(producer(node.bootstrap), "orders", [{"value": b"new", "partition": 0}])

    create_backup(str(node.data_directory), str(backup), once_after(backup / "meta.properties", create_again))

    assert restored_values(node, message, backup) == [[b"new"], [], [], []]


def test_missing_directory_fails_the_backup_and_the_check(start_broker, tmp_path, message):
    node, backup = start_broker(), tmp_path / "backup"
    deliver(producer(node.bootstrap), "orders", [{"value": b"x"}])
    node.stop()
    message("backup", backup, "--data", node.data_directory)
    manifest = json.loads((backup / "backup.json").read_text())
    manifest["files"] = {name: each for name, each in manifest["files"].items() if not name.startswith("orders-0/")}
    (backup / "backup.json").write_text(json.dumps(manifest))
    shutil.rmtree(node.data_directory / "orders-0")

    assert "it lacks records of orders-0" in message("restore", backup, "--check", code=1)
    assert "lacks records of orders-0" in message("backup", tmp_path / "second", "--data", node.data_directory, code=1)
    assert "is not a complete backup" in message("restore", tmp_path / "second", "--check", code=1)


@pytest.mark.exhaustive
def test_new_cluster_from_a_replica_that_was_not_in_sync_needs_accept_loss(tmp_path, message):
    controller, two, three = controller_and_brokers(tmp_path)
    with controller, two:
        with three:
            two.create("orders", "a", assignment=[[2, 3]])
        two.write("orders", "b")
    for node in (two, three):
        message("backup", node.directory / "backup", "--data", node.data)
    restore = ("restore", three.directory / "backup", "--check", "--as-new-cluster")

    assert "only other nodes have: orders-0" in message(*restore, code=1)
    message(*restore, "--accept-loss")
    message(*restore, two.directory / "backup")
