"""Transactions with confluent-kafka and aiokafka, also when the broker is killed in the middle of one."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka import TopicPartition as AioTopicPartition
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.cluster_waits import wait_for_markers
from support.processes.confluent import DEADLINE_S, consumer, create_topic, deliver, producer, read_partition, take

# Only a test of this timeout waits for it. On a busy machine, the transaction's record must still arrive before it.
SHORT_TRANSACTION_MS = 5000


def transactional(broker: BrokerProcess, transactional_id: str, **settings: Any) -> Producer:
    client = producer(broker.bootstrap, transactional_id=transactional_id, **settings)
    client.init_transactions(DEADLINE_S)
    return client


def write(client: Producer, topic: str, *values: bytes) -> None:
    """Begin a transaction. Returns when the broker has its records."""
    client.begin_transaction()
    deliver(client, topic, ({"value": value} for value in values))


def committed_values(broker: BrokerProcess, topic: str) -> list[bytes | None]:
    return [record.value() for record in read_partition(broker.bootstrap, topic, isolation_level="read_committed")]


def test_only_committed_transactions_are_read(broker: BrokerProcess, topic: str) -> None:
    client = transactional(broker, topic)
    write(client, topic, b"a", b"b")
    client.commit_transaction(DEADLINE_S)
    write(client, topic, b"aborted")
    client.abort_transaction(DEADLINE_S)
    write(client, topic, b"c")
    client.commit_transaction(DEADLINE_S)
    write(client, topic, b"open")

    assert committed_values(broker, topic) == [b"a", b"b", b"c"]
    uncommitted = read_partition(broker.bootstrap, topic, isolation_level="read_uncommitted")
    assert [record.value() for record in uncommitted] == [b"a", b"b", b"aborted", b"c", b"open"]
    client.abort_transaction(DEADLINE_S)


def test_offsets_are_committed_with_the_transaction(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic)
    member = consumer(broker.bootstrap, group_id=topic)
    client = transactional(broker, topic)

    def offset_after(end: Any, offset: int) -> int:
        write(client, topic, b"x")
        positions = [TopicPartition(topic, 0, offset)]
        client.send_offsets_to_transaction(positions, member.consumer_group_metadata(), DEADLINE_S)
        end(DEADLINE_S)
        [committed] = member.committed([TopicPartition(topic, 0)], DEADLINE_S)
        return int(committed.offset)

    assert offset_after(client.commit_transaction, 5) == 5
    assert offset_after(client.abort_transaction, 10) == 5
    assert offset_after(client.commit_transaction, 15) == 15
    member.close()


def test_replaced_producer_is_fenced(broker: BrokerProcess, topic: str) -> None:
    replaced = transactional(broker, topic)
    write(replaced, topic, b"replaced")

    successor = transactional(broker, topic)

    with pytest.raises(KafkaException) as error:
        replaced.commit_transaction(DEADLINE_S)
    assert error.value.args[0].code() == KafkaError._FENCED
    write(successor, topic, b"successor")
    successor.commit_transaction(DEADLINE_S)
    wait_for_markers(broker.bootstrap, topic)
    assert committed_values(broker, topic) == [b"successor"]


@pytest.mark.exhaustive
def test_transaction_is_aborted_after_its_timeout(broker: BrokerProcess, topic: str) -> None:
    client = transactional(broker, topic, transaction_timeout_ms=SHORT_TRANSACTION_MS)
    write(client, topic, b"late")
    deliver(producer(broker.bootstrap), topic, [{"value": b"plain"}])

    reader = consumer(broker.bootstrap, isolation_level="read_committed")
    reader.assign([TopicPartition(topic, 0, 0)])

    # The open transaction hides this record until it is aborted.
    assert [record.value() for record in take(reader, 1)] == [b"plain"]
    with pytest.raises(KafkaException):
        client.commit_transaction(DEADLINE_S)
    reader.close()


@pytest.mark.exhaustive
@pytest.mark.parametrize("committed", [True, False])
def test_open_transaction_survives_a_crash_of_the_broker(
    start_broker: StartBroker, topic: str, committed: bool
) -> None:
    broker = start_broker()
    create_topic(broker.bootstrap, topic)
    client = transactional(broker, topic)
    member = consumer(broker.bootstrap, group_id=topic)
    write(client, topic, b"x")
    positions = [TopicPartition(topic, 0, 7)]
    client.send_offsets_to_transaction(positions, member.consumer_group_metadata(), DEADLINE_S)

    broker.kill()
    broker.start()

    (client.commit_transaction if committed else client.abort_transaction)(DEADLINE_S)
    wait_for_markers(broker.bootstrap, topic)
    assert committed_values(broker, topic) == ([b"x"] if committed else [])
    [offset] = member.committed([TopicPartition(topic, 0)], DEADLINE_S)
    assert offset.offset == (7 if committed else -1001)
    member.close()


@pytest.mark.exhaustive
def test_committed_transactions_survive_a_crash_of_the_broker(start_broker: StartBroker, topic: str) -> None:
    """The broker may be killed before it has written the markers."""
    broker = start_broker()
    create_topic(broker.bootstrap, topic, 8)
    client = transactional(broker, topic)
    for number in range(3):
        client.begin_transaction()
        deliver(client, topic, ({"value": b"%d" % number, "partition": partition} for partition in range(8)))
        client.commit_transaction(DEADLINE_S)
        broker.kill()
        broker.start()

    reader = consumer(broker.bootstrap, isolation_level="read_committed")
    reader.assign([TopicPartition(topic, partition, 0) for partition in range(8)])
    values = [(record.partition(), record.value()) for record in take(reader, 24)]
    assert sorted(values) == sorted((partition, b"%d" % number) for partition in range(8) for number in range(3))
    reader.close()


def test_aiokafka_commits_and_aborts(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic)

    async def run() -> None:
        client = AIOKafkaProducer(bootstrap_servers=broker.bootstrap, transactional_id=topic)
        await client.start()
        try:
            async with client.transaction():
                await client.send_and_wait(topic, b"committed")
                await client.send_offsets_to_transaction({AioTopicPartition(topic, 0): 5}, topic)
            await client.begin_transaction()
            await client.send_and_wait(topic, b"aborted")
            await client.send_offsets_to_transaction({AioTopicPartition(topic, 0): 10}, topic)
            await client.abort_transaction()
        finally:
            await client.stop()

    asyncio.run(asyncio.wait_for(run(), DEADLINE_S))

    assert committed_values(broker, topic) == [b"committed"]
    member = consumer(broker.bootstrap, group_id=topic)
    assert member.committed([TopicPartition(topic, 0)], DEADLINE_S)[0].offset == 5
    member.close()
