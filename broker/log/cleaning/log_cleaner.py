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
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import replace
from functools import partial

from millstream.broker.event_loop.background import WorkerSteps
from millstream.broker.event_loop.slices import Steps
from millstream.broker.log.cleaning.compaction import Compaction
from millstream.broker.log.cleaning.compaction_rules import MEMORY_BYTES_DEFAULT
from millstream.broker.log.cleaning.compaction_trigger import Cleanable, cleanable
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.log_manager import LogManager
from millstream.broker.log.recovery.opening import FREE_BYTES_MIN
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.segment_check import DamageFound, report_damage
from millstream.broker.platform.clock import Dated, as_written
from millstream.wal import CorruptionError, StorageError, SyncFailed

logger = logging.getLogger(__name__)

# The shortest time before a failed compaction is repeated.
RETRY_MS = 60_000
# `roll_outgrown` leaves smaller segments alone: a compaction costs several syncs, and they load quickly.
OUTGROWN_BYTES_MIN = 512 * 1024


class LogCleaner:
    """Runs one compaction at a time. `memory_bytes` returns log.cleaner.dedupe.buffer.size."""

    def __init__(self, logs: LogManager, *, memory_bytes: Callable[[], int] = lambda: MEMORY_BYTES_DEFAULT) -> None:
        self._logs = logs
        self._memory_bytes = memory_bytes
        # The logs that are not compacted any more.
        self._uncleanable: set[PartitionLog] = set()
        # The time of the last failed compaction of each log that will be compacted again.
        self._failed_ms: dict[PartitionLog, int] = {}
        # Logs whose compaction stopped early because its key map was full, each with the offset that it should have
        # reached. A log counts as unfinished until a later compaction gets there.
        self._unfinished: dict[PartitionLog, int] = {}
        self._running: Compaction | None = None
        # The log that is being repaired. It is not compacted meanwhile, because both use the same temporary file names.
        self.repairing: PartitionLog | None = None

    def roll_outgrown(self, topics: Container[str]) -> None:
        """Close each active segment of these topics that is larger than the rest of its log, so that it is compacted.

        Coordinators read their whole log before they serve. This keeps it at about twice its compacted size."""
        for log in list(self._logs.logs.values()):
            if log.topic not in topics or not log.config.compact or not log.is_open:
                continue
            if log.active.size_bytes >= max(OUTGROWN_BYTES_MIN, log.size_bytes - log.active.size_bytes):
                try:
                    log.roll()
                except StorageError as error:
                    logger.error("cannot begin a new segment of %s: %s", log, error)

    def read_timestamps(self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int]) -> Steps[None]:
        """Read the timestamps that decide which logs are due, so that `due_work` need not wait for the disk."""

        def read(log: PartitionLog) -> None:
            if log.is_open:
                self._cleanable(log, now_ms, high_watermark_of(log), log.written_end_offset)

        for log in self._compactable(now_ms):
            yield from log.load_producers()
            yield from log.without_blocking(partial(read, log))
            yield

    def due_work(self, now: Callable[[], int], high_watermark_of: Callable[[PartitionLog], int]) -> Iterator[Cleanable]:
        """Yield the logs that are due, until none is. The caller compacts each one before it takes the next.

        All logs are compared once for each round, which begins with the largest share of uncompacted bytes."""
        while due := [work for work in self.candidates(now(), high_watermark_of) if work.is_due]:
            for chosen in sorted(due, key=lambda work: (work.is_overdue, work.dirty_ratio), reverse=True):
                # The log may have changed during the compaction of the others.
                yield from (work for work in self.candidates(now(), high_watermark_of, [chosen.log]) if work.is_due)

    def choose(self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int]) -> Cleanable | None:
        """Returns the first log of `due_work`, if any."""
        return next(self.due_work(lambda: now_ms, high_watermark_of), None)

    def candidates(
        self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int], among: Iterable[PartitionLog] | None = None
    ) -> Iterator[Cleanable]:
        """The logs that can be compacted, of all logs or `among` some."""
        for log in self._compactable(now_ms, among):
            work = self._cleanable(log, now_ms, high_watermark_of(log), log.recovery_point)
            yield replace(work, is_unfinished=True) if log in self._unfinished else work

    def waiting_for_checkpoint(
        self, now_ms: int, high_watermark_of: Callable[[PartitionLog], int]
    ) -> list[PartitionLog]:
        """The logs that are due for compaction, but whose segments a checkpoint must sync first."""
        return [
            log
            for log in self._compactable(now_ms)
            if (work := self._cleanable(log, now_ms, high_watermark_of(log), log.written_end_offset)).is_due
            and work.end_offset > log.recovery_point
        ]

    def _compactable(self, now_ms: int, among: Iterable[PartitionLog] | None = None) -> list[PartitionLog]:
        return [
            log
            for log in (self._logs.logs.values() if among is None else among)
            # The active segment is never compacted, so a log needs at least two segments.
            if log.config.compact and len(log.segments) >= 2 and log.is_open and log not in self._uncleanable
            if log is not self.repairing and not log.segments.damaged
            if log not in self._failed_ms or self._may_retry(log, now_ms)
        ]

    def _may_retry(self, log: PartitionLog, now_ms: int) -> bool:
        free_bytes = self._logs.disk.free_bytes(self._logs.data_directory) - FREE_BYTES_MIN
        return abs(now_ms - self._failed_ms[log]) >= RETRY_MS and free_bytes >= log.size_bytes

    def _cleanable(self, log: PartitionLog, now_ms: int, high_watermark: int, synced_end_offset: int) -> Cleanable:
        offset = self._logs.files.cleaned_until.get((log.topic, log.partition), 0)
        # A compacted offset beyond the log's end means that an operator has restored an older copy of the directory.
        # Compact such a log from its start.
        return cleanable(log, offset if offset <= log.log_end_offset else 0, now_ms, high_watermark, synced_end_offset)

    def start_over(self, log: PartitionLog) -> None:
        """Durably mark the whole log as not compacted. Runs on a worker thread. Raises StorageError."""
        self._logs.files.forget_cleaned(Disk(self._logs.disk.filesystem, 1), log)

    def begin(
        self, work: Cleanable, now_ms: int, *, expiry_ms: int, is_replicated: bool, dated: Dated = as_written
    ) -> Compaction:
        """Begin the compaction of the log that `due_work` has yielded.

        `expiry_ms` and `dated` decide which tombstones have expired, see `ExpiryClock`.
        `is_replicated`: whether all replicas are in sync."""
        self._running = Compaction(work, now_ms, expiry_ms, self._memory_bytes(), is_replicated, dated)
        return self._running

    def failed(self, log: PartitionLog, error: StorageError, now_ms: int) -> None:
        compaction, self._running = self._running, None
        if log.is_closed or (compaction is not None and compaction.is_outdated):
            return  # not a failure: the log's files changed while the compaction read them
        if isinstance(error, DamageFound):
            report_damage(log, error.segment, error.damage)
            log.suspect(error.damage[0].start_offset)  # this begins the repair
            return
        if log.segments.damaged:
            return  # the log has known damage; it is compacted again after the repair
        if isinstance(error, (CorruptionError, SyncFailed)):
            self._give_up(log, error)
            return
        logger.error("compaction of %s failed; trying again when the disk has space for a copy of it: %s", log, error)
        self._failed_ms[log] = now_ms

    def _give_up(self, log: PartitionLog, error: StorageError) -> None:
        logger.error("compaction of %s failed and is disabled until this node is restarted: %s", log, error)
        self._uncleanable.add(log)

    def swap(self, compaction: Compaction) -> WorkerSteps[bool]:
        """Replace the old segments. Returns False if the log changed in the meantime; it will be chosen again."""
        log, self._running = compaction.log, None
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
        self._failed_ms.pop(log, None)
        planned_end_offset = self._unfinished.pop(log, compaction.planned_end_offset)
        if compaction.end_offset < planned_end_offset:
            self._unfinished[log] = planned_end_offset
        log.compaction_count += 1
        log.mark_dirty()
        return True

    def _record_cleaned(self, log: PartitionLog, end_offset: int) -> None:
        """Runs on a worker thread, because a checkpoint holds the lock during its syncs."""
        with self._logs.files.lock:
            if not log.is_closed:
                self._logs.files.cleaned_until[log.topic, log.partition] = end_offset
