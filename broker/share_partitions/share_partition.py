"""One partition as one share group reads it, on the leader of the partition."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind
from millstream.broker.log import TimestampOffset
from millstream.broker.partition import Partition, RemoteRecords
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.share_coordinator.client import ShareStateClient
from millstream.broker.share_coordinator.records import NO_START_OFFSET, SharePartitionId, decoded_batches
from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch, merge
from millstream.broker.share_partitions.backoff import NO_BACKOFF, shortest_deadline_ms
from millstream.broker.share_partitions.dead_letter_queues import DeadLetterQueues
from millstream.broker.share_partitions.dead_letters import DeadLetters, WaitingLetters, found_dead
from millstream.broker.share_partitions.delivery_limit import suspect_count
from millstream.broker.share_partitions.expired_locks import ExpiredLocks
from millstream.broker.share_partitions.holes import Holes
from millstream.broker.share_partitions.log_reader import LogReader, divided, oldest_timestamp, scan
from millstream.broker.share_partitions.member_limits import MemberLimits
from millstream.broker.share_partitions.record_locks import (
    RANGES_MAX,
    RENEW,
    Acknowledgement,
    Acquired,
    Change,
    DeadRecords,
    Reason,
    RecordLocks,
    dead_records,
)
from millstream.broker.share_partitions.record_ranges import record_count
from millstream.broker.share_partitions.skipped_time import SkippedTime
from millstream.broker.share_partitions.stored_state import FENCED, WITHOUT_STATE, StoredState, error_for_clients
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.share_group_state import ReadShareGroupStateResponsePartitionResult
from millstream.wal import StorageError

if TYPE_CHECKING:
    from millstream.broker.share_partitions.delivery_delays import DeliveryDelays

logger = logging.getLogger(__name__)

# If the group delays jobs, a fetch reads this many bytes for each due job, but always at least one whole batch.
DUE_RECORD_BYTES = 1024


@dataclass(slots=True)
class FetchLimits:
    """The records and bytes that one ShareFetch request may still take. They shrink as each partition is read."""

    records: int
    size_bytes: int
    batch_size: int
    is_strict: bool
    ranges: int = RANGES_MAX


class Jobs(NamedTuple):
    """The job counts of one share partition.

    `delayed` jobs are not due yet, `in_work` ones are held by members, and `retried` ones wait for a backoff to end.
    `next_due_ms` is the Unix time at which the first delayed job is due.

    `unfinished` is the total, including jobs that wait for a member, or None if it was not counted. `is_complete` is
    False while some due times are not read yet, so that `delayed` may be too low."""

    delayed: int
    in_work: int
    retried: int
    next_due_ms: int | None
    unfinished: int | None = None
    is_complete: bool = True


@dataclass(slots=True)
class Fetched:
    """What a member gets from one share partition.

    `records` are whole batches. The member may only use the records in `acquired`."""

    records: list[bytes | memoryview] = field(default_factory=list)
    acquired: list[Acquired] = field(default_factory=list)


class SharePartition:
    """Delivers the records of one partition to one share group. Its state is loaded from the share coordinator.

    `on_closed` is called when it closes. The next request then needs a new instance."""

    def __init__(
        self,
        identity: SharePartitionId,
        partition: Partition,
        leader_epoch: int,
        *,
        states: ShareStateClient,
        config: Callable[[], GroupConfig],
        clock: ExpiryClock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        releasing: asyncio.Semaphore,
        on_closed: Callable[[SharePartition], None],
        queues: DeadLetterQueues,
        member_limits: MemberLimits,
        expired_locks: ExpiredLocks,
        remote_records: RemoteRecords | None = None,
        skipped: Sequence[SkippedTime] = (),
    ) -> None:
        self.identity = identity
        self.partition = partition
        self.leader_epoch = leader_epoch
        # Done when the state is loaded, or when this has failed.
        self.loaded: asyncio.Future[None] = loop.create_future()
        # The error that closed this share partition, or NONE while it is open.
        self.error = ErrorCode.NONE
        self._config = config
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._releasing = releasing
        self._on_closed = on_closed
        self._member_limits = member_limits
        self._expired_locks = expired_locks
        self.stored = StoredState(identity, leader_epoch, states, loop)
        self._locks = RecordLocks(0)
        self._unlocking: asyncio.TimerHandle | None = None
        self._remote_records = remote_records
        self._skipped = skipped
        self._log = LogReader(partition, remote_records, on_read=self._notify, loop=loop)
        self._unlocks_at_ms = 0
        # Set only while the group has `share.delivery.delay.enable`.
        self._delays: DeliveryDelays | None = None
        self._waiting: dict[Callable[[SharePartition], None], None] = {}
        self._dead_letters = DeadLetters(
            identity,
            partition,
            queues=queues,
            config=config,
            clock=clock,
            loop=loop,
            confirm=self._confirm_dead,
            on_written=self._bury,
            on_idle=self._dead_letters_written,
            remote_records=remote_records,
        )
        # True if no member reads here any more, and this object stays open only to write its dead letters. The next
        # member gets a new SharePartition.
        self.is_unused = False

    # --- loading and closing -----------------------------------------------------------------------------------

    def search_remote(
        self, stored: ReadShareGroupStateResponsePartitionResult
    ) -> asyncio.Future[TimestampOffset | None] | None:
        """Search the remote segments for the start of a new group, which may be there with
        share.auto.offset.reset=by_duration. `load` needs the result.

        Returns None if no search is necessary."""
        if stored.error_code or stored.start_offset != NO_START_OFFSET:
            return None
        return self._log.search_remote(self._config(), self._clock.earliest_ms())

    def cache_start(self, stored: ReadShareGroupStateResponsePartitionResult) -> Steps[None]:
        """Keep `load` from waiting for the disk when it chooses the start of a new group."""
        if not stored.error_code and stored.start_offset == NO_START_OFFSET:
            yield from self._log.cache_first_offset(self._config(), self._clock.earliest_ms())

    def load(
        self, stored: ReadShareGroupStateResponsePartitionResult, first_remote: TimestampOffset | None = None
    ) -> None:
        """Begin with the state that the coordinator has stored.

        If the group has never read from the partition, this chooses where it begins. `loaded` is then not done
        before `store_start`."""
        if self.error is not ErrorCode.NONE:
            return  # This share partition was closed while its state was being read.
        code = ErrorCode(stored.error_code)
        if code is not ErrorCode.NONE:
            self.close(error_for_clients(code))
            return
        self.stored.load(stored)
        start_offset = stored.start_offset
        if start_offset == NO_START_OFFSET:
            try:
                first_offset = self._log.first_offset(self._config(), self._clock.earliest_ms())
                self._locks = RecordLocks(first_offset if first_remote is None else first_remote.offset)
            except StorageError as error:
                logger.error("cannot look up where %s begins in %s: %s", self.identity.group_id, self.partition, error)
                self.close(ErrorCode.KAFKA_STORAGE_ERROR)
            return
        # Ignore stored state beyond the end of the log. After an unclean election, the log may be shorter than before.
        end_offset = max(self.partition.log.log_end_offset, self.partition.log.log_start_offset)
        batches = [
            each._replace(last_offset=min(each.last_offset, end_offset - 1))
            for each in decoded_batches(stored.state_batches)
            if each.first_offset < end_offset
        ]
        self._locks = RecordLocks(min(start_offset, end_offset), batches)
        self._dead_letters.add(found_dead(batches, self._config()))
        self.loaded.set_result(None)

    def load_after(
        self, search: asyncio.Future[TimestampOffset | None], stored: ReadShareGroupStateResponsePartitionResult
    ) -> None:
        """Call `load` with the result of `search_remote`, or close the share partition if that search failed."""
        error = search.exception()
        if error is None:
            self.load(stored, search.result())
        else:
            self.close(error.code if isinstance(error, KafkaError) else ErrorCode.UNKNOWN_SERVER_ERROR)

    async def store_start(self) -> None:
        """Store the start offset that was chosen for a new group.

        Otherwise, it would be chosen again after a failover or a deletion, which could silently skip records."""
        code = await self._store(())
        if code is not ErrorCode.NONE:
            self.close(error_for_clients(code))
        if not self.loaded.done():
            self.loaded.set_result(None)

    def close(self, error: ErrorCode) -> None:
        """Close the share partition, because another node leads the partition or the group has another state."""
        if self.error is not ErrorCode.NONE:
            return
        self.error = error
        if not self.loaded.done():
            self.loaded.set_result(None)
        if self._unlocking is not None:
            self._unlocking.cancel()
        self._log.close()
        if self._delays is not None:
            self._delays.close()
        self._dead_letters.close()
        self._on_closed(self)
        self._notify()

    def _check(self) -> None:
        assert self.loaded.done(), "the caller must wait for `loaded`"
        if self.error is not ErrorCode.NONE:
            raise KafkaError(self.error, "the state of this share partition is being loaded again")

    # --- requests of members -----------------------------------------------------------------------------------

    def fetch(self, member_id: str, limits: FetchLimits) -> Fetched:
        """Acquire and read records. Raises KafkaError."""
        self._check()
        error = self.partition.check_leader(self.leader_epoch)
        if error is not ErrorCode.NONE:
            raise KafkaError(error)
        config, fetched = self._config(), Fetched()
        if config.share_delivery_pause:
            return fetched
        if (delays := self._follow_delay_setting(config)) is not None:
            delays.update(config)
        else:
            self._drop_deleted()
        while min(limits.records, limits.size_bytes, limits.ranges) > 0 and self._has_more(config):
            if fetched.acquired and self._locks.is_next_suspect(config):
                break  # The next records may crash their consumer, so they get a response of their own.
            try:
                if not self._acquire_next(member_id, limits, config, fetched):
                    break
            except (KafkaError, StorageError):
                if not fetched.acquired:
                    raise
                break  # The member must get what is locked for it. The next request gets the error.
        if fetched.acquired:
            self._schedule_unlocking()
        return fetched

    @property
    def is_quiet(self) -> bool:
        """Whether all records are finished, so that no fetch gets any until the partition changes."""
        return self.error is ErrorCode.NONE and self._locks.start_offset >= self.partition.high_watermark

    def held_by(self, member_id: str) -> int:
        """The number of records that the member has not acknowledged yet."""
        return self._locks.held_by(member_id)

    def _has_more(self, config: GroupConfig) -> bool:
        return self._locks.next_offset < self._locks.end_offset or self._locks.may_grow(config)

    def _acquire_next(self, member_id: str, limits: FetchLimits, config: GroupConfig, fetched: Fetched) -> bool:
        """Read once from the log. Returns whether it is useful to continue with the next batches."""
        offset, is_first = self._locks.next_offset, not fetched.acquired
        records_max, max_bytes = limits.records, limits.size_bytes
        if self._delays is not None:
            # Read only the next contiguous range of due jobs, because the one after it can be far ahead in the log.
            records_max = min(records_max, self._locks.next_size)
            max_bytes = min(max_bytes, records_max * DUE_RECORD_BYTES)
        needs_batch = is_first or self._delays is not None
        records, aborted = self._log.read(
            offset, config, max_bytes=max_bytes, at_least_one_batch=needs_batch, records_max=records_max
        )
        if not records or (len(records) > limits.size_bytes and not is_first):
            return False
        oldest_ms = oldest_timestamp(config, self._clock.expiry_ms())
        found = scan(records, offset, aborted, records_max=records_max, oldest_ms=oldest_ms)
        if found.expired and self._delays is not None:
            expired_jobs = self._delays.still_expired(found, oldest_ms)
            if expired_jobs is None:
                return False  # A thread reads the due times. Waiting members are notified when it has finished.
            found.expired = expired_jobs
        if found.expired:
            expired = self._locks.expire_records(found.expired, found.batches, config)
            if expired:
                # Stop reading, because many more records may be too old. Waiting fetches resume once these are stored
                # as given up.
                self.stored.begin(self._give_up(expired))
                return False
        acquired, archived = self._locks.acquire(
            member_id,
            found.batches,
            config,
            self._clock.monotonic_ms(),
            records_max=limits.records,
            ranges_max=limits.ranges,
            is_strict=limits.is_strict,
            hidden=found.hidden,
        )
        if archived:
            self.stored.begin(self._store(archived))
        if not acquired:
            return bool(archived)
        records = found.bytes_of(acquired)
        fetched.records.append(records)
        fetched.acquired += divided(acquired, found.batches, limits.batch_size)
        limits.size_bytes -= len(records)
        limits.records -= sum(last - first + 1 for first, last, _ in acquired)
        limits.ranges -= len(acquired)
        # Records with many failed deliveries may crash their consumer, so no further records join them in the response.
        is_suspect = acquired[-1].delivery_count > suspect_count(config)
        # Stop if the last batch still has free records. Reading on would put that batch into the response twice.
        batch_end = found.batches[found.index_of(acquired[-1].last_offset)].last
        return not is_suspect and self._locks.next_offset > batch_end

    def _follow_delay_setting(self, config: GroupConfig) -> DeliveryDelays | None:
        """Begin or end delays, as the group's setting says. Returns None if the group does not delay jobs."""
        if not config.share_delivery_delay_enable:
            if self._delays is not None:
                self._delays.end()
                self._delays = None
        elif self._delays is None:
            # Imported late, because few groups delay jobs.
            from millstream.broker.share_partitions.delivery_delays import DeliveryDelays

            self._delays = DeliveryDelays(
                f"share group {self.identity.group_id} in {self.partition}",
                self.partition,
                LogReader(self.partition, self._remote_records, on_read=self._notify, loop=self._loop),
                self._locks,
                config=config,
                clock=self._clock,
                loop=self._loop,
                slices=self._slices,
                on_free=self._notify,
                on_dead=self._store_dead,
                skipped=self._skipped,
            )
        return self._delays

    def _store_dead(self, dead: tuple[StateBatch, ...], reason: Reason) -> None:
        self.stored.begin(self._store_change(dead, reason))

    @property
    def delayed_jobs_count(self) -> int:
        """The number of jobs that are not due yet."""
        return 0 if self._delays is None else self._delays.count

    @property
    def locks(self) -> RecordLocks:
        """The record locks. Callers must not change them."""
        return self._locks

    @property
    def jobs(self) -> Jobs:
        next_due_ms = None if self._delays is None else self._delays.next_due_ms
        return Jobs(self.delayed_jobs_count, self._locks.in_work_count, self._locks.backoff_count, next_due_ms)

    async def acknowledge(self, member_id: str, acknowledgements: Sequence[Acknowledgement]) -> None:
        """Apply and store a member's acknowledgements. Raises KafkaError if they are not valid or cannot be stored."""
        self._check()
        config = self._config()
        if not config.share_renew_acknowledge_enable and any(RENEW in each.types for each in acknowledgements):
            raise KafkaError(ErrorCode.INVALID_RECORD_STATE, "share.renew.acknowledge.enable is false for this group")
        now_ms = self._clock.monotonic_ms()
        try:
            change = await self._slices.run(self._locks.acknowledge(member_id, acknowledgements, config, now_ms))
        finally:
            # Restart the timer for lock expiry. It ignores locks while they are being acknowledged, so after an error
            # it would miss them.
            self._schedule_unlocking()
        if change.batches:
            # `shared` keeps the write running if the request is cancelled: the change must be completed or undone.
            code = await shared(self.stored.begin(self._apply(change), TaskKind.AWAITED))
            if code is not ErrorCode.NONE:
                raise KafkaError(error_for_clients(code), "the acknowledgement could not be stored")

    async def _apply(self, change: Change) -> ErrorCode:
        code = await self._store(change.batches)
        if self.error is not ErrorCode.NONE:
            # This share partition was closed during the write, so report failure. Its successor may have loaded the
            # state before the write was stored, even on this node and in the same leader epoch.
            return ErrorCode.FENCED_LEADER_EPOCH
        if code is ErrorCode.NONE:
            self._locks.complete(change)
            if change.config.share_release_backoff_mode != NO_BACKOFF:
                self._schedule_unlocking()
            self._dead_letters.add(change.dead)
        else:
            self._locks.undo(change)
            self._schedule_unlocking()
        self._notify()
        return code

    def release(self, member_id: str) -> None:
        """Release the records of a member that is gone, so that other members can acquire them at once."""
        released = self._locks.release(member_id, self._config())
        if released:
            self.stored.begin(self._store_released(released))
            self._notify()

    async def _store_released(self, batches: tuple[StateBatch, ...]) -> ErrorCode:
        async with self._releasing:
            return await self._store_change(batches, Reason.DELIVERED_TOO_OFTEN)

    # --- deleted jobs ------------------------------------------------------------------------------------------

    async def give_up_deleted(self, holes: Holes) -> bool:
        """Report the jobs before the start of the log and in `holes`, and store that they are finished.

        Returns False if the call must be repeated: a write failed, or members still hold some of the deleted jobs."""
        if self.error is not ErrorCode.NONE or self.partition.check_leader(self.leader_epoch) is not ErrorCode.NONE:
            return False
        config, log_start_offset = self._config(), self.partition.log_start_offset
        failed_before = self.stored.failed_write_count
        if (delays := self._follow_delay_setting(config)) is not None:
            delays.drop_deleted(config)
        else:
            self._drop_deleted()
        if holes.spans:
            self._drop_holes(holes, config)
        is_in_work = self._locks.has_in_work_before(log_start_offset)
        self._notify()
        await self.stored.settled()
        if self.error is ErrorCode.NONE and self.stored.start_offset < self._locks.start_offset:
            # Store the new start offset. No write has done so: one failed, or all deleted records were finished already
            # and needed none.
            await self.stored.begin(self._store(()), TaskKind.AWAITED)
        # Count failed writes to detect a failure. The stored start offset is no test: even after success, it can stay
        # before holes and before records that wait for their dead letter.
        return self.error is ErrorCode.NONE and self.stored.failed_write_count == failed_before and not is_in_work

    def _drop_deleted(self) -> None:
        if lost := self._locks.drop_before(self.partition.log_start_offset):
            self._report_lost(record_count(lost), "the topic deleted them")
            self._store_dead(lost, Reason.DELETED)

    def _drop_holes(self, holes: Holes, config: GroupConfig) -> None:
        not_due = () if self._delays is None else self._delays.drop_holes(holes.spans, config)
        lost = merge(not_due + self._locks.drop_holes(holes.spans))
        if count := record_count(lost) + holes.later_count:
            self._report_lost(count, "compaction removed them")
        if lost:
            self._store_dead(lost, Reason.DELETED)

    def _report_lost(self, count: int, cause: str) -> None:
        logger.warning(
            "share group %s in %s has lost up to %d records: %s before they were finished",
            self.identity.group_id,
            self.partition,
            count,
            cause,
        )

    # --- locks -------------------------------------------------------------------------------------------------

    def _schedule_unlocking(self) -> None:
        """Start the timer for the next lock or backoff that ends. A running timer may already be early enough."""
        if self.error is not ErrorCode.NONE:
            return
        now_ms = self._clock.monotonic_ms()
        if self._unlocking is not None:
            if self._unlocks_at_ms <= now_ms + shortest_deadline_ms(self._config()):
                return
            self._unlocking.cancel()
            self._unlocking = None
        deadline_ms = self._locks.next_deadline_ms
        if deadline_ms is not None:
            self._unlocks_at_ms = deadline_ms
            self._unlocking = self._loop.call_later(max(deadline_ms - now_ms, 0) / 1000, self._unlock)

    def _unlock(self) -> None:
        self._unlocking = None
        now_ms = self._clock.monotonic_ms()
        has_ended = self._locks.end_backoff(now_ms)
        for member_id, count in self._locks.expired_counts(now_ms).items():
            self._member_limits.expired(self.identity.group_id, member_id, count)
            self._expired_locks.add(self.identity, str(self.partition), count)
        released = self._locks.expire(now_ms, self._config())
        self._schedule_unlocking()
        if released:
            self.stored.begin(self._store_change(released, Reason.DELIVERED_TOO_OFTEN))
        if released or has_ended:
            self._notify()

    def pass_time(self, ms: int) -> None:
        """For tests: make locks and backoffs end `ms` earlier, and read the due times of delayed jobs again."""
        self._locks.pass_time(ms)
        if self._delays is not None:
            self._delays.check_again()
        if self._unlocking is not None:
            self._unlocking.cancel()
            self._unlock()
        self._notify()

    @property
    def backoff_count(self) -> int:
        """The number of released records that are not delivered again yet."""
        return self._locks.backoff_count

    # --- storing -----------------------------------------------------------------------------------------------

    async def _store(self, batches: tuple[StateBatch, ...]) -> ErrorCode:
        code = await self.stored.write(batches, self._locks)
        if code in FENCED:
            self.close(error_for_clients(code))
        return code

    async def _store_change(self, batches: tuple[StateBatch, ...], reason: Reason) -> ErrorCode:
        """Store a change that has taken effect already. Its ARCHIVING records get dead letters with `reason`."""
        code = await self._store(batches)
        if self.error is ErrorCode.NONE:
            self._dead_letters.add(dead_records(batches, reason), is_stored=code is ErrorCode.NONE)
        return code

    async def _give_up(self, expired: tuple[StateBatch, ...]) -> ErrorCode:
        code = await self._store_change(expired, Reason.TOO_OLD)
        self._notify()
        return code

    # --- dead letters ------------------------------------------------------------------------------------------

    @property
    def waiting_letters(self) -> WaitingLetters:
        return self._dead_letters.waiting

    async def _confirm_dead(self, dead: Sequence[DeadRecords]) -> ErrorCode:
        if self.is_unused:
            return await self._find_dead(dead)
        batches = [StateBatch(first, last, RecordState.ARCHIVING, count) for first, last, count, _ in dead]
        code = await self._store(tuple(batches))
        if code in WITHOUT_STATE:
            self.close(error_for_clients(code))
        return code

    async def _find_dead(self, dead: Sequence[DeadRecords]) -> ErrorCode:
        """Check that the records in `dead` are ARCHIVING in the stored state.

        If they are not, the group was created again with a new state, so this share partition is closed."""
        code = await self.stored.find_dead(dead)
        if code in FENCED or code in WITHOUT_STATE:
            self.close(error_for_clients(code))
        return code

    async def _bury(self, dead: Sequence[DeadRecords]) -> None:
        buried = self._locks.bury(dead)
        if not self.is_unused or await self._find_dead(dead) is ErrorCode.NONE:
            await self._store(buried)
        self._notify()

    def _dead_letters_written(self) -> None:
        if self.is_unused:
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    def close_when_unused(self) -> None:
        """Close once the remaining dead letters are written. Called when no member reads here any more."""
        self.is_unused = True
        if self._dead_letters.is_idle:
            self.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)

    # --- waiting -----------------------------------------------------------------------------------------------

    def subscribe(self, on_free: Callable[[SharePartition], None]) -> None:
        """Call `on_free` whenever there may be new records to acquire, until `unsubscribe`."""
        self._waiting[on_free] = None

    def unsubscribe(self, on_free: Callable[[SharePartition], None]) -> None:
        self._waiting.pop(on_free, None)

    def _notify(self) -> None:
        for on_free in tuple(self._waiting):
            on_free(self)
