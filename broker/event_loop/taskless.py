"""Runs short coroutines without a task, which would cost as much as their work, and an event-loop iteration.

Python 3.11 has no eager tasks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from types import CodeType
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])

# By `id`, because the hash of a code object is calculated at each use.
_marked: dict[int, CodeType] = {}


def taskless(function: F) -> F:
    """Marks a coroutine function that only awaits futures. It must never reach `asyncio.timeout` or a `TaskGroup`.

    A coroutine that wraps this one does not inherit the mark."""
    _marked[id(function.__code__)] = function.__code__
    return function


def is_taskless(coroutine: Any) -> bool:
    return id(coroutine.cr_code) in _marked


def run_taskless(coroutine: Coroutine[Any, Any, None], loop: asyncio.AbstractEventLoop, _done: object = None) -> None:
    """Run `coroutine` now until it waits, and continue it when its future is done. It must handle its errors."""
    try:
        future = coroutine.send(None)
    except (StopIteration, asyncio.CancelledError):
        return
    if future is None:  # `asyncio.sleep(0)`
        loop.call_soon(run_taskless, coroutine, loop)
    else:
        future._asyncio_future_blocking = False  # as a task does, so that others can await it
        future.add_done_callback(partial(run_taskless, coroutine, loop))
