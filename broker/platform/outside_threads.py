"""Threads for calls that can hang outside the node, such as those to a file server or an identity provider.

Each service has its own threads, so a service that hangs takes none from the node or from another service. Neither a
cancelled caller nor the end of the process waits for them. A call can therefore outlive its caller: it must not use the
node's files, and must close what it opens.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, ParamSpec, TypeVar

from millstream.broker.platform.cores import run_on_any_core

P = ParamSpec("P")
T = TypeVar("T")


class OutsideThreads:
    """Runs calls in the order of their arrival. A call that hangs keeps its thread, which counts for `threads_max`.

    `call_s_max` includes the wait for a thread. It is None only if the calls have time limits of their own.
    A lock protects the queue of calls."""

    def __init__(self, name: str, *, threads_max: int, call_s_max: float | None) -> None:
        self._name = name
        self._threads_max = threads_max
        self._call_s_max = call_s_max
        self._lock = threading.Lock()
        self._thread_count = 0
        self._waiting: dict[Future[Any], Callable[[], Any]] = {}

    async def run(self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Returns the result of `work`. If the caller gives up before `work` has begun, it never begins.

        Raises TimeoutError, or another OSError if the process cannot start a thread."""
        call = self.submit(partial(work, *args, **kwargs))
        try:
            async with asyncio.timeout(self._call_s_max) as limit:
                return await asyncio.wrap_future(call)
        except TimeoutError:
            if limit.expired():
                raise TimeoutError(f"no answer within {self._call_s_max:g} s") from None
            raise
        finally:
            with self._lock:
                self._waiting.pop(call, None)

    def submit(self, work: Callable[[], T]) -> Future[T]:
        """Like `run`, for a caller that cannot await. That caller limits its wait itself."""
        call: Future[T] = Future()
        with self._lock:
            if self._thread_count < self._threads_max:
                try:
                    threading.Thread(target=self._serve, name=self._name, daemon=True).start()
                except RuntimeError as error:  # the process is at its limit of threads
                    raise OSError(None, str(error)) from None
                self._thread_count += 1
            self._waiting[call] = work
        return call

    def _serve(self) -> None:
        run_on_any_core()
        while True:
            with self._lock:
                if not self._waiting:
                    self._thread_count -= 1
                    return
                call = next(iter(self._waiting))
                work = self._waiting.pop(call)
            if call.set_running_or_notify_cancel():
                try:
                    call.set_result(work())
                except BaseException as error:  # noqa: BLE001 - the caller gets it
                    call.set_exception(error)
