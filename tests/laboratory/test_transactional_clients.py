"""Transactional clients of the benchmark suite, and the check of what they wrote."""

from __future__ import annotations

from confluent_kafka import Producer
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic

from laboratory.transactional_clients import RECORDS_PER_TRANSACTION, Copier, Writer, count_faults


def test_only_committed_records_are_expected(broker: BrokerProcess) -> None:
    create_topic(broker.bootstrap, "written", 2)
    writer = Writer(broker.bootstrap, "written", [0, 1])
    for is_committed in (True, False, True):
        writer.run_transaction(is_committed=is_committed)
    expected = writer.committed

    assert [len(numbers) for numbers in expected.values()] == [RECORDS_PER_TRANSACTION] * 2
    assert count_faults(broker.bootstrap, "written", expected) == 0
    assert count_faults(broker.bootstrap, "written", {**expected, 0: expected[0][:-3]}) == 3
    assert count_faults(broker.bootstrap, "written", {**expected, 0: expected[0][::-1]}) == 1


def test_copy_has_each_record_once_and_commits_its_offset(broker: BrokerProcess) -> None:
    create_topic(broker.bootstrap, "originals", 1)
    create_topic(broker.bootstrap, "copies", 1)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for _ in range(2 * RECORDS_PER_TRANSACTION):
        producer.produce("originals", bytes(100))
    assert not producer.flush(30)
    copier = Copier(broker.bootstrap, "originals", "copies")

    copier.run_transaction()
    copier.run_transaction()

    assert copier.close() == copier.copied == 2 * RECORDS_PER_TRANSACTION
    assert count_faults(broker.bootstrap, "copies", {0: list(range(copier.copied))}) == 0
