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
from millstream.broker.tools.cli.serve import run_and_exit, started
from millstream.broker.tools.processes.channel import Channel
from millstream.broker.tools.processes.child import connect_to_parent

if TYPE_CHECKING:
    import asyncio

ALIVE_S = 10.0


def main() -> None:
    gc.disable()  # garbage collection during the imports would find nothing to free
    # Import the broker before waiting for the supervisor's settings, which may arrive only after process 0 has started.
    import millstream.broker.node.process  # noqa: F401

    admin_ports: dict[int, int] = {}
    all_checked: Future[None] = Future()
    all_joined: Future[None] = Future()

    def update(message: Mapping[str, Any]) -> None:
        if "all_checked" in message:
            all_checked.set_result(None)
            return
        if "all_joined" in message:
            all_joined.set_result(None)
            return
        current = {int(index): port for index, port in message["admin_ports"].items()}
        admin_ports.update(current)
        for former in admin_ports.keys() - current.keys():
            del admin_ports[former]

    channel, first = connect_to_parent(update)
    log_to_stderr(first["log_level"], f"node {first['settings']['node.id']}")
    sys.exit(exit_code_of(lambda: _run(first, channel, admin_ports, all_checked, all_joined)))


def _run(
    first: Mapping[str, Any],
    channel: Channel,
    admin_ports: Mapping[int, int],
    all_checked: Future[None],
    all_joined: Future[None],
) -> None:
    def on_checked() -> None:
        channel.send(checked=True)
        all_checked.result()

    def on_joined() -> Future[None]:
        channel.send(joined=True)
        return all_joined

    config = BrokerConfig.from_properties(first["settings"])
    run_and_exit(
        config,
        on_ready=lambda node: channel.send(ready=asdict(started(config, node))),
        on_stopping=_ignore_stop_signals,
        reports=_Reports(channel),
        other_processes=admin_ports if first["is_first"] else None,
        process_count=first["process_count"],
        on_joined=on_joined,
        on_checked=on_checked,
    )


def _ignore_stop_signals(first: signal.Signals) -> None:
    """Ignore SIGTERM and SIGINT after the first one.

    Another signal would end this process like `kill -9`. Service managers may send one to all processes, in addition to
    that of the supervisor."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)


class _Reports:
    def __init__(self, channel: Channel) -> None:
        self._channel = channel

    def notify(self, *states: str, status: str = "") -> None:
        self._channel.send(status=status)

    def feed_watchdog(self, loop: asyncio.AbstractEventLoop) -> None:
        self._channel.send(alive=True)
        loop.call_later(ALIVE_S, self.feed_watchdog, loop)
