"""Nodes are killed, or copied, while clients write requests of 1 MB. The journal has no copy of these records."""

from __future__ import annotations

import itertools
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Message
from support.faults.cluster_scenario import create_topic as create_replicated_topic
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import leaders, wait_until_all_in_sync
from support.processes.confluent import DEADLINE_S, create_topic, producer, read_partition

from millstream.broker.log import journal_entries
from millstream.broker.tools.cli.app import run
from millstream.wal import DumpedEntry, OsFilesystem, dump

pytestmark = pytest.mark.exhaustive

TOPIC = "large"
VALUE_BYTES = 900_000
KILLS = 4
# Records between two kills.
PROGRESS = 8


class Writer:
    """Writes large records with consecutive numbers. `delivered` has the numbers that were acknowledged."""

    def __init__(self, bootstrap: str) -> None:
        self.delivered: list[int] = []
        self._changed = threading.Condition()
        self._is_stopped = False
        self._may_write = threading.Event()
        self._may_write.set()
        self._client = producer(
            bootstrap,
            enable_idempotence=True,
            max_in_flight=5,
            queue_buffering_max_messages=10,
            message_timeout_ms=120_000,
            reconnect_backoff_max_ms=100,
        )
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        for number in itertools.count():
            self._may_write.wait()
            if self._is_stopped:
                break
            while True:
                try:
                    self._client.produce(TOPIC, value_of(number), partition=0, on_delivery=self._on_delivery)
                    break
                except BufferError:
                    self._client.poll(0.1)
        assert self._client.flush(DEADLINE_S) == 0

    def _on_delivery(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            with self._changed:
                self.delivered.append(int(message.value()[:10]))
                self._changed.notify_all()

    def progress(self, count: int = PROGRESS) -> None:
        """Wait until more records were acknowledged."""
        with self._changed:
            end = len(self.delivered) + count
            assert self._changed.wait_for(lambda: len(self.delivered) >= end, DEADLINE_S), "no progress"

    @contextmanager
    def paused(self) -> Iterator[None]:
        self._may_write.clear()
        try:
            yield
        finally:
            self._may_write.set()

    def stop(self) -> None:
        self._is_stopped = True
        self._thread.join()


def value_of(number: int) -> bytes:
    return (b"%010d" % number) * (VALUE_BYTES // 10)


@contextmanager
def writing(bootstrap: str) -> Iterator[Writer]:
    writer = Writer(bootstrap)
    try:
        yield writer
    finally:
        writer.stop()


def read_numbers(bootstrap: str) -> list[int]:
    numbers = []
    for message in read_partition(bootstrap, TOPIC):
        numbers.append(int(message.value()[:10]))
        assert message.value() == value_of(numbers[-1])
    return numbers


def kinds_in_journal(node: BrokerProcess) -> set[int]:
    entries = dump(OsFilesystem(), f"{node.data_directory}/journal")
    return {entry.kind for entry in entries if isinstance(entry, DumpedEntry)}


def test_large_records_survive_kills_of_a_single_node(start_broker: StartBroker) -> None:
    node = start_broker({"log.segment.bytes": "10000000"})
    create_topic(node.bootstrap, TOPIC)
    with writing(node.bootstrap) as writer:
        for _ in range(KILLS):
            writer.progress()
            node.kill()
            assert journal_entries.SYNCED in kinds_in_journal(node)
            node.start()
        writer.progress()
    assert read_numbers(node.bootstrap) == writer.delivered == list(range(len(writer.delivered)))


def test_large_records_survive_kills_of_their_leaders(tmp_path: Path) -> None:
    with ClusterProcess(tmp_path, settings={"log.segment.bytes": "10000000"}) as cluster:
        create_replicated_topic(cluster.bootstrap, TOPIC, 2, partitions=1)
        with writing(cluster.bootstrap) as writer:
            for _ in range(KILLS):
                writer.progress()
                leader = cluster.nodes[leaders(cluster, TOPIC)[0][0]]
                leader.kill()
                writer.progress()
                with writer.paused():  # otherwise all followers are equally fast
                    leader.start()
                    wait_until_all_in_sync(cluster, TOPIC)
        for node in cluster.nodes.values():
            node.kill()
        cluster.start_stopped_nodes()
        wait_until_all_in_sync(cluster, TOPIC)
        assert read_numbers(cluster.bootstrap) == writer.delivered == list(range(len(writer.delivered)))


def test_follower_catches_up_without_new_writes_when_it_missed_more_than_one_response(tmp_path: Path) -> None:
    partitions, batches = 12, 3
    with ClusterProcess(tmp_path, settings={"replica.fetch.response.max.bytes": "2000000"}) as cluster:
        create_replicated_topic(cluster.bootstrap, TOPIC, 2, partitions=partitions)
        wait_until_all_in_sync(cluster, TOPIC)
        follower, *_ = cluster.nodes.values()
        follower.kill()
        client = producer(cluster.bootstrap, enable_idempotence=True)
        for number in range(partitions * batches):
            client.produce(TOPIC, value_of(number), partition=number % partitions)
        assert client.flush(DEADLINE_S) == 0
        follower.start()
        wait_until_all_in_sync(cluster, TOPIC)
        for index in range(partitions):
            [segment] = (follower.data_directory / f"{TOPIC}-{index}").glob("*.log")
            assert segment.stat().st_size > batches * VALUE_BYTES


def test_backup_has_all_large_records_that_were_written_before_it(start_broker: StartBroker, tmp_path: Path) -> None:
    """The journal is copied after the segments, and must not refer to records that they got meanwhile."""
    node = start_broker({"log.segment.bytes": "10000000"})
    create_topic(node.bootstrap, TOPIC)
    with writing(node.bootstrap) as writer:
        writer.progress()
        before = len(writer.delivered)
        backup = ["backup", str(tmp_path / "backup"), "--data", str(node.data_directory), "--throttle", "1000000000"]
        assert run(backup) == 0
        writer.progress()
    node.kill()
    shutil.rmtree(node.data_directory)
    assert run(["restore", str(tmp_path / "backup"), "--data", str(node.data_directory)]) == 0
    node.start()
    found = read_numbers(node.bootstrap)
    assert found == list(range(len(found)))
    assert len(found) >= before
