"""When segments end for their age, and when a partition cannot wait for the regular retention check.

Retention deletes whole segments, so a segment takes at most a quarter of a limit (`LogConfig.roll_bytes` and
`roll_age_ms`). A short or small retention also needs checks between the regular ones:

| a partition gets an early check | because |
|---|---|
| at the start, and when its limits change | it may exceed them already |
| when a segment begins, and several times while it grows | it may exceed `retention.bytes` |
| when its oldest segment may have expired | `retention.ms` may be much shorter than the interval |
| again and again while something holds a segment | an upload, a follower or a mirror can catch up at any time |

Appends read no clock. So when an active segment gets old, the schedule makes the next append end it. Partitions that
are written together would all do that at once, and hold up every request. Each has a moment of its own instead.

All this goes by the node's clock, not by the timestamps of records. So an import of old records stays in one segment.
Records that arrive after they have expired are left to the regular check, unless later records expire first.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Callable
from contextlib import suppress
from zlib import crc32

from millstream.broker.config import BrokerConfig
from millstream.broker.log import LogManager, PartitionLog, earliest_begin_ms
from millstream.broker.log.log_config import LONG_MAX
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.wire.segment_expiry import ROLL_AGE_MS_MIN, SEGMENTS_PER_RETENTION
from millstream.protocol import TopicIdPartition

# An operator who sets `log.retention.check.interval.ms` this high has suspended retention, and gets no early checks.
SUSPENDING_INTERVAL_MS = 24 * 3_600_000
# The regular check is exact enough for a retention of this many intervals.
EXACT_INTERVALS = 32
# Checks by time are due at whole multiples of this, so that many partitions share one checkpoint.
TICK_MS = 1000
# The pause before a partition that stays too large is checked again.
TOO_LARGE_RETRY_MS = 2000
# A segment that has not gone in time is checked this often within the retention.
RETRIES_PER_RETENTION = 16
# The ends of segments are spread over this time for each log of the node, but over at most the time of one segment.
SPREAD_MS_PER_LOG = 10
# Each segment beyond this number adds `ROLL_AGE_MS_MIN` to the minimum age of the next one. Otherwise a short
# retention would make a segment every few seconds for as long as a mirror or an object store keeps them.
USUAL_SEGMENTS_MAX = 2 * SEGMENTS_PER_RETENTION


class RetentionSchedule:
    """The early checks of a node. It is the `RetentionWatch` of all logs."""

    def __init__(
        self, *, config: Callable[[], BrokerConfig], clock: ExpiryClock, partitions: PartitionTable, logs: LogManager
    ) -> None:
        self._interval_ms = config().log_retention_check_interval_ms
        self._clock = clock
        self._partitions = partitions
        self._logs = logs
        self._checks = _Agenda(clock, partitions)
        self._ends = _Agenda(clock, partitions)

    # --- events of logs --------------------------------------------------------------------------------------------

    def ends_segment(self, log: PartitionLog) -> bool:
        if log.config.roll_age_ms == LONG_MAX:
            return False
        if log.active.began_ms is None:
            age_ms = max(0, self._clock.machine_ms() - earliest_begin_ms(log))
            log.active.began_ms = self._clock.uptime_ms() - age_ms
        return self._ms_until_old(log) <= 0

    def segment_begins(self, log: PartitionLog) -> None:
        log.active.began_ms = self._clock.uptime_ms()
        self._plan_end(log)

    def grows(self, log: PartitionLog) -> None:
        if log.config.disk_retention_bytes >= 0:
            self._plan(self._checks, log, 0)
        elif self._is_short(log):
            self._plan_at_tick(log, 0)

    def limits_changed(self, log: PartitionLog) -> None:
        self._plan(self._checks, log, 0)

    # --- checks ----------------------------------------------------------------------------------------------------

    def begin(self) -> None:
        for partition in self._partitions:
            self.grows(partition.log)

    async def next_due(self) -> list[Partition]:
        """Wait until early checks are due. Call `checked` after each."""
        return await self._checks.next_due()

    async def end_old_segments(self) -> None:
        """Wait until active segments get old, and have their next appends end them."""
        for partition in await self._ends.next_due():
            self._plan_end(partition.log)

    def aged_end_offset(self, log: PartitionLog) -> int:
        """The end of the segments that an early check may delete for their age. Raises StorageError.

        It reads timestamps, and may run in `log.without_blocking`."""
        end_offset = log.segments[0].base_offset
        for index, segment in enumerate(log.segments if log.is_open else ()):
            if self._ms_until_uploadable(log, index) > 0 or self._ms_until_aged(log, index) > 0:
                break
            if segment.age_timestamp + _kept_ms(log) >= log.disk.modified_ms(segment.log_path) and segment.size_bytes:
                end_offset = log.segment_end_offset(index)
        return end_offset

    def checked(self, log: PartitionLog) -> None:
        """Plan the next check, after an early or a regular one. Raises StorageError."""
        if not log.is_open or (log.config.disk_retention_ms < 0 and log.config.disk_retention_bytes < 0):
            return
        self._plan_end(log)
        waits_ms = []
        size_bytes = log.size_bytes + log.appender.pending.size_bytes
        if self._is_short(log) and size_bytes:
            until_aged_ms = max(self._ms_until_aged(log, 0), self._ms_until_uploadable(log, 0))
            waits_ms.append(until_aged_ms if until_aged_ms > 0 else _kept_ms(log) // RETRIES_PER_RETENTION)
        if size_bytes and 0 <= log.config.disk_retention_bytes <= size_bytes - log.segments[0].size_bytes:
            waits_ms.append(TOO_LARGE_RETRY_MS)
        if (wait_ms := min(waits_ms, default=LONG_MAX)) < self._interval_ms:
            self._plan_at_tick(log, wait_ms)

    def _plan_end(self, log: PartitionLog) -> None:
        until_old_ms = self._ms_until_old(log)
        if until_old_ms <= 0:
            log.appender.review_next_append()
        elif until_old_ms < self._interval_ms:
            self._plan(self._ends, log, until_old_ms)

    def _is_short(self, log: PartitionLog) -> bool:
        return 0 <= log.config.disk_retention_ms < EXACT_INTERVALS * self._interval_ms

    def _ms_until_old(self, log: PartitionLog) -> int:
        """How long the active segment still takes records. `LONG_MAX` if no append has needed its age yet."""
        if log.active.began_ms is None or log.config.roll_age_ms == LONG_MAX:
            return LONG_MAX
        partition = self._partitions.find_by_id(log.topic_id, log.partition)
        count = max(len(log.segments), 0 if partition is None else len(partition.whole.remote.segments))
        age_ms_max = max(log.config.roll_age_ms, (count - USUAL_SEGMENTS_MAX) * ROLL_AGE_MS_MIN)
        return self._own_moment_ms(log, log.active.began_ms, age_ms_max) - self._clock.uptime_ms()

    def _own_moment_ms(self, log: PartitionLog, began_ms: int, age_ms: int) -> int:
        """The uptime at which a segment ends: that of its log's last moment before it reaches `age_ms`.

        The moments of a log recur a whole number of times within that age, so only its first segment is shorter."""
        spread_ms = SPREAD_MS_PER_LOG * max(1, len(self._logs.logs))
        period_ms = age_ms // math.ceil(age_ms / spread_ms)
        earliest_ms = began_ms + max(age_ms - period_ms + 1, min(age_ms, log.config.roll_age_ms_min))
        return earliest_ms + (crc32(str(log).encode()) - earliest_ms) % period_ms

    def _ms_until_uploadable(self, log: PartitionLog, index: int) -> int:
        """The end of a tiered segment causes an upload, so a pause of its producers is not enough to end it."""
        if not log.config.is_tiered or log.segments[index] is not log.active:
            return 0
        until_old_ms = self._ms_until_old(log)
        return 0 if until_old_ms == LONG_MAX else until_old_ms

    def _ms_until_aged(self, log: PartitionLog, index: int) -> int:
        """How long it takes until the last write to a segment is older than the retention."""
        if log.config.disk_retention_ms < 0:
            return LONG_MAX
        return log.disk.modified_ms(log.segments[index].log_path) + _kept_ms(log) - self._clock.machine_ms()

    def _plan(self, agenda: _Agenda, log: PartitionLog, wait_ms: int) -> None:
        if self._interval_ms < SUSPENDING_INTERVAL_MS:
            agenda.add(log, wait_ms)

    def _plan_at_tick(self, log: PartitionLog, wait_ms: int) -> None:
        self._plan(self._checks, log, wait_ms + TICK_MS - (self._clock.monotonic_ms() + wait_ms) % TICK_MS)


class _Agenda:
    """Partitions, each with the earliest time that was added for it."""

    def __init__(self, clock: ExpiryClock, partitions: PartitionTable) -> None:
        self._clock = clock
        self._partitions = partitions
        self._due_ms: dict[TopicIdPartition, int] = {}
        # A heap of `_due_ms`. It also has outdated entries, for at most one interval of the regular check.
        self._queue: list[tuple[int, TopicIdPartition]] = []
        self._has_earlier = asyncio.Event()

    def add(self, log: PartitionLog, wait_ms: int) -> None:
        key, due_ms = (log.topic_id, log.partition), self._clock.monotonic_ms() + wait_ms
        if due_ms >= self._due_ms.get(key, LONG_MAX):
            return
        self._due_ms[key] = due_ms
        heapq.heappush(self._queue, (due_ms, key))
        if self._queue[0][0] == due_ms:
            self._has_earlier.set()

    async def next_due(self) -> list[Partition]:
        """Wait until partitions are due, and take them off the agenda."""
        while not self._queue or self._queue[0][0] > self._clock.monotonic_ms():
            self._has_earlier.clear()
            wait_s = (self._queue[0][0] - self._clock.monotonic_ms()) / 1000 if self._queue else None
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._has_earlier.wait()
        now_ms, due = self._clock.monotonic_ms(), []
        while self._queue and self._queue[0][0] <= now_ms:
            due_ms, key = heapq.heappop(self._queue)
            if self._due_ms.get(key) == due_ms:
                del self._due_ms[key]
                due.append(self._partitions.find_by_id(*key))
        return [partition for partition in due if partition is not None]


def _kept_ms(log: PartitionLog) -> int:
    """The retention by time, but long enough for a consumer to read new records."""
    return max(log.config.disk_retention_ms, SEGMENTS_PER_RETENTION * ROLL_AGE_MS_MIN)
