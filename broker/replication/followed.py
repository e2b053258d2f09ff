"""One partition of a fetcher: what happens to its fetched records, and when it acknowledges or fetches again.

Invariants:
- Only durable records are acknowledged. A fetch offset acknowledges, too, so it is sent only for a durable log.
- After anything unusual, a partition ignores all responses until its next fetch offset.
- Records must begin where the log ends. Compaction leaves gaps, but only the answer to a fetch offset may skip one.

A partition with an error is retried after a back-off, while the others continue. Typical causes are a leader that does
not know yet that it leads, or a full disk. If a partition makes no progress for long, it is reported as stalled.

The leader sends whole batches, and its log may start inside one (DeleteRecords). A follower that has to begin there
restarts its log at the base offset of that batch, as in Kafka. It then appends the batch and takes the leader's start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Set
from dataclasses import dataclass
from typing import Any, Protocol

from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.log import EarlierRecords
from millstream.broker.partition import (
    FollowerRole,
    LogDirectorySync,
    Partition,
    require_accepted,
    restart_at,
    truncate_to_leader,
)
from millstream.broker.replication.throttle import ReplicationThrottle
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.records import read_batch_header
from millstream.protocol.replica_window import PAUSE, Acknowledgement
from millstream.wal import StorageError

# The value of `valid_from` while a partition needs a new fetch offset. It is above every request number.
NEVER = 2**63 - 1
# The first pause after an error. It is short: usually one of the two brokers has not applied a metadata change yet,
# which takes only a moment.
BACKOFF_S_MIN = 0.01
FAILURES_BEFORE_LOGGING = 4

# A function (partition, offset) that returns the leader epochs and producer states of the records before `offset` that
# are in object storage. It returns None if those records have expired, and raises KafkaError.
FindEarlierRecords = Callable[[Partition, int], Awaitable[EarlierRecords | None]]
# Called with (partition, leader id) if the leader's records after the end of this log are damaged.
OnDamage = Callable[[Partition, int], None]
# Appends fetched batches and has them written, like `Partition.append_as_follower`.
Append = Callable[[Partition, bytes | memoryview], None]


@dataclass(frozen=True, slots=True)
class FollowerServices:
    """What the partitions of a fetcher need from their node."""

    loop: asyncio.AbstractEventLoop
    # Begins to write the appended records at once.
    write_out: Callable[[], None]
    append: Append = Partition.append_as_follower
    throttle: ReplicationThrottle | None = None
    earlier_records: FindEarlierRecords | None = None
    directory_sync: LogDirectorySync | None = None
    on_damage: OnDamage | None = None
    # Called when `FollowerRole.has_all` has changed.
    on_lag_changed: Callable[[Partition], None] = lambda partition: None


class FollowedHost(Protocol):
    """What a partition needs from its fetcher. `Fetcher` implements it."""

    @property
    def has_window(self) -> bool: ...

    @property
    def backoff_s_max(self) -> float: ...

    @property
    def storing(self) -> Set[Followed]:
        """The partitions that wait for the disk."""

    def begin_storing(self, followed: Followed) -> None: ...

    def end_storing(self, followed: Followed) -> None: ...

    def queue_fetch(self, followed: Followed) -> None:
        """Put the partition's fetch offset into the next request."""

    def unqueue_fetch(self, followed: Followed) -> None: ...

    def queue_acknowledgement(self, followed: Followed) -> None: ...

    def send_soon(self) -> None: ...

    def send_next(self) -> None: ...

    def start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]: ...

    def log_later(self, followed: Followed, problem: str) -> None: ...


class Followed:
    """A partition in one follower role and one fetcher. `former` is the same partition in its previous fetcher."""

    __slots__ = (
        "_failures",
        "_fetch_offset",
        "_first_response",
        "_host",
        "_is_closed",
        "_last_problem",
        "_next_offset",
        "_problem",
        "_restarting",
        "_retry",
        "_services",
        "last_request",
        "partition",
        "progress",
        "role",
        "valid_from",
    )

    def __init__(
        self, partition: Partition, host: FollowedHost, services: FollowerServices, former: Followed | None
    ) -> None:
        role = partition.following
        assert role is not None, "only followers fetch"
        self._host = host
        self._services = services
        self.partition = partition
        self.role: FollowerRole = role
        self._fetch_offset = -1
        # Where the log must end when the leader's next records arrive.
        self._next_offset = -1
        # Number of the request with `_fetch_offset`. Responses from before it are ignored: they continue at another
        # offset, and the replica may have been removed and created again since.
        self.valid_from = NEVER
        # Number of the last request with a fetch offset or an acknowledgement of this partition.
        self.last_request = 0
        self._failures = 0
        # `_problem` is the last error that was logged, so that it is not logged again. `_last_problem` is the last
        # error, logged or not.
        self._problem = ""
        self._last_problem = ""
        self._retry: asyncio.TimerHandle | None = None
        # A fetch response whose first batch begins before the leader's log start offset. It is kept while this log
        # restarts at that batch, and is appended afterwards.
        self._first_response: PartitionData | None = None
        # Reads the state of missing records that the leader has only in object storage, and then restarts the log.
        self._restarting: asyncio.Task[None] | None = None
        self._is_closed = False
        self.progress: Progress = former.progress if former is not None and former.role is role else Progress(partition)
        role.on_stored, role.on_deletion_stored = self._stored, self._deletion_stored

    @property
    def is_current(self) -> bool:
        return self.partition.following is self.role

    @property
    def is_storing(self) -> bool:
        return self in self._host.storing

    @property
    def is_restarting(self) -> bool:
        return self._restarting is not None and not self._restarting.done()

    def why_waiting(self, answered: int) -> str:
        """Why this partition cannot continue, or "". `answered` is the last request that the leader has applied."""
        # Report the last failure only while its retry is pending. `_failures` alone is not enough: it stays above 0
        # after a successful retry if the response left out the partition, as it does when there are no new records.
        if self._failures and (self._retry is not None or self.valid_from > answered):
            return self._last_problem
        if self.is_storing:
            return "the disk does not finish a write"
        return "the object store does not answer" if self.is_restarting else ""

    def close(self) -> None:
        self._is_closed, self.role.on_stored, self.role.on_deletion_stored = True, ignore, ignore
        if self._retry is not None:
            self._retry.cancel()
        if self._restarting is not None:
            self._restarting.cancel()

    # --- requests ------------------------------------------------------------------------------------------------

    def fetch_in(self, number: int) -> None:
        """The request with this number has the end of the log as its fetch offset."""
        self._fetch_offset = self._next_offset = self.partition.log.log_end_offset
        self.valid_from = self.last_request = number

    def acknowledge_in(self, number: int) -> Acknowledgement:
        """Returns the acknowledgement for the request with this number."""
        self.last_request = number
        partition = self.partition
        is_receiving = self.valid_from != NEVER and partition.following is self.role
        end_offset = partition.durable_end_offset if is_receiving else PAUSE
        return *partition.key, end_offset, partition.durable_start_offset(), partition.readers.waiting_count > 0

    def fetch_again(self) -> None:
        """Send a new fetch offset, unless the partition waits for its disk, the object store or a retry."""
        if not (self._is_closed or self.is_storing or self.is_restarting) and self._retry is None:
            self.fetch_when_stored()

    def fetch_when_stored(self) -> None:
        """Send a new fetch offset as soon as the whole log is durable."""
        self.interrupt()
        if self.partition.is_stored:
            self._host.queue_fetch(self)
            self._host.send_soon()
        else:
            self._host.begin_storing(self)

    def interrupt(self) -> None:
        """Ignore the responses about this partition until its next fetch offset, and ask the leader to send none."""
        if self.valid_from != NEVER and self._host.has_window:
            self._host.queue_acknowledgement(self)
            self._host.send_soon()
        self.valid_from = NEVER

    def _acknowledge(self) -> None:
        """Tell the leader the durable end and the start of the log with the next request."""
        if self.valid_from != NEVER and self._host.has_window:
            self._host.queue_acknowledgement(self)
        else:
            self.fetch_again()

    # --- responses -----------------------------------------------------------------------------------------------

    def append_or_truncate(self, data: PartitionData, truncated: list[str]) -> bool:
        """Handle the records, divergence or error in a response. Returns False if there was an error or a
        divergence. `truncated` gets the description of a truncation."""
        diverges = data.diverging_epoch.epoch != -1 or data.diverging_epoch.end_offset != -1
        end_offset = self.partition.log.log_end_offset
        try:
            base_offset = read_batch_header(data.records).base_offset if data.records else end_offset
            if end_offset != self._next_offset or base_offset > end_offset != self._fetch_offset:
                self.fetch_when_stored()  # the disk has refused earlier records, or there is a gap
                return False
            overlaps = base_offset < end_offset
            has_hole = 0 <= data.log_start_offset < self.partition.log.log_start_offset and self._has_hole(data)
            if data.error_code or diverges or overlaps or has_hole:
                self.interrupt()
                self._next_offset = -1
                if self.is_storing:
                    # The journal must get these records before it can get a truncation. The next fetch reports the
                    # problem again if it still applies.
                    return False
                self._fetch_offset = end_offset
            if data.error_code:
                self._refused(data)
                return False
            if has_hole:
                self._begin_again(data)
                return False
            if diverges:
                offset = truncate_to_leader(
                    self.partition,
                    data.diverging_epoch.epoch,
                    data.diverging_epoch.end_offset,
                    leader_high_watermark=data.high_watermark,
                )
                truncated.append(f"{self.partition} (truncating from offset {end_offset} to {offset})")
                self._host.begin_storing(self)
                return False
            if overlaps:
                self._overlaps(data)
                return False
            if data.records:
                self._append(data.records)
        except (KafkaError, StorageError) as error:
            is_damaged = isinstance(error, KafkaError) and error.code is ErrorCode.CORRUPT_MESSAGE
            if is_damaged and self._services.on_damage is not None:
                self._services.on_damage(self.partition, self.role.leader_id)
            if data.records:  # the disk may be full, and retention frees only what the leader has deleted
                self.partition.delete_below(min(data.log_start_offset, self.partition.high_watermark))
            self._back_off(str(error))
            return False
        except Exception:
            self._back_off("an internal error")  # otherwise the fetcher's next session would fail in the same way
            raise
        if not self.is_storing:  # otherwise the disk may still refuse the records
            self._failures, self._problem = 0, ""
        return True

    def apply_leader_offsets(self, data: PartitionData) -> None:
        if not self.is_current:
            return
        partition, log = self.partition, self.partition.log
        end_offset = log.log_end_offset
        if log.written_end_offset < end_offset:
            self._services.loop.call_soon(self._apply_after_write, data)
            return
        try:
            partition.apply_leader_offsets(high_watermark=data.high_watermark, log_start_offset=data.log_start_offset)
            self.progress.leader_high_watermark = data.high_watermark
        except (KafkaError, StorageError) as error:
            self._back_off(str(error))
            return
        if self.role.has_all != (end_offset >= data.high_watermark):
            self.role.has_all = not self.role.has_all
            self._services.loop.call_soon(self._services.on_lag_changed, partition)

    def _deletion_stored(self) -> None:
        """Report the new log start offset. A DeleteRecords request at the leader waits for it."""
        if not self.is_storing:
            self._acknowledge()
            self._host.send_soon()

    def _apply_after_write(self, data: PartitionData) -> None:
        """Called in each event-loop iteration while a long write continues."""
        if not self._is_closed:
            self.apply_leader_offsets(data)
            self._host.send_next()

    def _has_hole(self, data: PartitionData) -> bool:
        """Whether the leader may have replaced records that this replica has deleted, and the object store lacks.

        A failback or an unclean election does that. An empty log has no leader epoch that would show it."""
        log = self.partition.log
        keeps_nothing = log.log_start_offset == log.log_end_offset
        keeps_nothing |= 0 <= data.diverging_epoch.end_offset < log.log_start_offset
        return (
            keeps_nothing
            and 0 < self.role.unclean_leader_epoch <= self.role.leader_epoch
            and self.partition.whole.remote.end_offset < log.log_start_offset
        )

    def _begin_again(self, data: PartitionData) -> None:
        """Restart the log where that of the leader begins. Raises KafkaError and StorageError."""
        require_accepted(self.partition, data.log_start_offset, data.high_watermark)
        if self.partition.whole.remote.segments and (find := self._services.earlier_records) is not None:
            self._restarting = self._host.start_task(self._restart(data.log_start_offset, find))
        else:
            restart_at(self.partition, data.log_start_offset)
            self._host.begin_storing(self)

    def _overlaps(self, data: PartitionData) -> None:
        """Handle a response whose first batch begins before the end of this log. Raises KafkaError and StorageError."""
        log, first = self.partition.log, read_batch_header(data.records or b"")
        has_only_deleted = log.log_end_offset <= max(log.log_start_offset, data.log_start_offset)
        if not has_only_deleted or first.last_offset < log.log_end_offset:
            raise KafkaError(
                ErrorCode.CORRUPT_MESSAGE,
                f"leader {self.role.leader_id} sent a batch with offsets {first.base_offset} to {first.last_offset}",
            )
        restart_at(self.partition, first.base_offset)
        self._first_response = data
        self._host.begin_storing(self)

    def _append(self, records: bytes | memoryview) -> None:
        log, directory_sync, throttle = self.partition.log, self._services.directory_sync, self._services.throttle
        if log.new_files.paths and directory_sync is not None and directory_sync.is_pending(log):
            # The write would sync the new directory on the event loop, and a slow disk would stop the whole node.
            self.interrupt()
            directory_sync.when_synced(log, self.fetch_again)
            return
        self._services.append(self.partition, records)
        if throttle is not None and self.partition.is_follower_throttled:
            throttle.record(len(records))
        self._host.begin_storing(self)
        self._next_offset = log.log_end_offset
        if not self._host.has_window:
            self.interrupt()

    def _stored(self) -> None:
        """Called when a part of the log became durable, was truncated, or could not be written."""
        if not self.is_storing:
            return
        partition = self.partition
        if partition.is_stored:
            if self._first_response is not None:
                self._services.loop.call_soon(self._append_first)  # do not append within the journal's callback
                return
            self._host.end_storing(self)
        end_offset = partition.log.log_end_offset
        if end_offset < self._next_offset or (end_offset == self._fetch_offset and partition.is_stored):
            self._back_off("the disk refused the fetched records")
        else:
            self._failures, self._problem = 0, ""
            self._acknowledge()
        if self._host.storing:
            self._host.send_soon()  # the same commit may cover other partitions
        else:
            self._host.send_next()

    def _append_first(self) -> None:
        """Append `_first_response`, now that the log has been emptied and restarted at its first batch.

        The response was kept because it cannot be fetched again: that batch begins before the leader's log start
        offset."""
        data, self._first_response = self._first_response, None
        if data is None or not self.is_storing:
            return
        self._host.end_storing(self)
        self._host.unqueue_fetch(self)
        self._fetch_offset = self._next_offset = self.partition.log.log_end_offset
        if self.is_current and self.append_or_truncate(data, truncated=[]):
            self._services.write_out()
            self.apply_leader_offsets(data)
        self._host.send_next()

    def _refused(self, data: PartitionData) -> None:
        code = ErrorCode(data.error_code)
        end_offset = self.partition.log.log_end_offset
        is_outside = not data.log_start_offset <= end_offset <= data.high_watermark
        if code is ErrorCode.OFFSET_OUT_OF_RANGE and data.log_start_offset >= 0 and is_outside:
            if data.log_start_offset <= end_offset:
                # The leader has lost its records instead of deleting them, so this follower may have to keep its own.
                require_accepted(self.partition, data.log_start_offset, data.high_watermark)
            restart_at(self.partition, data.log_start_offset)
            self._host.begin_storing(self)
            return
        if code is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE and (find := self._services.earlier_records) is not None:
            self._restarting = self._host.start_task(self._restart(data.log_start_offset, find))
            return
        self._back_off(f"leader {self.role.leader_id} returned {code.name}")

    async def _restart(self, leader_start: int, find: FindEarlierRecords) -> None:
        """Restart the log where the leader's disk begins, without catching up on earlier records (KIP-405).

        The leader has the records before `leader_start` only in object storage."""
        try:
            earlier = await find(self.partition, leader_start)
            self._restarting = None
            if self.is_current:
                restart_at(self.partition, leader_start if earlier is None else earlier.end_offset, earlier)
                self._host.begin_storing(self)
        except (KafkaError, StorageError) as error:
            self._back_off(str(error))

    def _back_off(self, problem: str) -> None:
        """Fetch this partition again after a delay, which grows with each failure."""
        self.interrupt()
        self._host.end_storing(self)
        self._fetch_offset = self._next_offset = -1
        self._first_response = None
        self._host.unqueue_fetch(self)
        self._failures += 1
        self._last_problem = problem
        if problem != self._problem and self._failures >= FAILURES_BEFORE_LOGGING:
            self._problem = problem
            self._host.log_later(self, problem)
        delay_s = growing_pause_s(self._failures, BACKOFF_S_MIN, self._host.backoff_s_max)
        if self._retry is not None:
            self._retry.cancel()
        self._retry = self._services.loop.call_later(delay_s, self._pause_ended)

    def _pause_ended(self) -> None:
        self._retry = None
        self.fetch_again()


class Progress:
    """Detects a stalled follower: one that lacks records and whose log does not grow."""

    __slots__ = ("_checked_end_offset", "_moved_s", "_partition", "leader_high_watermark")

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        # The leader's high watermark in its last response. -1 before the first response.
        self.leader_high_watermark = -1
        # The log end offset at the last check, and the last time at which the log grew or was not expected to grow.
        self._checked_end_offset = -1
        self._moved_s = 0.0

    @property
    def is_catching_up(self) -> bool:
        """Whether the log has grown since the last check, and still lacks committed records."""
        return 0 <= self._checked_end_offset < self._partition.log.log_end_offset < self.leader_high_watermark

    def check(self, why_waiting: str, *, now_s: float, limit_s: float) -> str:
        """Describe the stall if the log has not grown for `limit_s`. Returns "" if the partition is not stalled.

        `why_waiting` is empty if the partition has all records, or has a good reason to wait."""
        end_offset = self._partition.log.log_end_offset
        if not why_waiting or end_offset != self._checked_end_offset:
            self._checked_end_offset, self._moved_s = end_offset, now_s
            return ""
        if now_s - self._moved_s < limit_s:
            return ""
        return f"at offset {end_offset}: {why_waiting}"
