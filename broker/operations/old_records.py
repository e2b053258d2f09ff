"""Finds an import whose timestamps are so old that retention would delete records at once.

An ordinary topic has records that are older than its retention, in a segment with newer ones. So has its copy.
Retention stops at the first segment that must stay. A partition therefore loses nothing if it has a record within the
retention already, or gets one in the first segment of the import. That segment takes the first batch, and then further
ones up to its size, and up to `segment.ms` after the timestamp of that batch. It can also be an expired segment
that the partition still has.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.offsets import available_offsets, offset_ranges
from millstream.broker.client.producer import BATCH_BYTES_MAX
from millstream.broker.client.record_ages import waiting_records
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.operations.retention import DEFAULT_RETENTION_MS, POLICY, RETENTION, Limits, limit_of
from millstream.broker.wire.segment_expiry import roll_bytes_of
from millstream.protocol import KafkaError

T = TypeVar("T")

# How much of a stream is held back while its old records wait for a newer one. Beyond that, they are written meanwhile.
HELD_BYTES_MAX, HELD_BYTES_PER_RECORD = 32 * 1024 * 1024, 100
# In a block without old records, only so many keys are hashed to find the partitions that get new ones.
HASHED_KEYS_MAX = 64
# Kafka's defaults, which are assumed if the user may not read the settings.
_DEFAULTS = {RETENTION: str(DEFAULT_RETENTION_MS), "segment.ms": str(DEFAULT_RETENTION_MS)}
# The partition that the producer chooses for a block's records without a key.
_STICKY = -1


class TooOld(ClientError):
    """Retention would delete the record with this `number` at once."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(reason)
        self.number = number


@dataclass(slots=True)
class _FirstSegment:
    """The old records with which a partition begins. `timestamp` is the least that their first batch has."""

    number: int
    timestamp: int
    size_bytes: int = 0


class RetentionCheck:
    """Checks the blocks of one import in their order, after their placement. `partition` overrules that.

    `batch_ends` has the number and the partition of each record that must join the first segment. A writer whose
    batches grow must end one there, because with newer records it could begin the next segment."""

    def __init__(self, settings: Mapping[str, str | None], partition_count: int, partition: int | None = None) -> None:
        self.batch_ends: list[tuple[int, int]] = []
        self._given_settings, self._count, self._now_ms = settings, partition_count, time.time_ns() // 1_000_000
        self._only = 0 if partition is None and partition_count == 1 else partition
        self._safe: set[int] = set()
        self._waiting: dict[int, _FirstSegment] = {}

    def is_old(self, timestamp: int | None) -> bool:
        return timestamp is not None and 0 <= timestamp < self._kept_from_ms

    def has_old(self, records: NewRecords) -> bool:
        return self.is_old(min((time for time in records.timestamps if time is not None and time >= 0), default=None))

    @property
    def is_passed(self) -> bool:
        """Whether all records stay, whatever follows."""
        return self._only in self._safe or len(self._safe) >= self._count

    def add(self, records: NewRecords) -> None:
        """Raises TooOld."""
        if self.is_passed:
            return
        oldest = min((each for each in records.timestamps if each is not None), default=None)
        if self._waiting or (oldest is not None and oldest < self._kept_from_ms):
            beginning: set[int] = set()
            for each in records.rows():
                self._add_record(each, beginning)
        else:
            self._safe.update(map(self._partition_of, records.part(0, HASHED_KEYS_MAX).rows()))
            self._safe.update(each for each in set(records.partitions) if each is not None and self._only is None)
        self._safe.discard(_STICKY)
        for partition, first in self._waiting.items():
            if partition == _STICKY or first.timestamp + self._segment_ms < self._kept_from_ms:
                raise TooOld(first.number, self._reason())

    def end(self) -> None:
        """Call it after the last block. Raises TooOld."""
        for first in self._waiting.values():
            raise TooOld(first.number, self._reason())

    def passed(self, blocks: Iterable[tuple[T, NewRecords]]) -> Iterator[tuple[T, NewRecords]]:
        """Checks a stream, and yields its blocks as soon as their records are known to stay. Raises TooOld."""
        held, held_bytes = [], 0
        for block in blocks:
            self.add(records := block[1])
            held.append(block)
            if self._waiting:
                held_bytes += sum(map(len, filter(None, (*records.keys, *records.values))))
                held_bytes += HELD_BYTES_PER_RECORD * len(records.numbers)
            if not self._waiting or held_bytes > HELD_BYTES_MAX:
                yield from held
                held, held_bytes = [], 0
        self.end()

    def _add_record(self, record: NewRecord, beginning: set[int]) -> None:
        """`beginning` has the partitions whose first batch is the one of this block."""
        partition, is_old = self._partition_of(record), self.is_old(record.timestamp)
        timestamp = self._now_ms if record.timestamp is None else record.timestamp
        if partition in self._safe or timestamp < 0:
            return
        if partition not in self._waiting:
            if not is_old or self._with_kept_records.issuperset(range(self._count) if partition < 0 else [partition]):
                self._safe.add(partition)
                return
            self._waiting[partition] = _FirstSegment(record.number, timestamp)
            if self._limit("max.message.bytes") >= BATCH_BYTES_MAX:
                beginning.add(partition)
        first = self._waiting[partition]
        first.size_bytes += len(record.key or b"") + len(record.value or b"")
        if partition in beginning:
            first.timestamp = max(first.timestamp, timestamp)
        elif timestamp > self._segment_end_ms(partition, first) or first.size_bytes > self._segment_bytes:
            raise TooOld(first.number, self._reason())
        elif not is_old:
            self.batch_ends.append((record.number, partition))
        if not is_old:
            self._safe.add(partition)
            del self._waiting[partition]

    def _segment_end_ms(self, partition: int, first: _FirstSegment) -> float:
        stored_end_ms = self._stored_from_ms.get(partition, -math.inf) + self._segment_ms
        return stored_end_ms if first.timestamp <= stored_end_ms else first.timestamp + self._segment_ms

    def _partition_of(self, record: NewRecord) -> int:
        if (given := record.partition if self._only is None else self._only) is not None:
            return given
        return _STICKY if record.key is None else Partitioner.JAVA.partition_of(record.key, self._count)

    @cached_property
    def _settings(self) -> Mapping[str, str | None]:
        return self._given_settings

    @cached_property
    def _with_kept_records(self) -> frozenset[int]:
        return frozenset()

    @cached_property
    def _stored_from_ms(self) -> Mapping[int, int]:
        """The timestamp of the first batch of each partition that has only expired records."""
        return {}

    @cached_property
    def _kept_from_ms(self) -> int:
        """The oldest timestamp that retention keeps. 0 if any will do."""
        is_replaced = (self._settings.get("message.timestamp.type") or "").strip() == "LogAppendTime"
        return 0 if is_replaced else int(max(0, self._now_ms - Limits.of(self._settings).age_ms))

    @cached_property
    def _segment_ms(self) -> float:
        span_ms = self._limit("segment.ms")
        if "compact" in (self._settings.get(POLICY) or ""):
            span_ms = min(span_ms, self._limit("max.compaction.lag.ms"))
        return max(0, span_ms - int(self._settings.get("segment.jitter.ms") or 0))

    @cached_property
    def _segment_bytes(self) -> float:
        is_tiered = (self._settings.get("remote.storage.enable") or "").strip().lower() == "true"
        local_bytes = self._limit("local.retention.bytes") if is_tiered else math.inf
        return roll_bytes_of(self._limit("segment.bytes"), Limits.of(self._settings).size_bytes, local_bytes)

    def _limit(self, name: str) -> float:
        return limit_of(self._settings.get(name))

    def _reason(self) -> str:
        return (
            "the timestamp is older than the topic's retention, so the record would be deleted within minutes. Set "
            "`retention.ms: -1` for the topic, or remove the timestamps"
        )


class TopicRetentionCheck(RetentionCheck):
    """The check for a topic that exists. It asks the cluster only about records with timestamps."""

    def __init__(self, client: Client, topic: str, partition_count: int, partition: int | None = None) -> None:
        super().__init__(_DEFAULTS, partition_count, partition)
        self._client, self._topic = client, topic

    @cached_property
    def _settings(self) -> Mapping[str, str | None]:
        try:
            described = describe_topics_configs(self._client, [self._topic]).get(self._topic, {})
        except (ClientError, KafkaError):
            return _DEFAULTS
        return {name: each.value for name, each in described.items()}

    @cached_property
    def _with_kept_records(self) -> frozenset[int]:
        found = available_offsets(
            self._client, [(self._topic, each) for each in range(self._count)], self._kept_from_ms
        )
        return frozenset(index for (_, index), offset in found.items() if offset >= 0)

    @cached_property
    def _stored_from_ms(self) -> Mapping[int, int]:
        others = [(self._topic, each) for each in range(self._count) if each not in self._with_kept_records]
        ranges = {one: each for one, each in offset_ranges(self._client, others).items() if each}
        starts = {one: each.start for one, each in ranges.items()}
        found = waiting_records(self._client, starts, {one: each.stop for one, each in ranges.items()})
        return {index: time.time_ns() // 1_000_000 - age_ms for (_, index), (_, age_ms) in found.items()}

    def _reason(self) -> str:
        if self._settings is _DEFAULTS:
            return (
                f"the timestamp is older than the default retention, and retention.ms of {self._topic} cannot be read, "
                "so the record could be deleted within minutes. Ask for DESCRIBE_CONFIGS on the topic, or remove the "
                "timestamps"
            )
        return (
            f"the timestamp is older than retention.ms of {self._topic}, so the record would be deleted within "
            "minutes. Remove the timestamps, or first run "
            f"`millstream configs alter topic {self._topic} --set retention.ms=-1`"
        )
