"""Fetches that wait until `min_bytes` have arrived, or until `max_wait_ms` has passed.

A fetch reads again when its session has enough news, or at its deadline. Nothing polls. All fetches that a group commit
wakes are read together after it, so each response has the records of all its partitions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from types import GeneratorType
from typing import Any, TypeVar

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.fetching.collector import RECORD_BATCH_MIN_VERSION, Collector
from millstream.broker.fetching.session import FetchTarget
from millstream.broker.request import CloseConnection, Deferred

T = TypeVar("T")

logger = logging.getLogger(__name__)

# After a partition's leader changes, a waiting fetch waits this long for more changes, to report them together.
LEADERS_GATHERED_S = 0.005
# A fetch that needs more steps continues in slices. A partition with news takes up to three.
STEPS_AT_ONCE = 300


class WaitingFetches:
    """Resumes the woken fetches of a node at the end of the event-loop iteration."""

    def __init__(self, loop: asyncio.AbstractEventLoop, end_of_iteration: EndOfIteration, slices: Slices) -> None:
        self.loop = loop
        self.slices = slices
        self._end_of_iteration = end_of_iteration
        self._woken: list[FetchWait] = []

    def wake(self, wait: FetchWait) -> None:
        if not self._woken:
            self._end_of_iteration.add(self._resume)
        self._woken.append(wait)

    def _resume(self) -> None:
        woken, self._woken = self._woken, []
        for wait in woken:
            wait.resume()


class FetchWait(Deferred):
    """A fetch that found less than `min_bytes`.

    `answer` reads with `collector` again. It returns the response, or None if the fetch must go on waiting."""

    __slots__ = ("_answer", "_collector", "_fetches", "_is_woken", "_reading", "_timer")

    def __init__(self, collector: Collector, answer: Callable[[], Steps[object]], fetches: WaitingFetches) -> None:
        super().__init__()
        self._collector = collector
        self._answer = answer
        self._fetches = fetches
        self._is_woken = False
        self._reading: asyncio.Future[object] | None = None
        self._timer = fetches.loop.call_later(collector.limits.max_wait_ms / 1000, self._expire)
        collector.session.news.on_added = self._on_news
        self._check_missed_news()

    def _check_missed_news(self) -> None:
        """Partitions may have changed during a read that paused."""
        for target in self._collector.session.news:
            if target.has_changed:
                self._on_news(target)

    def _on_news(self, target: FetchTarget) -> None:
        if self._is_woken:
            return
        partition = target.partition
        if partition is None or not partition.has_role:
            # A metadata update often moves several partitions. Wait briefly, so that one response reports all new
            # leaders.
            self._timer.cancel()
            self._timer = self._fetches.loop.call_later(LEADERS_GATHERED_S, self._expire)
        elif self._collector.may_have_enough(target, partition):
            self._is_woken = True
            self._fetches.wake(self)

    def _expire(self) -> None:
        self._collector.must_answer = True
        if not self._is_woken:
            self._is_woken = True
            self.resume()

    def resume(self) -> None:
        if self.resolved:
            return
        result = first_steps(self._answer_or_close(), self._collector.limits.version)
        if not isinstance(result, GeneratorType):
            self._has_read(result)
            return
        self._reading = self._fetches.slices.start(result)
        self._reading.add_done_callback(self._has_read_in_slices)

    def _answer_or_close(self) -> Steps[object]:
        try:
            return (yield from self._answer())
        except Exception:  # a bug must not keep the other woken fetches from their answers
            logger.exception("a waiting fetch has failed")
            return CloseConnection("its fetch failed with an internal error; the log has the details")

    def _has_read_in_slices(self, reading: asyncio.Future[object]) -> None:
        self._reading = None
        if not self.resolved:
            self._has_read(reading.result())

    def _has_read(self, response: object) -> None:
        if response is not None:
            self._end(response)
        elif self._collector.must_answer:
            self.resume()
        else:
            self._is_woken = False
            self._check_missed_news()

    def node_is_stopping(self) -> None:
        self._expire()

    def abandon(self) -> None:
        """End the wait without a response, because the client has disconnected."""
        if not self.resolved:
            if self._reading is not None:
                self._reading.cancel()
            self._end(None)

    def _end(self, response: object) -> None:
        session = self._collector.session
        self._timer.cancel()
        session.news.stop_notifying(self._on_news)
        session.request_ended()
        self.resolve(response)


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
