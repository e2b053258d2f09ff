"""An asyncio event loop for one simulated process. It uses the time and the network of the simulated world.

An iteration runs all callbacks that are ready, at one moment of simulated time. The next iteration starts at least
`ITERATION_S` later, so processes run concurrently and work takes time. After a process is killed, its loop never runs
again: its tasks stop without CancelledError and without `finally`, as in reality.
"""

# The loop takes any callback with any arguments; asyncio's stubs tie one to the other.
# mypy: disable-error-code="override"
from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
from asyncio import events
from collections import deque
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from simulation.machines.process import Process

# The duration of an iteration.
ITERATION_S = 50e-6
# Checks cost about as much as an iteration, so they do not run after each one. No violation is missed: an invalid value
# stays until the process restarts.
ITERATIONS_PER_CHECK = 8


class ProcessLoop(asyncio.AbstractEventLoop):
    def __init__(self, process: Process) -> None:
        self.process = process
        self.world = process.world
        self._clock = process.machine.clock
        self._ready: deque[asyncio.Handle] = deque()
        self._is_scheduled = False
        self._next_iteration_s = 0.0
        self._iterations = 0
        self._workers: dict[object, Jobs] = {}
        self._abandoned_tasks: list[asyncio.Task[Any]] = []
        # The callbacks that the current worker job has scheduled on the event loop.
        self.scheduled_by_job: list[asyncio.Handle] | None = None
        self.is_stopped = False
        self.is_paused = False
        # Between two events, this means that a callback is blocked.
        self.is_in_iteration = False

    # --- time and iterations ---

    def time(self) -> float:
        return self._clock.monotonic_s()

    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        if not self._is_scheduled:
            self._schedule_iteration()
        return handle

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.TimerHandle:
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        if not self.is_stopped:
            self.world.at(self._clock.world_s(when), self._timer_due, timer)
        return timer

    def _timer_due(self, timer: asyncio.TimerHandle) -> None:
        if timer.cancelled() or self.is_stopped:
            return
        self._ready.append(timer)
        if not self._is_scheduled:
            self._schedule_iteration()

    def _timer_handle_cancelled(self, timer: asyncio.TimerHandle) -> None:
        """Nothing to do: cancelled timers are skipped when they are due."""

    def _schedule_iteration(self) -> None:
        if self.is_paused or self.is_stopped:
            return
        self._is_scheduled = True
        self.world.at(self._next_iteration_s, self._run_iteration)

    def _run_iteration(self) -> None:
        if (cpu := self.process.machine.cpu) is not None:
            if self.world.now_s < cpu.busy_until_s:
                self.world.at(cpu.busy_until_s, self._run_iteration)
                return
            cpu.run_callbacks(len(self._ready))
        self._is_scheduled = False
        if not (self.is_paused or self.is_stopped or self.is_in_iteration):
            self.process.threads.run(self._iterate)

    def _iterate(self) -> None:
        ready = self._ready
        self.is_in_iteration = True
        events._set_running_loop(self)
        try:
            for _ in range(len(ready)):
                handle = ready.popleft()
                if handle._cancelled:
                    continue
                try:
                    handle._context.run(handle._callback, *handle._args)  # type: ignore[attr-defined]
                except BaseException as error:  # noqa: BLE001 - as asyncio's own loop does
                    self.call_exception_handler({"message": f"callback {handle!r}", "exception": error})
                if self.is_stopped:
                    return
        finally:
            self.is_in_iteration = False
            events._set_running_loop(None)
        world = self.world
        self._next_iteration_s = world.now_s + ITERATION_S * self.process.machine.cpu_slowness
        if ready:
            self._schedule_iteration()
        self._iterations += 1
        if self._iterations % ITERATIONS_PER_CHECK == 0:
            for check in world.after_iteration:
                check(self.process)

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> None:
        self.is_paused = False
        if self._ready and not self._is_scheduled:
            self._schedule_iteration()

    def kill(self) -> None:
        """Stop the loop forever. It keeps its tasks, so that the garbage collector does not run their code."""
        if self.is_stopped:
            return
        self.is_stopped = True
        self._abandoned_tasks = list(asyncio.all_tasks(self))  # before the references in _ready are removed
        self._ready.clear()
        for task in self._abandoned_tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]

    def close_coroutines(self) -> None:
        """Close all coroutines when the simulation is over."""
        tasks, self._abandoned_tasks = self._abandoned_tasks, []
        for task in tasks:
            coroutine: Any = task.get_coro()
            # The arguments of a coroutine that never started may be coroutines, too, as in `HandlerCall`.
            for each in [coroutine, *_coroutine_arguments(coroutine)]:
                try:
                    each.close()
                except BaseException:  # noqa: BLE001 - the simulation is over
                    continue

    # --- futures and tasks ---

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(
        self, coro: Coroutine[Any, Any, Any], *, name: str | None = None, context: contextvars.Context | None = None
    ) -> asyncio.Task[Any]:
        return asyncio.Task(coro, loop=self, name=name, context=context)

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self.is_stopped

    def is_closed(self) -> bool:
        return self.is_stopped

    def get_exception_handler(self) -> None:
        return None

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.is_stopped:
            self.process.fault(context.get("message", ""), context.get("exception"))

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self.call_exception_handler(context)

    # --- worker threads ---

    def call_soon_threadsafe(
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        """Callbacks that a worker job schedules run after the job has ended."""
        if self.scheduled_by_job is None:
            return self.call_soon(callback, *args, context=context)
        handle = asyncio.Handle(callback, args, self, context)
        self.scheduled_by_job.append(handle)
        return handle

    def add_scheduled(self, scheduled: list[asyncio.Handle]) -> None:
        self._ready.extend(scheduled)
        if scheduled and not self._is_scheduled:
            self._schedule_iteration()

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        """Jobs run concurrently on the default executor (None), and one after the other on any other executor."""
        future = self.create_future()
        jobs = Jobs(self) if executor is None else self._workers.setdefault(executor, Jobs(self))
        jobs.add(functools.partial(self._carry_out, future, functools.partial(func, *args)))
        return future

    def _carry_out(self, future: asyncio.Future[Any], work: Callable[[], Any]) -> None:
        if future.cancelled():
            return
        try:
            result = work()
        except BaseException as error:  # noqa: BLE001 - it is passed to the future
            self.call_soon_threadsafe(_unless_done, future, future.set_exception, error)
        else:
            self.call_soon_threadsafe(_unless_done, future, future.set_result, result)

    # --- sockets ---

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:
        return self.world.network.listen(
            self.process, protocol_factory, port, is_serving=options.get("start_serving", True)
        )

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:
        return await self.world.network.connect(self.process, protocol_factory, host, port)


def _coroutine_arguments(coroutine: Coroutine[Any, Any, Any]) -> list[Coroutine[Any, Any, Any]]:
    if inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED:
        return []
    return [each for each in inspect.getcoroutinelocals(coroutine).values() if inspect.iscoroutine(each)]


def _unless_done(future: asyncio.Future[Any], settle: Callable[[Any], None], outcome: Any) -> None:
    if not future.done():
        settle(outcome)


class Jobs:
    """Runs blocking jobs in order. A job takes effect at once, unless it blocks. The loop is notified later."""

    def __init__(self, loop: ProcessLoop) -> None:
        self._loop = loop
        self._waiting: deque[Callable[[], None]] = deque()
        self._scheduled: list[asyncio.Handle] = []
        self._is_busy = False
        self._is_in_job = False

    def add(self, work: Callable[[], None]) -> None:
        self._waiting.append(work)
        if not self._is_busy:
            self._is_busy = True
            self._loop.process.work_later(self._run)

    def _run(self) -> None:
        if self._waiting and not self._is_in_job:
            self._do(self._waiting.popleft())
        self._loop.process.work_later(self._end)

    def _do(self, work: Callable[[], None]) -> None:
        loop = self._loop
        loop.scheduled_by_job = self._scheduled
        self._is_in_job = True
        try:
            work()
        except BaseException as error:  # noqa: BLE001 - it would end a real thread
            loop.process.fault("a thread ended", error)
        finally:
            loop.scheduled_by_job = None
            self._is_in_job = False

    def _end(self) -> None:
        self._notify_loop()
        self._is_busy = bool(self._waiting)
        if self._is_busy:
            self._loop.process.work_later(self._run)

    def finish(self) -> None:
        """Run all waiting jobs now, as when joining a thread."""
        self._loop.process.threads.block_until(lambda: not self._is_in_job)
        while self._waiting:
            self._do(self._waiting.popleft())
        self._notify_loop()

    def _notify_loop(self) -> None:
        self._loop.add_scheduled(self._scheduled)
        self._scheduled.clear()


class SimulatedWorker:
    """Implements `broker.platform.Worker` with jobs of the simulated event loop."""

    def __init__(self, loop: ProcessLoop) -> None:
        self._jobs = Jobs(loop)
        self._is_woken = False
        self._has_ended = False

    def start(self, work: Callable[[], bool]) -> None:
        self._work = work
        if self._is_woken:
            self._jobs.add(self._run)

    def wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            if hasattr(self, "_work"):
                self._jobs.add(self._run)

    def stop(self) -> None:
        self._is_woken = False
        self.wake()
        self._jobs.finish()

    def _run(self) -> None:
        self._is_woken = False
        if not self._has_ended:
            self._has_ended = not self._work()
