"""Runs blocking calls to other clusters, which must not delay a stop.

The process waits for the threads of `asyncio.to_thread` before it exits, however many requests they still have to send.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import ParamSpec, TypeVar

from millstream.broker.platform.cores import run_on_any_core

P = ParamSpec("P")
T = TypeVar("T")


async def in_daemon_thread(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """`work` continues after a cancellation until the process exits, so it must not use the node's files."""
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            run_on_any_core()
            result.set_result(work(*args, **kwargs))
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            result.set_exception(error)

    threading.Thread(target=run, name="mirror-call", daemon=True).start()
    return await asyncio.wrap_future(result)
