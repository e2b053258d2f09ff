"""Delayed jobs of one share partition (`share.delivery.delay.enable`).

    unchecked ──its due time is read──> delayed ──due──> free, see `RecordLocks`

A task reads the due times ahead of the members. It pauses when there are enough records to deliver, or when
`share.delivery.delay.max.records` jobs are delayed. Members are notified when records become free.

While the node's clock may be behind, a job from its future waits as if it had just been written. The due times are read
again when the clock was set.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Callable, Sequence, Set
from functools import partial
from itertools import takewhile

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.event_loop.slices import DECODED_AT_ONCE_BYTES_MAX, Slices, Steps
from millstream.broker.event_loop.task_failures import note_failure, note_success
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.partition import Partition
from millstream.broker.platform.clock import DIFFERENCE_MS_MAX, ExpiryClock
from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch, merge
from millstream.broker.share_partitions.delayed_records import DelayedRecords
from millstream.broker.share_partitions.due_times import (
    UNREADABLE,
    Delayed,
    find_delayed,
    newest_due_ms,
    newest_due_times,
)
from millstream.broker.share_partitions.log_reader import READ_BYTES, LogReader, Scan, isolation_of, scan
from millstream.broker.share_partitions.record_locks import Reason, RecordLocks
from millstream.broker.share_partitions.record_ranges import Span, record_count, without
from millstream.broker.share_partitions.skipped_time import SkippedTime, skipped_ms
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import BatchHeader, Compression, iterate_batches, read_batch_header
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Due times are compared with the wall clock, which can be set. So the leader checks at least this often.
CLOCK_CHECK_MS = 10_000


class DeliveryDelays:
    """Holds back the jobs of one share partition until they are due, and then hands them to `locks` for delivery.

    `on_free` is called when records can be acquired. `on_dead` is called for jobs that are given up, with the state
    batches to store and the reason for their dead letters."""

    def __init__(
        self,
        name: str,
        partition: Partition,
        log: LogReader,
        locks: RecordLocks,
        *,
        config: GroupConfig,
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        on_free: Callable[[], None],
        on_dead: Callable[[tuple[StateBatch, ...], Reason], None],
        skipped: Sequence[SkippedTime] = (),
    ) -> None:
        self._name = name
        self._partition = partition
        self._log = log
        self._locks = locks
        self._config = config
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._on_free = on_free
        self._on_dead = on_dead
        self._skipped = skipped
        self._records = locks.delayed = DelayedRecords(locks.take_untouched())
        self._checking: asyncio.Task[None] | None = None
        # A cache for `still_expired`: the latest due time in each batch, by the batch's first offset. A thread computes
        # it for large or compressed batches.
        self._newest_due: dict[int, int] = {}
        self._unpacking: asyncio.Task[dict[int, int]] | None = None
        self._error: KafkaError | StorageError | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._wakes_at_ms = 0
        # Wall time minus monotonic time at the last check. It changes when the clock is set.
        self._origin_ms = clock.earliest_ms() - clock.monotonic_ms()
        # Flags that keep three warnings from being repeated: too many delayed jobs, a due time beyond the topic's
        # retention, and an unreadable delay header.
        self._was_full = self._has_warned = self._had_unreadable = False

    @property
    def count(self) -> int:
        return self._records.delayed_count

    @property
    def next_due_ms(self) -> int | None:
        return self._records.next_due_ms

    def close(self) -> None:
        """Stop all tasks and timers. The next leader reads the due times again."""
        for task in (self._checking, self._unpacking):
            if task is not None:
                task.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._log.close()
        self._on_free = self._on_dead = ignore

    def end(self) -> None:
        """Free all delayed jobs, because the group does not delay jobs any more."""
        self.close()
        self._locks.delayed = None
        self._records.check_again()  # This merges adjacent ranges, so that `add_due` gets only a few.
        self._locks.add_due(self._records.take_all())

    def check_again(self) -> None:
        """Forget the known due times, so that they are read again. Needed when a test has skipped time."""
        self._records.check_again()

    def update(self, config: GroupConfig) -> None:
        """Free the jobs that are due, and start reading more due times.

        If the last background read of due times has failed, this raises its error."""
        self.drop_deleted(config)
        if config.share_delivery_delay_ms != self._config.share_delivery_delay_ms:
            self._records.check_again()
            self._newest_due = {}
        self._config = config
        if self._error is not None:
            error, self._error = self._error, None
            raise error
        self._free_due()
        self._locks.add_new(self._partition.end_offset(isolation_of(config)))
        self._begin_check()

    def _begin_check(self) -> None:
        if (self._checking is None or self._checking.done()) and self._must_check():
            self._checking = start_task(self._check(), TaskKind.AWAITED, name=f"delays-{self._name}", loop=self._loop)
            self._checking.add_done_callback(self._checked)

    def drop_deleted(self, config: GroupConfig) -> None:
        """Give up the jobs that the log has deleted."""
        offset = self._partition.log_start_offset
        if offset <= self._locks.start_offset:
            return
        self._locks.add_new(offset)
        delayed, unchecked = self._records.drop_delayed_before(offset), self._records.drop_unchecked_before(offset)
        if delayed:
            logger.warning(
                "%s has lost %d delayed records: the topic deleted them before they were due. Raise its retention.ms",
                self._name,
                record_count(delayed),
            )
        if unchecked:
            logger.warning(
                "%s has lost up to %d records: the topic deleted them before they were delivered. "
                "Raise its retention.ms, or start more workers",
                self._name,
                record_count(unchecked),
            )
        has_queue = bool(config.errors_deadletterqueue_topic_name)
        given_up = self._locks.give_up(delayed, with_letters=has_queue) + self._give_up_unchecked(unchecked, config)
        if due := self._locks.drop_before(offset):
            logger.warning(
                "%s has lost up to %d records: the topic deleted them before they were finished. "
                "Raise its retention.ms, or start more workers",
                self._name,
                record_count(due),
            )
        if given_up or due:
            self._on_dead(merge(given_up + due), Reason.DELETED)

    def drop_holes(self, holes: Sequence[Span], config: GroupConfig) -> tuple[StateBatch, ...]:
        """Give up the jobs that compaction has removed before they were due. Returns what to store."""
        self._locks.add_new(holes[-1].last + 1)
        return self._give_up_unchecked(self._records.drop_holes(holes), config)

    def _give_up_unchecked(self, lost: Sequence[Span], config: GroupConfig) -> tuple[StateBatch, ...]:
        """Give up deleted records whose due time is unknown.

        They get dead letters, because they may have been delayed jobs. But more than
        `share.delivery.delay.max.records` of them count as an ordinary backlog, which gets none."""
        may_be_delayed = record_count(lost) <= config.share_delivery_delay_max_records
        return self._locks.give_up(lost, with_letters=may_be_delayed and bool(config.errors_deadletterqueue_topic_name))

    def still_expired(self, found: Scan, oldest_ms: int) -> list[Span] | None:
        """The batches of `found.expired` that are still too old if a job's age is counted from its due time.

        Returns None if a thread must unpack some of them first. `on_free` is called when it has finished."""
        delay_ms = self._config.share_delivery_delay_ms
        positions = dict(zip(found.batches, [0, *found.ends], strict=False))
        due: dict[int, int] = {}
        packed = []
        for span in found.expired:
            position = positions[span]
            header = read_batch_header(found.records, position)
            if span.first in self._newest_due:
                due[span.first] = self._newest_due[span.first]
            elif _is_short(header):
                due[span.first] = newest_due_ms(found.records, position, header, delay_ms=delay_ms)
            else:
                packed.append((position, header))
        if not packed:
            return [span for span in found.expired if due[span.first] < oldest_ms]
        if self._unpacking is None:
            # Shrink the cache of due times to the batches of this read, so that it stays small.
            self._newest_due = due
            unpacking = in_worker(newest_due_times, found.records, packed, delay_ms=delay_ms)
            self._unpacking = start_task(unpacking, TaskKind.AWAITED, name=f"unpack-{self._name}", loop=self._loop)
            self._unpacking.add_done_callback(partial(self._unpacked, delay_ms))
        return None

    def _unpacked(self, delay_ms: int, unpacking: asyncio.Task[dict[int, int]]) -> None:
        self._unpacking = None
        if unpacking.cancelled():
            return
        if delay_ms == self._config.share_delivery_delay_ms:
            self._newest_due |= unpacking.result()
        self._on_free()

    # --- due jobs ----------------------------------------------------------------------------------------------

    def _free_due(self) -> bool:
        """Free the jobs that are due. Returns whether members can acquire more."""
        now_ms = self._clock.earliest_ms()
        former_ms, self._origin_ms = self._origin_ms, now_ms - self._clock.monotonic_ms()
        if abs(self._origin_ms - former_ms) > DIFFERENCE_MS_MAX:
            self._records.check_again()
            self._begin_check()
        due = self._records.take_due(now_ms, self._locks.room(self._config))
        if due:
            self._locks.add_due(due)
        self._schedule()
        return bool(due)

    def _schedule(self) -> None:
        """Start the timer for the next job. A running timer may already be early enough.

        At the limit of record locks, no timer is needed: the next stored acknowledgement wakes waiting fetches."""
        due_ms = self._records.next_due_ms
        if due_ms is None or not self._locks.room(self._config):
            return
        now_ms = self._clock.monotonic_ms()
        wait_ms = min(max(due_ms - self._clock.earliest_ms(), 0), CLOCK_CHECK_MS)
        if self._timer is not None:
            if self._wakes_at_ms <= now_ms + wait_ms:
                return
            self._timer.cancel()
        self._wakes_at_ms = now_ms + wait_ms
        self._timer = self._loop.call_later(wait_ms / 1000, self._wake)

    def _wake(self) -> None:
        self._timer = None
        # Give up deleted jobs before freeing the due ones, because a deleted job that is freed gets no dead letter.
        # Fetches do this too, but there may not have been one lately.
        self.drop_deleted(self._config)
        if self._free_due():
            self._on_free()

    # --- due times ---------------------------------------------------------------------------------------------

    def _must_check(self) -> bool:
        if self._records.next_unchecked is None or not self._locks.room(self._config):
            return False
        is_full = self._records.delayed_count >= self._config.share_delivery_delay_max_records
        if is_full and not self._was_full:
            logger.warning(
                "%s has %d delayed records, and gets no newer ones until some are due "
                "(share.delivery.delay.max.records)",
                self._name,
                self._records.delayed_count,
            )
        self._was_full = is_full
        return not is_full

    async def _check(self) -> None:
        while self._must_check():
            offset = self._records.next_unchecked
            assert offset is not None
            data, aborted = self._log.read(offset, self._config, max_bytes=READ_BYTES, at_least_one_batch=True)
            if not data:
                return  # The records may be on the disk or in object storage. Members are notified when that read ends.
            hidden = set(scan(data, offset, aborted, records_max=sys.maxsize).hidden) if aborted else set()
            if await self._slices.run(self._check_batches(data, offset, hidden)):
                self._on_free()

    def _checked(self, checking: asyncio.Task[None]) -> None:
        if checking.cancelled():
            return
        error = checking.exception()
        if error is None or (isinstance(error, KafkaError) and error.code is ErrorCode.OFFSET_OUT_OF_RANGE):
            # Nothing to report. OFFSET_OUT_OF_RANGE means that the log start has moved, which the next fetch handles.
            note_success(self._loop, "delivery delays", self._name)
            return
        if not isinstance(error, KafkaError | StorageError):
            logger.error("cannot find the due times of %s", self._name, exc_info=error)
            note_failure(self._loop, "delivery delays", error, self._name)
            error = KafkaError(ErrorCode.UNKNOWN_SERVER_ERROR, "the due times of the records are unknown")
        self._error = error
        self._on_free()

    def _check_batches(self, data: bytes | memoryview, start_offset: int, hidden: Set[Span]) -> Steps[bool]:
        """Read the due times in these batches.

        Returns whether members can acquire more. The batches in `hidden` have no jobs, because they are aborted."""
        has_due = False
        for position, header in iterate_batches(data):
            # After a compaction or a change of the group's delay, earlier due times must be read again.
            while (offset := self._records.next_unchecked) is not None and start_offset <= offset < header.next_offset:
                config = self._config
                earlier_ms = skipped_ms(self._skipped, header.max_timestamp) if self._skipped else 0
                now_ms = self._clock.earliest_ms()
                if self._clock.may_be_later:
                    earlier_ms += max(header.max_timestamp - now_ms, 0)
                find = {"delay_ms": config.share_delivery_delay_ms, "now_ms": now_ms + earlier_ms}
                if header.is_control or Span(header.base_offset, header.last_offset) in hidden:
                    delayed = []
                elif _is_short(header):
                    delayed = find_delayed(data, position, header, **find)
                else:
                    finding = start_task(
                        in_worker(find_delayed, data, position, header, **find), TaskKind.AWAITED, loop=self._loop
                    )
                    yield finding
                    delayed = finding.result()
                has_same_rule = config.share_delivery_delay_ms == self._config.share_delivery_delay_ms
                has_same_clock = abs(self._clock.earliest_ms() - now_ms) <= DIFFERENCE_MS_MAX
                if has_same_rule and has_same_clock and self._records.next_unchecked == offset:
                    has_due = self._add_checked(header, delayed, earlier_ms) or has_due
                yield
            start_offset = max(start_offset, header.next_offset)
            if not self._must_check():
                break
        return has_due

    def _add_checked(self, header: BatchHeader, found: Sequence[Delayed], earlier_ms: int) -> bool:
        """Add the due times that were found in one batch. Returns whether members can acquire more."""
        unreadable = [Span(each.first, each.last) for each in found if each.due_ms == UNREADABLE]
        if unreadable:
            # Keep only records that are still unchecked. After a restart, a batch is read again for its unfinished
            # jobs, and its finished ones must not be reported twice.
            unchecked = list(takewhile(lambda each: each.first <= header.last_offset, self._records.unchecked))
            unreadable = list(without(unreadable, list(without(unreadable, unchecked))))
        has_queue, delay_ms = bool(self._config.errors_deadletterqueue_topic_name), self._config.share_delivery_delay_ms
        if unreadable and delay_ms and not has_queue:
            usual_ms = header.max_timestamp + delay_ms
            found = [each._replace(due_ms=usual_ms) if each.due_ms == UNREADABLE else each for each in found]
        delayed = [each._replace(due_ms=each.due_ms - earlier_ms) for each in found if each.due_ms != UNREADABLE]
        due = self._records.add_checked(header.last_offset, delayed)
        self._locks.add_due(due)
        if delayed:
            self._warn_if_deleted_earlier(header, delayed[-1].due_ms)
            self._schedule()
        if unreadable:
            self._refuse(unreadable, has_queue=has_queue)
        return bool(due)

    def _refuse(self, unreadable: Sequence[Span], *, has_queue: bool) -> None:
        """Turn jobs with an unreadable delay header into dead letters. Without a queue for those, only warn."""
        if not self._had_unreadable:
            self._had_unreadable = True
            logger.warning(
                "%s has records whose header deliver-at or deliver-after cannot be read, first at offset %d: they %s. "
                "docs/guides/queues.md has the formats",
                self._name,
                unreadable[0].first,
                "become dead letters" if has_queue else "are delivered like those without it",
            )
        if has_queue and (dead := self._locks.archive(unreadable, RecordState.ARCHIVING)):
            self._on_dead(dead, Reason.UNREADABLE_DELAY)

    def _warn_if_deleted_earlier(self, header: BatchHeader, due_ms: int) -> None:
        log = self._partition.log.config
        if self._has_warned or not log.delete or not 0 <= log.retention_ms < due_ms - header.max_timestamp:
            return
        self._has_warned = True
        logger.warning(
            "%s has delayed records that the topic may delete before they are due: the delay is longer than "
            "retention.ms",
            self._name,
        )


def _is_short(header: BatchHeader) -> bool:
    """Whether the batch is small and uncompressed, so that decoding it does not block the event loop."""
    return header.compression is Compression.NONE and header.size_bytes <= DECODED_AT_ONCE_BYTES_MAX
