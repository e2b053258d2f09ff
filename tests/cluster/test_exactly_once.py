"""Exactly-once copies while nodes are killed: every record arrives once, and in order (KIP-98, KIP-447)."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, TopicPartition
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import leaders, wait_for_markers, wait_until_all_in_sync
from support.processes.confluent import DEADLINE_S, consumer, deliver, producer, read_partition, take

RECORDS = 600
RECORDS_PER_TRANSACTION = 20
# Calls of the client that fail with a retriable error. Each of them waits for up to DEADLINE_S.
ATTEMPTS = 5


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcess]:
    settings = {"transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}
    with ClusterProcess(tmp_path, settings=settings) as running:
        yield running


class Copier:
    """Copies `source` to `target` in transactions, which also contain its offsets."""

    def __init__(self, bootstrap: str, source: str, target: str) -> None:
        self._source = source
        self._target = target
        self._reader = consumer(bootstrap, group_id=target, isolation_level="read_committed")
        self._writer = producer(bootstrap, transactional_id=target)
        retried(lambda: self._writer.init_transactions(DEADLINE_S))
        self._return_to_committed_offset()

    def copy(self, before_end: Callable[[], None], *, committed: bool) -> None:
        """Copy some records in one transaction. If the client requires it, the transaction is aborted."""
        records = take(self._reader, min(RECORDS_PER_TRANSACTION, RECORDS - self._position))
        self._writer.begin_transaction()
        for record in records:
            self._writer.produce(self._target, record.value())
        position = TopicPartition(self._source, 0, records[-1].offset() + 1)
        group = self._reader.consumer_group_metadata()
        try:
            retried(lambda: self._writer.send_offsets_to_transaction([position], group, DEADLINE_S))
            before_end()
            if committed:
                retried(lambda: self._writer.commit_transaction(DEADLINE_S))
                self._position += len(records)
                return
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        retried(lambda: self._writer.abort_transaction(DEADLINE_S))
        self._return_to_committed_offset()

    def _return_to_committed_offset(self) -> None:
        [committed] = self._reader.committed([TopicPartition(self._source, 0)], DEADLINE_S)
        self._position = max(committed.offset, 0)
        self._reader.assign([TopicPartition(self._source, 0, self._position)])

    @property
    def is_done(self) -> bool:
        [committed] = self._reader.committed([TopicPartition(self._source, 0)], DEADLINE_S)
        return bool(committed.offset == RECORDS)


def retried(call: Callable[[], object]) -> None:
    for attempt in range(ATTEMPTS):
        try:
            call()
            return
        except KafkaException as error:
            if attempt == ATTEMPTS - 1 or not error.args[0].retriable():
                raise


@pytest.mark.exhaustive
def test_every_record_is_copied_once_while_the_coordinator_is_killed(cluster: ClusterProcess, topic: str) -> None:
    source, target = f"{topic}.source", f"{topic}.target"
    deliver(producer(cluster.bootstrap), source, ({"value": b"%d" % number} for number in range(RECORDS)))
    rng = random.Random(1)
    copier = Copier(cluster.bootstrap, source, target)
    stopped: list[int] = []

    def kill_coordinator() -> None:
        stopped.append(leaders(cluster, "__transaction_state")[0][0])
        cluster.nodes[stopped[-1]].kill()

    for number in range(10 * RECORDS // RECORDS_PER_TRANSACTION):
        if copier.is_done:
            break
        copier.copy(kill_coordinator if number % 8 == 3 else lambda: None, committed=rng.random() < 0.7)
        if number % 8 == 6:
            cluster.nodes[stopped[-1]].start()
            wait_until_all_in_sync(cluster, "__transaction_state")
            # A copier that crashed: its successor aborts the open transaction.
            copier = Copier(cluster.bootstrap, source, target)

    assert len(stopped) >= 3
    wait_for_markers(cluster.bootstrap, target)
    copied = read_partition(cluster.bootstrap, target, isolation_level="read_committed")
    assert [int(record.value() or b"") for record in copied] == list(range(RECORDS))
