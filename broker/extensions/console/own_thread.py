"""Runs blocking Kafka client calls and checks of values outside the node's pool of worker threads.

Such calls could occupy every thread of the pool while they wait for this node's response. The node needs a thread of
the pool to validate a large batch before it responds, so that would be a deadlock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from millstream.broker.event_loop.background import result_of_thread
from millstream.broker.platform.cores import run_on_any_core

T = TypeVar("T")

# For checks of single values, which can take seconds with a JSON schema. Each one occupies a process.
CHECKERS = ThreadPoolExecutor(2, "console-checks", initializer=run_on_any_core)


async def on_own_thread(work: Callable[[], T]) -> T:
    """Run `work` on a new thread, and return its result. The caller must limit the number of concurrent calls.

    If the caller is cancelled, this first waits for `work` to end. Otherwise the caller could close a Kafka client that
    `work` still uses."""
    thread = ThreadPoolExecutor(1, "console-client", initializer=run_on_any_core)
    running = asyncio.get_running_loop().run_in_executor(thread, work)
    thread.shutdown(wait=False)
    return await result_of_thread(running)
