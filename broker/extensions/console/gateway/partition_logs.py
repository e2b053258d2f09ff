"""Offsets and sizes of partitions in the whole cluster.

They come from this node where it has an in-sync replica, and otherwise from the leaders.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from millstream.broker.client.sizes import sizes_in
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.gateway.nodes import ask_nodes
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.end_offsets import PARTITIONS_PER_REQUEST, TIMEOUT_MS, Connect, list_offsets
from millstream.broker.metadata import NO_LEADER, TopicImage
from millstream.broker.network import PeerConnection
from millstream.protocol import TopicPartition
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.messages.replicas import (
    DescribableLogDirTopic,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
)

# How many partitions one page requests from other nodes.
REQUESTED_MAX = 10_000
DESCRIBE_LOG_DIRS_VERSION = 1
# To sort a list of more topics than this, cached sizes and offsets are used instead of reading all of them for each
# request. The cache is up to `ORDER_AGE_MAX_S` old.
MANY_TOPICS = 1_000
ORDER_AGE_MAX_S = 15.0
# The shortest time between two stored readings of a topic's end offsets. Otherwise several browsers that refresh
# together would measure its write rate over a very short time.
INTERVAL_MIN_S = 1.0
# The longest time over which a write rate is measured. A longer average would say little about the present.
AGE_MAX_S = 300.0


class PartitionLog(NamedTuple):
    """The offsets and size of one partition. `end_offset` is the high watermark."""

    start_offset: int
    end_offset: int
    size_bytes: int


@dataclass(slots=True)
class PartitionLogs:
    """The offsets and sizes of many partitions.

    `found` lacks partitions without a leader, and those for which `notes` give a reason. `records_per_second` has the
    write rate by topic, and only `LogReader.read_with_rates` fills it. A topic has a rate if all its partitions were
    found, and an earlier page request has read the topic, too."""

    found: dict[TopicPartition, PartitionLog] = field(default_factory=dict)
    records_per_second: dict[str, float] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


class LogReader:
    def __init__(self, services: Services, connect: Connect, slices: Slices) -> None:
        self._services = services
        self._connect = connect
        self._slices = slices
        self._rates = WriteRates()
        # The cache of `read_for_order`: (monotonic time of the read, topics, result).
        self._recent: tuple[float, Sequence[TopicImage], PartitionLogs] | None = None

    async def read(self, topics: Sequence[TopicImage]) -> PartitionLogs:
        logs = PartitionLogs()
        of_leader = await self._slices.run(_read_here(self._services, topics, logs))

        async def ask(leader: int, peer: PeerConnection) -> dict[TopicPartition, PartitionLog]:
            return await _ask_leader(peer, of_leader[leader])

        for found in await ask_nodes(of_leader, self._connect, ask, "Records and sizes", logs.notes):
            logs.found |= found
        return logs

    async def read_for_order(self, topics: Sequence[TopicImage]) -> PartitionLogs:
        """Like `read`, but the result for more than `MANY_TOPICS` topics is cached.

        It is only used to sort the topics, so numbers that are a few seconds old are good enough."""
        time_s = time.monotonic()
        if len(topics) <= MANY_TOPICS:
            return await self.read(topics)
        if self._recent is None or time_s - self._recent[0] > ORDER_AGE_MAX_S or self._recent[1] != topics:
            self._recent = time_s, topics, await self.read(topics)
        return self._recent[2]

    async def read_with_rates(self, topics: Sequence[TopicImage]) -> PartitionLogs:
        time_s = time.monotonic()
        logs = await self.read(topics)
        await self._slices.run(_measure_rates(topics, logs, self._rates, time_s))
        return logs


def _read_here(
    services: Services, topics: Sequence[TopicImage], logs: PartitionLogs
) -> Steps[dict[int, list[TopicPartition]]]:
    """Add what this node knows to `logs`. Returns the other partitions by leader."""
    of_leader: dict[int, list[TopicPartition]] = {}
    requested = 0
    for topic in topics:
        here = services.partitions.of_topic(topic.name)
        for assigned in topic.partitions:
            key = topic.name, assigned.partition
            replica = here.get(assigned.partition)
            if replica is not None and services.node_id in assigned.isr:
                logs.found[key] = PartitionLog(replica.log_start_offset, replica.high_watermark, replica.log.size_bytes)
            elif assigned.leader != NO_LEADER:
                requested += 1
                if requested <= REQUESTED_MAX:
                    of_leader.setdefault(assigned.leader, []).append(key)
            yield
    if requested > REQUESTED_MAX:
        logs.notes.append(
            f"Records and sizes of {requested - REQUESTED_MAX:,} partitions are missing, because other nodes have too "
            "many. Filter the topics to see them."
        )
    return of_leader


def _measure_rates(topics: Sequence[TopicImage], logs: PartitionLogs, rates: WriteRates, time_s: float) -> Steps[None]:
    for topic in topics:
        records = 0
        is_complete = True
        for assigned in topic.partitions:
            log = logs.found.get((topic.name, assigned.partition))
            if log is None:
                is_complete = False
                break
            records += log.end_offset
            yield
        rate = rates.add(topic.topic_id, records, time_s) if is_complete else None
        if rate is not None:
            logs.records_per_second[topic.name] = rate
        yield


async def _ask_leader(peer: PeerConnection, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, PartitionLog]:
    starts = await list_offsets(peer, partitions, EARLIEST)
    ends = await list_offsets(peer, partitions, LATEST)
    sizes = await replica_sizes(peer, partitions)
    return {
        key: PartitionLog(starts[key], ends[key], sizes[key])
        for key in partitions
        if key in starts and key in ends and key in sizes
    }


async def replica_sizes(peer: PeerConnection, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
    found: dict[TopicPartition, int] = {}
    for start in range(0, len(partitions), PARTITIONS_PER_REQUEST):
        topics: dict[str, DescribableLogDirTopic] = {}
        for topic, index in partitions[start : start + PARTITIONS_PER_REQUEST]:
            topics.setdefault(topic, DescribableLogDirTopic(topic=topic)).partitions.append(index)
        request = DescribeLogDirsRequest(topics=list(topics.values()))
        response = await peer.send(
            request, DescribeLogDirsResponse, version=DESCRIBE_LOG_DIRS_VERSION, timeout_ms=TIMEOUT_MS
        )
        found |= sizes_in(response.results)
    return found


class _Reading(NamedTuple):
    time_s: float
    records: int


class WriteRates:
    """How many records are written to each topic, from the end offsets that successive visits read.

    Nothing is measured between visits. Browsers request the page again every few seconds, so it soon has rates."""

    def __init__(self) -> None:
        # Up to two readings by topic id, the older one first. The topic that was read last is at the end.
        self._topics: OrderedDict[bytes, tuple[_Reading, ...]] = OrderedDict()

    def __len__(self) -> int:
        return len(self._topics)

    def add(self, topic_id: bytes, records: int, time_s: float) -> float | None:
        """Returns the records per second since an earlier visit, or None if there was none.

        `records`: all records that were ever written, the sum of the end offsets. `time_s` is from a monotonic clock.
        """
        self._forget(time_s)
        readings = self._topics.pop(topic_id, ())
        if readings and time_s - readings[-1].time_s > AGE_MAX_S:
            readings = ()
        if not readings or time_s - readings[-1].time_s >= INTERVAL_MIN_S:
            readings = (*readings[-1:], _Reading(time_s, records))
        self._topics[topic_id] = readings
        if len(readings) < 2:
            return None
        # End offsets can fall after an unclean election. The rate must not become negative then.
        return max(0, records - readings[0].records) / (time_s - readings[0].time_s)

    def _forget(self, time_s: float) -> None:
        """Drop the readings of up to two topics that were not read for `AGE_MAX_S`.

        `add` calls this each time, and adds at most one topic. So old entries, such as those of deleted topics, are
        removed faster than new ones arrive."""
        for _ in range(2):
            oldest = next(iter(self._topics.values()), None)
            if oldest is not None and time_s - oldest[-1].time_s > AGE_MAX_S:
                self._topics.popitem(last=False)
