"""The processes of a service are copied at different moments. After the restore, they fit together."""

from __future__ import annotations

import json
import shutil
from contextlib import closing

import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from support.processes.backups import as_earlier_release, once_after
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, consumer, create_topic, deliver, producer, read_partition
from support.processes.ports import free_run_of_ports
from support.processes.share_consumers import ShareConsumers, configure_group
from support.waiting import wait_until

from millstream.broker.extensions.backup import create_backup
from millstream.broker.extensions.backup.restored_logs import RestoredLogs
from millstream.broker.log.cleaning.compaction_trigger import OUTGROWN_BYTES_MIN
from millstream.broker.metadata_log import read_metadata
from millstream.wal import OsFilesystem

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
PARTITIONS = 2
# Enough transactional ids and groups for both processes to coordinate some.
NAMES = [f"name-{number}" for number in range(4)]


class Service:
    """Two processes with one partition of `orders` each, and a producer and a group for each name."""

    def __init__(self, node, message):
        self.node, self.message = node, message
        create_topic(node.bootstrap, "orders", PARTITIONS)
        self.connect()

    def connect(self):
        self.producers = {name: producer(self.node.bootstrap, transactional_id=name) for name in NAMES}
        self.groups = {name: consumer(self.node.bootstrap, group_id=name) for name in NAMES}
        for each in self.producers.values():
            each.init_transactions(DEADLINE_S)

    def close(self):
        for group in self.groups.values():
            group.close()
        self.producers, self.groups = {}, {}

    def begin(self, name, value):
        """Write the value to all partitions, and let the group of the same name continue after it."""
        client = self.producers[name]
        client.begin_transaction()
        records = [{"key": name, "value": value, "partition": index} for index in range(PARTITIONS)]
        ends = [
            TopicPartition("orders", each.partition(), each.offset() + 1) for each in deliver(client, "orders", records)
        ]
        client.send_offsets_to_transaction(ends, self.groups[name].consumer_group_metadata(), DEADLINE_S)

    def commit_all(self, value):
        for name in NAMES:
            self.begin(name, value)
            self.producers[name].commit_transaction(DEADLINE_S)
        # Wait for the markers. OffsetFetch does that by itself, but a consumer stops at the last stable offset.
        self.committed_offsets()
        for index in range(PARTITIONS):
            wait_until(lambda index=index: self.values(index).count(value) >= len(NAMES))

    def committed_offsets(self):
        partitions = [TopicPartition("orders", index) for index in range(PARTITIONS)]
        return [each for group in self.groups.values() for each in group.committed(partitions, DEADLINE_S)]

    def leaders(self):
        with closing(consumer(self.node.bootstrap, group_id="leaders")) as client:
            partitions = client.list_topics("orders", DEADLINE_S).topics["orders"].partitions
        return {each.leader for each in partitions.values() if each.leader >= 0}

    def end_offset(self, partition):
        def ask():
            """librdkafka does not repeat this request while a leader changes."""
            try:
                return self.groups[NAMES[0]].get_watermark_offsets(partition, DEADLINE_S)
            except KafkaException as error:
                if error.args[0].code() != KafkaError.NOT_LEADER_FOR_PARTITION:
                    raise
                return None

        return wait_until(ask, "the end offset")[1]

    def values(self, index):
        return [
            each.value()
            for each in read_partition(self.node.bootstrap, "orders", index, isolation_level="read_committed")
        ]

    def backup(self, directory):
        self.message("backup", directory, "--data", self.node.data_directory)
        return directory

    def restore(self, backup, *options):
        self.close()
        self.node.kill()
        shutil.rmtree(self.node.data_directory)
        said = self.message("restore", backup, "--data", self.node.data_directory, *options)
        self.node.start()
        if "--as-new-cluster" in options:
            wait_until(lambda: len(self.leaders()) == PARTITIONS, "the partitions to be spread over the processes")
        self.connect()
        for each in self.committed_offsets():
            assert each.offset <= self.end_offset(each)
        return said


@pytest.fixture
def service(tmp_path, message):
    settings = {"processes": "2", "transaction.state.log.num.partitions": "4", "offsets.topic.num.partitions": "4"}
    with BrokerProcess(tmp_path / "node", settings, port=free_run_of_ports(2)) as node:
        service = Service(node, message)
        yield service
        service.close()


def combine(first, second):
    """A backup without a common moment: process 0 from `first`, and process 1 from `second`."""
    shutil.rmtree(first / "processes/1")
    shutil.copytree(second / "processes/1", first / "processes/1")
    as_earlier_release(first)
    return first


@pytest.mark.parametrize("options", [(), ("--as-new-cluster",)])
def test_transactions_that_end_between_the_copies_of_the_journals_are_in_no_partition(service, tmp_path, options):
    service.commit_all(b"before")
    backup = tmp_path / "backup"
    during = once_after(backup / "processes/1/journal", lambda: service.commit_all(b"during"))
    create_backup(str(service.node.data_directory), str(backup), during)

    said = service.restore(backup, *options)
    service.commit_all(b"after")

    assert "records from the last moments of the backup were dropped" in said
    for index in range(PARTITIONS):
        assert service.values(index) == [b"before"] * len(NAMES) + [b"after"] * len(NAMES)


def test_open_transactions_end_as_decided_when_the_processes_have_different_moments(service, tmp_path):
    service.commit_all(b"before")
    for name in NAMES:
        service.begin(name, name)
    earlier = service.backup(tmp_path / "earlier")
    for name in NAMES[:2]:
        service.producers[name].commit_transaction(DEADLINE_S)
    for name in NAMES[2:]:
        service.producers[name].abort_transaction(DEADLINE_S)
    service.close()
    service.connect()  # with higher epochs
    service.commit_all(b"between")
    for name in NAMES:
        service.begin(name, b"open")

    said = service.restore(combine(service.backup(tmp_path / "later"), earlier))
    service.commit_all(b"after")

    assert "Open transactions were committed" in said
    assert "Open transactions were aborted" in said
    assert "must start again" in said
    assert "stood beyond the end" in said
    for index in range(PARTITIONS):
        values = service.values(index)
        assert values[-len(NAMES) :] == [b"after"] * len(NAMES)
        assert {b"open", *(name.encode() for name in NAMES[2:])}.isdisjoint(values)


def test_replicas_on_both_processes_are_equal_after_the_restore(service, tmp_path, message):
    message(
        "partitions",
        "move",
        "orders",
        "--to",
        "1,1001",
        "--replicas",
        "2",
        "--execute",
        "-b",
        service.node.bootstrap,
    )
    service.commit_all(b"before")
    service.begin(NAMES[0], b"open")
    earlier = service.backup(tmp_path / "earlier")
    service.producers[NAMES[0]].abort_transaction(DEADLINE_S)
    service.commit_all(b"between")
    service.begin(NAMES[1], b"open")

    service.restore(combine(service.backup(tmp_path / "later"), earlier))
    service.commit_all(b"after")

    segments = [service.node.data_directory / part / f"orders-0/{0:020}.log" for part in ("", "processes/1")]
    wait_until(lambda: segments[0].read_bytes() == segments[1].read_bytes())
    assert service.values(0) == [value for value in (b"before", b"between", b"after") for _ in NAMES]


def test_share_group_gets_new_records_at_offsets_that_it_had_finished(service, tmp_path):
    bootstrap = service.node.bootstrap

    def receive(value):
        """Each partition gets three records, and each group receives them."""
        records = [{"value": f"{value}-{number}", "partition": number % PARTITIONS} for number in range(6)]
        deliver(producer(bootstrap), "orders", records)
        for group in ("jobs-1", "jobs-2"):
            finish(group, [record["value"] for record in records])

    def finish(group, values):
        configure_group(bootstrap, group, share_auto_offset_reset="earliest")
        with ShareConsumers(bootstrap, group, "orders") as members:
            members.start("member")
            wait_until(lambda: all(members.received[value] for value in values))
            describe = ("groups", "describe", group, "--json", "-b", bootstrap)
            wait_until(lambda: json.loads(service.message(*describe))[0]["lag"] == 0)
            members.stop("member")

    receive("before")
    earlier = service.backup(tmp_path / "earlier")
    receive("between")

    said = service.restore(combine(service.backup(tmp_path / "later"), earlier))

    assert "stood beyond the end" in said
    receive("after")


def test_node_that_becomes_a_new_cluster_ends_transactions_of_other_coordinators(service, tmp_path, message):
    service.commit_all(b"before")
    for name in NAMES:
        service.begin(name, b"open")
    # Process 1 alone is like a node of a cluster in which other nodes have some of the coordinators.
    shutil.copytree(service.backup(tmp_path / "backup") / "processes/1", tmp_path / "of-node")
    alone = BrokerProcess(tmp_path / "alone", {"node.id": "1001"})
    (index,) = [index for index in range(PARTITIONS) if (tmp_path / f"of-node/orders-{index}").exists()]

    said = message("restore", tmp_path / "of-node", "--data", alone.data_directory, "--as-new-cluster", "--accept-loss")

    assert "Only on other nodes" in said
    assert "Open transactions were aborted" in said
    with alone:
        deliver(producer(alone.bootstrap, enable_idempotence=True), "orders", [{"value": b"after", "partition": index}])
        records = read_partition(alone.bootstrap, "orders", index, isolation_level="read_committed")
        assert [each.value() for each in records] == [b"before"] * len(NAMES) + [b"after"]


def test_commit_without_its_markers_is_completed_although_the_coordinator_was_compacted(
    start_broker, tmp_path, message
):
    node = start_broker({"flush": "os", "transaction.state.log.num.partitions": "1", "log.cleaner.backoff.ms": "50"})
    create_topic(node.bootstrap, "orders", PARTITIONS)
    create_topic(node.bootstrap, "other")
    long_name = "x" * 30_000
    rare, busy = (producer(node.bootstrap, transactional_id=name) for name in ("rare", long_name))

    def commit(client, topic, value, partitions):
        client.begin_transaction()
        deliver(client, topic, [{"value": value, "partition": index} for index in range(partitions)])
        client.commit_transaction(DEADLINE_S)

    def values():
        read = (
            read_partition(node.bootstrap, "orders", n, isolation_level="read_committed") for n in range(PARTITIONS)
        )
        return [[each.value() for each in records] for records in read]

    for client in (rare, busy):
        client.init_transactions(DEADLINE_S)
    commit(rare, "orders", b"before", 1)
    for _ in range(OUTGROWN_BYTES_MIN // (3 * len(long_name)) + 1):  # a transaction has three records
        commit(busy, "other", b"", 1)
    wait_until(lambda: "compacted __transaction_state-0" in node.log_text())
    commit(rare, "orders", b"during", PARTITIONS)
    expected = [[b"before", b"during"], [b"during"]]
    wait_until(lambda: values() == expected)
    node.kill()
    # Remove the last markers, as if the partitions were copied a moment before the coordinator.
    data = str(node.data_directory)
    logs = RestoredLogs({1: data}, read_metadata(OsFilesystem(), f"{data}/metadata"), 0)
    for log in logs.of_topic("orders"):
        log.truncate_to(log.log_end_offset - 1)
    logs.save()
    message("backup", tmp_path / "backup", "--data", data)
    shutil.rmtree(data)

    message("restore", tmp_path / "backup", "--data", data, "--as-new-cluster")

    node.start()
    assert values() == expected
    as_earlier_release(tmp_path / "backup")
    assert "Open transactions were aborted" in message("restore", tmp_path / "backup", "--data", tmp_path / "uncertain")
