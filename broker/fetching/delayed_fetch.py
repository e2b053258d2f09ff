"""Fetches that wait until `min_bytes` have arrived, or until `max_wait_ms` has passed.

A fetch reads again when its session has enough news, or at its deadline. Nothing polls. All fetches that a group commit
wakes are read together after it, so each response has the records of all its partitions.

No delay of this module goes beyond the deadline: kafka-go drops its connection soon after it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from types import GeneratorType
from typing import Any, Protocol, TypeVar

from millstream.broker.event_loop.alarm import Alarm
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.fetching.collector import RECORD_BATCH_MIN_VERSION
from millstream.broker.fetching.session import EncodedFetch, FetchSession, FetchTarget
from millstream.broker.network.request import CloseConnection, Deferred, Session
from millstream.broker.partition import Partition
from millstream.protocol.messages.fetch import FetchResponse

T = TypeVar("T")

logger = logging.getLogger(__name__)

# After a partition's leader changes, a waiting fetch waits this long for more changes, to report them together.
LEADERS_GATHERED_S = 0.005
# The longest delay of `hold_errors`. It is the usual `retry.backoff.ms`.
ERRORS_HELD_MS_MAX = 100
# A fetch that needs more steps continues in slices. A partition with news takes up to three.
STEPS_AT_ONCE = 300

_Outcome = FetchResponse | EncodedFetch | CloseConnection | None


class WaitingFetches:
    """Resumes the woken fetches of a node at the end of the event-loop iteration, or later if producers keep it busy.

    `commit_waiter_count` returns how many produce requests wait for the disk."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        end_of_iteration: EndOfIteration,
        slices: Slices,
        commit_waiter_count: Callable[[], int],
    ) -> None:
        self.loop = loop
        self.slices = slices
        self._end_of_iteration = end_of_iteration
        self._commit_waiter_count = commit_waiter_count
        self._woken: list[FetchWait] = []

    def wake(self, wait: FetchWait) -> None:
        if not self._woken:
            if self._commit_waiter_count() > 1:
                # Answer the producers first. The next request of one can arrive while the others are answered.
                self._end_of_iteration.mark_busy()
            if not self._end_of_iteration.gather(self._resume):
                self._end_of_iteration.add(self._resume)
        self._woken.append(wait)

    def _resume(self) -> None:
        woken, self._woken = self._woken, []
        for wait in woken:
            wait.resume()


def hold_errors(client: Session, now_ms: int) -> int:
    """Note that a fetch has found errors and no records. Returns for how many ms its response should wait.

    Many clients repeat such a fetch at once, until they find the new leader. The response waits as long as the client
    has been doing that. So the first one never waits, and neither does one after a pause of `ERRORS_HELD_MS_MAX`."""
    first_ms, due_ms = client.refused_ms or (now_ms, now_ms)
    if now_ms - due_ms >= ERRORS_HELD_MS_MAX:
        first_ms = now_ms
    held_ms = min(now_ms - first_ms, ERRORS_HELD_MS_MAX)
    client.refused_ms = (first_ms, now_ms + held_ms)
    return held_ms


class Fetch(Protocol):
    """A consumer's request. Unless it `may_wait`, its answer is never None."""

    session: FetchSession
    version: int
    # How long the errors that the last read has found may wait. 0 if it has found none.
    errors_held_ms: int

    def answer(self, may_wait: bool) -> Any:
        """Read again. Returns the response, None if there is still too little, or `Steps` with one of these results."""
        ...

    def may_have_enough(self, target: FetchTarget, partition: Partition) -> bool: ...


class FetchWait(Deferred[FetchResponse | EncodedFetch]):
    """A fetch that found less than `min_bytes`, or whose `first_read` is still to be done."""

    __slots__ = ("_alarm", "_fetch", "_fetches", "_is_first_read", "_is_woken", "_may_wait", "_reading")

    def __init__(
        self, fetch: Fetch, max_wait_ms: float, fetches: WaitingFetches, first_read: Steps[Any] | None = None
    ) -> None:
        Deferred.__init__(self)
        self._fetch = fetch
        self._fetches = fetches
        self._is_woken = self._is_first_read = first_read is not None
        self._may_wait = True
        self._reading: asyncio.Future[_Outcome] | None = None
        session = fetch.session
        self._alarm = session.lend_alarm() or Alarm(fetches.loop)
        self._alarm.set(max_wait_ms / 1000, self._expire)
        session.news.on_added = self._on_news
        if first_read is not None:
            self.resume(first_read)
        elif session.news:
            self._check_remaining_news()

    def _check_remaining_news(self) -> None:
        """Partitions may have errors, or may have changed during a read that paused."""
        if held_ms := self._fetch.errors_held_ms:
            self._expire_within(held_ms / 1000)
        for target in self._fetch.session.news:
            if target.has_changed:
                self._on_news(target)

    def _on_news(self, target: FetchTarget) -> None:
        if self._is_woken:
            return
        partition = target.partition
        if partition is None or not partition.has_role:
            # A metadata update often moves several partitions. Wait briefly, so that one response reports all new
            # leaders.
            self._expire_within(LEADERS_GATHERED_S)
        elif self._fetch.may_have_enough(target, partition):
            self._is_woken = True
            self._fetches.wake(self)

    def _expire_within(self, delay_s: float) -> None:
        self._alarm.set(min(delay_s, self._alarm.left_s), self._expire)

    def _expire(self) -> None:
        self._may_wait = False
        self._is_woken = True
        self.resume()

    def resume(self, read: Steps[Any] | None = None) -> None:
        if self.resolved or self._reading is not None:
            return
        try:
            result: Any = read or self._fetch.answer(self._may_wait)
            if type(result) is GeneratorType:
                result = first_steps(result, self._fetch.version)
        except Exception as error:  # noqa: BLE001 - a bug must not keep the other woken fetches from their answers
            result = _failed(error)
        if type(result) is GeneratorType:
            self._reading = self._fetches.slices.start(result)
            self._reading.add_done_callback(self._has_read_in_slices)
        else:
            self._has_read(result)

    def _has_read_in_slices(self, reading: asyncio.Future[_Outcome]) -> None:
        self._reading = None
        if not self.resolved:
            error = reading.exception()
            self._has_read(reading.result() if error is None else _failed(error))

    def _has_read(self, response: _Outcome) -> None:
        if response is not None:
            self._end(response)
        elif self._may_wait:
            self._is_woken = self._is_first_read = False
            self._check_remaining_news()
        else:
            self.resume()

    def node_is_stopping(self) -> None:
        self._expire()

    def abandon(self) -> None:
        """End the wait without a response, because the client has disconnected.

        A first read is no wait. It gets its response, as in the handler, because the client may still read."""
        if self._is_first_read:
            self._may_wait = False
        elif not self.resolved:
            if self._reading is not None:
                self._reading.cancel()
            self._end(None)

    def _end(self, response: _Outcome) -> None:
        session = self._fetch.session
        session.keep_alarm(self._alarm)
        session.news.stop_notifying(self._on_news)
        session.request_ended()
        self.resolve(response)


def _failed(error: BaseException) -> CloseConnection:
    logger.error("a waiting fetch has failed", exc_info=error)
    return CloseConnection("its fetch failed with an internal error; the log has the details")


def first_steps(steps: Steps[T], version: int) -> T | Steps[T]:
    """Returns the result of a fetch that is short, as most are. Otherwise returns the rest, to be run in slices."""
    try:
        # Old versions always run in slices, because converting their records is slow.
        for _ in range(STEPS_AT_ONCE if version >= RECORD_BATCH_MIN_VERSION else 0):
            if (future := next(steps)) is not None:
                return _after(future, steps)
    except StopIteration as end:
        result: T = end.value
        return result
    return steps


def _after(future: asyncio.Future[Any], steps: Steps[T]) -> Steps[T]:
    yield future
    return (yield from steps)
