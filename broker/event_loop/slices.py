"""Runs long work in slices, so that the event loop can serve other clients in between.

If a client determines how long some work takes, write the work as a generator. It yields after each item and returns
its result:

    def describe(services: Services, topics: Sequence[TopicRequest]) -> Steps[Response]:
        image = services.metadata.image
        response = Response()
        for topic in topics:
            response.topics.append(describe_topic(image, topic))
            yield
        return response

    response = await services.slices.run(describe(services, request.topics))

One item is one step, unless `in_steps` groups very short ones. A step is never interrupted, so it must take well under
a millisecond. `yield from` combines the steps of nested generators. State may change at a `yield`, as at an `await`.
The metadata image is immutable: read it once. Work that fits into one slice finishes before `run` returns control to
the event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from types import coroutine
from typing import Any, TypeAlias, TypeVar

from millstream.broker.event_loop.background import short_pauses
from millstream.broker.event_loop.tasks import TaskKind, start_task

T = TypeVar("T")

# A step yields nothing, or a future, such as work in a thread. The next step then runs when the future is done.
Steps: TypeAlias = Generator[Any, None, T]

# The length of a slice. All work that starts in one event-loop iteration shares one slice, and what does not fit is
# queued. Each later iteration gives one slice to queued work that has begun, and one to work that has not.
SLICE_MS = 5
# Paced work pauses this many times as long as it has run, for each level of its urgency.
PAUSE_FACTORS = (4, 2, 1)
# Longer messages are decoded in slices, because they may hold tens of thousands of elements.
DECODED_AT_ONCE_BYTES_MAX = 64 * 1024
# A request with at most this many elements, such as topics and partitions, is handled without a pause.
ELEMENTS_AT_ONCE_MAX = 100
# How many items `in_steps` puts into one step.
ITEMS_PER_STEP = 32


# Runs a function, charges its time to a client's request quota, and returns the function's result.
Measure: TypeAlias = Callable[[Callable[[], Any]], Any]


@dataclass(slots=True)
class _Work:
    steps: Steps[Any]
    result: asyncio.Future[Any]
    measure: Measure | None


def finish(steps: Steps[T]) -> T:
    """Run all steps without a pause: for work that is known to be short, or while a node starts and has no clients."""
    while True:
        try:
            assert next(steps) is None, "these steps need the event loop"
        except StopIteration as end:
            result: T = end.value
            return result


def single_step(work: Callable[[], T]) -> Steps[T]:
    """Wrap a short function as `Steps` with one step, so that it can be queued when many clients call it at once."""
    yield from ()
    return work()


def collect(items: Iterable[T]) -> Steps[list[T]]:
    """Build a list, one item in each step."""
    found = []
    for item in items:
        found.append(item)
        yield
    return found


def in_steps(items: Sequence[T]) -> Iterable[Sequence[T]]:
    """The items for each step, for work that takes so little time for one item that a `yield` would double it."""
    if len(items) <= ITEMS_PER_STEP:
        return (items,)
    return (items[start : start + ITEMS_PER_STEP] for start in range(0, len(items), ITEMS_PER_STEP))


def result_of(work: Coroutine[Any, Any, T]) -> Steps[T]:
    """Wait for a coroutine within steps. It continues if the steps are closed, because others may share its work."""
    task = start_task(work, TaskKind.AWAITED)
    yield task
    return task.result()


def count_elements(topics: Iterable[Any]) -> int:
    """The number of a request's topics and partitions. Counting stops above ELEMENTS_AT_ONCE_MAX."""
    count = 0
    for topic in topics:
        count += 1 + len(topic.partitions)
        if count > ELEMENTS_AT_ONCE_MAX:
            break
    return count


class Slices:
    """Divides the event loop's time between all long work of a node."""

    def __init__(self, loop: asyncio.AbstractEventLoop, *, now_ms: Callable[[], int], slice_ms: int = SLICE_MS) -> None:
        """`now_ms` is a monotonic clock that advances while callbacks run (`Platform.working_ms`)."""
        self._slice_ms = slice_ms
        self._loop = loop
        self._now_ms = now_ms
        # While a request of a client with a request quota is handled: the function that charges time to that quota.
        # Work that starts meanwhile remembers the function, so that its later slices are charged, too.
        self.measure: Measure | None = None
        self._new: deque[_Work] = deque()
        self._begun: deque[_Work] = deque()
        self._will_continue = False
        # References to the running tasks, because asyncio keeps only weak ones.
        self._tasks: set[asyncio.Task[None]] = set()
        # In each event-loop iteration, new work runs at once until this time, and is queued afterwards. None until the
        # first work of the iteration starts.
        self._ends_at_ms: int | None = None

    async def run(self, steps: Steps[T]) -> T:
        """Run `steps` to the end. Returns its result or raises its exception. Cancellation closes the generator."""
        return await self.start(steps)

    def finish_or_run(self, steps: Steps[T], element_count: int) -> T | Coroutine[Any, Any, T]:
        """What a handler returns for `steps`: their result if the request is short, and otherwise a coroutine."""
        return finish(steps) if element_count <= ELEMENTS_AT_ONCE_MAX else self.run(steps)

    def begin_task(self, work: Coroutine[Any, Any, None], measure: Measure | None = None) -> None:
        """Run a part of a request as a task. Its time counts for `measure`, or for the request being measured."""
        measure = measure or self.measure
        measured = work if measure is None else _measured(work, measure)
        start_task(measured, TaskKind.ROUTINE, loop=self._loop, kept_in=self._tasks)

    async def run_paced(self, steps: Steps[T], urgency: Callable[[], int]) -> T:
        """Like `run`, for background work that yields no futures. It pauses after each step, to leave time to clients.

        The pauses get shorter as `urgency` rises from 0. Only after the last of PAUSE_FACTORS does the work run in
        slices: they delay a request in each iteration that it needs, so a busy node would fall behind."""
        with closing(steps):
            while (level := urgency()) < len(PAUSE_FACTORS):
                began_ms = self._now_ms()
                try:
                    next(steps)
                except StopIteration as end:
                    result: T = end.value
                    return result
                if pause_ms := PAUSE_FACTORS[level] * min(self._now_ms() - began_ms, self._slice_ms):
                    await asyncio.sleep(pause_ms / 1000)
            return await self.run(steps)

    async def run_short(self, work: Callable[[], T]) -> T:
        """Call `work` now, or in a later iteration if this one has no time left."""
        return work() if self.has_time() else await self.start(single_step(work))

    def start(self, steps: Steps[T]) -> asyncio.Future[T]:
        """Like `run`, for callers that cannot await.

        The work begins within this call, unless other work is queued or this iteration's time is used up."""
        work = _Work(steps, self._loop.create_future(), self.measure)
        if self._new or self._begun or not self.has_time():
            self._new.append(work)
        else:
            assert self._ends_at_ms is not None, "`has_time` sets it"
            self._advance(work, self._ends_at_ms)
        self._continue_soon()
        return work.result

    def has_time(self) -> bool:
        """Whether short work may begin in this event-loop iteration. Otherwise, pass it to `start`.

        Without this check, a burst of thousands of short requests would block the loop until all are answered."""
        if self._ends_at_ms is None:
            self._ends_at_ms = self._now_ms() + self._slice_ms
            self._loop.call_soon(self._iteration_ended)
            return True
        return self._now_ms() < self._ends_at_ms

    def _iteration_ended(self) -> None:
        self._ends_at_ms = None

    def _continue_soon(self) -> None:
        if (self._new or self._begun) and not self._will_continue:
            self._will_continue = True
            # Switch threads more often while the slices run: the journal's thread needs the GIL several times per
            # commit.
            short_pauses.begin()
            self._loop.call_soon(self._continue)

    def _continue(self) -> None:
        self._will_continue = False
        for waiting in (self._begun, self._new):
            ends_at_ms = self._now_ms() + self._slice_ms
            while waiting and self._now_ms() < ends_at_ms:
                work = waiting.popleft()
                if work.measure is None:
                    self._advance(work, ends_at_ms)
                else:
                    work.measure(partial(self._advance, work, ends_at_ms))
        short_pauses.end()
        self._continue_soon()

    def _advance(self, work: _Work, ends_at_ms: int) -> None:
        if work.result.cancelled():
            work.steps.close()
            return
        try:
            future = next(work.steps)
            while future is None and self._now_ms() < ends_at_ms:
                future = next(work.steps)
        except StopIteration as end:
            work.result.set_result(end.value)
        except Exception as error:  # noqa: BLE001 - the caller of `run` gets it
            # Without this frame, which refers to the future: only a garbage collection would free that cycle.
            work.result.set_exception(error.with_traceback(error.__traceback__ and error.__traceback__.tb_next))
        else:
            if future is None:
                self._begun.append(work)
            else:
                future.add_done_callback(partial(self._resume, work))

    def _resume(self, work: _Work, _: asyncio.Future[Any]) -> None:
        self._begun.append(work)
        self._continue_soon()


async def _measured(work: Coroutine[Any, Any, None], measure: Measure) -> None:
    await _measured_steps(work, measure)


@coroutine
def _measured_steps(work: Coroutine[Any, Any, None], measure: Measure) -> Generator[Any, Any, None]:
    """Run a coroutine, and measure it from each `await` to the next."""
    step = partial(work.send, None)
    while True:
        try:
            awaited = measure(step)
        except StopIteration:
            return
        try:
            yield awaited
        except BaseException as error:  # noqa: BLE001 - it belongs to the coroutine
            step = partial(work.throw, error)
        else:
            step = partial(work.send, None)
