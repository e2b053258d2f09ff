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
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum, auto

from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.log import EarlierRecords
from millstream.broker.partition import (
    FollowerRole,
    LogDirectorySync,
    Partition,
    require_accepted,
    restart_at,
    truncate_to_leader,
)
from millstream.broker.replication.fetch_session_handler import FetchSessionHandler
from millstream.broker.replication.history_checks import HistoryChecks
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
    end_of_iteration: EndOfIteration
    # Begins to write the appended records at once.
    write_some: Callable[[], None]
    append: Append = Partition.append_as_follower
    throttle: ReplicationThrottle | None = None
    earlier_records: FindEarlierRecords | None = None
    directory_sync: LogDirectorySync | None = None
    on_damage: OnDamage | None = None
    history_checks: HistoryChecks | None = None
    # Called when `FollowerRole.has_all` has changed.
    on_lag_changed: Callable[[Partition], None] = lambda partition: None


class State(Enum):
    """What a followed partition waits for. Only one that is FETCHING takes responses."""

    PAUSED = auto()  # `fetch_again`: after the throttle's pause, or the sync of a new directory
    QUEUED = auto()  # the next request, which gets its fetch offset
    FETCHING = auto()  # records. With a window, it stays here while it stores them
    STORING = auto()  # the disk, until the whole log is durable
    TRUNCATING = auto()  # the same, after it has removed some or all records
    RESTARTING = auto()  # the object store, which has the state of the records before the leader's disk
    COMPARING = auto()  # `HistoryChecks`, before the first fetch of a replica that may have another history
    DELAYED = auto()  # the end of its back-off
    CLOSED = auto()


PAUSED, QUEUED, FETCHING, STORING, TRUNCATING, RESTARTING, COMPARING, DELAYED, CLOSED = State
# Besides these, every state can lead to DELAYED and CLOSED.
TRANSITIONS = {
    PAUSED: (PAUSED, QUEUED, STORING, TRUNCATING, RESTARTING, COMPARING),
    QUEUED: (PAUSED, QUEUED, STORING, FETCHING),
    FETCHING: (PAUSED, QUEUED, STORING, TRUNCATING, RESTARTING),
    STORING: (QUEUED, COMPARING),
    TRUNCATING: (QUEUED, PAUSED, COMPARING),
    RESTARTING: (TRUNCATING,),
    COMPARING: (QUEUED, TRUNCATING),
    DELAYED: (QUEUED, STORING, COMPARING),
}


@dataclass(slots=True)
class FetchQueues:
    """The partitions of one fetcher enter themselves here, and it makes its requests from that."""

    session: FetchSessionHandler
    send_soon: Callable[[], None]
    send_next: Callable[[], None]
    backoff_s_max: Callable[[], float]
    to_fetch: dict[Followed, None] = field(default_factory=dict)
    to_acknowledge: dict[Followed, None] = field(default_factory=dict)
    # Those that wait for the disk.
    storing: set[Followed] = field(default_factory=set)
    # The names of partitions by their problem.
    to_log: dict[str, list[str]] = field(default_factory=dict)
    tasks: dict[asyncio.Task[None], None] = field(default_factory=dict)


class Followed:
    """A partition in one follower role and one fetcher. `former` is the same partition in its previous fetcher."""

    __slots__ = (
        "_failures",
        "_fetch_offset",
        "_first_response",
        "_last_problem",
        "_next_offset",
        "_problem",
        "_queues",
        "_services",
        "_wait",
        "last_request",
        "partition",
        "progress",
        "role",
        "state",
        "valid_from",
    )

    def __init__(
        self, partition: Partition, queues: FetchQueues, services: FollowerServices, former: Followed | None
    ) -> None:
        role = partition.following
        assert role is not None, "only followers fetch"
        self._queues = queues
        self._services = services
        self.partition = partition
        self.role: FollowerRole = role
        self.state = PAUSED
        # The timer of DELAYED, or the task of RESTARTING or COMPARING.
        self._wait: asyncio.TimerHandle | asyncio.Task[None] | None = None
        # `_next_offset` is where the log must end when the leader's next records arrive.
        self._fetch_offset = self._next_offset = -1
        # Number of the request with `_fetch_offset`. Responses from before it are ignored: they continue at another
        # offset, and the replica may have been removed and created again since.
        self.valid_from = NEVER
        # Number of the last request with a fetch offset or an acknowledgement of this partition.
        self.last_request = 0
        self._failures = 0
        # The last error that was logged, so that it is not logged again, and the last one of all.
        self._problem = self._last_problem = ""
        # A fetch response whose first batch begins before the leader's log start offset. It is kept while this log
        # restarts at that batch, and is appended afterwards.
        self._first_response: PartitionData | None = None
        self.progress: Progress = former.progress if former is not None and former.role is role else Progress(partition)
        role.on_stored, role.on_deletion_stored = self._stored, self._deletion_stored

    def enter(self, state: State) -> None:
        """End what belongs to the present state, and take the place of the new one in the queues."""
        former, queues = self.state, self._queues
        if former is CLOSED:
            return
        assert state in (DELAYED, CLOSED) or state in TRANSITIONS[former], f"{self.partition}: {former} to {state}"
        if self._wait is not None:
            self._wait.cancel()
        self.state, self.valid_from, self._wait, self._first_response = state, NEVER, None, None
        if former is FETCHING and queues.session.has_window:
            queues.to_acknowledge[self] = None  # asks the leader to send no more
            queues.send_soon()
        if state is QUEUED:
            queues.to_fetch[self] = None
            queues.send_soon()
        else:
            queues.to_fetch.pop(self, None)
        if state in (STORING, TRUNCATING):
            queues.storing.add(self)
        else:
            queues.storing.discard(self)

    def close(self) -> None:
        self.enter(CLOSED)
        self._queues.to_acknowledge.pop(self, None)
        self.role.on_stored = self.role.on_deletion_stored = ignore

    def why_waiting(self, answered: int) -> str:
        """Why this partition cannot continue, or "". `answered` is the last request that the leader has applied."""
        # Report the last failure only while its retry is pending. `_failures` alone is not enough: it stays above 0
        # after a successful retry if the response left out the partition, as it does when there are no new records.
        if self._failures and self.valid_from > answered:
            return self._last_problem
        if self in self._queues.storing:
            return "the disk does not finish a write"
        return "the object store does not answer" if self.state is RESTARTING else ""

    # --- requests ------------------------------------------------------------------------------------------------

    def fetch_in(self, number: int) -> tuple[Partition, int]:
        """Returns the partition and its fetch offset for the request with this number."""
        self.enter(FETCHING)
        offset = self._fetch_offset = self._next_offset = self.partition.log.log_end_offset
        self.valid_from = self.last_request = number
        if self.role.shared_end_offset is not None:
            offset, self.role.shared_end_offset = self.role.shared_end_offset, None
            self._back_off(self._last_problem)  # the response does not continue this log
        return self.partition, offset

    def acknowledge_in(self, number: int) -> Acknowledgement:
        """Returns the acknowledgement for the request with this number."""
        self.last_request = number
        partition = self.partition
        is_receiving = self.state is FETCHING and partition.following is self.role
        end_offset = partition.durable_end_offset if is_receiving else PAUSE
        has_consumers = partition.readers.waiting_count > 0
        return partition.topic_id, partition.index, end_offset, partition.durable_start_offset(), has_consumers

    def fetch_again(self) -> None:
        """Send a new fetch offset, unless the partition's state ends with one anyway."""
        if self.state in (PAUSED, QUEUED, FETCHING):
            self._fetch_when_stored()

    def _fetch_when_stored(self) -> None:
        checks = self._services.history_checks
        if not self.partition.is_stored:
            self.enter(STORING)
        elif checks is not None and checks.is_due(self.partition) and self.role.shared_end_offset is None:
            self._run(COMPARING, self._compare(checks))
        else:
            self.enter(QUEUED)

    async def _compare(self, checks: HistoryChecks) -> None:
        with self._backing_off():
            await checks.check(self.partition)
            self.enter(TRUNCATING if self.partition.is_truncating else QUEUED)

    def _deletion_stored(self) -> None:
        """Report the new log start offset. A DeleteRecords request at the leader waits for it."""
        if self.state is FETCHING and self._queues.session.has_window:
            self._queues.to_acknowledge[self] = None
            self._queues.send_soon()
        else:
            self.fetch_again()

    # --- responses -----------------------------------------------------------------------------------------------

    def append_or_truncate(self, data: PartitionData, truncated: list[str]) -> bool:
        """Handle the records, divergence or error in a response. Returns whether its offsets may be applied.

        `truncated` gets the description of a truncation."""
        partition, records = self.partition, data.records
        end_offset = partition.pending.end_offset
        base_offset = int.from_bytes(records[:8], signed=True) if records else end_offset
        if end_offset != self._next_offset or base_offset > end_offset != self._fetch_offset:
            self._fetch_when_stored()  # the disk has refused earlier records, or there is a gap
            return False
        try:
            diverges = data.diverging_epoch.epoch != -1 or data.diverging_epoch.end_offset != -1
            has_hole = 0 <= data.log_start_offset < partition.log.log_start_offset and self._has_hole(data)
            if not (data.error_code or has_hole or diverges or base_offset < end_offset):
                if records:
                    self._append(records)
                if self._failures and self not in self._queues.storing:  # the disk may still refuse the records
                    self._failures, self._problem = 0, ""
                return True
            self._next_offset = -1
            if self in self._queues.storing:
                # The journal must get these records before a truncation. The next fetch reports the problem again.
                self.enter(STORING)
                return False
            self._fetch_offset = end_offset
            if data.error_code:
                self._refused(data)
            elif has_hole:
                self._begin_again(data)
            elif diverges:
                at = data.diverging_epoch
                kept = truncate_to_leader(partition, at.epoch, at.end_offset, leader_high_watermark=data.high_watermark)
                truncated.append(f"{partition} (truncating from offset {end_offset} to {kept})")
                self.enter(TRUNCATING)
            else:
                self._overlaps(data)
        except (KafkaError, StorageError) as error:
            is_damaged = isinstance(error, KafkaError) and error.code is ErrorCode.CORRUPT_MESSAGE
            if is_damaged and self._services.on_damage is not None:
                self._services.on_damage(partition, self.role.leader_id)
            if records:  # the disk may be full, and retention frees only what the leader has deleted
                partition.delete_below(min(data.log_start_offset, partition.high_watermark))
            self._back_off(str(error))
        except Exception:
            self._back_off("an internal error")  # otherwise the fetcher's next session would fail in the same way
            raise
        return False

    def high_watermark_received(self, high_watermark: int) -> None:
        if self.partition.pending.end_offset == self._next_offset:
            if self._failures and self not in self._queues.storing:
                self._failures, self._problem = 0, ""
            self.apply_leader_offsets(high_watermark, -1)
        elif self.partition.following is self.role:
            self._fetch_when_stored()

    def apply_leader_offsets(self, high_watermark: int, log_start_offset: int) -> None:
        partition, end_offset = self.partition, self.partition.pending.end_offset
        if partition.following is not self.role:
            return
        if partition.log.appender.written_end_offset < end_offset:
            self._services.loop.call_soon(self._apply_after_write, high_watermark, log_start_offset)
            return
        try:
            partition.apply_leader_offsets(high_watermark, log_start_offset)
            self.progress.leader_high_watermark = high_watermark
        except (KafkaError, StorageError) as error:
            self._back_off(str(error))
            return
        if self.role.has_all != (end_offset >= high_watermark):
            self.role.has_all = not self.role.has_all
            self._services.loop.call_soon(self._services.on_lag_changed, partition)

    def _apply_after_write(self, high_watermark: int, log_start_offset: int) -> None:
        """Called in each event-loop iteration while a long write continues."""
        if self.state is not CLOSED:
            self.apply_leader_offsets(high_watermark, log_start_offset)
            self._queues.send_next()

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
            self._restart_later(data.log_start_offset, find)
        else:
            restart_at(self.partition, data.log_start_offset)
            self.enter(TRUNCATING)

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
        self.enter(TRUNCATING)
        self._first_response = data

    def _append(self, records: bytes | memoryview) -> None:
        partition, log, services = self.partition, self.partition.log, self._services
        if log.new_files.paths and services.directory_sync is not None and services.directory_sync.is_pending(log):
            # The write would sync the new directory on the event loop, and a slow disk would stop the whole node.
            self.enter(PAUSED)
            services.directory_sync.when_synced(log, self.fetch_again)
            return
        is_second_copy = not self.role.is_in_sync and partition.key in log.disk.leftovers.former
        if is_second_copy and log.disk.space is not None and log.disk.space.needed_for_repair(2 * len(records)):
            raise StorageError("the disk has no room for the new copy beside the former directory; free some space")
        services.append(partition, records)
        if partition.is_follower_throttled and services.throttle is not None:
            services.throttle.record(len(records))
        self._next_offset = partition.pending.end_offset
        if self.state is FETCHING and self._queues.session.has_window:
            self._queues.storing.add(self)
        else:
            self.enter(STORING)

    def _stored(self) -> None:
        """Called when a part of the log became durable, was truncated, or could not be written."""
        queues, is_stored, end_offset = self._queues, self.partition.is_stored, self.partition.pending.end_offset
        if self not in queues.storing:
            return
        if is_stored:
            if self._first_response is not None:
                self._services.loop.call_soon(self._append_first)  # do not append within the journal's callback
                return
            queues.storing.remove(self)
        if end_offset < self._next_offset or (end_offset == self._fetch_offset and is_stored):
            self._back_off("the disk refused the fetched records")
        else:
            self._failures, self._problem = 0, ""
            if self.state is FETCHING:
                queues.to_acknowledge[self] = None
            elif is_stored:
                self._fetch_when_stored()
        if queues.storing:
            queues.send_soon()  # the same commit may cover other partitions
        else:
            queues.send_next()

    def _append_first(self) -> None:
        """Append `_first_response`. It cannot be fetched again, because it begins before the leader's log does."""
        if (data := self._first_response) is None:
            return
        self.enter(PAUSED)
        self._fetch_offset = self._next_offset = self.partition.log.log_end_offset
        if self.partition.following is self.role and self.append_or_truncate(data, truncated=[]):
            self._services.write_some()
            self.apply_leader_offsets(data.high_watermark, data.log_start_offset)
        self._queues.send_next()

    def _refused(self, data: PartitionData) -> None:
        code = ErrorCode(data.error_code)
        end_offset = self.partition.log.log_end_offset
        is_outside = not data.log_start_offset <= end_offset <= data.high_watermark
        if code is ErrorCode.OFFSET_OUT_OF_RANGE and data.log_start_offset >= 0 and is_outside:
            if data.log_start_offset <= end_offset:
                # The leader has lost its records instead of deleting them, so this follower may have to keep its own.
                require_accepted(self.partition, data.log_start_offset, data.high_watermark)
            restart_at(self.partition, data.log_start_offset)
            self.enter(TRUNCATING)
        elif code is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE and (find := self._services.earlier_records) is not None:
            self._restart_later(data.log_start_offset, find)
        else:
            self._back_off(f"leader {self.role.leader_id} returned {code.name}")

    def _restart_later(self, leader_start: int, find: FindEarlierRecords) -> None:
        self._run(RESTARTING, self._restart(leader_start, find))

    def _run(self, state: State, work: Coroutine[None, None, None]) -> None:
        self.enter(state)
        task = self._wait = start_task(work, TaskKind.ROUTINE, name="follow-partition", loop=self._services.loop)
        self._queues.tasks[task] = None
        task.add_done_callback(self._queues.tasks.pop)

    async def _restart(self, leader_start: int, find: FindEarlierRecords) -> None:
        """Restart the log where the leader's disk begins. Earlier records are only in object storage (KIP-405)."""
        with self._backing_off():
            earlier = await find(self.partition, leader_start)
            if self.state is RESTARTING and self.partition.following is self.role:
                restart_at(self.partition, leader_start if earlier is None else earlier.end_offset, earlier)
                self.enter(TRUNCATING)

    @contextmanager
    def _backing_off(self) -> Iterator[None]:
        try:
            yield
        except (KafkaError, StorageError) as error:
            self._back_off(str(error))
        except Exception:
            self._back_off("an internal error")
            raise

    def _back_off(self, problem: str) -> None:
        """Fetch this partition again after a delay, which grows with each failure."""
        self.enter(DELAYED)
        self._fetch_offset = self._next_offset = -1
        self._failures += 1
        self._last_problem = problem
        if problem != self._problem and self._failures >= FAILURES_BEFORE_LOGGING:
            self._problem = problem
            self._queues.to_log.setdefault(problem, []).append(str(self.partition))
        delay_s = growing_pause_s(self._failures, BACKOFF_S_MIN, self._queues.backoff_s_max())
        self._wait = self._services.loop.call_later(delay_s, self._fetch_when_stored)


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
