"""Starts every task of a node, so that none can crash unnoticed.

asyncio logs the exception of a task only when it frees the task, which never happens while an owner keeps it. So ruff
and `tests/style/test_modules.py` forbid the other ways to start one. A cancellation is never reported.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from enum import Enum, auto
from functools import partial
from typing import Any, TypeVar

from millstream.broker.event_loop.task_failures import report_crash, report_failure

T = TypeVar("T")


class TaskKind(Enum):
    """What becomes of an exception that ends a task."""

    # Nothing does its work again. The exception is logged, and health reports it under the task's name until the node
    # stops. So that name must not contain the name of a topic or a group.
    VITAL = auto()
    # The next occasion starts another task. The exception is logged, and health reports it if it recurs.
    ROUTINE = auto()
    # The caller takes the result or the exception, by `await` or in a done callback. Nothing is reported here.
    AWAITED = auto()


def start_task(
    work: Coroutine[Any, Any, T],
    kind: TaskKind,
    *,
    name: str | None = None,
    loop: asyncio.AbstractEventLoop | None = None,
    kept_in: set[asyncio.Task[T]] | None = None,
) -> asyncio.Task[T]:
    """Run `work` as a task of `loop`, or of the running loop.

    asyncio keeps only a weak reference to a task. So keep the result, or pass a set, which contains the task until it
    ends."""
    task = (loop or asyncio.get_running_loop()).create_task(work, name=name)
    if kept_in is not None:
        kept_in.add(task)
    if kept_in is not None or kind is not TaskKind.AWAITED:
        task.add_done_callback(partial(_ended, kind, kept_in))
    return task


def _ended(kind: TaskKind, kept_in: set[asyncio.Task[T]] | None, task: asyncio.Task[T]) -> None:
    if kept_in is not None:
        kept_in.discard(task)
    if kind is TaskKind.ROUTINE:
        report_failure(task)
    elif kind is TaskKind.VITAL:
        report_crash(task)
