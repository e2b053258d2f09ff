"""Counts the jobs of a share group, which are its unfinished records, whether or not the group has members.

`DeliveryDelays` reads due times only while members fetch, and only as far as they need. This module reads the remaining
due times, and changes no state. It remembers what it has read for a while, because a page of the console asks again and
again.
"""

from __future__ import annotations

import asyncio
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.background import in_worker
from millstream.broker.partition import Partition, RemoteRecords
from millstream.broker.platform.clock import Clock
from millstream.broker.share_coordinator.client import ShareStateClient
from millstream.broker.share_coordinator.records import NO_START_OFFSET, SharePartitionId, decoded_batches
from millstream.broker.share_partitions.due_times import Delayed, find_delayed
from millstream.broker.share_partitions.log_reader import EARLIEST, READ_BYTES, LogReader, isolation_of, scan
from millstream.broker.share_partitions.record_locks import RecordLocks
from millstream.broker.share_partitions.record_ranges import Span, without
from millstream.broker.share_partitions.share_partition import Jobs, SharePartition
from millstream.broker.share_partitions.skipped_time import SkippedTime, skipped_ms
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import iterate_batches
from millstream.wal import StorageError

# How long one count may take. The next count continues where it stopped. Other nodes wait twice as long for the answer.
READ_MS = 1000
# How many times one partition's log is read for due times before its job count is updated.
READS_AT_ONCE = 8
# How long the due times that were read stay cached after the last request to count jobs.
KEPT_MS = 300_000


class JobCounter:
    """Counts the jobs of share groups: the records that they have not finished.

    `find` returns a share partition if it is loaded on this node, or None."""

    def __init__(
        self,
        states: ShareStateClient,
        find: Callable[[SharePartitionId], SharePartition | None],
        *,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        remote_records: RemoteRecords | None,
        skipped: Sequence[SkippedTime],
    ) -> None:
        self._states = states
        self._find = find
        self._clock = clock
        self._loop = loop
        self._remote_records = remote_records
        self._skipped = skipped
        self._due_times: dict[SharePartitionId, tuple[_DueTimes, asyncio.TimerHandle]] = {}

    async def count(
        self, group_id: str, partitions: Sequence[Partition], config: GroupConfig
    ) -> dict[SharePartitionId, Jobs]:
        """Count the jobs of a group in `partitions`, which this node leads."""
        # Records that are written meanwhile are left out. Otherwise, the count might never end.
        ends = {each: each.end_offset(isolation_of(config)) for each in partitions}
        by_id = {SharePartitionId(group_id, each.topic_id, each.index): each for each in partitions}
        counted = dict.fromkeys(by_id, Jobs(0, 0, 0, None, is_complete=not config.share_delivery_delay_enable))
        with suppress(TimeoutError):
            async with asyncio.timeout(READ_MS / 1000):
                stored = await self._stored_locks(group_id, by_id, config)
                for identity, partition in by_id.items():
                    locks = stored.get(identity)
                    with suppress(KafkaError, StorageError):
                        while await self._count(identity, partition, ends[partition], locks, config, counted):
                            pass
        for identity, jobs in counted.items():
            if jobs.unfinished is None and (loaded := self._loaded(identity)) is not None:
                counted[identity] = loaded.jobs._replace(is_complete=jobs.is_complete)
        return counted

    def _loaded(self, identity: SharePartitionId) -> SharePartition | None:
        found = self._find(identity)
        return found if found is not None and found.loaded.done() and not found.is_unused else None

    async def _stored_locks(
        self, group_id: str, partitions: dict[SharePartitionId, Partition], config: GroupConfig
    ) -> dict[SharePartitionId, RecordLocks]:
        """Ask the share coordinator for the stored state of the share partitions that no member reads."""
        unread = {identity: each for identity, each in partitions.items() if self._loaded(identity) is None}
        if not unread:
            return {}
        epochs = {(each.topic_id, each.index): each.leader_epoch for each in unread.values()}
        found = {}
        for (topic_id, index), stored in (await self._states.read(group_id, epochs)).items():
            identity = SharePartitionId(group_id, topic_id, index)
            if stored.error_code:
                continue
            if stored.start_offset != NO_START_OFFSET:
                found[identity] = RecordLocks(stored.start_offset, decoded_batches(stored.state_batches))
            elif config.share_auto_offset_reset == EARLIEST:
                found[identity] = RecordLocks(unread[identity].log_start_offset)
        return found

    async def _count(
        self,
        identity: SharePartitionId,
        partition: Partition,
        end_offset: int,
        stored: RecordLocks | None,
        config: GroupConfig,
        counted: dict[SharePartitionId, Jobs],
    ) -> bool:
        """Count the jobs of one share partition into `counted`, as far as their due times are known.

        Then read more due times from the log. Returns True if it did, so that another call gives a better count."""
        loaded = self._loaded(identity)
        locks, jobs = (stored, Jobs(0, 0, 0, None)) if loaded is None else (loaded.locks, loaded.jobs)
        if locks is None:
            return False
        jobs = jobs._replace(unfinished=max(end_offset, locks.end_offset) - locks.start_offset - locks.finished_count)
        if not config.share_delivery_delay_enable:
            counted[identity] = jobs
            return False
        due_times = self._due_times_of(identity, partition, config)
        wanted = locks.unchecked(partition.log_start_offset, end_offset)
        async with due_times.lock:
            known = await due_times.within(wanted, self._clock.now_ms())
            first_times = [each for each in (jobs.next_due_ms, known.next_due_ms) if each is not None]
            jobs = counted[identity] = jobs._replace(
                delayed=jobs.delayed + known.jobs,
                next_due_ms=min(first_times, default=None),
                is_complete=not known.missing,
            )
            if not known.missing or jobs.delayed >= config.share_delivery_delay_max_records:
                return False
            await due_times.read(known.missing, config, self._skipped, self._clock.now_ms())
        return True

    def _due_times_of(self, identity: SharePartitionId, partition: Partition, config: GroupConfig) -> _DueTimes:
        rule = (partition, partition.leader_epoch, config.share_delivery_delay_ms, isolation_of(config))
        if identity in self._due_times and self._due_times[identity][0].rule != rule:
            self._forget(identity)
        if identity in self._due_times:
            due_times, timer = self._due_times[identity]
            timer.cancel()
        else:
            due_times = _DueTimes(rule, partition, self._remote_records, self._loop)
        self._due_times[identity] = due_times, self._loop.call_later(KEPT_MS / 1000, self._forget, identity)
        return due_times

    def _forget(self, identity: SharePartitionId) -> None:
        due_times, timer = self._due_times.pop(identity)
        timer.cancel()
        due_times.close()

    def forget_all(self) -> None:
        for identity in tuple(self._due_times):
            self._forget(identity)


class _Known(NamedTuple):
    """The delayed jobs that were found in some offset ranges.

    `read` has the ranges whose due times were read, and `missing` those that are still to be read."""

    delayed: list[Delayed]
    jobs: int
    next_due_ms: int | None
    read: list[Span]
    missing: list[Span]


class _DueTimes:
    """A cache of the due times that were read from one partition.

    `rule` has the leader epoch and the settings under which they were read. If it changes, the cache is discarded.
    Callers hold `lock`."""

    def __init__(
        self, rule: object, partition: Partition, remote_records: RemoteRecords | None, loop: asyncio.AbstractEventLoop
    ) -> None:
        self.rule = rule
        self.lock = asyncio.Lock()
        self._arrived = asyncio.Event()
        self._log = LogReader(partition, remote_records, on_read=self._arrived.set, loop=loop)
        self._read: list[Span] = []
        self._delayed: list[Delayed] = []

    def close(self) -> None:
        self._log.cancel_remote_read()  # a count that waits for the disk still ends

    async def within(self, wanted: Sequence[Span], now_ms: int) -> _Known:
        """Return what is known about the offsets in `wanted`. Forgets all other offsets, and the jobs that are due."""
        known = await in_worker(_known, wanted, list(self._read), list(self._delayed), now_ms)
        self._read, self._delayed = known.read, known.delayed
        return known

    async def read(
        self, missing: Sequence[Span], config: GroupConfig, skipped: Sequence[SkippedTime], now_ms: int
    ) -> None:
        """Read due times for the offsets in `missing` into the cache, with at most READS_AT_ONCE reads of the log.

        Raises KafkaError and StorageError."""
        for _ in range(READS_AT_ONCE):
            last = await self._read_once(missing, config, skipped, now_ms)
            missing = missing[bisect_left(missing, last + 1, key=lambda span: span.last) :]
            if not missing:
                return
            missing = [Span(max(missing[0].first, last + 1), missing[0].last), *missing[1:]]

    async def _read_once(
        self, missing: Sequence[Span], config: GroupConfig, skipped: Sequence[SkippedTime], now_ms: int
    ) -> int:
        """Read due times with one read of the log. Returns the last offset that is known now."""
        offset = missing[0].first
        self._arrived.clear()
        data, aborted = self._log.read(offset, config, max_bytes=READ_BYTES, at_least_one_batch=True)
        if not data:
            if self._log.is_loading or (self._log.remote is not None and self._log.remote.covers(offset)):
                await self._arrived.wait()
                return offset - 1
            # The log has no records at these offsets, because compaction has removed them. Count them as read.
            self._read += missing
            return missing[-1].last
        hidden = set(scan(data, offset, aborted, records_max=sys.maxsize).hidden) if aborted else set()
        delayed, last = await in_worker(_find, data, hidden, config.share_delivery_delay_ms, skipped, now_ms)
        read = [Span(each.first, min(each.last, last)) for each in takewhile(lambda each: each.first <= last, missing)]
        self._read += read
        self._delayed += _delayed_within(delayed, read)
        return last


def _find(
    data: bytes | memoryview, hidden: set[Span], delay_ms: int, skipped: Sequence[SkippedTime], now_ms: int
) -> tuple[list[Delayed], int]:
    """Return the jobs in `data` that are not due, and its last offset. Skips the aborted batches in `hidden`."""
    delayed, last = [], -1
    for position, header in iterate_batches(data):
        last = header.last_offset
        if not header.is_control and Span(header.base_offset, last) not in hidden:
            earlier_ms = skipped_ms(skipped, header.max_timestamp)
            found = find_delayed(data, position, header, delay_ms=delay_ms, now_ms=now_ms + earlier_ms)
            delayed += [each._replace(due_ms=each.due_ms - earlier_ms) for each in found]
    return delayed, last


def _known(wanted: Sequence[Span], read: list[Span], delayed: list[Delayed], now_ms: int) -> _Known:
    delayed = sorted((each for each in delayed if each.due_ms > now_ms), key=lambda each: each.first)
    delayed = list(_delayed_within(delayed, wanted))
    missing = list(without(wanted, sorted(read)))
    count = sum(each.last - each.first + 1 for each in delayed)
    next_due_ms = min((each.due_ms for each in delayed), default=None)
    return _Known(delayed, count, next_due_ms, list(without(wanted, missing)), missing)


def _delayed_within(delayed: Sequence[Delayed], spans: Sequence[Span]) -> Iterator[Delayed]:
    """The parts of `delayed` that lie within `spans`. Both are sorted by offset."""
    for each in delayed:
        place = bisect_left(spans, each.first, key=lambda span: span.last)
        while place < len(spans) and spans[place].first <= each.last:
            yield Delayed(each.due_ms, max(each.first, spans[place].first), min(each.last, spans[place].last))
            place += 1
