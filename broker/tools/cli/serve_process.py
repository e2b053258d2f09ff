"""Runs one of the nodes of `millstream serve --processes N`. Its supervisor starts this program."""

from __future__ import annotations

import gc
import signal
import sys
from collections.abc import Mapping
from concurrent.futures import Future
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from millstream.broker.config import BrokerConfig
from millstream.broker.tools.cli.app import exit_code_of
from millstream.broker.tools.cli.node_log import log_to_stderr
from millstream.broker.tools.cli.serve import started
from millstream.broker.tools.processes.child import connect_to_parent

if TYPE_CHECKING:
    import asyncio

ALIVE_S = 10.0


def main() -> None:
    gc.disable()  # garbage collection during the imports would find nothing to free
    sys.exit(exit_code_of(_run))


def _run() -> None:
    # Import the broker before waiting for the supervisor's settings, which may arrive only after process 0 has started.
    from millstream.broker.node.process import end_process, run_node

    supervisor = _Supervisor()
    task = supervisor.task
    log_to_stderr(task["log_level"], f"node {task['settings']['node.id']}")
    config = BrokerConfig.from_properties(task["settings"])
    status = run_node(
        config,
        on_ready=lambda node: supervisor.channel.send(ready=asdict(started(config, node))),
        on_stopping=_ignore_stop_signals,
        reports=supervisor,
        other_processes=supervisor.admin_ports if task["is_first"] else None,
        process_count=task["process_count"],
        on_joined=lambda: supervisor.reached("joined"),
        on_checked=lambda: supervisor.reached("checked").result(),
    )
    end_process(status)


def _ignore_stop_signals(first: signal.Signals) -> None:
    """Ignore SIGTERM and SIGINT after the first one.

    Another signal would end this process like `kill -9`. Service managers may send one to all processes, in addition to
    that of the supervisor."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)


class _Supervisor:
    """The supervisor, as a node sees it. channel.py explains the messages."""

    def __init__(self) -> None:
        self.admin_ports: dict[int, int] = {}
        self._permissions: dict[str, Future[None]] = {"all_checked": Future(), "all_joined": Future()}
        self.channel, self.task = connect_to_parent(self._receive)

    def _receive(self, message: Mapping[str, Any]) -> None:
        for name in message.keys() & self._permissions.keys():
            self._permissions[name].set_result(None)
        if "admin_ports" in message:
            current = {int(index): port for index, port in message["admin_ports"].items()}
            self.admin_ports.update(current)
            for former in self.admin_ports.keys() - current.keys():
                del self.admin_ports[former]

    def reached(self, step: str) -> Future[None]:
        """Report that the node is `checked` or `joined`. The future completes when it may go on."""
        self.channel.send(**{step: True})
        return self._permissions[f"all_{step}"]

    def notify(self, *states: str, status: str = "") -> None:
        self.channel.send(status=status)

    def feed_watchdog(self, loop: asyncio.AbstractEventLoop) -> None:
        self.channel.send(alive=True)
        loop.call_later(ALIVE_S, self.feed_watchdog, loop)
