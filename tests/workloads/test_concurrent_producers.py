"""Scenarios of Chronik's own performance goals, as functional tests."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest
from confluent_kafka import Producer
from kafka import KafkaProducer
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import read_partition

pytestmark = pytest.mark.exhaustive

DEADLINE_S = 60.0


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("chronik"), {"num.partitions": "3"}) as running:
        yield running


def test_topics_are_created_when_a_producer_sends_to_them(broker: BrokerProcess, topic: str) -> None:
    producer = KafkaProducer(bootstrap_servers=broker.bootstrap)

    sent = [producer.send(f"{topic}.{n}", b"x").get(timeout=DEADLINE_S) for n in range(10)]

    assert [metadata.offset for metadata in sent] == [0] * 10
    assert [len(producer.partitions_for(f"{topic}.{n}")) for n in range(10)] == [3] * 10
    producer.close()


def test_acknowledged_records_are_stored_when_128_tasks_share_a_producer(broker: BrokerProcess, topic: str) -> None:
    """As chronik-bench: each task sends 256 bytes, waits for the delivery report and sends again."""
    client = Producer({"bootstrap.servers": broker.bootstrap, "acks": "1", "linger.ms": 0, "batch.size": 16384})
    per_task, tasks = 20, 128

    async def run() -> list[tuple[int, int]]:
        loop = asyncio.get_running_loop()
        finished = loop.create_future()
        acknowledged: list[tuple[int, int]] = []

        async def closed_loop(task: int) -> None:
            for _ in range(per_task):
                delivered = loop.create_future()
                client.produce(
                    topic,
                    b"x" * 256,
                    key=b"%d" % task,
                    on_delivery=lambda error, message, delivered=delivered: loop.call_soon_threadsafe(
                        delivered.set_result, (error, message)
                    ),
                )
                error, message = await delivered
                assert error is None, error
                acknowledged.append((message.partition(), message.offset()))

        def poll() -> None:
            while not finished.done():
                client.poll(0.05)

        polling = loop.run_in_executor(None, poll)
        await asyncio.wait_for(asyncio.gather(*(closed_loop(task) for task in range(tasks))), DEADLINE_S)
        finished.set_result(None)
        await polling
        return acknowledged

    acknowledged = asyncio.run(run())

    # Acknowledgements alone do not prove that the records are stored.
    stored = {
        (partition, record.offset())
        for partition in range(3)
        for record in read_partition(broker.bootstrap, topic, partition)
    }
    assert len(acknowledged) == per_task * tasks
    assert sorted(acknowledged) == sorted(stored)
