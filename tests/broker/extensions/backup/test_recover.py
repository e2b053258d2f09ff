"""`millstream recover` begins a new cluster with the partitions of a node that has lost its metadata log."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from support.faults.directory_tree import tree
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import consumer, create_topic, deliver, producer, read_partition
from support.share_groups.wire import Leader, Member
from support.waiting import wait_until

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.producer import new_producer_id
from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0
VALUES = [b"%d" % number for number in range(100)]
LONG_AGO_MS = 1_000_000_000_000

Message = Callable[..., str]


@pytest.fixture
def node(start_broker: StartBroker) -> BrokerProcess:
    """A node that was killed. Its records are older than the default retention."""
    # Retention is applied in every second.
    node = start_broker({"log.retention.check.interval.ms": "1000", "log.segment.bytes": "1048576"})
    create_topic(node.bootstrap, "orders", 2, configs={"retention.ms": "-1"})
    for partition in (0, 1):
        records = [{"value": value, "partition": partition, "timestamp": LONG_AGO_MS} for value in VALUES]
        deliver(producer(node.bootstrap, enable_idempotence=True), "orders", records)
    commit(node, 7)
    node.kill()
    return node


def commit(node: BrokerProcess, offset: int) -> None:
    reader = consumer(node.bootstrap, group_id="billing")
    reader.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)
    reader.close()


def committed(node: BrokerProcess) -> int:
    reader = consumer(node.bootstrap, group_id="billing")
    (position,) = reader.committed([TopicPartition("orders", 0)], TIMEOUT_S)
    reader.close()
    return position.offset


def values(node: BrokerProcess, partition: int) -> list[bytes]:
    return [record.value() for record in read_partition(node.bootstrap, "orders", partition)]


def test_every_record_and_offset_is_there_when_metadata_and_identity_are_lost(
    node: BrokerProcess, message: Message
) -> None:
    shutil.rmtree(node.data_directory / "metadata")
    (node.data_directory / "meta.properties").unlink()
    assert "say which node this is" in message("recover", "--data", node.data_directory, code=1)

    assert "Created the cluster" in message("recover", "--data", node.data_directory, "--node-id", 1)
    node.start()

    assert [values(node, partition) for partition in (0, 1)] == [VALUES, VALUES]
    assert committed(node) == 7
    # A new producer must not get the id of one whose records are in the log: they would be taken for duplicates.
    for _ in range(3):
        deliver(producer(node.bootstrap, enable_idempotence=True), "orders", [{"value": b"new", "partition": 0}])
    node.restart()
    assert values(node, 0) == [*VALUES, b"new", b"new", b"new"]


@pytest.mark.exhaustive
def test_new_producers_get_no_ids_of_the_range_of_first_records(start_broker, message, tmp_path):
    (tmp_path / "orders.txt").write_text("first\n")
    (tmp_path / "setup.yaml").write_text("topics: {orders: {records: orders.txt}}")
    node = start_broker({"setup.file": str(tmp_path / "setup.yaml")})
    node.kill()
    shutil.rmtree(node.data_directory / "metadata")

    message("recover", "--data", node.data_directory)
    node.start()

    with closing(Client(Bootstrap(parse_addresses(node.bootstrap), TIMEOUT_S))) as client:
        assert new_producer_id(client)[0] < CHOSEN_PRODUCER_ID_MIN
    assert values(node, 0) == [b"first"]


@pytest.mark.exhaustive
def test_missing_partitions_are_empty(node: BrokerProcess, message: Message) -> None:
    shutil.rmtree(node.data_directory / "metadata")
    shutil.rmtree(node.data_directory / "orders-0")
    assert "orders-0" in message("recover", "--data", node.data_directory)
    node.start()
    assert [values(node, partition) for partition in (0, 1)] == [[], VALUES]


@pytest.mark.exhaustive
def test_nothing_changes_when_the_directory_is_only_checked(node: BrokerProcess, message: Message) -> None:
    shutil.rmtree(node.data_directory / "metadata")
    before = tree(node.data_directory)
    assert "orders" in message("recover", "--data", node.data_directory, "--check")
    assert tree(node.data_directory) == before


def test_metadata_that_is_not_lost_is_never_replaced(node: BrokerProcess, message: Message, tmp_path: Path) -> None:
    before = tree(node.data_directory)
    assert "nothing to recover" in message("recover", "--data", node.data_directory, code=1)
    assert "has no partitions" in message("recover", "--data", tmp_path / "new", "--node-id", 1, code=1)
    assert tree(node.data_directory) == before
    assert not (tmp_path / "new").exists()


@pytest.mark.exhaustive
def test_copy_of_a_partition_is_refused(node: BrokerProcess, message: Message) -> None:
    """The copy would have become a topic of its own, with the same topic id."""
    shutil.rmtree(node.data_directory / "metadata")
    shutil.copytree(node.data_directory / "orders-0", node.data_directory / "orders_old-0")

    assert "are copies of the same partition" in message("recover", "--data", node.data_directory, code=1)


def test_share_group_gets_jobs_when_its_state_has_a_later_leader_epoch_than_any_record(node, message):
    node.start()
    with Leader(node.bootstrap, "orders") as former:
        assert former.initialize(90) is ErrorCode.NONE
        assert former.read(leader_epoch=500)[0] is ErrorCode.NONE
    node.kill()
    shutil.rmtree(node.data_directory / "metadata")

    message("recover", "--data", node.data_directory)
    node.start()

    with Member(node.bootstrap, "orders", "m1") as member, Leader(node.bootstrap, "orders") as former:
        assert wait_until(member.take, "jobs arrive") == [(90, 99, 1, ErrorCode.NONE)]
        assert former.write(leader_epoch=500) is ErrorCode.FENCED_LEADER_EPOCH
