"""Real nodes and clients while the disk of one node hangs."""

from __future__ import annotations

import re

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.faults import sick_host
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_for_coordinators, wait_until_all_in_sync
from support.waiting import wait_until

pytestmark = [
    pytest.mark.exhaustive,
    pytest.mark.skipif(not sick_host.IS_AVAILABLE, reason="needs LD_PRELOAD and a C compiler"),
]

PARTITIONS = 6
# What the node logs that it is during each fault.
FAULTS = {"syncs": "demoted", "writes": "blocked"}
# Shorter than the 60 s after which librdkafka gives up a silent broker by itself.
DELIVERY_S = 50


@pytest.fixture
def cluster(tmp_path):
    cluster = ClusterProcess(tmp_path)
    sick_host.prepare(cluster.nodes.values(), tmp_path)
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

    with sick_host.delayed([sick], fault):
        exchange(b"during")
        wait_until(lambda: re.search(f"(is|has been) {FAULTS[fault]}", sick.log_text()))

    wait_until(lambda: f"is no longer {FAULTS[fault]}" in sick.log_text())
    wait_until_all_in_sync(cluster, "orders")
    exchange(b"after")
    consumer.close()
