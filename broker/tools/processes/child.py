"""Starts a program of this project in a child process, which ends with its parent."""

from __future__ import annotations

import ctypes
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping
from typing import Any

from millstream.broker.tools.processes.channel import Channel
from millstream.broker.tools.python_command import python_command
from millstream.diagnostics_signal import diagnostics_blocked

# From Linux's <sys/prctl.h>.
PR_SET_PDEATHSIG = 1
# Only the supervisor reports to the service manager.
_NOT_INHERITED = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")


class Child:
    """Runs `main` of a module, which calls `connect_to_parent` first. `title` is what `ps` shows."""

    def __init__(self, module: str, title: str) -> None:
        own, other = socket.socketpair()
        with other, diagnostics_blocked():
            self._process = subprocess.Popen(
                [*python_command(module), title, str(other.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[other.fileno()],
                env={key: value for key, value in os.environ.items() if key not in _NOT_INHERITED},
                # Ctrl-C on the terminal reaches only the supervisor, which then stops the others in order.
                start_new_session=True,
            )
        self.channel = Channel(own)
        self.pid = self._process.pid

    def poll(self) -> int | None:
        """The exit status, or None while the process runs."""
        return self._process.poll()

    def send(self, number: signal.Signals) -> None:
        self._process.send_signal(number)
        if number != signal.SIGKILL:
            self._process.send_signal(signal.SIGCONT)  # a paused process handles no other signal

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


def connect_to_parent(on_message: Callable[[Mapping[str, Any]], None]) -> tuple[Channel, Mapping[str, Any]]:
    """Returns the channel to the parent, and its first message. `on_message` gets the later ones, on another thread.

    From now on, this process ends like after `kill -9` when its parent has ended, for whatever reason. Otherwise, it
    would keep the ports and the data directory that the next start needs."""
    channel = Channel(socket.socket(fileno=int(sys.argv[-1])))
    signal_when_parent_ends(signal.SIGKILL)
    messages = iter(channel)
    first = next(messages, None)
    if first is None:
        os._exit(1)

    def follow() -> None:
        for message in messages:
            on_message(message)
        os.kill(os.getpid(), signal.SIGKILL)

    threading.Thread(target=follow, name="supervisor", daemon=True).start()
    return channel, first


def signal_when_parent_ends(number: signal.Signals) -> None:
    """Let the kernel send this signal, which also reaches a process that is paused or hangs. Only Linux can do that."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, number)
