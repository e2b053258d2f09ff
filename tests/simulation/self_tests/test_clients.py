"""The simulated clients with a real broker: they record correct histories."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine
from random import Random
from typing import Any

import pytest
from support.processes.broker_process import BrokerProcess, StartBroker

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from simulation.clients import (
    Client,
    ClientContext,
    Consumer,
    IdempotentProducer,
    NonIdempotentProducer,
    OffsetCommitter,
    OffsetReader,
    ReplicaMover,
    TopicClient,
    admin_create_topic,
)
from simulation.invariants.history import History, Outcome

BATCHES = 30


def address(broker: BrokerProcess) -> tuple[str, int]:
    return ("127.0.0.1", broker.port)


def context(broker: BrokerProcess, seen: History, seed: int) -> ClientContext:
    return ClientContext([address(broker)], seen, Random(seed))


def history() -> History:
    return History(time.monotonic)


async def together(*clients: Client, after: int = 2) -> None:
    """Run all clients. When the first `after` clients have finished, stop the others."""
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        tasks = [group.create_task(client.run()) for client in clients]
        for task in tasks[:after]:
            await task
        for client in clients[after:]:
            client.stop()


def run(work: Coroutine[Any, Any, Any]) -> Any:
    return asyncio.run(work)


def idempotent(broker: BrokerProcess, seen: History, partition: TopicPartition, seed: int = 1) -> IdempotentProducer:
    return IdempotentProducer(
        f"producer-{seed}",
        context(broker, seen, seed),
        [partition],
        pause_s=0.002,
        batches_max=BATCHES,
    )


class TestRecords:
    @pytest.mark.parametrize("seed", [1, 2, 3, 5])
    def test_consumer_reads_all_acknowledged_records(self, broker: BrokerProcess, topic: str, seed: int) -> None:
        assert run(admin_create_topic(address(broker), topic, 1, 1)) is ErrorCode.NONE
        seen, partition = history(), (topic, 0)
        producer = NonIdempotentProducer(
            "no-retry", context(broker, seen, seed), [partition], pause_s=0.002, batches_max=BATCHES
        )
        consumer = Consumer("consumer", context(broker, seen, seed), partition)

        run(together(idempotent(broker, seen, partition, seed), producer, consumer))

        acknowledged = {
            send.base_offset + number: value
            for send in seen.sends
            if send.outcome is Outcome.ACKNOWLEDGED
            for number, value in enumerate(send.values)
        }
        read = {record.offset: record.value for fetch in seen.fetches for record in fetch.records}
        assert read == acknowledged
        assert sorted(read) == list(range(len(acknowledged)))
        assert seen.finished == {("consumer", partition)}

    def test_damaged_batch_is_recorded_as_failed(self, broker: BrokerProcess, topic: str) -> None:
        run(admin_create_topic(address(broker), topic, 1, 1))
        seen, partition = history(), (topic, 0)
        producer = NonIdempotentProducer(
            "no-retry", context(broker, seen, 3), [partition], pause_s=0.001, batches_max=100
        )

        run(together(producer, after=1))

        outcomes = [send.outcome for send in seen.sends]
        assert set(outcomes) == {Outcome.ACKNOWLEDGED, Outcome.FAILED}

    def test_idempotent_producer_stores_records_once_when_the_broker_is_killed(self, start_broker: StartBroker) -> None:
        broker = start_broker()
        run(admin_create_topic(address(broker), "killed", 1, 1))
        seen, partition = history(), ("killed", 0)
        producer = idempotent(broker, seen, partition)
        producer.batches_max = 1_000_000
        consumer = Consumer("consumer", context(broker, seen, 5), partition)

        async def load_and_kills() -> None:
            async with asyncio.timeout(60), asyncio.TaskGroup() as group:
                producing = group.create_task(producer.run())
                group.create_task(consumer.run())
                for _ in range(2):
                    before = seen.acknowledged_end(partition)
                    while seen.acknowledged_end(partition) < before + 50:
                        await producer.pause_before_retry()
                    broker.kill()
                    await asyncio.to_thread(broker.start)
                producer.stop()
                await producing
                consumer.stop()

        run(load_and_kills())

        assert all(send.outcome is Outcome.ACKNOWLEDGED for send in seen.sends)
        read = [record.value for fetch in seen.fetches for record in fetch.records]
        assert read == [value for send in seen.sends for value in send.values]


class TestOffsets:
    def test_last_committed_offset_is_read(self, broker: BrokerProcess, topic: str) -> None:
        run(admin_create_topic(address(broker), topic, 1, 1))
        seen, partition = history(), (topic, 0)
        committer = OffsetCommitter("committer", context(broker, seen, 1), topic, partition, pause_s=0.002)
        reader = OffsetReader("reader", context(broker, seen, 2), topic, partition, pause_s=0.002)

        run(together(idempotent(broker, seen, partition), committer, reader, after=1))

        assert {read.client for read in seen.committed_reads} == {"committer", "reader"}
        last = max(seen.committed_reads, key=lambda read: read.ended)
        acknowledged = [commit for commit in seen.commits if commit.outcome is Outcome.ACKNOWLEDGED]
        assert (last.offset, last.label) == (acknowledged[-1].offset, acknowledged[-1].label)


class TestOperators:
    def test_topic_client_creates_and_deletes_topics(self, broker: BrokerProcess, topic: str) -> None:
        run(admin_create_topic(address(broker), topic, 1, 1))
        seen, partition = history(), (topic, 0)
        operator = TopicClient(
            "operator",
            context(broker, seen, 4),
            [f"{topic}-a", f"{topic}-b"],
            pause_s=0.002,
            replication_factor=1,
        )

        run(together(idempotent(broker, seen, partition), operator, after=1))

        acknowledged = [change for change in seen.topic_changes if change.outcome is Outcome.ACKNOWLEDGED]
        assert {change.creates for change in acknowledged} == {True, False}

    def test_replica_mover_moves_replicas(self, broker: BrokerProcess, topic: str) -> None:
        run(admin_create_topic(address(broker), topic, 1, 1))
        seen, partition = history(), (topic, 0)
        mover = ReplicaMover(
            "mover",
            context(broker, seen, 4),
            [partition],
            node_ids=[1],
            replication_factor=1,
            pause_s=0.002,
        )

        run(together(idempotent(broker, seen, partition), mover, after=1))

        assert mover.done["moved"] > 0
