"""Remembers the unexpected exceptions of background work, so that health can report those that recur.

Periodic tasks report their failures and successes. The event loop's exception handler reports every other task and
callback whose exception nobody has handled. `start_task` gives each task the report that suits its kind.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from math import inf
from traceback import walk_tb
from typing import Any
from weakref import WeakKeyDictionary

# A failure recurs if it is repeated after at least this long. Many failures at one moment count as one.
RECURS_AFTER_S = 5.0
# A failure is forgotten this long after a success, so that a task which fails every other time is reported, too.
SETTLED_S = 15.0
# Work that reports no successes counts as repaired when it has not failed for this long.
QUIET_S = 600.0


@dataclass(slots=True)
class _Failure:
    cause: str
    first_s: float
    last_s: float
    forgotten_s: float
    # The subjects that have not succeeded since they failed.
    subjects: set[Hashable]


class TaskFailures:
    """The failures of one node. The names of tasks are constants or contain a node id, which limits their number.

    A task can work on several subjects, such as partitions. The success of one does not end the failure of another."""

    def __init__(self) -> None:
        self._failures: dict[str, _Failure] = {}
        # The cause of each crash, by the name of the task.
        self.crashed: dict[str, str] = {}

    def failed(
        self, name: str, error: BaseException, now_s: float, *, kept_s: float = inf, subject: Hashable = None
    ) -> None:
        """The failure is kept until `succeeded`, or for `kept_s`."""
        former = self._failures.get(name)
        first_s, subjects = now_s, set[Hashable]()
        if former is not None and now_s < former.forgotten_s:
            first_s, subjects = former.first_s, former.subjects
        subjects.add(subject)
        self._failures[name] = _Failure(_cause_of(error), first_s, now_s, now_s + kept_s, subjects)

    def succeeded(self, name: str, now_s: float, *, subject: Hashable = None) -> None:
        if (failure := self._failures.get(name)) is not None:
            failure.subjects.discard(subject)
            if not failure.subjects:
                failure.forgotten_s = min(failure.forgotten_s, now_s + SETTLED_S)

    def failing_subjects(self, name: str) -> set[Hashable]:
        return set(self._failures[name].subjects) if name in self._failures else set()

    def recurring(self, now_s: float) -> dict[str, str]:
        """The cause of each recurring failure, by the name of its task."""
        return {
            name: each.cause
            for name, each in self._failures.items()
            if each.last_s - each.first_s >= RECURS_AFTER_S and now_s < each.forgotten_s
        }


_OF_LOOPS: WeakKeyDictionary[asyncio.AbstractEventLoop, TaskFailures] = WeakKeyDictionary()


def failures_of(loop: asyncio.AbstractEventLoop) -> TaskFailures:
    """Each node has an event loop of its own, also where several nodes share a process."""
    return _OF_LOOPS.setdefault(loop, TaskFailures())


def note_failure(loop: asyncio.AbstractEventLoop, name: str, error: BaseException, subject: Hashable = None) -> None:
    """Report the failure of work that may never run again. The caller logs it."""
    failures_of(loop).failed(name, error, loop.time(), kept_s=QUIET_S, subject=subject)


def note_success(loop: asyncio.AbstractEventLoop, name: str, subject: Hashable = None) -> None:
    failures_of(loop).succeeded(name, loop.time(), subject=subject)


def note_unhandled(loop: asyncio.AbstractEventLoop, context: Mapping[str, Any]) -> None:
    """For the loop's exception handler. Errors of connections are left out, because any client can cause them."""
    error = context.get("exception")
    if error is not None and ("handle" in context or isinstance(context.get("future"), asyncio.Task)):
        note_failure(loop, _origin_of(error), error)


def report_failure(task: asyncio.Task[Any]) -> None:
    """The done callback of a task that nothing awaits, but that is started again."""
    if not task.cancelled() and (error := task.exception()) is not None:
        loop = task.get_loop()
        note_failure(loop, _origin_of(error), error)
        loop.call_exception_handler({"message": f"background task {task.get_name()!r} failed", "exception": error})


def report_crash(task: asyncio.Task[Any]) -> None:
    """The done callback of a task that nothing awaits or restarts. Health reports its exception until the node stops.

    asyncio would not even log the exception while the task's owner keeps a reference to it."""
    if not task.cancelled() and (error := task.exception()) is not None:
        loop, name = task.get_loop(), task.get_name()
        failures_of(loop).crashed[name] = _cause_of(error)
        loop.call_exception_handler({"message": f"background task {name!r} has crashed", "exception": error})


def raise_if_stopping(error: BaseException) -> None:
    """For a task that survives every exception, including a Rust library's panic, which is no `Exception`.

    A CancelledError ends the task only if the task itself was cancelled, and not merely a future that it awaited."""
    if isinstance(error, GeneratorExit | KeyboardInterrupt):
        raise error
    if (task := asyncio.current_task()) is not None and task.cancelling():
        raise error


def _cause_of(error: BaseException) -> str:
    """Leaves out the message, which can contain secrets or records."""
    name = type(error).__name__
    return f"{name}: {os.strerror(error.errno)}" if isinstance(error, OSError) and error.errno else name


def _origin_of(error: BaseException) -> str:
    """The outermost function that does not merely run others. The name of a task can contain that of a group."""
    for frame, _ in walk_tb(error.__traceback__):
        if not frame.f_globals.get("__name__", "").startswith(("asyncio", "uvloop", f"{__package__}.")):
            return frame.f_code.co_qualname
    return "event loop"
