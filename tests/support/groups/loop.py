"""An asyncio event loop with virtual time.

`settle` runs everything that is ready now. `advance` lets time pass, and runs each timer at its deadline. `run` lets as
much time pass as a coroutine needs.
"""

from __future__ import annotations

import asyncio
import math
import selectors
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Executor
from typing import Any, TypeVar, TypeVarTuple

from millstream.broker.platform.clock import ExpiryClock
from support.clocks import ManualMachine

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


CLOCK_RESOLUTION = 1e-6


class _NeverWaits(selectors.BaseSelector):
    """The loop calls `select` once in each iteration. If nothing is ready, the timeout is not 0."""

    def __init__(self, when_idle: Callable[[], None]) -> None:
        self.iterations = 0
        self._when_idle = when_idle
        self._keys: dict[Any, selectors.SelectorKey] = {}

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        return selectors.SelectorKey(fileobj, 0, events, data)

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        return selectors.SelectorKey(fileobj, 0, 0, None)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.iterations += 1
        if timeout is None or timeout > CLOCK_RESOLUTION / 2:
            self._when_idle()
        return []

    def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
        return self._keys


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.now_ms = 0
        self._never_waits = _NeverWaits(when_idle=self.stop)
        super().__init__(self._never_waits)
        self._clock_resolution = CLOCK_RESOLUTION
        # An attribute of asyncio's BaseEventLoop that is missing in its type stubs.
        self._scheduled: list[asyncio.TimerHandle]
        self.failures: list[dict[str, Any]] = []
        self.set_exception_handler(lambda _, context: self.failures.append(context))

    @property
    def iterations(self) -> int:
        return self._never_waits.iterations

    def time(self) -> float:
        return self.now_ms / 1000

    def settle(self) -> None:
        """Run until all remaining callbacks are timers in the future."""
        asyncio.set_event_loop(self)
        self.run_forever()
        assert not self.failures, f"a callback failed: {self.failures}"

    def advance(self, duration_ms: int) -> None:
        """Let `duration_ms` pass, and run each timer at its deadline."""
        target = self.now_ms + duration_ms
        self.settle()
        while self._scheduled:
            due_ms = self._next_due_ms()
            if due_ms > target:
                break
            self.now_ms = max(self.now_ms, due_ms)
            self.settle()
        self.now_ms = target
        self.settle()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Returns the result of `work`. Time passes only while nothing is ready."""
        task = self.create_task(work)
        self.settle()
        while not task.done():
            assert self._scheduled, "it waits for something that will never happen"
            self.now_ms = max(self.now_ms, self._next_due_ms())
            self.settle()
        return task.result()

    def run_in_executor(self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts) -> asyncio.Future[T]:
        """Call `func` at once, because a thread would need real time."""
        future: asyncio.Future[T] = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001 - it is passed to the future
            future.set_exception(error)
        return future

    def _next_due_ms(self) -> int:
        # A deadline may have fractions of a millisecond. Far smaller ones are rounding errors.
        return math.ceil(min(handle.when() for handle in self._scheduled) * 1000 - 1e-6)


class LoopClock(ExpiryClock):
    """The clock of a node whose time passes with the loop."""

    def __init__(self, loop: VirtualTimeLoop, start_ms: int) -> None:
        self._machine = ManualMachine(start_ms, lambda: loop.now_ms)
        super().__init__(self._machine, self._machine.monotonic_ms)

    def jump(self, jump_ms: int) -> None:
        self._machine.origin += jump_ms
