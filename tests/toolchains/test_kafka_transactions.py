"""Transactions with the Java client, which uses the second generation of the protocol, and with Kafka's tools."""

from __future__ import annotations

import json
from pathlib import Path
from subprocess import PIPE, Popen

import pytest
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_for_markers, wait_until_all_in_sync
from support.processes.confluent import DEADLINE_S, deliver, producer, read_partition
from support.processes.raw_client import RawClient
from support.toolchains.client_process import Client
from support.toolchains.kafka_tools import KafkaTools, command_of

from millstream.protocol.messages.transaction_states import DescribeTransactionsRequest

pytestmark = pytest.mark.toolchain
RECORDS = 800
TRANSACTIONS_BETWEEN_KILLS = 8
only_java = pytest.mark.parametrize("client", ["java"], indirect=True)


def committed_values(bootstrap: str, topic: str) -> list[str]:
    wait_for_markers(bootstrap, topic)
    records = read_partition(bootstrap, topic, isolation_level="read_committed")
    return [(record.value() or b"").decode() for record in records]


def epoch_of(bootstrap: str, transactional_id: str) -> int:
    """The producer's epoch, according to the coordinator."""
    with RawClient(bootstrap) as raw:
        [found] = raw.call(
            DescribeTransactionsRequest(transactional_ids=[transactional_id]), version=0
        ).transaction_states
    return int(found.producer_epoch)


@only_java
def test_both_generations_write_to_the_same_partition(client: Client, topic: str) -> None:
    """librdkafka belongs to the first generation."""
    client.ask("create topic", topic=topic, partitions=1)
    first = producer(client.bootstrap, transactional_id=f"{topic}-1")
    first.init_transactions(DEADLINE_S)
    expected = []
    for number in range(6):
        is_committed = number % 3 != 0
        values = [f"{name} {number}" for name in ("java", "librdkafka")]
        client.ask("begin transaction", id=topic, topic=topic, records=[{"value": values[0], "partition": 0}])
        first.begin_transaction()
        deliver(first, topic, [{"value": values[1].encode(), "partition": 0}])
        client.ask("end transaction", id=topic, commit=is_committed)
        (first.commit_transaction if is_committed else first.abort_transaction)(DEADLINE_S)
        expected += values if is_committed else []

    assert committed_values(client.bootstrap, topic) == expected
    # In the second generation, each transaction has an epoch of its own.
    assert (epoch_of(client.bootstrap, topic), epoch_of(client.bootstrap, f"{topic}-1")) == (6, 0)
    client.ask("close producer", id=topic)


@only_java
def test_client_uses_the_generation_that_transaction_version_allows(
    client: Client, kafka_tools: KafkaTools, topic: str
) -> None:
    client.ask("create topic", topic=topic, partitions=1)

    def epochs_used(level: int) -> int:
        """Change the level, and run two transactions of a new producer."""
        change = ("upgrade" if level else "downgrade", "--feature", f"transaction.version={level}")
        kafka_tools.run("kafka-features", "--bootstrap-server", client.bootstrap, *change)
        first = None
        for number in range(2):
            client.ask("begin transaction", id=topic, topic=topic, records=[{"value": f"{level} {number}"}])
            first = epoch_of(client.bootstrap, topic) if first is None else first
            client.ask("end transaction", id=topic, commit=True)
        client.ask("close producer", id=topic)
        assert first is not None
        return epoch_of(client.bootstrap, topic) - first

    assert [epochs_used(level) for level in (0, 1, 2)] == [0, 0, 2]
    assert committed_values(client.bootstrap, topic) == ["0 0", "0 1", "1 0", "1 1", "2 0", "2 1"]


@only_java
def test_offsets_are_committed_with_the_transaction(client: Client, topic: str) -> None:
    client.ask("create topic", topic=topic, partitions=1)
    found = []
    for offset, is_committed in ((5, True), (10, False), (15, True)):
        records = [{"value": "v", "partition": 0}]
        client.ask("begin transaction", id=topic, topic=topic, records=records, group=topic, offset=offset)
        client.ask("end transaction", id=topic, commit=is_committed)
        found.append(client.ask("committed", topic=topic, partition=0, group=topic))
    assert found == [5, 5, 15]
    client.ask("close producer", id=topic)


def copier_options(bootstrap: str, source: str, target: str, *, records: int) -> list[str]:
    """The copier aborts some of its transactions, and then copies their records again."""
    options = {
        "broker-list": bootstrap,
        "input-topic": source,
        "input-partition": "0",
        "output-topic": target,
        "consumer-group": source,
        "transactional-id": source,
        "transaction-size": "20",
        "max-messages": str(records),
    }
    texts = [text for name, value in options.items() for text in (f"--{name}", value)]
    return [*texts, "--enable-random-aborts", "--use-group-metadata"]


def test_copier_copies_every_record_once(kafka_tools: KafkaTools, bootstrap: str, topic: str) -> None:
    copy = f"{topic}-copy"
    for name in (topic, copy):
        kafka_tools.run("kafka-topics", "--bootstrap-server", bootstrap, "--create", "--topic", name)
    values = [f"{number}" for number in range(200)]
    deliver(producer(bootstrap), topic, ({"value": value.encode(), "partition": 0} for value in values))

    options = copier_options(bootstrap, topic, copy, records=len(values))
    copied = kafka_tools.run("transactional-message-copier", *options)

    assert json.loads(copied.lines[-1])["totalProcessed"] == 200
    assert committed_values(bootstrap, copy) == values


@only_java
def test_transactions_are_listed_described_and_aborted(client: Client, kafka_tools: KafkaTools, topic: str) -> None:
    def transactions(*arguments: str) -> list[dict[str, str]]:
        return kafka_tools.run("kafka-transactions", "--bootstrap-server", client.bootstrap, *arguments).rows()

    client.ask("create topic", topic=topic, partitions=1)
    client.ask("begin transaction", id=topic, topic=topic, records=[{"value": "v", "partition": 0}])

    [listed] = [row for row in transactions("list") if row["TransactionalId"] == topic]
    assert listed["TransactionState"] == "Ongoing"
    [described] = transactions("describe", "--transactional-id", topic)
    assert described["TopicPartitions"] == f"{topic}-0"
    [open_here] = transactions("describe-producers", "--topic", topic, "--partition", "0")
    start = open_here["CurrentTransactionStartOffset"]
    assert start == "0"

    abort = ("abort", "--topic", topic, "--partition", "0", "--start-offset", start)
    kafka_tools.run("kafka-transactions", "--bootstrap-server", client.bootstrap, *abort)

    assert committed_values(client.bootstrap, topic) == []
    client.ask("end transaction", id=topic, commit=False)
    client.ask("close producer", id=topic)


def test_copier_copies_every_record_once_while_nodes_are_killed(tmp_path: Path, topic: str) -> None:
    target = f"{topic}-copy"
    values = [f"{number}" for number in range(RECORDS)]
    # One partition each, so that most nodes coordinate the transactions for a while.
    settings = {"transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}
    with ClusterProcess(tmp_path, settings=settings) as cluster:
        deliver(producer(cluster.bootstrap), topic, ({"value": value.encode(), "partition": 0} for value in values))
        options = copier_options(cluster.bootstrap, topic, target, records=RECORDS)
        kills = iter(cluster.nodes.values())
        with Popen(command_of("transactional-message-copier", *options), stdout=PIPE, text=True) as copier:
            assert copier.stdout is not None
            progress = []
            try:
                for line in copier.stdout:
                    progress.append(json.loads(line))
                    if len(progress) % TRANSACTIONS_BETWEEN_KILLS == 0 and (node := next(kills, None)):
                        node.kill()
                        node.start()
                        wait_until_all_in_sync(cluster, "__transaction_state")
            finally:
                copier.kill()  # it has ended, unless the test fails
        assert next(kills, None) is None, "the copier finished before all nodes were killed"
        assert committed_values(cluster.bootstrap, target) == values
