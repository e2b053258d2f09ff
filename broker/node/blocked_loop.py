"""Disconnects the clients of a node whose event loop is blocked, for example in a write to a disk that hangs.

Such a node sends no heartbeats, so other brokers take over. But the kernel keeps its connections open and accepts new
ones, and clients would wait for their timeouts of up to a minute. A thread therefore ends these connections. Clients
then ask another broker, as after a crash. The node itself continues when the call returns.

The thread counts its own checks, so a pause of the whole process does not count. It touches no object of the event
loop: it finds the sockets among the descriptors of the process, and closes only its own duplicates.

The thread disconnects the clients after a session timeout, and only if another broker is active.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import sys
import threading
from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress

from millstream.broker.network.listener import BACKLOG

logger = logging.getLogger(__name__)

CHECK_S = 0.25
# How often new connections are turned away while the event loop is blocked.
REFUSAL_S = 0.02
DESCRIPTORS = "/dev/fd"


class BlockedLoopWatch:
    """Watches the running event loop during a `with` block. `ports` are those of the listeners for clients.

    `has_successors` returns whether other brokers can take over. Otherwise, waiting is the best that clients can do."""

    def __init__(self, ports: Collection[int], *, limit_s: float, has_successors: Callable[[], bool]) -> None:
        self._ports = ports
        self._limit_s = limit_s
        self._has_successors = has_successors
        self._loop = asyncio.get_running_loop()
        self._loop_thread_id = threading.get_ident()
        self._answered = threading.Event()
        self._stopped = threading.Event()
        self._may_disconnect = False
        self._thread = threading.Thread(target=self._run, name="blocked-loop", daemon=True)

    def __enter__(self) -> None:
        self._answer()
        self._thread.start()

    def __exit__(self, *error: object) -> None:
        self._stopped.set()
        self._answered.set()
        self._thread.join()

    def _answer(self) -> None:
        self._may_disconnect = self._has_successors()
        self._answered.set()

    def _run(self) -> None:
        blocked_s, place = 0.0, ""
        while not self._stopped.wait(CHECK_S):
            if self._answered.is_set():
                self._answered.clear()
                self._loop.call_soon_threadsafe(self._answer)
                blocked_s = 0.0
                continue
            former, place = place, self._place_of_loop()
            # An event loop that moves on is only busy, and will answer by itself.
            blocked_s = blocked_s + CHECK_S if place == former else 0.0
            if blocked_s >= self._limit_s and self._may_disconnect:
                self._disconnect_until_answered(place)

    def _place_of_loop(self) -> str:
        frame = sys._current_frames()[self._loop_thread_id]
        return f"{frame.f_code.co_qualname} ({os.path.basename(frame.f_code.co_filename)}:{frame.f_lineno})"

    def _disconnect_until_answered(self, place: str) -> None:
        message = (
            f"this node has been blocked for {self._limit_s:g} s in {place}: disconnecting its clients until it "
            "continues, so that they turn to other brokers. Check the disk, and the log of the system"
        )
        # The log may be on the disk that hangs.
        threading.Thread(target=logger.error, args=("%s", message), name="blocked-loop-log", daemon=True).start()
        with ExitStack() as stack:
            listening = self._end_connections(stack)
            while not self._answered.wait(REFUSAL_S):
                for each in listening:
                    with suppress(OSError):  # no further client waits
                        for _ in range(BACKLOG):
                            each.accept()[0].close()
        self._loop.call_soon_threadsafe(logger.warning, "this node is no longer blocked, and accepts clients again")

    def _end_connections(self, stack: ExitStack) -> list[socket.socket]:
        """Returns duplicates of the listening sockets, which `stack` closes."""
        listening, names = [], []
        with suppress(OSError):  # no descriptor is free
            names = os.listdir(DESCRIPTORS)
        for descriptor in map(int, names):
            with suppress(OSError):  # it is no socket, or was closed meanwhile
                if not self._is_for_clients(descriptor):
                    continue
                with socket.socket(fileno=os.dup(descriptor)) as duplicate:
                    # If the event loop has continued, the number may belong to another socket by now.
                    if not self._is_for_clients(duplicate.fileno()):
                        continue
                    if _is_connected(duplicate):
                        duplicate.shutdown(socket.SHUT_RDWR)
                    else:
                        listening.append(stack.enter_context(socket.socket(fileno=duplicate.detach())))
        return listening

    def _is_for_clients(self, descriptor: int) -> bool:
        borrowed = socket.socket(fileno=descriptor)
        try:
            return borrowed.family in (socket.AF_INET, socket.AF_INET6) and borrowed.getsockname()[1] in self._ports
        finally:
            borrowed.detach()


def _is_connected(candidate: socket.socket) -> bool:
    try:
        candidate.getpeername()
    except OSError:
        return False
    return True
