"""Decides which processes `millstream serve` runs, and prepares what they share."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from millstream.broker.config import BrokerConfig
from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.platform.data_directory import LOCK_FILE, wait_for_lock
from millstream.broker.platform.ports import reserve_port
from millstream.broker.tools.processes import Started
from millstream.broker.tools.processes.moves import Moves, remove_remains
from millstream.broker.tools.processes.plan import former_processes, plan_processes, process_count
from millstream.broker.tools.processes.supervisor import Supervisor
from millstream.wal import OsFilesystem

# How long a start waits for the processes of a killed supervisor to end and unlock their data directories.
FORMER_END_S = 5.0


def run_service(
    config: BrokerConfig,
    *,
    log_level: str,
    on_ready: Callable[[Started], None],
    on_stopping: Callable[[signal.Signals], None],
) -> int | None:
    """Run all processes until they stop, and return the exit status. None if an ordinary node is enough.

    Raises ConfigError if they could not run together."""
    count = process_count(config)
    former = [index for index in former_processes(config) if index >= count]
    if count == 1 and not former:
        # Remove leftover files, in case the service crashed just after its last additional process had left.
        remove_remains(os.path.join(config.data_directory, PROCESSES_DIRECTORY))
        return None
    # The controller's port stays reserved, so that process 0 can use it again after a failure.
    with closing(reserve_port(0)) as reserved:
        plans = plan_processes(
            config, count, former=former, controller_port=reserved.port, own_connections=_needs_own_connections(config)
        )
        _wait_for_former_processes([plan.directory for plan in plans])
        return Supervisor(
            plans,
            Moves(config.data_directory, count, has_former=bool(former), log_level=log_level),
            log_level=log_level,
            on_ready=on_ready,
            on_stopping=on_stopping,
        ).run()


def _needs_own_connections(config: BrokerConfig) -> bool:
    if not config.controller_listeners or not config.is_broker:
        return False
    # Imported late: it loads much of a node, which the supervisor otherwise does without.
    from millstream.broker.tools.processes.own_connections import needs_own_connections

    return needs_own_connections(config, OsFilesystem())


def _wait_for_former_processes(directories: Sequence[str]) -> None:
    """Wait briefly until the data directories are unlocked.

    After `kill -9`, the processes of the former supervisor may still be ending. If a directory stays locked, its node
    refuses to start later."""
    deadline = time.monotonic() + FORMER_END_S
    for directory in directories:
        with suppress(OSError), open(os.path.join(directory, LOCK_FILE), "r+b") as lock:
            wait_for_lock(lock.fileno(), deadline)
