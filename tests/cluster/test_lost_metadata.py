"""All nodes of a cluster have lost their metadata, but not their partitions."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import deliver, producer, read_partition

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive

VALUES = [b"%d" % number for number in range(200)]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcess]:
    with ClusterProcess(tmp_path) as running:
        yield running


def test_cluster_begins_again_with_the_partitions_of_one_node_and_the_others_join(cluster: ClusterProcess) -> None:
    assert run(["topics", "create", "orders", "-b", cluster.bootstrap]) == 0
    deliver(producer(cluster.bootstrap, acks="all"), "orders", [{"value": value} for value in VALUES])
    nodes = list(cluster.nodes.values())
    for node in nodes:
        node.kill()
        shutil.rmtree(node.data_directory / "metadata")
    kept = nodes[1].data_directory / "orders-0" / "00000000000000000000.log"
    file = kept.stat().st_ino

    assert run(["recover", "--data", str(nodes[0].data_directory)]) == 0
    for node in nodes[1:]:
        (node.data_directory / "meta.properties").unlink()
    cluster.start_stopped_nodes()

    assert [record.value() for record in read_partition(cluster.bootstrap, "orders")] == VALUES
    assert run(["partitions", "move", "orders", "--replicas", "3", "--execute", "-b", cluster.bootstrap]) == 0
    nodes[0].kill()
    assert [record.value() for record in read_partition(nodes[2].bootstrap, "orders")] == VALUES
    assert kept.stat().st_ino == file, "the partition was copied again"


def test_metadata_from_a_backup_hands_out_no_producer_id_again(start_broker, tmp_path):
    broker = start_broker({})
    assert run(["topics", "create", "orders", "-b", broker.bootstrap]) == 0
    assert run(["backup", str(tmp_path / "backup"), "--data", str(broker.data_directory)]) == 0
    deliver(producer(broker.bootstrap, enable_idempotence=True), "orders", [{"value": b"before"}])
    broker.stop()
    shutil.rmtree(broker.data_directory / "metadata")
    shutil.copytree(tmp_path / "backup" / "metadata", broker.data_directory / "metadata")
    broker.start()

    deliver(producer(broker.bootstrap, enable_idempotence=True), "orders", [{"value": b"after"}])

    assert [record.value() for record in read_partition(broker.bootstrap, "orders")] == [b"before", b"after"]
