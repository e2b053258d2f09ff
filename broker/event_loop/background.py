"""Periodic background tasks, tasks that drain a queue, pauses between attempts, and work on a thread."""

from __future__ import annotations

import asyncio
import gc
import logging
import sys
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextvars import ContextVar, copy_context
from typing import Any, ParamSpec, TypeAlias, TypeVar

from millstream.broker.event_loop.task_failures import failures_of, note_failure, raise_if_stopping
from millstream.broker.event_loop.tasks import TaskKind, start_task

P = ParamSpec("P")
T = TypeVar("T")

# Work that alternates between the event loop and a worker thread. The generator runs on the event loop, and yields each
# function that blocks. Its exception is raised at the `yield`. State may change there, as at an `await`.
# A yielded number is a pause in seconds.
WorkerSteps: TypeAlias = Generator[Callable[[], object] | float, None, T]

logger = logging.getLogger(__name__)

# The thread switch interval during `ShortPauses`: how long a thread may keep the GIL while the event loop waits for it.
# Python's default is 5 ms.
SWITCH_INTERVAL_S = 0.0001
# While `ShortPauses` is active, the garbage collector runs only after this many new objects, which is rarely.
COLLECTION_THRESHOLD = 1_000_000

# How often a pause is doubled at most. Without a limit, the float would overflow at some time.
DOUBLINGS_MAX = 30

# The event is set when the task that awaits the present work is cancelled. Threads inherit it with the context.
_interruption: ContextVar[threading.Event | None] = ContextVar("interruption", default=None)


class Interrupted(Exception):
    """Ends work whose task was cancelled. The task itself gets its CancelledError."""


class BackgroundTasks:
    """Runs functions periodically, until `stop`.

    The period is counted from the end of the previous run, so runs of one function never overlap. If a setting can
    change the period at run time, pass a function: it is called before each wait.
    """

    def __init__(self) -> None:
        self._tasks: list[asyncio.Task[None]] = []

    def every(self, period_s: float | Callable[[], float], name: str, run: Callable[[], Awaitable[None]]) -> None:
        self._tasks.append(start_task(_repeat(period_s, name, run), TaskKind.VITAL, name=name))

    def whenever(self, event: asyncio.Event, name: str, run: Callable[[], Awaitable[None]]) -> None:
        """Run the function after each time that `event` is set."""

        async def run_after_event() -> None:
            await event.wait()
            event.clear()
            await run()

        self.every(0, name, run_after_event)

    async def stop(self) -> None:
        """Cancel all tasks. Waits for work that was started with `in_worker`."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks.clear()


class Drainer:
    """Runs one task while a queue has items. The queue belongs to the caller."""

    def __init__(self, name: str, drain: Callable[[], Awaitable[None]], *, loop: asyncio.AbstractEventLoop) -> None:
        """`drain` returns when the queue is empty. It must not await between its last check and its return."""
        self._name = name
        self._drain = drain
        self._loop = loop
        self._task: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Start the task, unless it runs already. Call it after adding to the queue."""
        if self._task is None:
            self._task = start_task(self._run(), TaskKind.ROUTINE, name=self._name, loop=self._loop)

    async def settled(self) -> None:
        """Wait until the queue is empty and the task has ended."""
        while self._task is not None:
            await asyncio.wait([self._task])

    async def cancel(self) -> None:
        """Cancel the task and leave the rest of the queue. Waits for work that was started with `in_worker`."""
        if (task := self._task) is not None:
            task.cancel()
            await asyncio.wait([task])
            # A task that is cancelled before its first step never enters `_run`, which would have reset this.
            if self._task is task:
                self._task = None

    async def _run(self) -> None:
        try:
            await self._drain()
        finally:
            self._task = None


class WorkerQueue:
    """Runs blocking functions on a thread, one after the other, for callers that cannot await."""

    def __init__(self, name: str, *, loop: asyncio.AbstractEventLoop) -> None:
        self._name = name
        self._loop = loop
        self._waiting: deque[tuple[Callable[[], None], asyncio.Future[None]]] = deque()
        self._drainer = Drainer(name, self._drain, loop=loop)
        self._is_stopped = False

    def submit(self, work: Callable[[], None]) -> asyncio.Future[None]:
        """Returns a future that is done after `work`, which must handle its errors."""
        done: asyncio.Future[None] = self._loop.create_future()
        if self._is_stopped:
            work()
            done.set_result(None)
        else:
            self._waiting.append((work, done))
            self._drainer.begin()
        return done

    async def stop(self) -> None:
        """Finish all functions. `submit` runs later ones immediately."""
        await self._drainer.settled()
        self._is_stopped = True

    async def _drain(self) -> None:
        while self._waiting:
            work, done = self._waiting.popleft()
            try:
                await in_worker(work)
            except BaseException as error:  # report it, and go on with the next one
                raise_if_stopping(error)
                note_failure(self._loop, self._name, error)
                logger.exception("%r failed on a worker thread", work)
            done.set_result(None)


async def _repeat(period_s: float | Callable[[], float], name: str, run: Callable[[], Awaitable[None]]) -> None:
    loop = asyncio.get_running_loop()
    failures = failures_of(loop)
    while True:
        wait_s = period_s() if callable(period_s) else period_s
        await asyncio.sleep(wait_s)  # the pause between two runs, which need not be exact
        try:
            await run()
        except BaseException as error:  # report it, and try again in the next run
            raise_if_stopping(error)
            failures.failed(name, error, loop.time())
            logger.exception("background task %r failed; it runs again in %.0f s", name, wait_s)
        else:
            failures.succeeded(name, loop.time())


def growing_pause_s(failures: int, first_s: float, longest_s: float) -> float:
    """Exponential backoff: `first_s` after the first failure, doubled after each further one, up to `longest_s`."""
    return min(first_s * 2 ** min(failures - 1, DOUBLINGS_MAX), longest_s)


async def in_worker(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `work` on a thread and return its result.

    A thread cannot be cancelled. If the caller is cancelled, this waits for the thread first, so that the files which
    the thread uses are not closed under it.

    The whole node shares these threads. Work that can hang outside the node belongs on `OutsideThreads`.
    """
    return await result_of_thread(start_task(asyncio.to_thread(work, *args, **kwargs), TaskKind.AWAITED))


async def in_interruptible_worker(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Like `in_worker`, for work that grows with the data. A cancellation ends it at its next `end_if_interrupted`.

    Threads switch more often meanwhile. Otherwise the event loop would wait 5 ms for the GIL after each system call."""

    def with_short_pauses() -> T:
        short_pauses.thread_started()
        try:
            return work(*args, **kwargs)
        finally:
            short_pauses.thread_ended()

    return await _interruptible(asyncio.to_thread(with_short_pauses))


async def run_with_worker(steps: WorkerSteps[T]) -> T:
    """Run `steps` and return their result.

    If the caller is cancelled, this first runs them to their end. They can ask `is_interrupted` to end sooner."""
    return await _interruptible(_alternate(steps))


def is_interrupted() -> bool:
    """Whether the caller runs within `in_interruptible_worker` or `run_with_worker`, whose task was cancelled."""
    interruption = _interruption.get()
    return interruption is not None and interruption.is_set()


def end_if_interrupted() -> None:
    """Raises Interrupted. Call it before each step of long work."""
    if is_interrupted():
        raise Interrupted


async def _interruptible(work: Coroutine[Any, Any, T]) -> T:
    interruption, context = threading.Event(), copy_context()
    context.run(_interruption.set, interruption)
    running = context.run(start_task, work, TaskKind.AWAITED)
    try:
        return await shared(running)
    except asyncio.CancelledError:
        interruption.set()
        await asyncio.wait([running])
        raise


async def _alternate(steps: WorkerSteps[T]) -> T:
    try:
        work = next(steps)
        while True:
            try:
                await (in_worker(work) if callable(work) else asyncio.sleep(work))
            except Exception as error:  # noqa: BLE001 - the generator gets it
                work = steps.throw(error)
            else:
                work = next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


async def result_of_thread(running: asyncio.Future[T]) -> T:
    """Return the result of work on a thread. If the caller is cancelled, this first waits for the work to end."""
    try:
        return await shared(running)
    except asyncio.CancelledError:
        await asyncio.wait([running])
        raise


def shared(future: asyncio.Future[T]) -> asyncio.Future[T]:
    """Await this instead of a future that others await, too. If the caller is cancelled, `future` goes on.

    `asyncio.shield` is not used, because since Python 3.14 it logs an error if `future` fails after the caller was
    cancelled."""
    if future.done():
        return future
    outer: asyncio.Future[T] = future.get_loop().create_future()

    def finish(_: asyncio.Future[T]) -> None:
        if future.cancelled():
            outer.cancel()
        elif (error := future.exception()) is None:
            if not outer.cancelled():
                outer.set_result(future.result())
        elif not outer.cancelled():
            outer.set_exception(error)

    future.add_done_callback(finish)
    return outer


class ShortPauses:
    """A context manager that keeps a computing thread from pausing the other threads for long.

    While it is active, Python switches threads more often, and rarely collects garbage. A collection stops all threads,
    and building a large result would trigger several collections that free nothing.

    Any thread may call `thread_started` and `thread_ended`. The rest is for the event loop's thread."""

    def __init__(self) -> None:
        self._active = 0
        self._threads = 0
        self._threads_lock = threading.RLock()  # a finalizer can end a pause at any moment
        self._usual_interval_s = 0.0
        self._usual_thresholds = (0, 0, 0)

    def __enter__(self) -> None:
        self.begin()

    def __exit__(self, *error: object) -> None:
        self.end()

    def begin(self) -> None:
        """Like entering the `with` block: switch threads more often, and rarely collect garbage, until `end`."""
        self.thread_started()
        if not self._active:
            self._usual_thresholds = gc.get_threshold()
            gc.set_threshold(COLLECTION_THRESHOLD, *self._usual_thresholds[1:])
        self._active += 1

    def end(self) -> None:
        self._active -= 1
        if not self._active:
            gc.set_threshold(*self._usual_thresholds)
        self.thread_ended()

    def thread_started(self) -> None:
        """Switch threads more often, until a matching call of `thread_ended`.

        Unlike `begin`, this does not delay garbage collection, so it suits a thread that computes for hours."""
        with self._threads_lock:
            if not self._threads:
                self._usual_interval_s = sys.getswitchinterval()
                sys.setswitchinterval(SWITCH_INTERVAL_S)
            self._threads += 1

    def thread_ended(self) -> None:
        with self._threads_lock:
            self._threads -= 1
            if not self._threads:
                sys.setswitchinterval(self._usual_interval_s)


short_pauses = ShortPauses()
