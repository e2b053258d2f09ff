"""Runs work that waits for brokers on a thread of its own.

In the node's pool of worker threads, such work could take all threads. The node needs one of them to check a large
batch, so the work would wait for itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from millstream.broker.event_loop.background import shared
from millstream.broker.platform.core_sharing import run_on_any_core

T = TypeVar("T")


async def on_own_thread(work: Callable[[], T]) -> T:
    """Returns the result of `work`. The caller limits how many run at the same time.

    If the caller is cancelled, this waits for the thread first, so that its client is not closed while it is used."""
    thread = ThreadPoolExecutor(1, "console-client", initializer=run_on_any_core)
    running = asyncio.get_running_loop().run_in_executor(thread, work)
    thread.shutdown(wait=False)
    try:
        return await shared(running)
    except asyncio.CancelledError:
        await asyncio.wait([running])
        raise
