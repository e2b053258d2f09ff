"""Compaction, retention and journal segments in a running broker."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from support.log import batch, keyed_batch
from support.log.batches import NOW_MS
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import read_partition
from support.processes.data_node import data_node
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from millstream.broker.config import BrokerConfig
from millstream.broker.log import AppendOrigin, LogConfig, Truncation
from millstream.broker.log.cleaning.compaction_trigger import OUTGROWN_BYTES_MIN
from millstream.broker.node.late_transactions import LateTransactionWatch
from millstream.protocol.records import ControlType, end_transaction_marker
from millstream.wal import Journal, JournalLimits

QUICK = {
    "log.cleaner.backoff.ms": "50",
    "log.retention.check.interval.ms": "50",
    "log.flush.offset.checkpoint.interval.ms": "100",
    "log.segment.delete.delay.ms": "0",
}
DEADLINE_S = 60.0


def create(broker: BrokerProcess, topic: str, config: dict[str, str]) -> None:
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 1, 1, config=config)])[topic].result(60)


def producer_of(broker: BrokerProcess) -> Producer:
    return Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "linger.ms": 0})


def produce(producer: Producer, topic: str, records: Sequence[tuple[str, str | None]]) -> None:
    for key, value in records:
        producer.produce(topic, key=key, value=value)
    assert producer.flush(60) == 0


def read_all(broker: BrokerProcess, topic: str) -> list[tuple[int, str, str | None]]:
    """Offset, key and value of all records below the high watermark."""
    return [
        (record.offset(), record.key().decode(), None if record.value() is None else record.value().decode())
        for record in read_partition(broker.bootstrap, topic)
    ]


def segments(broker: BrokerProcess, topic: str) -> list[Path]:
    return sorted((broker.data_directory / f"{topic}-0").glob("*.log*"))


@pytest.mark.exhaustive
def test_compaction_keeps_the_latest_value_of_each_key_at_its_offset(start_broker: StartBroker) -> None:
    broker = start_broker(QUICK)
    create(
        broker,
        "state",
        {"cleanup.policy": "compact", "internal.segment.bytes": "20000", "min.cleanable.dirty.ratio": "0.01"},
    )
    rounds = [[(f"key-{n}", f"round-{r}-{'x' * 100}") for n in range(50)] for r in range(20)]
    producer = producer_of(broker)
    for records in rounds:
        produce(producer, "state", records)
    before = {(offset, key) for offset, key, _ in read_all(broker, "state")}
    deadline = time.monotonic() + DEADLINE_S
    found = read_all(broker, "state")
    while len(found) > 500 and time.monotonic() < deadline:
        found = read_all(broker, "state")
    assert len(found) <= 500, broker.log_text()[-2000:]
    assert {key: value for _, key, value in found} == dict(rounds[-1])
    assert {(offset, key) for offset, key, _ in found} <= before
    broker.kill()
    broker.start()
    assert {key: value for _, key, value in read_all(broker, "state")} == dict(rounds[-1])


def test_replaced_commits_are_compacted_long_before_their_segment_is_full(start_broker):
    broker = start_broker({"log.cleaner.backoff.ms": "50", "offsets.topic.num.partitions": "1"})
    create(broker, "orders", {})
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": "billing"}
    count = OUTGROWN_BYTES_MIN // 4000 + 1

    with closing(Consumer(settings)) as consumer:
        for offset in range(1, count + 1):
            consumer.commit(offsets=[TopicPartition("orders", 0, offset, "x" * 4000)], asynchronous=False)

    wait_until(lambda: "compacted __consumer_offsets-0" in broker.log_text())
    broker.kill()
    assert sum(path.stat().st_size for path in segments(broker, "__consumer_offsets")) < OUTGROWN_BYTES_MIN / 10
    with closing(Consumer(settings | {"bootstrap.servers": broker.start().bootstrap})) as consumer:
        assert consumer.committed([TopicPartition("orders", 0)], DEADLINE_S)[0].offset == count


def test_retention_by_size_deletes_old_segments_and_their_files(start_broker: StartBroker) -> None:
    """It does not wait for the periodic checkpoint."""
    hourly = {"log.flush.offset.checkpoint.interval.ms": "3600000", "log.segment.delete.delay.ms": "3600000"}
    broker = start_broker(QUICK | hourly)
    configs = {"internal.segment.bytes": "20000", "retention.bytes": "40000", "file.delete.delay.ms": "0"}
    create(broker, "trimmed", configs)
    records = keyed_batch([(b"k", b"x" * 1000)] * 10, timestamp=int(time.time() * 1000))
    with RawClient(broker.bootstrap) as client:
        for _ in range(30):
            assert not client.produce("trimmed", records).error_code
    deadline = time.monotonic() + DEADLINE_S
    # Each segment has one batch of 10 KB, and 40 KB stay.
    expected = [f"{base_offset:020}.log" for base_offset in (260, 270, 280, 290)]
    while [path.name for path in segments(broker, "trimmed")] != expected and time.monotonic() < deadline:
        time.sleep(0.01)  # polls another process
    assert [path.name for path in segments(broker, "trimmed")] == expected, broker.log_text()[-2000:]
    found = read_all(broker, "trimmed")
    assert [found[0][0], found[-1][0]] == [260, 299]
    broker.kill()
    broker.start()
    assert read_all(broker, "trimmed") == found


@pytest.mark.exhaustive
def test_growing_journal_continues_in_a_prepared_segment(start_broker: StartBroker) -> None:
    broker = start_broker({**QUICK, "journal.profile": "low", "log.flush.offset.checkpoint.interval.ms": "600000"})
    create(broker, "state", {})
    producer = producer_of(broker)
    journal = broker.data_directory / "journal"
    produce(producer, "state", [("key", "x" * 10_000)] * 30)
    deadline = time.monotonic() + DEADLINE_S
    while len(list(journal.glob("*.wal"))) == 1 and time.monotonic() < deadline:
        produce(producer, "state", [("key", "little, so that the segment does not become full")])
    written, prepared = sorted(journal.glob("*.wal"))
    assert written.stat().st_size < prepared.stat().st_size == 16 * 1024 * 1024


MINUTE_MS = 60_000
PRODUCER_ID = 7


class SetClock:
    def __init__(self) -> None:
        self.time_ms = NOW_MS

    def now_ms(self) -> int:
        return self.time_ms

    def monotonic_ms(self) -> int:
        return self.time_ms


def test_transaction_is_logged_once_with_the_command_that_ends_it(caplog: pytest.LogCaptureFixture) -> None:
    with data_node() as node:
        partition = node.create("orders")
        partition.append(batch(b"before"), now_ms=NOW_MS, origin=AppendOrigin.CLIENT)
        states = partition.log.producer_states
        states.begin_verification(PRODUCER_ID, 3, 0, has_own_epoch=False).is_confirmed = True
        open_batch = batch(b"x", producer_id=PRODUCER_ID, producer_epoch=3, base_sequence=0, transactional=True)
        partition.append(open_batch, now_ms=NOW_MS, origin=AppendOrigin.CLIENT)
        clock = SetClock()
        config = BrokerConfig.from_properties({"transaction.max.timeout.ms": str(10 * MINUTE_MS)})
        watch = LateTransactionWatch(config=lambda: config, clock=clock, partitions=node.partitions)

        def messages_after(minutes: int) -> list[str]:
            clock.time_ms += minutes * MINUTE_MS
            caplog.clear()
            with caplog.at_level(logging.WARNING, "millstream"):
                asyncio.run(watch.check())
            return [record.getMessage() for record in caplog.records]

        assert [messages_after(minutes) for minutes in (60, 10)] == [[], []]
        assert states.has_late_transaction(clock.time_ms, 10 * MINUTE_MS)
        assert not list(watch.findings()), "old timestamps alone are no reason"
        [message] = messages_after(1)
        assert [each.partitions for each in watch.findings()] == [("orders-0",)]
        assert "producer id 7 in partition orders-0" in message
        assert "millstream transactions abort orders --partition 0 --start-offset 1" in message
        assert messages_after(5) == []

        partition.mirrored_by("paused")
        assert [messages_after(60), messages_after(60), list(watch.findings())] == [[], [], []]
        partition.mirrored_by("")
        assert [len(messages_after(60)) for _ in range(2)] == [0, 1]

        marker = end_transaction_marker(
            ControlType.ABORT, producer_id=PRODUCER_ID, producer_epoch=3, coordinator_epoch=0, timestamp_ms=NOW_MS
        )
        partition.append(marker, now_ms=NOW_MS, origin=AppendOrigin.COORDINATOR)
        assert not states.has_late_transaction(clock.time_ms, 0)
        assert not list(watch.findings())


@pytest.mark.parametrize(("capacity_bytes", "overlaps"), [(300_000, False), (1_000_000, True)])
def test_commits_overlap_only_while_the_disk_has_room_for_their_padding(capacity_bytes: int, overlaps: bool) -> None:
    with data_node() as node, closing(Journal.open(node.disk, "journal")) as journal:
        journal.enqueue(1, [bytes(100_000)])
        journal.commit()
        node.disk.capacity_bytes = capacity_bytes

        node.metadata.run(node.housekeeping(journal)._reclaim_space())

        journal.enqueue(1, [b"entry"])
        assert journal.begin_commit(running_max=2).expects_overlap == overlaps


@pytest.mark.parametrize(("disk_mib", "is_trimmed"), [(128, True), (1024, False)])
def test_journal_is_trimmed_sooner_on_a_small_disk(disk_mib: int, is_trimmed: bool) -> None:
    limits = replace(JournalLimits.named("low"), segment_bytes=1 << 20, spare_segments_max=0)
    with data_node() as node, closing(Journal.open(node.disk, "journal", limits)) as journal:
        node.disk.capacity_bytes = disk_mib << 20
        housekeeping = node.housekeeping(journal)
        housekeeping._schedule_checkpoint()
        for _ in range(17):
            journal.enqueue(1, [bytes(1 << 20)])
            journal.commit()

        node.metadata.run(housekeeping._checkpoint_if_due())

        assert (journal.size_bytes < 16 << 20) == is_trimmed


@pytest.mark.parametrize(("is_truncating", "start_offset"), [(False, 1), (True, 0)])
def test_retention_waits_for_a_truncation(is_truncating: bool, start_offset: int) -> None:
    """It would turn the truncation into a restart, which a replay of its TRUNCATE entry does not complete."""
    with data_node() as node, closing(Journal.open(node.disk, "journal")) as journal:
        partition = node.create("orders")
        partition.log.update_config(LogConfig(segment_bytes=100, retention_bytes=1, retention_ms=-1))
        for _ in range(2):
            partition.log.appender.append_as_leader(batch(b"v"), leader_epoch=0, now_ms=NOW_MS)
        partition.log.write_out()

        async def retain() -> None:
            partition.follow(7, partition.leader_epoch + 1)
            partition.apply_leader_offsets(high_watermark=2, log_start_offset=0)
            if is_truncating:
                partition.truncate(Truncation(partition.log, 0))
            await node.housekeeping(journal)._retain(partition)

        node.metadata.run(retain())

        assert partition.log.log_start_offset == start_offset
