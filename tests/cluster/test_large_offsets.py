"""Partitions whose offsets no longer fit into 32 bits."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from support.processes.cluster_process import ClusterProcess
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.offsets import first_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.extensions.backup.restored_logs import RestoredLogs
from millstream.broker.metadata import EMPTY_IMAGE
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.exhaustive

STARTS = {"signed": 2**31 - 2, "unsigned": 2**32 - 2}


def move_starts(node):
    """As if retention had deleted billions of records."""
    stored = RestoredLogs({0: str(node.data_directory)}, EMPTY_IMAGE, 0)
    for log in stored._nodes[0][0].logs.values():
        log.truncate_fully_and_start_at(STARTS[log.topic])
    stored.save()


def write(bootstrap):
    """Two aborted records and a marker, then two committed ones and a marker."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "writer"})
    producer.init_transactions(DEADLINE_S)
    for end, timestamp in ((producer.abort_transaction, 1000), (producer.commit_transaction, 2000)):
        producer.begin_transaction()
        for topic in [*STARTS] * 2:
            producer.produce(topic, b"value", timestamp=timestamp)
        assert producer.flush(DEADLINE_S) == 0
        end(DEADLINE_S)


def test_records_are_replicated_recovered_consumed_and_deleted(tmp_path):
    internal = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
    settings = {f"{name}.num.partitions": "1" for name in internal} | {"log.retention.ms": "-1"}
    with ClusterProcess(tmp_path, count=2, settings=settings) as cluster:
        for topic in STARTS:
            assert run(["topics", "create", topic, "--partitions", "1", "-b", cluster.bootstrap]) == 0
        cluster.wait_until_applied()
        for node in cluster.nodes.values():
            node.kill()
        for node in cluster.nodes.values():
            move_starts(node)
        cluster.start_stopped_nodes()
        write(cluster.bootstrap)
        for node in cluster.nodes.values():
            node.kill()
        cluster.start_stopped_nodes()

        for topic, start in STARTS.items():
            check_consumer(cluster.bootstrap, topic, start)
            check_share_consumer(cluster.bootstrap, topic, start)


def check_consumer(bootstrap, topic, start):
    with closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "readers"})) as consumer:
        consumer.assign([TopicPartition(topic, 0, start)])
        assert [consumer.poll(DEADLINE_S).offset() for _ in range(2)] == [start + 3, start + 4]
        consumer.commit(offsets=[TopicPartition(topic, 0, start + 6)], asynchronous=False)
        assert consumer.committed([TopicPartition(topic, 0)], DEADLINE_S)[0].offset == start + 6
        # The first marker has the present time.
        assert consumer.offsets_for_times([TopicPartition(topic, 0, 1500)], DEADLINE_S)[0].offset in (
            start + 2,
            start + 3,
        )


def check_share_consumer(bootstrap, topic, start):
    with connected(bootstrap) as client:
        set_start_offsets(client, topic, {(topic, 0): start + 3})
        with closing(ShareConsumer({"bootstrap.servers": bootstrap, "group.id": topic})) as worker:
            worker.subscribe([topic])
            assert wait_until(lambda: list(worker.poll(1.0)))[0].offset() == start + 3
        delete_records(client, {(topic, 0): start + 4})
        assert first_offsets(client, [(topic, 0)]) == {(topic, 0): start + 4}
