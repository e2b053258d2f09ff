"""Runs the compactions of a node, and lets its logs take turns.

A round gives each log that is due one compaction. Rounds follow each other until no log is due. Once in each
`log.cleaner.backoff.ms`, the round or the running compaction pauses, and small logs and those of coordinators that have
become due go first. So they do not wait for a large log, and only one thread compacts at any time.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.background import in_interruptible_worker, in_worker, run_with_worker
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.health.compaction import compaction_findings
from millstream.broker.health.findings import Finding
from millstream.broker.log import (
    Backlogs,
    Cleanable,
    Compaction,
    LogCleaner,
    LogManager,
    PartitionLog,
    has_outgrown,
    sync_damage_markers,
)
from millstream.broker.metadata import CONSUMER_OFFSETS, TRANSACTION_STATE
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.platform.clock import ExpiryClock
from millstream.wal import OutOfSpace, StorageError

logger = logging.getLogger(__name__)

# The shortest period, so that log.cleaner.backoff.ms=0 does not keep the event loop busy.
PERIOD_MS_MIN = 100
# A compaction can pause whenever it has read this much. A log up to the second size counts as small.
TURN_BYTES = 8 * 1024 * 1024
SMALL_LOG_BYTES_MAX = 64 * 1024 * 1024
# A log is behind only after it has waited for this many periods.
WAITED_PERIODS_MAX = 20

_COORDINATOR_TOPICS = (CONSUMER_OFFSETS, TRANSACTION_STATE)


class CompactionTurns:
    """`lock` is held during a round. `compact` needs it. `requested` is set when `run` should not await its period."""

    def __init__(
        self,
        *,
        config: Callable[[], BrokerConfig],
        clock: ExpiryClock,
        partitions: PartitionTable,
        logs: LogManager,
        slices: Slices,
        changing_files: Callable[[], AbstractContextManager[bool]],
        memory_share: Callable[[int], int],
        sync_now: Callable[[list[PartitionLog]], Awaitable[None]],
        on_ended: Callable[[PartitionLog], Awaitable[None]],
    ) -> None:
        """`on_ended` gets the log after each compaction. The other arguments are those of `Housekeeping`."""
        self.cleaner = LogCleaner(logs, memory_bytes=lambda: memory_share(config().log_cleaner_dedupe_buffer_size))
        self.lock = asyncio.Lock()
        self.requested = asyncio.Event()
        self._config = config
        self._clock = clock
        self._partitions = partitions
        self._space = logs.space
        self._slices = slices
        self._changing_files = changing_files
        self._sync_now = sync_now
        self._on_ended = on_ended
        self._backlogs = Backlogs()
        self._next_check_ms = 0

    def period_s(self) -> float:
        return self._period_ms / 1000

    @property
    def _period_ms(self) -> int:
        return max(self._config().log_cleaner_backoff_ms, PERIOD_MS_MIN)

    def findings(self) -> Iterator[Finding]:
        behind, failed = self._backlogs.behind, self.cleaner.failed_logs
        return compaction_findings(self._partitions.node_id, behind=map(str, behind), failed=map(str, failed))

    def candidates(self, among: list[PartitionLog] | None = None) -> list[Cleanable]:
        return list(self.cleaner.candidates(self._clock.earliest_ms(), self._high_watermark_of, among))

    def request(self, log: PartitionLog, end_offset: int) -> None:
        """Compact a log up to `end_offset` as soon as that is possible."""
        if self.cleaner.request(log, end_offset):
            self.requested.set()

    async def run(self) -> None:
        """Compact until no log is due."""
        async with self.lock:
            await self._check_logs()
        has_progress = True
        while has_progress:
            async with self.lock:
                has_progress = await self._round()

    async def _round(self) -> bool:
        """Returns whether any compaction has succeeded."""
        has_progress = False
        for work in self.cleaner.due_work(self._clock.earliest_ms, self._high_watermark_of):
            has_progress |= await self._compact_unless_backup(work, self._let_others_compact)
            await self._let_others_compact()
        return has_progress

    async def _let_others_compact(self) -> None:
        """If a period has passed since their last turn, compact the logs that need not wait, for up to one period."""
        if self._clock.monotonic_ms() < self._next_check_ms:
            return
        await self._check_logs()
        for work in self.cleaner.due_work(self._clock.earliest_ms, self._high_watermark_of, _rank_in_pause):
            await self._compact_unless_backup(work, None)
            if self._clock.monotonic_ms() >= self._next_check_ms:
                break
        self._next_check_ms = self._clock.monotonic_ms() + self._period_ms

    async def _check_logs(self) -> None:
        """Seal and sync the segments that are due, because only such segments can be compacted."""
        now_ms = self._clock.earliest_ms()
        await self._slices.run(self._roll_due(now_ms))
        await self._slices.run(self.cleaner.read_timestamps(now_ms, self._high_watermark_of))
        works = list(self.cleaner.candidates_after_sync(now_ms, self._high_watermark_of))
        self._backlogs.observe_all(works, self._clock.monotonic_ms(), WAITED_PERIODS_MAX * self._period_ms)
        await self._sync_now([work.log for work in works if work.is_due and work.end_offset > work.log.recovery_point])
        self._next_check_ms = self._clock.monotonic_ms() + self._period_ms

    def _roll_due(self, now_ms: int) -> Steps[None]:
        for partition in [each for each in self._partitions if each.log.config.compact]:
            log = partition.log
            try:
                is_outgrown = log.topic in _COORDINATOR_TOPICS and has_outgrown(log)
                if is_outgrown or (yield from log.without_blocking(partial(self.cleaner.must_roll, log, now_ms))):
                    yield from log.load_producers()
                    self._roll(partition, now_ms)
            except StorageError as error:
                logger.error("cannot begin a new segment of %s: %s", log, error)
                if isinstance(error, OutOfSpace):
                    partition.append_failed(error)  # or the first record after the full disk would be refused
            yield

    def _roll(self, partition: Partition, now_ms: int) -> None:
        log = partition.log
        if log.is_open and log.active.size_bytes and not partition.is_truncating and not self._space.is_full:
            self.cleaner.roll(log, now_ms)

    async def _compact_unless_backup(self, work: Cleanable, in_pauses: Callable[[], Awaitable[None]] | None) -> bool:
        with self._changing_files() as is_allowed:
            if is_allowed:
                return await self.compact(work, in_pauses)
        self._backlogs.forget_waits()
        return False

    def _have_copies_caught_up(self, log: PartitionLog) -> bool:
        """Whether tombstones may expire. A follower or a mirror's target that misses one keeps a deleted key."""
        unsent_offset = self._partitions.unsent_offset(log)
        is_sent = unsent_offset is None or unsent_offset >= log.active.base_offset
        return is_sent and self._partitions.is_fully_replicated(log)

    async def compact(self, work: Cleanable, in_pauses: Callable[[], Awaitable[None]] | None = None) -> bool:
        """Compact one log once. Returns False if that has failed, or if the log has changed meanwhile."""
        log, clock = work.log, self._clock
        if log is self.cleaner.repairing:
            return False
        try:
            compaction = self.cleaner.begin(
                work,
                clock.now_ms(),
                expiry_ms=clock.expiry_ms(),
                is_replicated=self._have_copies_caught_up(log),
                dated=clock.dated_by_node,
            )
            await self._write(compaction, in_pauses)
        except StorageError as error:
            is_compacted = False
            self.cleaner.failed(log, error, clock.earliest_ms())
            if log.segments.damaged:
                await in_worker(sync_damage_markers, log)
        else:
            is_compacted = await run_with_worker(self.cleaner.swap(compaction))
        finally:
            self.cleaner.ended(log)
        if is_compacted and (result := compaction.result).bytes_before:
            logger.info("compacted %s from %d to %d bytes", log, result.bytes_before, result.bytes_after)
            for left in self.cleaner.candidates_after_sync(clock.earliest_ms(), self._high_watermark_of, [log]):
                self._backlogs.observe_compacted(left, clock.monotonic_ms(), WAITED_PERIODS_MAX * self._period_ms)
        await self._on_ended(log)
        return is_compacted

    async def _write(self, compaction: Compaction, in_pauses: Callable[[], Awaitable[None]] | None) -> None:
        try:
            while not await in_interruptible_worker(compaction.run, TURN_BYTES):
                if in_pauses is not None:
                    await in_pauses()
        except asyncio.CancelledError:
            await in_worker(compaction.abandon)
            raise

    def _high_watermark_of(self, log: PartitionLog) -> int:
        partition = self._partitions.find_by_id(log.topic_id, log.partition)
        return partition.high_watermark if partition is not None else 0


def _rank_in_pause(work: Cleanable) -> int:
    if work.log.topic in _COORDINATOR_TOPICS:
        return 2
    return int(work.clean_bytes + work.dirty_bytes <= SMALL_LOG_BYTES_MAX)
