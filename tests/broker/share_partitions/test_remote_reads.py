"""A share group reads records that are only in object storage."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from support.log import batch
from support.log.logs import LogOnDisk
from support.processes.images import TOPIC_ID
from support.processes.partition_host import single_replica_partition
from support.share_groups.states import GROUP, StateWorld
from support.tiering import CopiedLog

from millstream.broker.config.group_configs import group_config
from millstream.broker.event_loop.slices import Slices
from millstream.broker.log import LogConfig
from millstream.broker.share_partitions.share_partition import FetchLimits, SharePartition
from millstream.broker.share_partitions.table import SharePartitionTable
from millstream.protocol.errors import ErrorCode, KafkaError

RECORDS = 20
SECOND_MS = 1000


class TieredWorld(StateWorld):
    """Only the last records of the partition are on the leader's disk."""

    def __init__(self) -> None:
        super().__init__()
        self.reset = "earliest"
        on_disk = LogOnDisk(LogConfig(segment_bytes=400))
        on_disk.log.topic_id = TOPIC_ID  # the coordinator knows this topic
        for number in range(RECORDS):
            on_disk.append(batch(b"%d" % number, timestamp=self.clock.now_ms() + (number - RECORDS) * SECOND_MS))
        self.copied = CopiedLog(on_disk, self.loop, config=self.config)
        self.copied.copy()
        self.partition_of_topic = self.copied.partition
        self.partition_of_topic.lead(single_replica_partition())
        self.copied.log.advance_log_start(self.copied.copies.end_offset)
        self.partition_of_topic.remote_log_changed(self.copied.copies)
        no_queues: Any = None
        self.share_partitions = SharePartitionTable(
            self.client,
            lambda group_id: group_config(self.config, {"share.auto.offset.reset": self.reset}),
            clock=self.clock,
            loop=self.loop,
            slices=Slices(self.loop, now_ms=self.clock.monotonic_ms),
            queues=no_queues,
            remote_records=self.copied.reader,
        )

    def open(self) -> SharePartition:
        """Opened by a new group."""
        self.run(self.client.initialize(GROUP, {(TOPIC_ID, 0): -1}, 1))
        [opened] = self.share_partitions.open(GROUP, [self.partition_of_topic]).result()
        self.loop.settle()
        return opened


@pytest.fixture
def world() -> Iterator[TieredWorld]:
    world = TieredWorld()
    yield world
    world.share_partitions.close()
    world.run(world.copied.reader.close())
    world.close()


def fetch(share_partition: SharePartition) -> list[int]:
    """Returns the acquired offsets."""
    limits = FetchLimits(records=RECORDS, size_bytes=1_000_000, batch_size=RECORDS, is_strict=False)
    acquired = share_partition.fetch("m1", limits).acquired
    return [offset for first, last, _ in acquired for offset in range(first, last + 1)]


def test_member_gets_all_records_from_the_beginning(world: TieredWorld) -> None:
    opened, woken = world.open(), list[SharePartition]()
    opened.subscribe(woken.append)
    found: list[int] = []
    while len(found) < RECORDS:
        found += fetch(opened)
        woken.clear()
        world.loop.settle()
        assert woken or len(found) == RECORDS, "a waiting fetch continues when the records are here"
    assert found == list(range(RECORDS))


def test_group_that_begins_at_a_time_begins_in_object_storage(world: TieredWorld) -> None:
    world.reset = f"by_duration:PT{RECORDS - 3}S"
    opened = world.open()
    fetch(opened)
    world.loop.settle()
    assert fetch(opened)[0] == 3


def test_member_gets_an_error_while_the_store_fails_and_then_the_records(world: TieredWorld) -> None:
    opened = world.open()
    world.copied.store.error = "connection refused"
    assert fetch(opened) == []
    world.loop.settle()
    with pytest.raises(KafkaError) as refused:
        fetch(opened)
    assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
    world.copied.store.error = ""
    fetch(opened)
    world.loop.settle()
    assert fetch(opened)[0] == 0
