"""A fetcher: replicates partitions from one leader, over one connection and one fetch session.

    fetch offset ──> leader ──records──> append, write ──durable──> acknowledge
                            ──records──> append, write ──durable──> acknowledge

With a window, the leader continues after each response by itself. Every request lets it send one more, so under load
up to `SPARE_REQUESTS` wait there. Without a window, the next fetch offset is the acknowledgement. Nothing polls, and
idle partitions cost nothing.

Invariants:
- Only durable records are acknowledged. A fetch offset acknowledges, too, so it is sent only for a durable log.
- After anything unusual, a partition ignores all responses until its next fetch offset.
- Records must begin where the log ends. Compaction leaves gaps, but only the answer to a fetch offset may skip one.

A partition with an error is retried after a back-off, while the others continue. Typical causes are a leader that does
not know yet that it leads, or a full disk. If a partition makes no progress for long, it is reported as stalled.

The leader sends whole batches, and its log may start inside one (DeleteRecords). A follower that has to begin there
restarts its log at the base offset of that batch, as in Kafka. It then appends the batch and takes the leader's start.

A leader that does not answer is asked again even when no partition follows it any more. The controller may have
replaced it for that reason, and must learn when it is reachable again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Protocol

from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.log import EarlierRecords
from millstream.broker.metadata import name_some
from millstream.broker.network import PeerUnreachable
from millstream.broker.partition import (
    LogDirectorySync,
    Partition,
    require_accepted,
    restart_at,
    truncate_to_leader,
)
from millstream.broker.replication.fetch_session_handler import FetchBounds, FetchSessionHandler
from millstream.broker.replication.followed import NEVER, Followed
from millstream.broker.replication.throttle import ReplicationThrottle
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse, PartitionData
from millstream.protocol.records import read_batch_header
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

FETCH_VERSION = 18
SPARE_REQUESTS = 16
# The limits of unanswered requests. Without a window, the leader answers the first as soon as the second arrives.
REQUESTS_MAX = 2
WINDOW_REQUESTS_MAX = 48
# The first pause after an error. It is short: usually one of the two brokers has not applied a metadata change yet,
# which takes only a moment.
BACKOFF_S_MIN = 0.01
FAILURES_BEFORE_LOGGING = 4
PROBLEMS_LOGGED_MAX = 10


@dataclass(frozen=True, slots=True)
class FetcherLimits:
    """The limits and timeouts of a fetcher. It reads them from the current settings for each request."""

    bounds: FetchBounds
    timeout_ms: int
    backoff_s_max: float


class Peer(Protocol):
    """One ordered connection to a leader's listener. `PeerConnection` implements it."""

    def begin(
        self, request: FetchRequest, response_type: type[FetchResponse], *, version: int, timeout_ms: float
    ) -> asyncio.Future[FetchResponse]:
        """Send a request. If the future fails with PeerUnreachable, the next call connects again."""
        ...

    @property
    def received_bytes(self) -> int: ...

    def close(self) -> None: ...


# A function (partition, offset) that returns the leader epochs and producer states of the records before `offset` that
# are in object storage. It returns None if those records have expired, and raises KafkaError.
FindEarlierRecords = Callable[[Partition, int], Awaitable[EarlierRecords | None]]


# Called with (partition, leader id) if the leader's records after the end of this log are damaged.
OnDamage = Callable[[Partition, int], None]


# Appends fetched batches and has them written, like `Partition.append_as_follower`.
Append = Callable[[Partition, bytes | memoryview], None]


class Fetcher:
    """Fetches the partitions that follow one leader.

    `write_out` begins to write the appended records at once. `new_session` creates a session with this broker's
    epoch. `on_lag_changed` is called when `FollowerRole.has_all` has changed. `on_forgotten` is called for a removed
    partition when no request of this fetcher can reach the leader with its fetch offset any more."""

    def __init__(
        self,
        leader_id: int,
        peer: Peer,
        *,
        new_session: Callable[[], FetchSessionHandler],
        limits: Callable[[], FetcherLimits],
        write_out: Callable[[], None],
        loop: asyncio.AbstractEventLoop,
        throttle: ReplicationThrottle | None = None,
        earlier_records: FindEarlierRecords | None = None,
        append: Append = Partition.append_as_follower,
        on_damage: OnDamage | None = None,
        on_lag_changed: Callable[[Partition], None] = lambda partition: None,
        on_forgotten: Callable[[TopicIdPartition], None] = lambda key: None,
        directory_sync: LogDirectorySync | None = None,
    ) -> None:
        self._directory_sync = directory_sync
        self._on_damage = on_damage
        self._on_lag_changed = on_lag_changed
        self._on_forgotten = on_forgotten
        # Partitions that moved to another fetcher while a request with this number was under way.
        self._moved: dict[TopicIdPartition, int] = {}
        self._throttle = throttle
        self._append_records = append
        self._earlier_records = earlier_records
        # Partitions whose missing records the leader has only in object storage. Each task reads the state of those
        # records from there, and then restarts the log at the offset where the leader's local log begins.
        self._restarting: dict[Followed, asyncio.Task[None]] = {}
        self._held_back: dict[Followed, None] = {}
        self._pause: asyncio.TimerHandle | None = None
        self.leader_id = leader_id
        self._peer = peer
        self._new_session = new_session
        self._limits = limits
        self._write_out = write_out
        self._loop = loop
        self._followed: dict[TopicIdPartition, Followed] = {}
        self._to_fetch: dict[Followed, None] = {}
        self._to_acknowledge: dict[Followed, None] = {}
        self._storing: set[Followed] = set()
        self._session = new_session()
        self._requests_in_flight: dict[asyncio.Future[FetchResponse], None] = {}
        self._requests = 0
        # The numbers of the last request that was sent, and of the last one that the leader has applied.
        self._sent = self._answered = self._answered_at_check = 0
        # Whether the leader owes a response. A failed connection does not end that.
        self.awaits_leader = False
        # The problems of partitions that the next `log_problems` reports.
        self._to_log: dict[str, list[str]] = {}
        self._is_send_scheduled = False
        self._problem = ""
        self._is_stopped = False

    def __len__(self) -> int:
        return len(self._followed)

    # --- partitions ---------------------------------------------------------------------------------------------

    def add(self, partition: Partition, former: Followed | None = None) -> None:
        """Fetch a partition that follows this leader. `former` is what `remove` of another fetcher has returned."""
        role = partition.following
        assert role is not None, "only followers fetch"
        self.remove((partition.topic_id, partition.index), forget=False)
        followed = Followed(partition, role)
        if former is not None and former.role is role:
            followed.progress = former.progress
        self._followed[followed.key] = followed
        role.on_stored = lambda: self._stored(followed)
        self._fetch_when_stored(followed)

    def remove(self, key: TopicIdPartition, *, forget: bool = True) -> Followed | None:
        followed = self._followed.pop(key, None)
        if followed is None:
            return None
        followed.role.on_stored = None
        self._to_fetch.pop(followed, None)
        self._to_acknowledge.pop(followed, None)
        self._held_back.pop(followed, None)
        if followed.retry is not None:
            followed.retry.cancel()
        if followed in self._restarting:
            self._restarting[followed].cancel()
        if followed in self._storing:
            self._storing.discard(followed)
            self._send_soon()
        if forget:
            if followed.is_current and self._answered < followed.last_request:
                self._moved[key] = followed.last_request
            # Tell the leader at once. If it cannot reach a controller, this ends its lease (leases.py).
            self._session.forget(key)
            self._send_soon()
        return followed

    def fetch_again(self, key: TopicIdPartition) -> None:
        """Repeat a partition's fetch offset: an older one from its former fetcher may have reached the leader later."""
        followed = self._followed.get(key)
        if followed is not None and self._may_fetch(followed):
            self._fetch_when_stored(followed)

    def _fetch_when_stored(self, followed: Followed) -> None:
        """Send a new fetch offset as soon as the whole log is durable."""
        self._interrupt(followed)
        if followed.partition.is_stored:
            self._to_fetch[followed] = None
            self._send_soon()
        else:
            self._storing.add(followed)

    def _interrupt(self, followed: Followed) -> None:
        """Ignore the responses about a partition until its next fetch offset, and ask the leader to send none."""
        if followed.valid_from != NEVER and self._session.has_window:
            self._to_acknowledge[followed] = None
            self._send_soon()
        followed.valid_from = NEVER

    def _acknowledge(self, followed: Followed) -> None:
        """Tell the leader the durable end and the start of the log with the next request."""
        if followed.valid_from != NEVER and self._session.has_window:
            self._to_acknowledge[followed] = None
        elif self._may_fetch(followed):
            self._fetch_when_stored(followed)

    def _may_fetch(self, followed: Followed) -> bool:
        return followed not in self._storing and followed not in self._restarting and followed.retry is None

    async def stop(self) -> None:
        self._is_stopped = True
        if self._pause is not None:
            self._pause.cancel()
        for key in list(self._followed):
            self.remove(key)
        self._peer.close()
        for exchange in self._requests_in_flight:
            exchange.cancel()
        await asyncio.gather(*self._requests_in_flight, *self._restarting.values(), return_exceptions=True)

    @property
    def received_bytes(self) -> int:
        return self._peer.received_bytes

    def log_problems(self) -> None:
        """Log one line for each new problem, however many partitions have it."""
        problems, self._to_log = self._to_log, {}
        for problem, names in islice(problems.items(), PROBLEMS_LOGGED_MAX):
            logger.info("%s: %s", name_some(names), problem)

    def leader_fenced(self) -> None:
        """Stop counting the leader's silence: it was fenced, so no response is expected."""
        self.awaits_leader = False
        self._moved.clear()

    def find_stalled(self, now_s: float, limit_s: float, *, is_silent: bool) -> dict[Partition, str]:
        """Returns the partitions that have made no progress for `limit_s`, with the reason. Call it periodically."""
        stalled = {}
        # Without a complete response since the last call, one is still arriving, or the leader is silent.
        is_receiving = self.awaits_leader and self._answered == self._answered_at_check
        self._answered_at_check = self._answered
        is_catching_up = is_receiving or any(each.progress.is_catching_up for each in self._followed.values())
        for followed in self._followed.values():
            reason = self._why_waiting(followed, is_silent, is_catching_up)
            if stall := followed.progress.check(reason, now_s=now_s, limit_s=limit_s):
                stalled[followed.partition] = stall
        return stalled

    def _why_waiting(self, followed: Followed, is_silent: bool, is_catching_up: bool) -> str:
        """Returns why the partition makes no progress. Empty if it has all records, or has a good reason to wait."""
        log = followed.partition.log
        # Report the last failure only while its retry is pending. `failures` alone is not enough: it stays above 0
        # after a successful retry if the response left out the partition, as it does when there are no new records.
        is_retrying = followed.retry is not None or followed.valid_from > self._answered
        if followed.failures and is_retrying:
            return followed.last_problem
        if followed in self._storing:
            return "the disk does not finish a write"
        if followed in self._restarting:
            return "the object store does not answer"
        if self._problem:
            return self._problem
        if is_silent:
            return "the leader does not answer"
        # A lagging partition is not stalled while another one is catching up, whose records may fill the responses.
        if log.log_end_offset >= followed.progress.leader_high_watermark or is_catching_up:
            return ""
        is_throttled = self._throttle is not None and self._throttle.covers(log.topic, log.partition)
        return "" if is_throttled else "the leader has more records, but sends none"

    # --- requests ------------------------------------------------------------------------------------------------

    def _send_soon(self) -> None:
        """Send a request in the next event-loop iteration. One metadata update often adds many partitions."""
        if not self._is_send_scheduled:
            self._is_send_scheduled = True
            self._loop.call_soon(self._send_next)

    def _send_next(self) -> None:
        """Send the next request, unless one is waiting at the leader and there is nothing to add to it."""
        self._is_send_scheduled = False
        session = self._session
        if self._is_stopped or (self._storing and not session.has_window):
            return
        self._hold_back()
        has_news = self._to_fetch or self._to_acknowledge or session.has_forgotten
        if not (has_news or self._followed or self._moved or self.awaits_leader):
            return
        requests_max = WINDOW_REQUESTS_MAX if session.has_window else REQUESTS_MAX
        if not self._requests or (has_news and self._requests < requests_max and session.is_open):
            self._send()

    def _send(self) -> None:
        limits, session = self._limits(), self._session
        number = self._sent = self._sent + 1
        acknowledgements = [followed.acknowledgement() for followed in self._to_acknowledge]
        for followed in self._to_acknowledge:
            followed.last_request = number
        for followed in self._to_fetch:
            followed.fetch_offset = followed.next_offset = followed.partition.log.log_end_offset
            followed.valid_from = followed.last_request = number
        request = session.request([followed.partition for followed in self._to_fetch], acknowledgements, limits.bounds)
        self._to_fetch, self._to_acknowledge = {}, {}
        self._requests += 1
        if self._followed:
            self.awaits_leader = True
        exchange = self._peer.begin(request, FetchResponse, version=FETCH_VERSION, timeout_ms=limits.timeout_ms)
        self._requests_in_flight[exchange] = None
        exchange.add_done_callback(partial(self._exchange_ended, number, session))

    def _hold_back(self) -> None:
        """Leave throttled partitions out of the request while the replication rate is exceeded. In-sync replicas are
        never throttled."""
        throttle = self._throttle
        if throttle is None or not self._to_fetch or not throttle.is_exceeded:
            return
        for followed in list(self._to_fetch):
            log = followed.partition.log
            may_wait = not followed.role.has_all and throttle.covers(log.topic, log.partition)
            if may_wait and not throttle.is_in_sync(log.topic, log.partition):
                del self._to_fetch[followed]
                self._held_back[followed] = None
        if self._held_back and self._pause is None:
            self._pause = self._loop.call_later(throttle.pause_s, self._resume_held_back)

    def _resume_held_back(self) -> None:
        self._pause = None
        held_back, self._held_back = self._held_back, {}
        for followed in held_back:
            self.fetch_again(followed.key)

    def _exchange_ended(
        self, number: int, session: FetchSessionHandler, exchange: asyncio.Future[FetchResponse]
    ) -> None:
        del self._requests_in_flight[exchange]
        if exchange.cancelled():
            return
        if session is not self._session:
            exchange.exception()  # marks an error as retrieved, so asyncio does not log it
            return
        try:
            response = exchange.result()
            self._requests -= 1
            if number != self._sent - self._requests:
                raise PeerUnreachable("the responses of two connections overtook each other")
            self.awaits_leader = bool(self._requests and self._followed)
            number += session.received(response)
        except PeerUnreachable as error:
            self._begin_session(f"cannot fetch from leader {self.leader_id}: {error}")
            return
        except KafkaError as error:
            self._begin_session(f"leader {self.leader_id} refuses the fetch: {error.code.name}")
            return
        self._problem = ""
        self._answered = number
        try:
            self._received(response, number)
        except Exception:
            # The next response would continue after records that were not appended.
            self._begin_session(f"a response of leader {self.leader_id} caused an internal error")
            raise
        for key in [key for key, last in self._moved.items() if last <= number] if self._moved else ():
            del self._moved[key]
            self._on_forgotten(key)

    def _begin_session(self, problem: str) -> None:
        """Start a new session that fetches every partition again."""
        self._log_problem(problem)
        self._session, self._requests, self._to_acknowledge = self._new_session(), 0, {}
        # Wait a little, because the next request may fail immediately, too.
        self._is_send_scheduled = True
        self._loop.call_later(BACKOFF_S_MIN, self._send_next)
        for followed in self._followed.values():
            self._interrupt(followed)
            self.fetch_again(followed.key)

    def _log_problem(self, problem: str) -> None:
        if problem != self._problem and not self._is_stopped:
            self._problem = problem
            logger.info("%s", problem)

    # --- responses -----------------------------------------------------------------------------------------------

    def _received(self, response: FetchResponse, number: int) -> None:
        appended: list[tuple[Followed, PartitionData]] = []
        truncated: list[str] = []
        for topic in response.responses:
            for data in topic.partitions:
                followed = self._followed.get((topic.topic_id, data.partition_index))
                if followed is None or number < followed.valid_from or not followed.is_current:
                    continue
                if self._append_or_truncate(followed, data, truncated):
                    appended.append((followed, data))
        if truncated:
            logger.info("logs diverge from those of leader %d: %s", self.leader_id, name_some(truncated))
        if self._storing:
            self._write_out()
        # Apply the leader's offsets only after the write. If that failed, the leader's high watermark may be above the
        # end of this log.
        for followed, data in appended:
            self._apply_leader_offsets(followed, data)
        is_short = self._session.has_window and self._requests < SPARE_REQUESTS
        if is_short and any(data.records for _, data in appended):
            self._send()
        else:
            self._send_next()

    def _append_or_truncate(self, followed: Followed, data: PartitionData, truncated: list[str]) -> bool:
        """Handle the records, divergence or error of one partition. Returns False if there was an error or a
        divergence. `truncated` gets the description of a truncation."""
        diverges = data.diverging_epoch.epoch != -1 or data.diverging_epoch.end_offset != -1
        end_offset = followed.partition.log.log_end_offset
        try:
            base_offset = read_batch_header(data.records).base_offset if data.records else end_offset
            if end_offset != followed.next_offset or base_offset > end_offset != followed.fetch_offset:
                self._fetch_when_stored(followed)  # the disk has refused earlier records, or there is a gap
                return False
            overlaps = base_offset < end_offset
            if data.error_code or diverges or overlaps:
                self._interrupt(followed)
                followed.next_offset = -1
                if followed in self._storing:
                    # The journal must get these records before it can get a truncation. The next fetch reports the
                    # problem again if it still applies.
                    return False
                followed.fetch_offset = end_offset
            if data.error_code:
                self._refused(followed, data)
                return False
            if diverges:
                offset = truncate_to_leader(
                    followed.partition,
                    data.diverging_epoch.epoch,
                    data.diverging_epoch.end_offset,
                    leader_high_watermark=data.high_watermark,
                )
                truncated.append(f"{followed.partition} (truncating from offset {end_offset} to {offset})")
                self._storing.add(followed)
                return False
            if overlaps:
                self._overlaps(followed, data)
                return False
            if data.records:
                self._append(followed, data.records)
        except (KafkaError, StorageError) as error:
            is_damaged = isinstance(error, KafkaError) and error.code is ErrorCode.CORRUPT_MESSAGE
            if is_damaged and self._on_damage is not None:
                self._on_damage(followed.partition, self.leader_id)
            if data.records:  # the disk may be full, and retention frees only what the leader has deleted
                followed.partition.delete_below(min(data.log_start_offset, followed.partition.high_watermark))
            self._back_off(followed, str(error))
            return False
        if followed not in self._storing:  # otherwise the disk may still refuse the records
            followed.failures, followed.problem = 0, ""
        return True

    def _apply_leader_offsets(self, followed: Followed, data: PartitionData) -> None:
        if not followed.is_current:
            return
        partition, log = followed.partition, followed.partition.log
        if log.written_end_offset < log.log_end_offset:
            self._loop.call_soon(self._apply_after_write, followed, data)
            return
        start_offset = log.log_start_offset
        try:
            partition.apply_leader_offsets(high_watermark=data.high_watermark, log_start_offset=data.log_start_offset)
            followed.progress.leader_high_watermark = data.high_watermark
        except (KafkaError, StorageError) as error:
            self._back_off(followed, str(error))
            return
        if followed.role.has_all != (log.log_end_offset >= data.high_watermark):
            followed.role.has_all = not followed.role.has_all
            self._loop.call_soon(self._on_lag_changed, partition)
        if log.log_start_offset != start_offset and followed not in self._storing:
            # Report the new log start offset. A DeleteRecords request at the leader waits for it.
            self._acknowledge(followed)

    def _apply_after_write(self, followed: Followed, data: PartitionData) -> None:
        """Called in each event-loop iteration while a long write continues."""
        if self._followed.get(followed.key) is followed:
            self._apply_leader_offsets(followed, data)
            self._send_next()

    def _overlaps(self, followed: Followed, data: PartitionData) -> None:
        """Handle a response whose first batch begins before the end of this log. Raises KafkaError and StorageError."""
        log, first = followed.partition.log, read_batch_header(data.records or b"")
        has_only_deleted = log.log_end_offset <= max(log.log_start_offset, data.log_start_offset)
        if not has_only_deleted or first.last_offset < log.log_end_offset:
            raise KafkaError(
                ErrorCode.CORRUPT_MESSAGE,
                f"leader {self.leader_id} sent a batch with the offsets {first.base_offset} to {first.last_offset}",
            )
        restart_at(followed.partition, first.base_offset)
        followed.first_response = data
        self._storing.add(followed)

    def _append(self, followed: Followed, records: bytes | memoryview) -> None:
        log = followed.partition.log
        if log.new_files.paths and self._directory_sync is not None and self._directory_sync.is_pending(log):
            # The write would sync the new directory on the event loop, and a slow disk would stop the whole node.
            self._interrupt(followed)
            self._directory_sync.when_synced(log, lambda: self.fetch_again(followed.key))
            return
        self._append_records(followed.partition, records)
        if self._throttle is not None and self._throttle.covers(log.topic, log.partition):
            self._throttle.record(len(records))
        self._storing.add(followed)
        followed.next_offset = log.log_end_offset
        if not self._session.has_window:
            self._interrupt(followed)

    def _stored(self, followed: Followed) -> None:
        """Called when a part of the log became durable, was truncated, or could not be written."""
        if followed not in self._storing:
            return
        partition = followed.partition
        if partition.is_stored:
            if followed.first_response is not None:
                self._loop.call_soon(self._append_first, followed)  # do not append within the journal's callback
                return
            self._storing.discard(followed)
        end_offset = partition.log.log_end_offset
        if end_offset < followed.next_offset or (end_offset == followed.fetch_offset and partition.is_stored):
            self._back_off(followed, "the disk refused the fetched records")
        else:
            followed.failures, followed.problem = 0, ""
            self._acknowledge(followed)
        if self._storing:
            self._send_soon()  # the same commit may cover other partitions
        else:
            self._send_next()

    def _append_first(self, followed: Followed) -> None:
        """Append `followed.first_response`, now that the log has been emptied and restarted at its first batch.

        The response was kept because it cannot be fetched again: that batch begins before the leader's log start
        offset."""
        data, followed.first_response = followed.first_response, None
        if data is None or followed not in self._storing:
            return
        self._storing.discard(followed)
        self._to_fetch.pop(followed, None)
        followed.fetch_offset = followed.next_offset = followed.partition.log.log_end_offset
        if followed.is_current and self._append_or_truncate(followed, data, truncated=[]):
            self._write_out()
            self._apply_leader_offsets(followed, data)
        self._send_next()

    def _refused(self, followed: Followed, data: PartitionData) -> None:
        code = ErrorCode(data.error_code)
        end_offset = followed.partition.log.log_end_offset
        is_outside = not data.log_start_offset <= end_offset <= data.high_watermark
        if code is ErrorCode.OFFSET_OUT_OF_RANGE and data.log_start_offset >= 0 and is_outside:
            if data.log_start_offset <= end_offset:
                # The leader has lost its records instead of deleting them, so this follower may have to keep its own.
                require_accepted(followed.partition, data.log_start_offset, data.high_watermark)
            restart_at(followed.partition, data.log_start_offset)
            self._storing.add(followed)
            return
        if code is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE and self._earlier_records is not None:
            restarting = self._loop.create_task(self._restart(followed, data.log_start_offset, self._earlier_records))
            self._restarting[followed] = restarting
            restarting.add_done_callback(lambda _: self._restarting.pop(followed, None))
            return
        self._back_off(followed, f"leader {self.leader_id} returned {code.name}")

    async def _restart(self, followed: Followed, leader_start: int, find: FindEarlierRecords) -> None:
        """Restart the log where the leader's disk begins, without catching up on earlier records (KIP-405).

        The leader has the records before `leader_start` only in object storage."""
        try:
            earlier = await find(followed.partition, leader_start)
            del self._restarting[followed]
            if followed.is_current:
                restart_at(followed.partition, leader_start if earlier is None else earlier.end_offset, earlier)
                self._storing.add(followed)
        except (KafkaError, StorageError) as error:
            self._back_off(followed, str(error))

    def _back_off(self, followed: Followed, problem: str) -> None:
        """Fetch this partition again after a delay, which grows with each failure."""
        self._interrupt(followed)
        self._storing.discard(followed)
        followed.fetch_offset = followed.next_offset = -1
        followed.first_response = None
        self._to_fetch.pop(followed, None)
        followed.failures += 1
        followed.last_problem = problem
        if problem != followed.problem and followed.failures >= FAILURES_BEFORE_LOGGING:
            followed.problem = problem
            self._to_log.setdefault(problem, []).append(str(followed.partition))
        delay_s = growing_pause_s(followed.failures, BACKOFF_S_MIN, self._limits().backoff_s_max)
        if followed.retry is not None:
            followed.retry.cancel()
        followed.retry = self._loop.call_later(delay_s, self._retry, followed)

    def _retry(self, followed: Followed) -> None:
        followed.retry = None
        self.fetch_again(followed.key)
