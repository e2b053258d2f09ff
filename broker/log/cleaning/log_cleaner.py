"""The log cleaner: chooses the next log to compact and records the result.

    work = next(cleaner.due_work(...))                   event loop: the dirtiest log that is due
    compaction = cleaner.begin(work, now_ms, ...)        event loop
    compaction.run()                                     worker thread
    await run_with_worker(cleaner.swap(compaction))      both in turn: replaces segments, records the clean offset

A log whose compaction fails is still served, but it grows. If the disk is full, the compaction is repeated when there
is space for a copy of the log. If a segment is damaged, it is repeated after the repair. If a sync failed, it is not
repeated until the next start. If the cleaned segments cannot be put in place, the log also rejects writes until then.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from weakref import WeakKeyDictionary

from millstream.broker.event_loop.background import WorkerSteps
from millstream.broker.event_loop.slices import Steps
from millstream.broker.log.cleaning.compaction import Compaction
from millstream.broker.log.cleaning.compaction_rules import MEMORY_BYTES_DEFAULT
from millstream.broker.log.cleaning.compaction_trigger import Cleanable, cleanable, first_timestamp, has_overdue_active
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.log_config import LONG_MAX
from millstream.broker.log.log_manager import LogManager
from millstream.broker.log.recovery.opening import FREE_BYTES_MIN
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.segment_check import DamageFound, report_damage
from millstream.broker.platform.clock import Dated, as_written
from millstream.wal import CorruptionError, StorageError, SyncFailed

logger = logging.getLogger(__name__)

# The shortest time before a failed compaction is repeated.
RETRY_MS = 60_000
# The shortest time before a compaction is repeated for the sake of tombstones, which may have to stay.
TOMBSTONE_RETRY_MS = 1_000
# The shortest time between two new segments for requested compactions, so that a client cannot flood a log with files.
REQUESTED_ROLL_MS = 1_000
# A compaction that runs during the pause of another one gets the memory divided by this.
PAUSE_MEMORY_DIVISOR = 8


@dataclass(slots=True)
class _History:
    """What this process knows of the compactions of one log."""

    # If the last one has failed: its time, and whether the log is not compacted any more.
    failed_ms: int | None = None
    is_given_up: bool = False
    # If one has stopped early, because its key table was full: the offset that it should have reached. The log counts
    # as unfinished until a later compaction gets there.
    planned_end_offset: int = 0
    # The earliest delete horizon of the tombstones that the last one has kept, and when to try to remove them.
    horizon_ms: int | None = None
    tombstones_due_ms: int = 0
    rolled_ms: int = 0
    # The end offset up to which a client has asked for a compaction.
    requested_offset: int = 0
    # When the uncompacted segments were first seen with records, by base offset, and whether the log was seen at all.
    seen_ms: dict[int, int] = field(default_factory=dict)
    was_seen: bool = False


class LogCleaner:
    """`memory_bytes` returns log.cleaner.dedupe.buffer.size."""

    def __init__(self, logs: LogManager, *, memory_bytes: Callable[[], int] = lambda: MEMORY_BYTES_DEFAULT) -> None:
        self._logs = logs
        self._memory_bytes = memory_bytes
        self._histories: WeakKeyDictionary[PartitionLog, _History] = WeakKeyDictionary()
        # The compactions between `begin` and `ended`.
        self.running: dict[PartitionLog, Compaction] = {}
        # The log that is being repaired. It is not compacted meanwhile, because both use the same temporary file names.
        self.repairing: PartitionLog | None = None

    def _history(self, log: PartitionLog) -> _History:
        return self._histories.get(log) or self._histories.setdefault(log, _History())

    @property
    def failed_logs(self) -> list[PartitionLog]:
        """The logs that need a compaction, but whose last one has failed."""
        failed = (log for log, history in self._histories.items() if history.failed_ms is not None)
        return [log for log in failed if log.is_open and log.config.compact and len(log.segments) >= 2]

    def request(self, log: PartitionLog, end_offset: int) -> bool:
        """Make the log due as soon as it can be compacted up to `end_offset`. False if it lacks such records."""
        if not (log.is_open and log.config.compact and 0 < end_offset <= log.log_end_offset):
            return False
        history = self._history(log)
        history.requested_offset = max(history.requested_offset, end_offset)
        return True

    def must_roll(self, log: PartitionLog, now_ms: int) -> bool:
        """Whether a `request` or `max.compaction.lag.ms` requires a new segment. Raises StorageError.

        That happens at most once in that time. Otherwise records with old timestamps would keep the cleaner busy."""
        if not log.is_open:
            return False
        history = self._history(log)
        if log.active.base_offset < history.requested_offset and abs(now_ms - history.rolled_ms) >= REQUESTED_ROLL_MS:
            return True
        if log.config.max_compaction_lag_ms == LONG_MAX:
            return False
        self._note_active(log, history, now_ms)
        is_overdue = has_overdue_active(log, now_ms, history.seen_ms)
        return is_overdue and abs(now_ms - history.rolled_ms) >= log.config.max_compaction_lag_ms

    def _note_active(self, log: PartitionLog, history: _History, now_ms: int) -> None:
        active, cleaned_offset = log.active, self._logs.files.cleaned_until.get((log.topic, log.partition), 0)
        first_offset = min(max(cleaned_offset, log.segments[0].base_offset), active.base_offset)
        history.seen_ms = {offset: seen_ms for offset, seen_ms in history.seen_ms.items() if offset >= first_offset}
        if active.size_bytes and active.base_offset not in history.seen_ms:
            # Nothing shows for how long such a record has waited before this process began.
            may_be_old = not history.was_seen and not 0 <= first_timestamp(active) <= now_ms
            history.seen_ms[active.base_offset] = 0 if may_be_old else now_ms
        history.was_seen = True

    def roll(self, log: PartitionLog, now_ms: int) -> None:
        """Raises StorageError."""
        log.roll()
        self._history(log).rolled_ms = now_ms

    def read_timestamps(self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int]) -> Steps[None]:
        """Read the timestamps that decide which logs are due, so that `due_work` need not wait for the disk."""

        def read(log: PartitionLog) -> None:
            if log.is_open:
                self._cleanable(log, now_ms, high_watermark_of(log), log.written_end_offset)

        for log in self._compactable(now_ms):
            yield from log.load_producers()
            yield from log.without_blocking(partial(read, log))
            yield

    def due_work(
        self,
        now: Callable[[], int],
        high_watermark_of: Callable[[PartitionLog], int],
        rank_of: Callable[[Cleanable], int] = lambda work: 1,
    ) -> Iterator[Cleanable]:
        """Yield each log that is due once. The caller compacts it before it takes the next.

        The highest rank comes first, and then the largest share of uncompacted bytes. Rank 0 leaves a log out."""
        due = [work for work in self.candidates(now(), high_watermark_of) if work.is_due and rank_of(work)]
        for chosen in sorted(due, key=lambda work: (rank_of(work), work.is_overdue, work.dirty_ratio), reverse=True):
            # The log may have changed during the compaction of the others.
            yield from (work for work in self.candidates(now(), high_watermark_of, [chosen.log]) if work.is_due)

    def choose(self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int]) -> Cleanable | None:
        """Returns the first log of `due_work`, if any."""
        return next(self.due_work(lambda: now_ms, high_watermark_of), None)

    def candidates(
        self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int], among: Iterable[PartitionLog] | None = None
    ) -> Iterator[Cleanable]:
        """The logs that can be compacted now, of all logs or `among` some."""
        for log in self._compactable(now_ms, among):
            if log not in self.running:
                yield self._cleanable(log, now_ms, high_watermark_of(log), log.recovery_point)

    def candidates_after_sync(
        self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int], among: Iterable[PartitionLog] | None = None
    ) -> Iterator[Cleanable]:
        """Like `candidates`, as if a checkpoint had synced all segments, and no compaction were running."""
        for log in self._compactable(now_ms, among):
            yield self._cleanable(log, now_ms, high_watermark_of(log), log.written_end_offset)

    def _compactable(self, now_ms: int, among: Iterable[PartitionLog] | None = None) -> list[PartitionLog]:
        return [
            log
            for log in (self._logs.logs.values() if among is None else among)
            # The active segment is never compacted, so a log needs at least two segments.
            if log.config.compact and len(log.segments) >= 2 and log.is_open
            if log is not self.repairing and not log.segments.damaged and self._may_try(log, now_ms)
        ]

    def _may_try(self, log: PartitionLog, now_ms: int) -> bool:
        history = self._history(log)
        if history.failed_ms is None:
            return True
        if history.is_given_up or abs(now_ms - history.failed_ms) < RETRY_MS:
            return False
        return self._logs.disk.free_bytes(self._logs.data_directory) - FREE_BYTES_MIN >= log.size_bytes

    def _cleanable(self, log: PartitionLog, now_ms: int, high_watermark: int, synced_end_offset: int) -> Cleanable:
        offset, history = self._logs.files.cleaned_until.get((log.topic, log.partition), 0), self._history(log)
        # A compacted offset beyond the log's end means that an operator has restored an older copy of the directory.
        # Compact such a log from its start.
        offset = offset if offset <= log.log_end_offset else 0
        work = cleanable(log, offset, now_ms, high_watermark, synced_end_offset, history.seen_ms)
        has_lag = log.config.max_compaction_lag_ms < LONG_MAX
        return replace(
            work,
            is_overdue=work.is_overdue or work.first_dirty_offset < history.requested_offset <= work.end_offset,
            is_unfinished=history.planned_end_offset > 0 or history.failed_ms is not None,
            horizon_ms=history.horizon_ms,
            may_drop_tombstones=has_lag and now_ms >= history.tombstones_due_ms and work.end_offset >= offset,
        )

    def start_over(self, log: PartitionLog) -> None:
        """Durably mark the whole log as not compacted. Runs on a worker thread. Raises StorageError."""
        self._logs.files.forget_cleaned(Disk(self._logs.disk.filesystem, 1), log)

    def begin(
        self, work: Cleanable, now_ms: int, *, expiry_ms: int, is_replicated: bool, dated: Dated = as_written
    ) -> Compaction:
        """Begin the compaction of the log that `due_work` has yielded.

        `expiry_ms` and `dated` decide which tombstones have expired, see `ExpiryClock`.
        `is_replicated`: whether all replicas are in sync."""
        memory_bytes = self._memory_bytes() // (PAUSE_MEMORY_DIVISOR if self.running else 1)
        compaction = self.running[work.log] = Compaction(work, now_ms, expiry_ms, memory_bytes, is_replicated, dated)
        return compaction

    def ended(self, log: PartitionLog) -> None:
        """Call it if a compaction ends without `failed` or `swap`. Otherwise it does nothing."""
        self.running.pop(log, None)

    def failed(self, log: PartitionLog, error: StorageError, now_ms: int) -> None:
        compaction = self.running.pop(log, None)
        if log.is_closed or (compaction is not None and compaction.is_outdated):
            return  # not a failure: the log's files changed while the compaction read them
        if isinstance(error, DamageFound):
            report_damage(log, error.segment, error.damage)
            log.suspect(error.damage[0].start_offset)  # this begins the repair
            return
        if log.segments.damaged:
            return  # the log has known damage; it is compacted again after the repair
        history = self._history(log)
        history.failed_ms, history.is_given_up = now_ms, isinstance(error, (CorruptionError, SyncFailed))
        if history.is_given_up:
            logger.error("compaction of %s failed and is disabled until this node is restarted: %s", log, error)
        else:
            logger.error(
                "compaction of %s failed; trying again when the disk has space for a copy of it: %s", log, error
            )

    def swap(self, compaction: Compaction) -> WorkerSteps[bool]:
        """Replace the old segments. Returns False if the log changed in the meantime; it will be chosen again."""
        try:
            return (yield from self._swap(compaction))
        finally:
            self.ended(compaction.log)

    def _swap(self, compaction: Compaction) -> WorkerSteps[bool]:
        log = compaction.log
        with log.segments.swapping():
            try:
                if not (yield from compaction.swap()):
                    return False
            except StorageError as error:
                # The next start completes a partial swap. Until then the log must not accept writes.
                log.fail(f"compacted segments could not be put in place: {error}")
                return False
            yield partial(self._record_cleaned, log, compaction.end_offset)
        if log.is_closed:
            return False
        self._note_success(compaction)
        if compaction.result.bytes_before:
            log.compaction_count += 1
            log.mark_dirty()
        return True

    def _note_success(self, compaction: Compaction) -> None:
        history, horizon_ms = self._history(compaction.log), compaction.result.horizon_ms
        planned_end_offset = history.planned_end_offset or compaction.planned_end_offset
        history.planned_end_offset = planned_end_offset if compaction.end_offset < planned_end_offset else 0
        history.failed_ms, history.horizon_ms = None, horizon_ms
        pause_ms = max(compaction.log.config.max_compaction_lag_ms, TOMBSTONE_RETRY_MS)
        history.tombstones_due_ms = max(horizon_ms, compaction.now_ms + pause_ms)

    def _record_cleaned(self, log: PartitionLog, end_offset: int) -> None:
        """Runs on a worker thread, because a checkpoint holds the lock during its syncs."""
        with self._logs.files.lock:
            if not log.is_closed:
                self._logs.files.cleaned_until[log.topic, log.partition] = end_offset
