"""Which member has which record of a share partition, until when, and what becomes of it.

    AVAILABLE ──acquire──> ACQUIRED ──accept──> ACKNOWLEDGED
        ^                     │  └────reject──> ARCHIVED
        └──release, timeout───┘                    ^
              └──after the last permitted delivery─┘

With a dead letter queue, records are ARCHIVING before they are ARCHIVED, until their dead letter is written.

A member that acquires records locks them for `share.record.lock.duration.ms`. When a lock expires, others can get its
records. With `share.release.backoff.mode`, released records wait before they can be acquired again (KIP-1395). Only the
leader knows until when, so the next leader delivers them at once.

Finished means acknowledged or archived: such a record is never delivered again. Only unfinished records are kept here.
The share coordinator has the state of the finished ones between them.

With `share.delivery.delay.enable`, jobs that are not due yet are not here either, but in `DelayedRecords`.

An acknowledgement must be stored before it takes effect. Until then it is a `Change`, and nobody can acquire or
acknowledge its records. This class has no I/O and no clock. Times are monotonic, in ms.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple, Protocol

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.slices import Steps
from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch, merge
from millstream.broker.share_partitions.backoff import backoff_end_ms
from millstream.broker.share_partitions.delivery_limit import (
    state_after_release,
    state_when_given_up,
    suspect_count,
    suspect_size,
)
from millstream.broker.share_partitions.record_ranges import FINISHED, RecordRange, RecordRanges, Span
from millstream.protocol.errors import ErrorCode, KafkaError

_STATES = {int(state): state for state in RecordState}

# Acknowledgement types of ShareFetch and ShareAcknowledge. GAP is for offsets without a record.
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
_STATE_AFTER = {
    GAP: RecordState.ARCHIVED,
    ACCEPT: RecordState.ACKNOWLEDGED,
    RELEASE: RecordState.AVAILABLE,
    REJECT: RecordState.ARCHIVED,
}
# The maximum number of offset ranges that one fetch acquires. Records released one by one can each be a range.
RANGES_MAX = 500


class Acquired(NamedTuple):
    """Records that a member got. `last_offset` is inclusive."""

    first_offset: int
    last_offset: int
    delivery_count: int


class Acknowledgement(NamedTuple):
    """A member's acknowledgement of a range of records.

    `types` has one type for all records of the range, or one for each."""

    first_offset: int
    last_offset: int
    types: Sequence[int]


class Reason(StrEnum):
    """Why a record is a dead letter. The first two messages are the same as in Kafka."""

    REJECTED = "Offset rejected by client."
    DELIVERED_TOO_OFTEN = "Offset delivery count exceeded the threshold."
    TOO_OLD = "Record is older than share.record.max.age.ms."
    DELETED = "Record was deleted before it was due."
    UNREADABLE_DELAY = "Header deliver-at or deliver-after cannot be read."


class DeadRecords(NamedTuple):
    """Records that become dead letters. `last` is inclusive."""

    first: int
    last: int
    delivery_count: int
    reason: Reason


class DelayedJobs(Protocol):
    """Unfinished records that cannot be acquired yet, because they are not due. See `DelayedRecords`."""

    @property
    def count(self) -> int: ...
    @property
    def unchecked(self) -> Iterable[Span]: ...
    def start_offset(self, end_offset: int) -> int: ...
    def add_unchecked(self, span: Span) -> None: ...


@dataclass(eq=False, slots=True)
class Change:
    """A change of the state that is being stored. All its records are in `span`. `batches` is what to store.

    `dead` are the records that become dead letters when the change is complete. `now_ms` is the time of the request."""

    span: Span
    config: GroupConfig
    now_ms: int
    batches: tuple[StateBatch, ...] = ()
    dead: list[DeadRecords] = field(default_factory=list)


class RecordLocks:
    """The delivery state and the locks of the records of one share partition.

    Records before `start_offset` are finished, and those from `end_offset` on have no state yet.

    `batches` is the stored state. It has no acquired records. The methods get the settings of the group each time,
    because they can change."""

    def __init__(self, start_offset: int, batches: Iterable[StateBatch] = ()) -> None:
        self.start_offset = start_offset
        self.end_offset = start_offset
        # Jobs that are not due yet, if the group delays them.
        self.delayed: DelayedJobs | None = None
        # The unfinished records.
        self._ranges = RecordRanges()
        for first, last, state, delivery_count in merge(batches, start_offset):
            if first > self.end_offset:
                # The stored state has a gap here: these records were acquired, but no result was stored. Make them
                # available again.
                self._ranges.add(RecordRange(self.end_offset, first - 1))
            if state not in FINISHED:
                self._ranges.add(RecordRange(first, last, _STATES[state], delivery_count))
            self.end_offset = last + 1
        self._move_start()

    @property
    def finished_count(self) -> int:
        """The number of finished records from `start_offset` on, including those whose result is being stored."""
        delayed_count = 0 if self.delayed is None else self.delayed.count
        return self.end_offset - self.start_offset - self._ranges.unfinished_count - delayed_count

    @property
    def next_offset(self) -> int:
        """The first offset that can be acquired."""
        free = self._ranges.next_free()
        return self.end_offset if free is None else free.first

    def is_next_suspect(self, config: GroupConfig) -> bool:
        """Whether the first record that can be acquired must be delivered alone."""
        free = self._ranges.next_free()
        return free is not None and free.delivery_count >= suspect_count(config)

    @property
    def next_deadline_ms(self) -> int | None:
        """When the next lock or backoff ends. None if there is none."""
        deadlines = (each.deadline_ms for each in self._ranges if each.deadline_ms and each.change is None)
        return min(deadlines, default=None)

    @property
    def backoff_count(self) -> int:
        """The number of released records that cannot be acquired yet."""
        return sum(each.last - each.first + 1 for each in self._ranges if each.is_in_backoff)

    @property
    def in_work_count(self) -> int:
        """The number of records that members have."""
        return sum(each.last - each.first + 1 for each in self._ranges if each.state is RecordState.ACQUIRED)

    def held_by(self, member_id: str) -> int:
        return sum(each.last - each.first + 1 for each in self._locked() if each.member_id == member_id)

    def expired_counts(self, now_ms: int) -> Counter[str]:
        """The number of records that `expire` would release, by member."""
        counts: Counter[str] = Counter()
        for each in self._locked():
            if each.deadline_ms <= now_ms:
                counts[each.member_id] += each.last - each.first + 1
        return counts

    # --- acquiring ---------------------------------------------------------------------------------------------

    def may_grow(self, config: GroupConfig) -> bool:
        """Whether new records from `end_offset` on can be acquired without exceeding the limit of locks.

        Always False if the group delays jobs, because their due times must be read first, see `add_new`."""
        return self.delayed is None and self.end_offset - self.start_offset < config.share_partition_max_record_locks

    def acquire(
        self,
        member_id: str,
        batches: Sequence[Span],
        config: GroupConfig,
        now_ms: int,
        *,
        records_max: int,
        ranges_max: int = RANGES_MAX,
        is_strict: bool = False,
        hidden: Iterable[Span] = (),
    ) -> tuple[list[Acquired], tuple[StateBatch, ...]]:
        """Acquire free records in `batches`, the batches of the log from `next_offset` on.

        Whole batches are acquired until there are at least `records_max` records. With `is_strict`, there are never
        more. Nothing is acquired beyond the limit of locks, so a batch may be divided there. Records in `hidden` must
        not be delivered: they are archived.

        Returns the acquired records, and the archived ones, which should be stored. They take effect at once, because
        the next leader would archive them, too."""
        if not batches or records_max <= 0:
            return [], ()
        self._extend(batches, config)
        archived = self.archive(hidden, RecordState.ARCHIVED)
        acquired: list[Acquired] = []
        missing = records_max
        while missing > 0 and len(acquired) < ranges_max and (records := self._ranges.next_free()) is not None:
            batch = _batch_of(batches, records.first)
            is_suspect = records.delivery_count >= suspect_count(config)
            if batch is None or (is_suspect and acquired):
                break  # Records that may crash their consumer are not mixed with others. A later call acquires them.
            last = min(records.first + missing - 1, batches[-1].last)
            if is_suspect:
                last = min(last, records.first + suspect_size(records.delivery_count, batch, config) - 1)
            elif not is_strict:
                last = max(last, _last_of_batch(batches, last))
            if last < records.last:
                self._ranges.split(last + 1)
            records.delivery_count += 1
            records.member_id, records.deadline_ms = member_id, now_ms + config.share_record_lock_duration_ms
            self._ranges.change(records, RecordState.ACQUIRED)
            _add_acquired(acquired, records)
            missing -= records.last - records.first + 1
            if is_suspect:
                break
        self._drop_untouched()
        if acquired:
            self._ranges.join(Span(acquired[0].first_offset, acquired[-1].last_offset))
        self._move_start()
        return acquired, archived

    def expire_records(
        self, expired: Iterable[Span], batches: Sequence[Span], config: GroupConfig
    ) -> tuple[StateBatch, ...]:
        """Give up free records in `expired`, because they are too old. `batches` are as in `acquire`.

        Returns what to store. The change takes effect at once."""
        self._extend(batches, config)
        changed = self.archive(expired, state_when_given_up(config))
        self._drop_untouched()
        self._move_start()
        return changed

    def archive(self, spans: Iterable[Span], state: RecordState) -> tuple[StateBatch, ...]:
        """Give up the free records in `spans`. Returns what to store. The change takes effect at once."""
        archived = []
        for span in spans:
            for records in self._ranges.select(span):
                if records.is_free:
                    archived.append(_state_batch(records, state))
                    self._ranges.settle(records, state)
            self._ranges.join(span)
        return merge(archived)

    def _extend(self, batches: Sequence[Span], config: GroupConfig) -> None:
        """Make the new records in `batches` available, as far as `share.partition.max.record.locks` allows."""
        if self.delayed is None:
            self._extend_to(min(batches[-1].last + 1, self.start_offset + config.share_partition_max_record_locks))

    def _drop_untouched(self) -> None:
        """Move `end_offset` back over the last records if they were never acquired, because they need no state."""
        while self.delayed is None and (records := self._ranges.last) is not None:
            if not records.is_free or records.delivery_count or records.last + 1 < self.end_offset:
                break
            self._ranges.remove(records)
            self.end_offset = records.first

    # --- acknowledging -----------------------------------------------------------------------------------------

    def acknowledge(
        self, member_id: str, acknowledgements: Sequence[Acknowledgement], config: GroupConfig, now_ms: int
    ) -> Steps[Change]:
        """Begin to change the state of acquired records. Store the change, and then call `complete` or `undo`.

        `acknowledgements` are sorted, and there is at least one. Raises KafkaError if a part is not valid. Then nothing
        changes, except that locks may be renewed."""
        span = Span(acknowledgements[0].first_offset, acknowledgements[-1].last_offset)
        change = Change(span, config, now_ms)
        try:
            for acknowledgement in acknowledgements:
                for span, kind in _by_type(acknowledgement):
                    if span.last >= self.start_offset:
                        self._acknowledge(member_id, span, kind, change, config, now_ms)
                    yield
        except (KafkaError, GeneratorExit):
            self.undo(change)
            raise
        change.batches = merge([_state_batch(each, each.next_state) for each in self._changing(change)])
        return change

    def _acknowledge(
        self, member_id: str, span: Span, kind: int, change: Change, config: GroupConfig, now_ms: int
    ) -> None:
        if span.last >= self.end_offset:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"offset {span.last} was not delivered")
        selected = self._ranges.select(span)
        count = sum(records.last - records.first + 1 for records in selected)
        if count < span.last - max(span.first, self.start_offset) + 1 or any(
            not records.is_locked or records.member_id != member_id for records in selected
        ):
            message = f"the member does not have all records from {span.first} to {span.last}"
            raise KafkaError(ErrorCode.INVALID_RECORD_STATE, message)
        if kind == RENEW:
            for records in selected:
                records.deadline_ms = now_ms + config.share_record_lock_duration_ms
            self._ranges.join(span)
            return
        for records in selected:
            next_state = _STATE_AFTER[kind]
            if kind == RELEASE:
                next_state = state_after_release(records, config)
            elif kind == REJECT:
                next_state = state_when_given_up(config)
            if next_state is RecordState.ARCHIVING:
                reason = Reason.REJECTED if kind == REJECT else Reason.DELIVERED_TOO_OFTEN
                change.dead.append(DeadRecords(records.first, records.last, records.delivery_count, reason))
            self._ranges.change(records, records.state, change, next_state)
        self._ranges.join(span)

    def complete(self, change: Change) -> None:
        """Give the records of `change` their new state, after the share coordinator has stored it."""
        for records in self._changing(change):
            is_released = records.next_state is RecordState.AVAILABLE
            deadline_ms = (
                backoff_end_ms(records.first, records.delivery_count, change.config, change.now_ms)
                if is_released
                else 0
            )
            self._ranges.settle(records, records.next_state, deadline_ms)
        self._ranges.join(change.span)
        self._move_start()

    def undo(self, change: Change) -> None:
        """The change could not be stored. Its records are acquired again, until their lock expires."""
        for records in self._changing(change):
            self._ranges.change(records, records.state)
        self._ranges.join(change.span)

    def _changing(self, change: Change) -> list[RecordRange]:
        return [records for records in self._ranges.within(change.span) if records.change is change]

    # --- releasing ---------------------------------------------------------------------------------------------

    def expire(self, now_ms: int, config: GroupConfig) -> tuple[StateBatch, ...]:
        """Release records whose lock has expired. Returns what to store. The change takes effect at once."""
        return self._release([each for each in self._locked() if each.deadline_ms <= now_ms], config, now_ms)

    def end_backoff(self, now_ms: int) -> bool:
        """Let members acquire released records that have waited long enough. Returns whether there are any."""
        ended = [each for each in self._ranges if each.is_in_backoff and each.deadline_ms <= now_ms]
        for records in ended:
            self._ranges.settle(records, RecordState.AVAILABLE)
        if ended:
            self._ranges.join(Span(ended[0].first, ended[-1].last))
        return bool(ended)

    def pass_time(self, ms: int) -> None:
        """For tests: make all locks and backoffs end `ms` earlier."""
        for records in self._ranges:
            if records.deadline_ms:
                records.deadline_ms = max(1, records.deadline_ms - ms)

    def release(self, member_id: str, config: GroupConfig) -> tuple[StateBatch, ...]:
        """Release all records of a member that is gone. There is no backoff, because it may not have tried them.

        Returns what to store. The change takes effect at once."""
        return self._release([each for each in self._locked() if each.member_id == member_id], config)

    def _locked(self) -> Iterator[RecordRange]:
        return (each for each in self._ranges if each.is_locked)

    def _release(
        self, released: Sequence[RecordRange], config: GroupConfig, expired_at_ms: int | None = None
    ) -> tuple[StateBatch, ...]:
        if not released:
            return ()
        changed = []
        for records in released:
            state = state_after_release(records, config)
            changed.append(_state_batch(records, state))
            waits = expired_at_ms is not None and state is RecordState.AVAILABLE
            self._ranges.settle(
                records,
                state,
                backoff_end_ms(records.first, records.delivery_count, config, expired_at_ms or 0) if waits else 0,
            )
        self._ranges.join(Span(released[0].first, released[-1].last))
        self._move_start()
        return merge(changed)

    def bury(self, dead: Iterable[DeadRecords]) -> tuple[StateBatch, ...]:
        """Archive records whose dead letters are written. Returns what to store. The change takes effect at once."""
        changed = []
        for first, last, _, _ in dead:
            for records in self._ranges.select(Span(first, last)):
                if records.state is RecordState.ARCHIVING:
                    changed.append(_state_batch(records, RecordState.ARCHIVED))
                    self._ranges.remove(records)
        self._move_start()
        return merge(changed)

    # --- start and end offsets ---------------------------------------------------------------------------------

    def drop_before(self, offset: int) -> tuple[StateBatch, ...]:
        """Archive the available records before `offset`, the new log start. ACQUIRED and ARCHIVING ones are kept.

        Returns the records that are lost, which should be stored. The change takes effect at once."""
        if offset <= self.start_offset:
            return ()
        self._extend_to(offset)
        self._ranges.split(offset)
        lost = [each for each in self._ranges.within(Span(0, offset - 1)) if each.state is RecordState.AVAILABLE]
        for records in lost:
            self._ranges.remove(records)
        self._move_start()
        return merge([_state_batch(records, RecordState.ARCHIVED) for records in lost])

    def drop_holes(self, holes: Sequence[Span]) -> tuple[StateBatch, ...]:
        """Archive the free records in the sorted `holes`, which compaction has removed. Returns what to store."""
        self._extend_to(holes[-1].last + 1)
        lost = self.archive(holes, RecordState.ARCHIVED)
        self._move_start()
        return lost

    def has_in_work_before(self, offset: int) -> bool:
        return any(each.state is RecordState.ACQUIRED for each in self._ranges.within(Span(0, offset - 1)))

    def _extend_to(self, end_offset: int) -> None:
        """Raise `self.end_offset` to `end_offset`, and make the records in between available.

        If the group delays jobs, the caller must first call `add_new`, so that no job becomes available early."""
        if end_offset > self.end_offset:
            self._ranges.add(RecordRange(self.end_offset, end_offset - 1))
            self.end_offset = end_offset

    def _move_start(self) -> None:
        """Set `start_offset` to the first unfinished record."""
        self.start_offset = self._ranges.first_offset(self.end_offset)
        if self.delayed is not None:
            self.start_offset = min(self.start_offset, self.delayed.start_offset(self.end_offset))

    # --- delayed jobs ------------------------------------------------------------------------------------------

    def take_untouched(self) -> list[Span]:
        """Remove and return the free records that were never delivered, so that their due times can be read first."""
        untouched = [each for each in self._ranges if each.is_free and not each.delivery_count]
        for records in untouched:
            self._ranges.remove(records)
        return [Span(each.first, each.last) for each in untouched]

    def unchecked(self, log_start_offset: int, end_offset: int) -> list[Span]:
        """The records of the log that were never delivered, and whose due time is unknown. They are sorted."""
        if self.delayed is None:
            spans = [Span(each.first, each.last) for each in self._ranges if each.is_free and not each.delivery_count]
        else:
            spans = list(self.delayed.unchecked)
        spans.append(Span(self.end_offset, end_offset - 1))
        in_log = (Span(max(first, log_start_offset), min(last, end_offset - 1)) for first, last in spans)
        return [each for each in in_log if each.first <= each.last]

    def add_new(self, end_offset: int) -> None:
        """If the group delays jobs, add the new records before `end_offset` as unchecked: with unknown due times."""
        if self.delayed is not None and end_offset > self.end_offset:
            self.delayed.add_unchecked(Span(self.end_offset, end_offset - 1))
            self.end_offset = end_offset

    def room(self, config: GroupConfig) -> int:
        """How many more records fit under `share.partition.max.record.locks`.

        Delayed records do not count, so that they do not block later records that are due."""
        return max(0, config.share_partition_max_record_locks - self._ranges.unfinished_count)

    def add_due(self, spans: Iterable[Span]) -> None:
        """Make records available that were delayed, or whose due time was unknown."""
        for span in spans:
            self._ranges.add(RecordRange(span.first, span.last))
            self._ranges.join(span)
        self._move_start()

    def give_up(self, lost: Iterable[Span], *, with_letters: bool) -> tuple[StateBatch, ...]:
        """Give up delayed or unchecked records that the log has deleted. Returns what to store."""
        state = RecordState.ARCHIVING if with_letters else RecordState.ARCHIVED
        given_up = [RecordRange(first, last, state) for first, last in lost]
        for records in given_up if with_letters else ():
            self._ranges.add(records)
        return tuple([_state_batch(records, state) for records in given_up])

    @property
    def next_size(self) -> int:
        """The number of records from `next_offset` on that can be acquired together."""
        free = self._ranges.next_free()
        return 0 if free is None else free.last - free.first + 1


def _add_acquired(acquired: list[Acquired], records: RecordRange) -> None:
    """Append `records` to `acquired`. Extends the last range if it is adjacent and has the same delivery count."""
    before = acquired[-1] if acquired else None
    if before is not None and before[1:] == (records.first - 1, records.delivery_count):
        acquired[-1] = before._replace(last_offset=records.last)
    else:
        acquired.append(Acquired(records.first, records.last, records.delivery_count))


def _last(span: Span) -> int:
    return span.last


def dead_records(batches: Iterable[StateBatch], reason: Reason) -> list[DeadRecords]:
    """The records in `batches` that wait for their dead letter."""
    return [
        DeadRecords(first, last, delivery_count, reason)
        for first, last, state, delivery_count in batches
        if state == RecordState.ARCHIVING
    ]


def _state_batch(records: RecordRange, state: RecordState) -> StateBatch:
    return StateBatch(records.first, records.last, state, records.delivery_count)


def _by_type(acknowledgement: Acknowledgement) -> Iterator[tuple[Span, int]]:
    """Divide an acknowledgement into offset ranges that each have a single type, such as ACCEPT or RELEASE."""
    first_offset, last_offset, types = acknowledgement
    if len(types) == 1:
        yield Span(first_offset, last_offset), types[0]
        return
    begin = 0
    for place in range(1, len(types) + 1):
        if place == len(types) or types[place] != types[begin]:
            yield Span(first_offset + begin, first_offset + place - 1), types[begin]
            begin = place


def _batch_of(batches: Sequence[Span], offset: int) -> Span | None:
    """The batch with `offset`, or the next one. None if `offset` is after all batches."""
    place = bisect_left(batches, offset, key=_last)
    return batches[place] if place < len(batches) else None


def _last_of_batch(batches: Sequence[Span], offset: int) -> int:
    batch = _batch_of(batches, offset)
    return offset if batch is None or batch.first > offset else batch.last
