"""Three equal disks fill together: the cluster serves reads and deletions, and then writes again without a restart."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from support.faults.small_disk import mounted
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import consumer, take
from support.waiting import wait_until

pytestmark = pytest.mark.exhaustive

DISK_MEGABYTES = 64
TIMEOUT_S = 60


@pytest.fixture
def cluster(tmp_path):
    cluster = ClusterProcess(tmp_path, settings={"min.insync.replicas": "2", "offsets.topic.num.partitions": "1"})
    with ExitStack() as stack:
        for node_id, node in cluster.nodes.items():
            disk = stack.enter_context(mounted(tmp_path / f"disk-{node_id}", megabytes=DISK_MEGABYTES))
            node.settings["log.dirs"] = str(disk.path / "data")
        yield stack.enter_context(cluster)


def write(producer, topic, value):
    errors = []
    for partition in range(3):
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return not any(errors)


def test_cluster_serves_reads_and_deletions_and_writes_again_when_all_disks_fill(cluster):
    settings = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
    admin = AdminClient(settings)
    for created in admin.create_topics([NewTopic(name, 3, 3) for name in ("kept", "large")]).values():
        created.result(TIMEOUT_S)
    assert write(Producer(settings), "kept", b"first")
    impatient = Producer(settings | {"message.timeout.ms": 3000})

    def are_full():
        while write(impatient, "large", bytes(50_000)):
            continue
        # Writes end with the second disk, so the third may keep its last few blocks.
        return sum("is full" in node.log_text() for node in cluster.nodes.values()) >= 2

    wait_until(are_full, "the disks are full")

    ends = admin.list_offsets({TopicPartition("large", index): OffsetSpec.latest() for index in range(3)})
    assert all(end.result(TIMEOUT_S).offset for end in ends.values())
    reader = consumer(cluster.bootstrap, group_id="readers")
    reader.subscribe(["kept"])
    assert [each.value() for each in take(reader, 3)] == [b"first"] * 3
    reader.close()
    admin.delete_topics(["large"])["large"].result(TIMEOUT_S)
    assert write(Producer(settings | {"message.timeout.ms": 1000 * TIMEOUT_S}), "kept", b"second")
    assert "STORAGE FAILED" not in cluster.log_text()
