"""A fetcher: replicates partitions from one leader, over one connection and one fetch session.

    fetch offset ──> leader ──records──> append, write ──durable──> acknowledge
                            ──records──> append, write ──durable──> acknowledge

With a window, the leader continues after each response by itself. Every request lets it send one more, so under load
up to `SPARE_REQUESTS` wait there. Without a window, the next fetch offset is the acknowledgement. Nothing polls, and
idle partitions cost nothing. followed.py decides what happens to the records of each partition.

A leader that does not answer is asked again even when no partition follows it any more. The controller may have
replaced it for that reason, and must learn when it is reachable again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Protocol

from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.metadata import name_some
from millstream.broker.network import PeerUnreachable
from millstream.broker.partition import Partition
from millstream.broker.replication.fetch_session_handler import FetchBounds, FetchSessionHandler
from millstream.broker.replication.followed import BACKOFF_S_MIN, PAUSED, FetchQueues, Followed, FollowerServices
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse, PartitionData
from millstream.protocol.replica_window import HighWatermark

logger = logging.getLogger(__name__)

FETCH_VERSION = 18
SPARE_REQUESTS = 16
# The limits of unanswered requests. Without a window, the leader answers the first as soon as the second arrives.
REQUESTS_MAX = 2
WINDOW_REQUESTS_MAX = 48
PROBLEMS_LOGGED_MAX = 10
# The time between requests while a long response arrives. It is well below the leader's `SILENCE_MS`.
SHOW_PROGRESS_MS = 750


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


class Fetcher:
    """Fetches the partitions that follow one leader.

    `new_session` creates a session with this broker's epoch. `on_forgotten` is called for a removed partition when no
    request of this fetcher can reach the leader with its fetch offset any more."""

    def __init__(
        self,
        leader_id: int,
        peer: Peer,
        services: FollowerServices,
        *,
        new_session: Callable[[], FetchSessionHandler],
        limits: Callable[[], FetcherLimits],
        on_forgotten: Callable[[TopicIdPartition], None] = lambda key: None,
    ) -> None:
        self._services = services
        self._on_forgotten = on_forgotten
        # Partitions that moved to another fetcher while a request with this number was under way.
        self._moved: dict[TopicIdPartition, int] = {}
        self._throttle = services.throttle
        self._held_back: dict[Followed, None] = {}
        self._pause: asyncio.TimerHandle | None = None
        self.leader_id = leader_id
        self._peer = peer
        self._new_session = new_session
        self._limits = limits
        self._loop = services.loop
        self._followed: dict[TopicIdPartition, Followed] = {}
        self._queues = FetchQueues(new_session(), self.send_soon, self.send_next, lambda: limits().backoff_s_max)
        self._requests_in_flight: dict[asyncio.Future[FetchResponse], None] = {}
        self._requests = 0
        # The numbers of the last request that was sent, and of the last one that the leader has applied.
        self._sent = self._answered = self._answered_at_check = 0
        # `_answered` and the received bytes at the last `show_progress`.
        self._shown = (0, 0)
        # The time since the last request, in ticks.
        self._unsent_ms = 0
        # Whether the leader owes a response. A failed connection does not end that.
        self.awaits_leader = False
        self._is_send_scheduled = False
        self._problem = ""
        self._is_stopped = False

    def __len__(self) -> int:
        return len(self._followed)

    # --- partitions ---------------------------------------------------------------------------------------------

    def add(self, partition: Partition, former: Followed | None = None) -> None:
        """Fetch a partition that follows this leader. `former` is what `remove` of another fetcher has returned."""
        self.remove(partition.key, forget=False)
        followed = self._followed[partition.key] = Followed(partition, self._queues, self._services, former)
        followed.fetch_again()

    def remove(self, key: TopicIdPartition, *, forget: bool = True) -> Followed | None:
        followed = self._followed.pop(key, None)
        if followed is None:
            return None
        followed.close()
        self._held_back.pop(followed, None)
        if forget:
            if followed.partition.following is followed.role and self._answered < followed.last_request:
                self._moved[key] = followed.last_request
            # Tell the leader at once. If it cannot reach a controller, this ends its lease (leases.py).
            self._queues.session.forget(key)
        self.send_soon()
        return followed

    def fetch_again(self, key: TopicIdPartition) -> None:
        """Repeat a partition's fetch offset: an older one from its former fetcher may have reached the leader later."""
        followed = self._followed.get(key)
        if followed is not None and followed not in self._queues.storing:  # otherwise an acknowledgement follows
            followed.fetch_again()

    async def stop(self) -> None:
        self._is_stopped = True
        if self._pause is not None:
            self._pause.cancel()
        for key in list(self._followed):
            self.remove(key)
        self._queues.send_soon = self._queues.send_next = ignore
        self._peer.close()
        for exchange in self._requests_in_flight:
            exchange.cancel()
        await asyncio.gather(*self._requests_in_flight, *self._queues.tasks, return_exceptions=True)

    @property
    def received_bytes(self) -> int:
        return self._peer.received_bytes

    def show_progress(self, passed_ms: int) -> None:
        """Send a request from time to time while one response keeps arriving. Call it at every tick.

        Otherwise the leader would take this follower for gone, see silent_followers.py and leases.py."""
        (answered, received_bytes), self._shown = self._shown, (self._answered, self.received_bytes)
        self._unsent_ms += passed_ms
        is_receiving = answered == self._answered and received_bytes < self.received_bytes
        is_due = is_receiving and self._unsent_ms >= SHOW_PROGRESS_MS
        if is_due and self._queues.session.has_window and 0 < self._requests < WINDOW_REQUESTS_MAX:
            self._hold_back()
            self._send()

    def log_problems(self) -> None:
        """Log one line for each new problem, however many partitions have it."""
        problems, self._queues.to_log = self._queues.to_log, {}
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
        if reason := followed.why_waiting(self._answered) or self._problem:
            return reason
        if is_silent:
            return "the leader does not answer"
        # A lagging partition is not stalled while another one is catching up, whose records may fill the responses.
        if log.log_end_offset >= followed.progress.leader_high_watermark or is_catching_up:
            return ""
        return "" if followed.partition.is_follower_throttled else "the leader has more records, but sends none"

    # --- requests ------------------------------------------------------------------------------------------------

    def send_soon(self) -> None:
        """Send a request in the next event-loop iteration. One metadata update often adds many partitions."""
        if not self._is_send_scheduled:
            self._is_send_scheduled = True
            self._loop.call_soon(self.send_next)

    def send_next(self) -> None:
        """Send the next request, unless one is waiting at the leader and there is nothing to add to it."""
        self._is_send_scheduled = False
        queues, session = self._queues, self._queues.session
        if self._is_stopped or (queues.storing and not session.has_window):
            return
        if queues.to_fetch:
            self._hold_back()
        has_changes = queues.to_fetch or queues.to_acknowledge or session.forgotten
        if not (has_changes or self._followed or self._moved or self.awaits_leader):
            return
        requests_max = WINDOW_REQUESTS_MAX if session.has_window else REQUESTS_MAX
        if not self._requests or (has_changes and self._requests < requests_max and session.is_open):
            self._send()

    def _send(self) -> None:
        limits, queues, session = self._limits(), self._queues, self._queues.session
        number = self._sent = self._sent + 1
        to_fetch, to_acknowledge = queues.to_fetch, queues.to_acknowledge
        queues.to_fetch, queues.to_acknowledge = {}, {}
        acknowledgements = [followed.acknowledge_in(number) for followed in to_acknowledge]
        fetch_offsets = [followed.fetch_in(number) for followed in to_fetch] if to_fetch else ()
        request = session.request(fetch_offsets, acknowledgements, limits.bounds)
        self._requests += 1
        self._unsent_ms = 0
        if self._followed:
            self.awaits_leader = True
        exchange = self._peer.begin(request, FetchResponse, version=FETCH_VERSION, timeout_ms=limits.timeout_ms)
        self._requests_in_flight[exchange] = None
        ended = partial(self._exchange_ended, number, session)
        exchange.add_done_callback(partial(self._services.end_of_iteration.run, ended))

    def _hold_back(self) -> None:
        """Leave throttled partitions out of the request while the replication rate is exceeded. In-sync replicas are
        never throttled."""
        throttle = self._throttle
        if throttle is None or not throttle.is_exceeded:
            return
        for followed in list(self._queues.to_fetch):
            log = followed.partition.log
            may_wait = not followed.role.has_all and followed.partition.is_follower_throttled
            if may_wait and not throttle.is_in_sync(log.topic, log.partition):
                followed.enter(PAUSED)
                self._held_back[followed] = None
        if self._held_back and self._pause is None:
            self._pause = self._loop.call_later(throttle.pause_s, self._resume_held_back)

    def _resume_held_back(self) -> None:
        self._pause = None
        held_back, self._held_back = self._held_back, {}
        for followed in held_back:
            followed.fetch_again()

    def _exchange_ended(
        self, number: int, session: FetchSessionHandler, exchange: asyncio.Future[FetchResponse]
    ) -> None:
        del self._requests_in_flight[exchange]
        if exchange.cancelled():
            return
        if session is not self._queues.session:
            exchange.exception()  # marks an error as retrieved, so asyncio does not log it
            return
        try:
            response = exchange.result()
            self._requests -= 1
            if number != self._sent - self._requests:
                raise PeerUnreachable("the responses of two connections overtook each other")
            self.awaits_leader = bool(self._requests and self._followed)
            later_count, high_watermarks = session.received(response)
        except PeerUnreachable as error:
            self._begin_session(f"cannot fetch from leader {self.leader_id}: {error}")
            return
        except KafkaError as error:
            self._begin_session(f"leader {self.leader_id} refuses the fetch: {error.code.name}")
            return
        self._problem = ""
        number = self._answered = number + later_count
        try:
            self._received(response, high_watermarks, number)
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
        self._queues.session, self._requests, self._queues.to_acknowledge = self._new_session(), 0, {}
        # Wait a little, because the next request may fail immediately, too.
        self._is_send_scheduled = True
        self._loop.call_later(BACKOFF_S_MIN, self.send_next)
        for followed in self._followed.values():
            followed.fetch_again()

    def _log_problem(self, problem: str) -> None:
        if problem != self._problem and not self._is_stopped:
            self._problem = problem
            logger.info("%s", problem)

    # --- responses -----------------------------------------------------------------------------------------------

    def _received(self, response: FetchResponse, high_watermarks: Iterable[HighWatermark], number: int) -> None:
        appended: list[tuple[Followed, PartitionData]] = []
        truncated: list[str] = []
        for topic in response.responses:
            for data in topic.partitions:
                followed = self._followed.get((topic.topic_id, data.partition_index))
                if (
                    followed is None
                    or number < followed.valid_from
                    or followed.partition.following is not followed.role
                ):
                    continue
                if followed.append_or_truncate(data, truncated):
                    appended.append((followed, data))
        if truncated:
            logger.info("logs diverge from those of leader %d: %s", self.leader_id, name_some(truncated))
        if self._queues.storing:
            self._services.write_some()
        # Apply the leader's offsets only after the write. If that failed, the leader's high watermark may be above the
        # end of this log.
        for followed, data in appended:
            followed.apply_leader_offsets(data.high_watermark, data.log_start_offset)
        for topic_id, index, high_watermark in high_watermarks:
            followed = self._followed.get((topic_id, index))
            if followed is not None and number >= followed.valid_from:
                followed.high_watermark_received(high_watermark)
        is_short = self._queues.session.has_window and self._requests < SPARE_REQUESTS
        if is_short and any(data.records for _, data in appended):
            self._send()
        else:
            self.send_next()
