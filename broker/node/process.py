"""Runs one node in this process: event loop, signals and exit status."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from types import FrameType
from typing import Any, NoReturn

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.event_loop.task_failures import note_unhandled
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.node.node import Node
from millstream.broker.node.optional_parts import memory_shares_of_extensions
from millstream.broker.node.signal_dumps import SignalDumps
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.platform.descriptors import ignore_failed_accepts
from millstream.broker.platform.heap import FREED_BYTES_KEPT, keep_freed_memory
from millstream.broker.platform.memory import MemoryShares
from millstream.broker.platform.page_cache import allows_mincore
from millstream.broker.platform.platform import Platform
from millstream.broker.platform.service_manager import READY, STOPPING, Reports, ServiceManager
from millstream.broker.platform.standard_streams import drain_standard_streams
from millstream.diagnostics_signal import block_diagnostics, ignore_diagnostics

logger = logging.getLogger(__name__)

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)

# A callback for `serve --processes`, called when the controller has registered this node. Its future completes when the
# other processes have joined, too. The node serves clients from then on, or after `JOINED_WAIT_S_MAX`.
OnJoined = Callable[[], Future[None]]
JOINED_WAIT_S_MAX = 10.0


def run_node(
    config: BrokerConfig,
    *,
    on_ready: Callable[[Node], None] = lambda node: None,
    on_stopping: Callable[[signal.Signals], None] = lambda number: None,
    reports: Reports | None = None,
    other_processes: Mapping[int, int] | None = None,
    process_count: int = 1,
    on_joined: OnJoined | None = None,
    on_checked: Callable[[], None] = lambda: None,
) -> int:
    """Serve until SIGINT or SIGTERM, and return the exit status. A second signal ends the process like `kill -9`.

    SIGUSR1 writes the stacks of all threads and the state of the node to the log.

    `reports` gets the state of the node. The default is the service manager that started this process.
    `other_processes` has the admin ports of the other nodes of `serve --processes`.
    `process_count` is the number of nodes that share the memory of the control group.
    `on_checked` is called after the checks of the data directory, before anything in it changes.
    `on_joined` is called when the controller has registered this node.

    Raises the exceptions of `Node.start` and `Node.set_up`.
    """
    block_diagnostics()
    memory = MemoryShares(MemoryShares.of_process(process_count).limit_bytes, memory_shares_of_extensions(config))
    keep_freed_memory(memory.share(FREED_BYTES_KEPT))
    _tune_garbage_collector()
    allows_mincore()  # now, so that the event loop does not wait for the answer
    try:
        with asyncio.Runner(loop_factory=_new_loop) as runner:
            platform = Platform(memory=memory)
            node = partial(Node, config, platform, other_processes=other_processes, on_checked=on_checked)
            return runner.run(_serve(node, on_ready, on_stopping, on_joined, reports or ServiceManager(os.environ)))
    finally:
        ignore_diagnostics()


def _new_loop() -> asyncio.AbstractEventLoop:
    loop: asyncio.AbstractEventLoop
    try:
        import uvloop
    except ImportError:
        loop = asyncio.new_event_loop()
    else:
        loop = uvloop.new_event_loop()
    # Worker threads may run on any CPU core. If the event loop is pinned to one core, they must not compete for it.
    loop.set_default_executor(ThreadPoolExecutor(thread_name_prefix="asyncio", initializer=run_on_any_core))
    return loop


def warn_of_interpreter_lock() -> None:
    """Warn if free-threaded Python runs with the GIL. Importing a package that needs the GIL switches it on."""
    if "t" in sys.abiflags and getattr(sys, "_is_gil_enabled", bool)():
        logger.warning(
            "this free-threaded Python runs with the interpreter's lock, so threads wait for each other: a package "
            "does not support it (Python's RuntimeWarning names the package), or PYTHON_GIL is 1"
        )


def end_process(status: int) -> NoReturn:
    """End the process without destroying all objects, which takes long on a node with many partitions."""
    drain_standard_streams()
    os._exit(status)


async def _serve(
    new_node: Callable[[], Node],
    on_ready: Callable[[Node], None],
    on_stopping: Callable[[signal.Signals], None],
    on_joined: OnJoined | None,
    reports: Reports,
) -> int:
    reports.notify(status="recovering the logs, or waiting for a controller")
    node = new_node()
    loop = asyncio.get_running_loop()
    SignalDumps(loop, node.describe).start()
    # Until the node has joined its cluster, SIGTERM ends the process at once. That needs a handler, because process 1
    # of a container ignores SIGTERM without one.
    signal.signal(signal.SIGTERM, _end_by_signal)
    if on_joined is None:
        await node.start()
        _stop_on_signals(node, loop, on_stopping)
    else:
        await node.start(partial(_wait_for_others, node, on_joined, on_stopping, reports))
    try:
        await node.set_up()
    except ConfigError:
        await node.stop()
        raise
    warn_of_interpreter_lock()
    loop.set_exception_handler(_report_exception)
    gc.freeze()  # exclude the loaded state from garbage collection
    if not node.stop_requested.is_set():
        on_ready(node)
        reports.notify(READY, status="serving clients")
    reports.feed_watchdog(loop)
    with node.watch_event_loop():
        await node.stop_requested.wait()
    reports.notify(STOPPING, status=node.failure or "moving leadership to other nodes, and closing the logs")
    if node.failure:
        await node.leave()
        logger.critical(
            "this node stops, because other brokers have its data: start it again when its disk is writable"
        )
        return 1
    await node.stop()
    return 1 if node.has_storage_failed else 0


def _report_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    note_unhandled(loop, context)
    ignore_failed_accepts(loop, context)


async def _wait_for_others(
    node: Node, on_joined: OnJoined, on_stopping: Callable[[signal.Signals], None], reports: Reports
) -> None:
    """Wait until the other nodes of `serve --processes` have joined the cluster.

    A signal ends the wait. The node then finishes its start, and stops in order."""
    _stop_on_signals(node, asyncio.get_running_loop(), on_stopping)
    stop_requested = start_task(node.stop_requested.wait(), TaskKind.AWAITED)
    either: set[asyncio.Future[Any]] = {asyncio.wrap_future(on_joined()), stop_requested}
    reports.notify(status="waiting for the other processes")
    done, _ = await asyncio.wait(either, timeout=JOINED_WAIT_S_MAX, return_when=asyncio.FIRST_COMPLETED)
    stop_requested.cancel()
    if not done:
        logger.warning(
            "other processes have not started within %g s, so this one serves clients without them: topics that are "
            "created until then get no partitions there",
            JOINED_WAIT_S_MAX,
        )


def _stop_on_signals(
    node: Node, loop: asyncio.AbstractEventLoop, on_stopping: Callable[[signal.Signals], None]
) -> None:
    def asked_to_stop(number: signal.Signals) -> None:
        if node.stop_requested.is_set():
            return
        node.stop_requested.set()
        for again in STOP_SIGNALS:
            # The event loop may be busy closing logs, so Python itself handles the second signal. The loop still wakes
            # at a signal, and Python runs its handler then.
            signal.signal(again, _end_by_signal)
        on_stopping(number)

    for number in STOP_SIGNALS:
        loop.add_signal_handler(number, asked_to_stop, number)


def _end_by_signal(number: int, frame: FrameType | None) -> NoReturn:
    """End the process as the default action of the signal does. Process 1 of a container ignores default actions, so it
    exits with the same status instead."""
    signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)
    os._exit(128 + number)


def _tune_garbage_collector() -> None:
    """Make the garbage collector run rarely, and skip all objects that exist now.

    Requests create no reference cycles, and partitions, connections and coordinators break theirs when they close. With
    the default settings the collector takes about a tenth of the CPU time of a small produce request.
    """
    gc.freeze()
    # Collect the second generation often. Otherwise the objects of a large request cause one long pause.
    gc.set_threshold(50_000, 2, 1000)
    gc.enable()
