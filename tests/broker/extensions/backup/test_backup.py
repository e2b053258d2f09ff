"""`millstream backup` copies a node that clients use, and `millstream restore` brings everything back."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Producer, TopicPartition
from support.exhaustive import mostly_exhaustive
from support.mirrors import connected
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import consumer, create_topic, deliver, producer, read_partition
from support.processes.ports import free_run_of_ports
from support.waiting import wait_until

from millstream.broker.client.offsets import CommittedOffset, commit_each, committed_offsets
from millstream.broker.client.producer import new_producer_id
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.controller.producer_ids import PRODUCER_ID_BLOCK_SIZE
from millstream.broker.platform.data_directory import no_changed_files
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0
# Checkpoints trim the journal. With this setting they are made every second.
OFTEN = {"log.flush.offset.checkpoint.interval.ms": "1"}

Message = Callable[..., str]


def replace_data(node: BrokerProcess, backup: Path, message: Message) -> None:
    """Kill the node, lose its disk, restore the backup, and start the node again at the same address."""
    node.kill()
    shutil.rmtree(node.data_directory)
    message("restore", backup, "--data", node.data_directory)
    node.start()


def test_everything_is_restored_and_an_open_transaction_continues(
    start_broker: StartBroker, tmp_path: Path, message: Message
) -> None:
    node = start_broker()
    create_topic(node.bootstrap, "orders", 2, configs={"retention.ms": "12345678"})
    deliver(producer(node.bootstrap), "orders", [{"value": b"%d" % index, "partition": 0} for index in range(10)])
    reader = consumer(node.bootstrap, group_id="billing")
    reader.commit(offsets=[TopicPartition("orders", 0, 7)], asynchronous=False)
    reader.close()
    writer = producer(node.bootstrap, transactional_id="writer")
    writer.init_transactions(TIMEOUT_S)
    writer.begin_transaction()
    deliver(writer, "orders", [{"value": b"before the backup", "partition": 1}])
    for foreign in ("backup-2026-11-30/folder", "orders-0/folder", "orders-0/gc.log"):
        Path(node.data_directory, foreign).mkdir(parents=True)

    assert "Copied node 1" in message("backup", tmp_path / "backup", "--data", node.data_directory)
    deliver(producer(node.bootstrap), "orders", [{"value": b"after the backup", "partition": 0}])
    replace_data(node, tmp_path / "backup", message)
    assert "did not shut down cleanly" not in node.log_text()

    assert [record.value() for record in read_partition(node.bootstrap, "orders")] == [b"%d" % i for i in range(10)]
    assert read_partition(node.bootstrap, "orders", 1, isolation_level="read_committed") == []
    deliver(writer, "orders", [{"value": b"after it", "partition": 1}])
    writer.commit_transaction(TIMEOUT_S)
    # The commit marker is written after the response.
    committed = wait_until(lambda: read_partition(node.bootstrap, "orders", 1, isolation_level="read_committed"))
    assert [record.value() for record in committed] == [b"before the backup", b"after it"]
    reader = consumer(node.bootstrap, group_id="billing")
    (position,) = reader.committed([TopicPartition("orders", 0)], TIMEOUT_S)
    reader.close()
    assert position.offset == 7
    message("configs", "describe", "topic", "orders", "-b", node.bootstrap, "--key", "retention.ms")


@pytest.mark.parametrize(("count", "earlier_restores"), mostly_exhaustive([(1, 0), (1, 1), (3, 0)]))
def test_running_producer_does_not_share_its_id_with_a_new_one_after_a_restore(
    tmp_path: Path, message: Message, count: int, earlier_restores: int
) -> None:
    with ClusterProcess(tmp_path, count) as cluster:
        back_up_empty_topic(cluster, message)
        for _ in range(earlier_restores):
            restore_all(cluster, message)
            cluster.start()
        old = producer(cluster.bootstrap, enable_idempotence=True)
        deliver(old, "orders", [{"value": b"not in the backup"}])

        restore_all(cluster, message)
        cluster.start()

        assert stored_beside_a_new_producer(cluster.bootstrap, old) == [b"first", b"second", b"third"]


@pytest.mark.exhaustive
def test_producer_ids_are_skipped_although_the_first_start_after_the_restore_was_interrupted(
    tmp_path: Path, message: Message
) -> None:
    with ClusterProcess(tmp_path) as cluster:
        back_up_empty_topic(cluster, message)
        old = producer(cluster.bootstrap, enable_idempotence=True)
        deliver(old, "orders", [{"value": b"not in the backup"}])
        restore_all(cluster, message)
        for node in cluster.nodes.values():  # alone, so that it has no quorum
            node.begin()
            wait_until(lambda node=node: not (node.data_directory / "restored").exists())
            node.kill()
        cluster.start()

        assert stored_beside_a_new_producer(cluster.bootstrap, old) == [b"first", b"second", b"third"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("settings", [{"processes": "2"}, {"flush": "os"}])
def test_producer_ids_are_skipped_when_the_restore_reconciles_partitions(
    tmp_path: Path, message: Message, settings: dict[str, str]
) -> None:
    with BrokerProcess(tmp_path / "node", settings, port=free_run_of_ports(2)) as node:
        create_topic(node.bootstrap, "orders")
        message("backup", tmp_path / "backup", "--data", node.data_directory)
        old = producer(node.bootstrap, enable_idempotence=True)
        deliver(old, "orders", [{"value": b"not in the backup"}])

        replace_data(node, tmp_path / "backup", message)

        assert stored_beside_a_new_producer(node.bootstrap, old) == [b"first", b"second", b"third"]


def test_producer_ids_are_not_skipped_again_at_later_starts(tmp_path: Path, message: Message) -> None:
    with ClusterProcess(tmp_path, 1) as cluster:
        back_up_empty_topic(cluster, message)
        restore_all(cluster, message)
        ids = []
        for _ in range(2):
            with connected(cluster.start().bootstrap) as client:
                ids.append(new_producer_id(client)[0])
            cluster.nodes[1].kill()

    assert ids[1] - ids[0] == PRODUCER_ID_BLOCK_SIZE


def back_up_empty_topic(cluster: ClusterProcess, message: Message) -> None:
    message("topics", "create", "orders", "--replication-factor", len(cluster.nodes), "-b", cluster.bootstrap)
    cluster.wait_until_applied()
    for node in cluster.nodes.values():
        message("backup", node.directory / "backup", "--data", node.data_directory)


def restore_all(cluster: ClusterProcess, message: Message) -> None:
    for node in cluster.nodes.values():
        node.kill()
        shutil.rmtree(node.data_directory)
        message("restore", node.directory / "backup", "--data", node.data_directory)


def stored_beside_a_new_producer(bootstrap: str, old: Producer) -> list[bytes]:
    """Each producer sends its second batch. With the same producer id, one would count as a retry of the other."""
    new = producer(bootstrap, enable_idempotence=True)
    for writer, value in ((new, b"first"), (new, b"second"), (old, b"third")):
        deliver(writer, "orders", [{"value": value}])
    return [record.value() for record in read_partition(bootstrap, "orders")]


@pytest.mark.exhaustive
def test_all_partitions_are_copied_at_the_same_moment(
    start_broker: StartBroker, tmp_path: Path, message: Message
) -> None:
    """A client writes each number to `first`, then to `second`. Compaction and checkpoints change files meanwhile."""
    node = start_broker({**OFTEN, "log.segment.bytes": "1048576", "log.cleaner.backoff.ms": "1"})
    create_topic(node.bootstrap, "first", configs={"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})
    create_topic(node.bootstrap, "second")
    is_done = threading.Event()
    written = 0

    def write() -> None:
        nonlocal written
        client = producer(node.bootstrap, linger_ms=0)
        while not is_done.is_set():
            for topic in ("first", "second"):
                deliver(client, topic, [{"key": b"%d" % (written % 100), "value": b"%d" % written + bytes(5000)}])
            written += 1

    thread = threading.Thread(target=write)
    thread.start()
    acknowledged = []
    try:
        wait_until_written(lambda: written, 1)
        for number in range(2):
            before = written
            message("backup", tmp_path / str(number), "--data", node.data_directory)
            acknowledged.append((before, written))
            wait_until_written(lambda: written, written + 100)
    finally:
        is_done.set()
        thread.join()

    for number, (before, after) in enumerate(acknowledged):
        replace_data(node, tmp_path / str(number), message)
        newest = [int(read_partition(node.bootstrap, topic)[-1].value().rstrip(b"\0")) for topic in ("first", "second")]
        assert before - 1 <= newest[1] <= newest[0] <= newest[1] + 1 <= after + 1


def wait_until_written(written: Callable[[], int], count: int) -> None:
    wait_until(lambda: written() >= count, f"{count} records are written")


def test_throttled_backup_is_not_faster_than_its_limit(
    start_broker: StartBroker, tmp_path: Path, message: Message
) -> None:
    node = start_broker()
    deliver(producer(node.bootstrap), "orders", [{"value": bytes(100_000)} for _ in range(5)])
    began_s = time.monotonic()
    message("backup", tmp_path / "backup", "--data", node.data_directory, "--throttle", "500000")
    assert time.monotonic() - began_s >= 1.0
    assert "No damage was found" in message("restore", tmp_path / "backup", "--check")


@pytest.mark.exhaustive
def test_interrupted_backup_is_refused_and_the_node_continues(
    start_broker: StartBroker, tmp_path: Path, message: Message
) -> None:
    node = start_broker(OFTEN)
    deliver(producer(node.bootstrap), "orders", [{"value": b"x"}])
    backup = tmp_path / "backup"
    command = [sys.executable, "-m", "millstream", "backup", str(backup), "--data", str(node.data_directory)]
    # Another backup holds the lock, so this one waits before its end.
    with no_changed_files(str(node.data_directory), wait_s=TIMEOUT_S), subprocess.Popen(command) as process:
        while not list(backup.rglob("*.log")):
            assert process.poll() is None
        process.kill()

    assert "is not a complete backup" in message("restore", backup, "--data", tmp_path / "new", code=1)
    assert not (tmp_path / "new").exists()
    assert "is not empty" in message("backup", backup, "--data", node.data_directory, code=1)
    message("backup", tmp_path / "second", "--data", node.data_directory)


@pytest.fixture(scope="module")
def stopped_copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A backup of a stopped node."""
    directory = tmp_path_factory.mktemp("stopped")
    with BrokerProcess(directory / "node") as node:
        deliver(producer(node.bootstrap), "orders", [{"value": bytes(1000)} for _ in range(50)])
        node.stop()
        assert run(["backup", str(directory / "backup"), "--data", str(node.data_directory)]) == 0
    return directory / "backup"


@pytest.mark.parametrize(
    ("pattern", "position", "reason"),
    [
        ("orders-0/*.log", 300, r"orders-0/0{20}\.log is damaged at byte \d+ \(offset \d+\)"),
        ("journal/*.wal", 540, r"\.wal is damaged at byte 512"),
        ("metadata/*.wal", 540, r"\.wal is damaged at byte 512"),
        ("meta.properties", 5, "meta.properties is damaged"),
    ],
)
def test_damaged_backup_is_refused_with_file_and_position(
    stopped_copy: Path, tmp_path: Path, message: Message, pattern: str, position: int, reason: str
) -> None:
    backup = tmp_path / "backup"
    shutil.copytree(stopped_copy, backup)
    assert "No damage was found" in message("restore", backup, "--check")
    path = sorted(backup.glob(pattern))[-1]
    content = bytearray(path.read_bytes())
    content[position] ^= 1
    path.write_bytes(content)

    assert re.search(reason, message("restore", backup, "--data", tmp_path / "new", code=1))
    assert not (tmp_path / "new").exists()


def test_truncated_and_missing_files_are_found(stopped_copy: Path, tmp_path: Path, message: Message) -> None:
    backup = tmp_path / "backup"
    shutil.copytree(stopped_copy, backup)
    (path,) = backup.glob("orders-0/*.log")
    os.truncate(path, 100)
    assert "has 100 bytes instead of" in message("restore", backup, "--check", code=1)
    path.unlink()
    assert "log is missing" in message("restore", backup, "--check", code=1)


def test_directories_that_are_no_backup_or_no_node_are_refused(
    stopped_copy: Path, tmp_path: Path, message: Message
) -> None:
    assert "is not the data directory of a node" in message("backup", tmp_path / "b", "--data", tmp_path, code=1)
    assert "with --data" in message("backup", tmp_path / "b", "--data", tmp_path / "missing", code=2)
    (tmp_path / "file").touch()
    assert "is not empty" in message("restore", stopped_copy, "--data", tmp_path, code=1)


def test_restore_names_the_topics_whose_records_have_expired(start_broker, tmp_path, message):
    node = start_broker({"log.retention.hours": "1"})
    for topic, configs in {"aged": {}, "kept": {"retention.ms": "-1"}, "table": {"cleanup.policy": "compact"}}.items():
        create_topic(node.bootstrap, topic, configs=configs)
        deliver(producer(node.bootstrap), topic, [{"key": b"k", "timestamp": int(time.time() - 7200) * 1000}])
    deliver(producer(node.bootstrap), "young", [{"key": b"k"}])
    message("backup", tmp_path / "backup", "--data", node.data_directory)

    said = message("restore", tmp_path / "backup", "--data", tmp_path / "restored")

    assert "Records of aged have expired. The node keeps them" in said


@pytest.mark.exhaustive
def test_groups_keep_their_offsets_in_a_topic_that_older_metadata_lacks(start_broker, tmp_path):
    node = start_broker({"share.coordinator.state.topic.num.partitions": "1"})

    def add_topic(topic):
        deliver(producer(node.bootstrap), topic, [{"value": b"1"}])
        with connected(node.bootstrap) as client:
            commit_each(client, "readers", {(topic, 0): CommittedOffset(1)})
            set_start_offsets(client, "workers", {(topic, 0): 1})
        node.stop()
        shutil.copytree(node.data_directory / "metadata", tmp_path / topic)

    def offsets_with_metadata_of(topic):
        node.stop()
        shutil.rmtree(node.data_directory / "metadata")
        shutil.copytree(tmp_path / topic, node.data_directory / "metadata")
        with connected(node.start().bootstrap) as client:
            return committed_offsets(client, "readers").get((topic, 0)), share_offsets(client, "workers")[
                topic, 0
            ].start

    add_topic("older")
    node.start()
    add_topic("newer")

    assert offsets_with_metadata_of("older") == offsets_with_metadata_of("newer") == (1, 1)
