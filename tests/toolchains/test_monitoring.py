"""The alerts and the Grafana board of examples/monitoring, evaluated by Prometheus for running nodes."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.faults.small_disk import SmallDisk, mounted
from support.processes.broker_process import BrokerProcess
from support.toolchains.installs import need
from support.toolchains.prometheus import EXAMPLES, Prometheus

import millstream

pytestmark = pytest.mark.toolchain

SLOW_DISK = Path(__file__).parent.parent / "support" / "faults" / "slow_disk.c"
TIMEOUT_S = 60
HOUR_MS = 3_600_000


def admin_address(log: str) -> str:
    addresses: list[str] = re.findall(r"health and metrics are at http://(\S+)", log)
    return addresses[-1]


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(nodes=3, settings={"admin.port": 0, "flush": "commit"}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def small_disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SmallDisk]:
    with mounted(tmp_path_factory.mktemp("disk"), megabytes=64) as disk:
        yield disk


@pytest.fixture(scope="module")
def slow_node(tmp_path_factory: pytest.TempPathFactory, small_disk: SmallDisk) -> Iterator[BrokerProcess]:
    """A node with a small, slow disk. It fails when the file `failing` exists in its directory."""
    need("gcc")
    directory = tmp_path_factory.mktemp("slow")
    library = directory / "slow_disk.so"
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", str(library), str(SLOW_DISK)], check=True)
    settings = {"admin.port": "0", "journal.profile": "low", "log.dirs": str(small_disk.path / "data")}
    node = BrokerProcess(directory, settings)
    node.environment = {**os.environ, "LD_PRELOAD": str(library), "FAILING_DISK": str(directory / "failing")}
    with node:
        yield node


@pytest.fixture(scope="module")
def prometheus(
    tmp_path_factory: pytest.TempPathFactory, cluster: millstream.Cluster, slow_node: BrokerProcess
) -> Iterator[Prometheus]:
    logs = [(cluster.directory / f"node-{node}" / "node.log").read_text() for node in cluster.nodes]
    targets = {"cluster": [admin_address(log) for log in logs], "slow": [admin_address(slow_node.log_text())]}
    prometheus = Prometheus(tmp_path_factory.mktemp("prometheus"), targets)
    yield prometheus
    prometheus.stop()


def queries(board: dict[str, Any]) -> list[str]:
    expressions = [target["expr"] for panel in board["panels"] for target in panel.get("targets", [])]
    variables = {"$job": "cluster", "$instance": ".+", "$__rate_interval": "10s"}
    for name, value in variables.items():
        expressions = [expression.replace(name, value) for expression in expressions]
    return expressions


def test_board_has_only_fields_of_grafanas_schema() -> None:
    dashboard = pytest.importorskip("grafana_foundation_sdk.models.dashboard")
    from grafana_foundation_sdk.cog.encoder import JSONEncoder
    from grafana_foundation_sdk.cog.plugins import register_default_plugins

    register_default_plugins()
    board = json.loads((EXAMPLES / "grafana.json").read_text())
    read = dashboard.Dashboard.from_json(board)

    assert board["schemaVersion"] == dashboard.Dashboard().schema_version
    assert with_fields_of(board, json.loads(JSONEncoder().encode(read))) == board


def with_fields_of(wanted: Any, found: Any) -> Any:
    """`found` without the defaults that `wanted` leaves out."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        return {name: with_fields_of(value, found[name]) for name, value in wanted.items() if name in found}
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        return [with_fields_of(*pair) for pair in zip(wanted, found, strict=True)]
    return found


def test_every_query_of_the_board_returns_data(cluster: millstream.Cluster, prometheus: Prometheus) -> None:
    cluster.create_topic("orders", partitions=3)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing"})
    consumer.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=False)
    consumer.close()
    # Requests are counted from the first scrape on.
    prometheus.wait_for_data(['count(kafka_server_replicamanager_partitioncount{job="cluster"}) == 3'])
    cluster.produce("orders", [(b"key %d" % number, b"value") for number in range(10)])

    prometheus.wait_for_data(queries(json.loads((EXAMPLES / "grafana.json").read_text())))


def test_every_alert_fires_when_its_fault_happens(
    cluster: millstream.Cluster, slow_node: BrokerProcess, small_disk: SmallDisk, prometheus: Prometheus
) -> None:
    rules = set(re.findall(r"alert: (\w+)", (EXAMPLES / "alerts.yaml").read_text()))
    prometheus.wait_for_data(["count(kafka_server_replicamanager_partitioncount) == 4"])
    prometheus.wait_until_quiet("cluster")
    fired: set[str] = set()

    def expect(job: str, *names: str) -> None:
        prometheus.wait_for_alerts(job, *names)
        fired.update(names)

    cluster.create_topic("old", partitions=3)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("old", b"x", partition=0, timestamp=int(time.time() * 1000) - HOUR_MS)
    assert producer.flush(TIMEOUT_S) == 0
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "late"})
    consumer.commit(offsets=[TopicPartition("old", 0, 0)], asynchronous=False)
    consumer.close()
    expect("cluster", "KafkaConsumerLag")

    cluster.create_topic("single", partitions=3, replication_factor=1, configs={"min.insync.replicas": 1})
    cluster.create_topic("strict", partitions=3, configs={"min.insync.replicas": 3})
    cluster.kill(3)
    expect("cluster", "KafkaNodeDown", "KafkaPartitionsOffline", "KafkaUnderReplicated", "KafkaTooFewReplicas")
    expect("cluster", "KafkaNoSpareController", "KafkaOtherProblem")
    cluster.kill(2)
    expect("cluster", "KafkaNoActiveController")
    cluster.kill(1)
    expect("cluster", "KafkaClusterDown")

    slow = Producer({"bootstrap.servers": slow_node.bootstrap})
    for _ in range(5):
        slow.produce("orders", b"x")
        assert slow.flush(TIMEOUT_S) == 0
    expect("slow", "KafkaSlowDisk")
    small_disk.fill(leave_bytes=1_000_000)
    expect("slow", "KafkaDiskNearlyFull")
    (slow_node.directory / "failing").touch()
    slow.produce("orders", b"x")
    expect("slow", "KafkaDiskFailed")
    slow.purge()
    # test_alerts.py fires the others.
    assert rules - fired == {
        "KafkaCertificateExpires",
        "KafkaMirrorBehind",
        "KafkaMirrorRecordsAtRisk",
        "KafkaNodeCrashes",
        "KafkaObjectStoreFails",
        "KafkaSiteFails",
        "KafkaSiteSilent",
    }
