"""Real nodes and clients while the disk of one node hangs."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_for_coordinators, wait_until_all_in_sync
from support.waiting import wait_until

from millstream.broker.config import BrokerConfig

pytestmark = [
    pytest.mark.exhaustive,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs LD_PRELOAD and a C compiler"),
]

SOURCE = Path(__file__).parent.parent / "support" / "faults" / "hanging_disk.c"
PARTITIONS = 6
# What the node logs that it is during each fault.
FAULTS = {"SYNCS_HANG": "demoted", "WRITES_HANG": "blocked"}
# Shorter than the 60 s after which librdkafka gives up a silent broker by itself.
DELIVERY_S = 50


@pytest.fixture
def cluster(tmp_path):
    library, defaults = tmp_path / "hanging_disk.so", BrokerConfig.from_properties({})
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, SOURCE], check=True)
    timeouts = {
        "broker.session.timeout.ms": str(defaults.broker_session_timeout_ms),
        "controller.quorum.election.timeout.ms": str(defaults.controller_quorum_election_timeout_ms),
    }
    cluster = ClusterProcess(tmp_path, settings=timeouts)
    for node in cluster.nodes.values():
        switches = {name: str(node.directory / name) for name in FAULTS}
        node.environment = {**os.environ, "LD_PRELOAD": str(library), **switches}
    with cluster:
        yield cluster


@pytest.mark.parametrize("fault", FAULTS)
def test_clients_continue_while_the_disk_of_the_controller_hangs(cluster, fault):
    settings = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
    admin = AdminClient(settings)
    admin.create_topics([NewTopic("orders", PARTITIONS, 3)])["orders"].result()
    wait_for_coordinators(cluster.nodes[1].bootstrap)
    producer = Producer({**settings, "enable.idempotence": True})
    consumer = Consumer({**settings, "group.id": "group", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])

    def exchange(value):
        for index in range(PARTITIONS):
            producer.produce("orders", value, partition=index)
        assert not producer.flush(DELIVERY_S), cluster.log_text()
        assert [each.value() for each in consumer.consume(PARTITIONS, DELIVERY_S)] == [value] * PARTITIONS

    exchange(b"before")
    consumer.commit(asynchronous=False)
    sick = cluster.nodes[admin.list_topics().controller_id]

    (sick.directory / fault).touch()
    exchange(b"during")
    wait_until(lambda: re.search(f"(is|has been) {FAULTS[fault]}", sick.log_text()))

    (sick.directory / fault).unlink()
    wait_until(lambda: f"is no longer {FAULTS[fault]}" in sick.log_text())
    wait_until_all_in_sync(cluster, "orders")
    exchange(b"after")
    consumer.close()
