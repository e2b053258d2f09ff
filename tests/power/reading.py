"""Reads a partition, and compares what the broker derives from its batches with the batches."""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise

from support.waiting import wait_until

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.client.offsets import end_offsets, first_offsets, list_offsets
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from millstream.protocol.records import BatchHeader, Record, iterate_batches, read_records

LOOKUPS = 5
LARGEST_TIMESTAMP = -3


@dataclass(slots=True)
class Reading:
    """`records` are those that a `read_committed` consumer returns, by offset."""

    start: int
    end: int
    records: dict[int, Record] = field(default_factory=dict)
    batches: list[BatchHeader] = field(default_factory=list)


def read_partition(client: Client, partition: TopicPartition) -> Reading:
    def stable_end() -> dict[TopicPartition, int] | None:
        stable = end_offsets(client, [partition], read_committed=True)
        return stable if stable == end_offsets(client, [partition]) else None

    end = wait_until(stable_end, f"the transactions in {partition} end")[partition]
    reading = Reading(first_offsets(client, [partition])[partition], end)
    offset = reading.start
    while offset < end:
        _add(reading, client.retry(partial(_fetch, client, partition, offset, 1 << 22)))
        assert reading.batches and reading.batches[-1].next_offset > offset, f"{partition} has nothing at {offset}"
        offset = reading.batches[-1].next_offset
    return reading


def read_and_look_up(client: Client, partition: TopicPartition, rng: random.Random) -> Reading:
    """For partitions without transactions and compaction. Begins again if retention moves the start meanwhile."""
    while True:
        start = first_offsets(client, [partition])
        try:
            reading = read_partition(client, partition)
            _check_lookups(client, partition, reading, rng)
            return reading
        except (AssertionError, KafkaError):
            if first_offsets(client, [partition]) == start:
                raise


def _fetch(client: Client, partition: TopicPartition, offset: int, bytes_max: int) -> PartitionData:
    asked = FetchPartition(partition=partition[1], fetch_offset=offset, partition_max_bytes=bytes_max)
    topics = [FetchTopic(topic=partition[0], partitions=[asked])]
    request = FetchRequest(max_wait_ms=5000, min_bytes=1, isolation_level=1, topics=topics)
    [data] = client.leader(*partition).send(request, FetchResponse, max_version=11).responses[0].partitions
    assert data.error_code != ErrorCode.CORRUPT_MESSAGE, f"{partition} is damaged at {offset}"
    check(data.error_code, None, about=f"{partition} at {offset}")
    return data


def _add(reading: Reading, data: PartitionData) -> None:
    aborted = {(each.producer_id, each.first_offset) for each in data.aborted_transactions or ()}
    for position, header in iterate_batches(data.records):
        reading.batches.append(header)
        begun = {each for each in aborted if each[0] == header.producer_id and each[1] < header.next_offset}
        if header.is_control:
            aborted -= begun
        elif header.record_count and not begun:
            records = read_records(data.records, position, header, decompressed_bytes_max=1 << 24)
            reading.records |= {record.offset: record for record in records if record.offset >= reading.start}


def _check_lookups(client: Client, partition: TopicPartition, reading: Reading, rng: random.Random) -> None:
    records = list(reading.records.values())
    offsets = {LARGEST_TIMESTAMP: max(records, key=lambda each: each.timestamp).offset} if records else {}
    for record in rng.sample(records, min(LOOKUPS, len(records))):
        time_ms = record.timestamp + rng.randrange(2)
        offsets[time_ms] = next((each.offset for each in records if each.timestamp >= time_ms), -1)
        data = client.retry(partial(_fetch, client, partition, record.offset, 1))
        _, header = next(iter(iterate_batches(data.records)))
        assert header.base_offset <= record.offset < header.next_offset, f"{partition}: {header} for {record.offset}"
    for time_ms, offset in offsets.items():
        found = list_offsets(client, [partition], time_ms)[partition].offset
        assert found == offset, f"{partition}: the search for time {time_ms} finds {found}, not {offset}"
    for batch, following in pairwise(reading.batches):
        if (epoch := batch.partition_leader_epoch) != following.partition_leader_epoch:
            found = client.retry(partial(_end_of_epoch, client, partition, epoch))
            assert found == batch.next_offset, f"{partition}: epoch {epoch} ends at {batch.next_offset}, not {found}"


def _end_of_epoch(client: Client, partition: TopicPartition, epoch: int) -> int:
    asked = OffsetForLeaderPartition(partition=partition[1], leader_epoch=epoch)
    request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic=partition[0], partitions=[asked])])
    [found] = client.leader(*partition).send(request, OffsetForLeaderEpochResponse).topics[0].partitions
    check(found.error_code, None, about=str(partition))
    return found.end_offset
