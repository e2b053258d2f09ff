"""Starts the processes of a service, keeps them running, and stops them together.

    loading → starting → serving
                  ↓          ↓
               refused     failed → waits → loading

A process that fails is started again, with a pause that grows. The others go on serving.

A process "refuses" if it exits with an error before it serves clients, for example because of a wrong configuration.
While the service is starting, the whole service then ends with the same exit status. Once the service has been ready,
such a process gets up to `REFUSALS_MAX` attempts.

Process 0 starts first, because the others of a new cluster need its controller, and it stops last. At the start of the
service, no process changes its files before all have checked theirs: one of them may have those of a newer version.
"""

from __future__ import annotations

import logging
import os
import selectors
import signal
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NoReturn

from millstream.broker.platform.cores import bind_event_loop
from millstream.broker.platform.service_manager import ALIVE, READY, STOPPING, ServiceManager
from millstream.broker.tools.processes import Started
from millstream.broker.tools.processes.member import Member
from millstream.broker.tools.processes.moves import Moves
from millstream.broker.tools.processes.plan import ProcessPlan, without_setup
from millstream.diagnostics_signal import DIAGNOSTICS, ignore_diagnostics, unblock_diagnostics

logger = logging.getLogger(__name__)

NODE_PROGRAM = "millstream.broker.tools.cli.serve_process"

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
# Exit codes of a node that cannot start: 1 for a failure, 2 for a wrong configuration.
REFUSED = (1, 2)
# The supervisor gives up on a process after this many failed starts. With the pauses between them, that takes about
# seven minutes, in which a full disk may get space again.
REFUSALS_MAX = 20
# A process whose event loop hangs for this long is killed. It first writes its stacks to the log.
HANGS_S = 60.0
DIAGNOSTICS_S = 2.0


class Supervisor:
    """Starts, watches and stops the processes. `on_ready` is called once, when all processes serve clients."""

    def __init__(
        self,
        plans: Sequence[ProcessPlan],
        moves: Moves,
        *,
        log_level: str,
        on_ready: Callable[[Started], None],
        on_stopping: Callable[[signal.Signals], None],
    ) -> None:
        self._members = [Member(plan) for plan in plans]
        self._moves = moves
        self._log_level = log_level
        self._on_ready = on_ready
        self._on_stopping = on_stopping
        self._service_manager = ServiceManager(os.environ)
        self._alive_at_s = 0.0
        self._selector = selectors.DefaultSelector()
        self._was_ready = self._is_stopping = False
        self._status = 0

    def run(self) -> int:
        """Returns the exit status of the service."""
        signals, waker = socket.socketpair()
        for each in (signals, waker):
            each.setblocking(False)
        self._selector.register(signals, selectors.EVENT_READ)
        signal.set_wakeup_fd(waker.fileno())
        for number in (*STOP_SIGNALS, DIAGNOSTICS, signal.SIGCHLD):
            # Python writes a signal to the wakeup descriptor only if it has a handler, so install an empty one.
            signal.signal(number, lambda number, frame: None)
        unblock_diagnostics()
        while not self._is_stopping or any(member.child for member in self._members):
            self._start_and_stop(time.monotonic())
            for key, _ in self._selector.select(self._time_left_s()):
                if key.fileobj is signals:
                    for received in signals.recv(100):
                        self._handle(signal.Signals(received))
                else:
                    self._receive(key.data)
            self._notice_ends()
        ignore_diagnostics()
        self._moves.stop()
        return self._status

    # --- signals ---------------------------------------------------------------------------------------------------

    def _handle(self, number: signal.Signals) -> None:
        if number == DIAGNOSTICS:
            for member in self._members:
                if member.child is not None:
                    member.child.send(number)
        elif number in STOP_SIGNALS:
            if self._is_stopping:
                self._end_at_once(number)
            self._on_stopping(number)
            self._stop(0)

    def _end_at_once(self, number: signal.Signals) -> NoReturn:
        """Kill all child processes, and end this process as if it had no handler for the signal `number`."""
        for member in self._members:
            if member.child is not None:
                member.child.kill()
        self._moves.stop()
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
        os._exit(128 + number)  # reached as PID 1 of a container, which a signal without a handler does not end

    def _stop(self, status: int) -> None:
        self._is_stopping = True
        self._status = status
        self._service_manager.notify(STOPPING, status="moving leadership to other nodes, and closing the logs")
        self._moves.stop()
        for member in self._members[1:]:
            member.stop()

    # --- what is due -----------------------------------------------------------------------------------------------

    def _start_and_stop(self, now_s: float) -> None:
        if self._is_stopping:
            if not any(member.child for member in self._members[1:]):
                self._members[0].stop()
            return
        for member in self._members:
            if member.start_at_s is not None and member.start_at_s <= now_s:
                child = member.load(NODE_PROGRAM, now_s)
                if child is not None:
                    self._selector.register(child.channel, selectors.EVENT_READ, member)
            if member.child is not None and not member.has_settings:
                self._begin(member)
            self._end_if_it_hangs(member, now_s)
        self._allow_changes()
        if self._was_ready:
            self._moves.proceed(self._members, now_s)
        if self._service_manager.watchdog_s and now_s >= self._alive_at_s:
            self._service_manager.notify(ALIVE)
            self._alive_at_s = now_s + self._service_manager.watchdog_s / 2

    def _time_left_s(self) -> float | None:
        """The seconds until the next timer is due. None if only signals and messages are awaited."""
        times = [member.start_at_s for member in self._members]
        times += [member.kill_at_s or member.heard_s + HANGS_S for member in self._members if member.started]
        times += [self._alive_at_s if self._service_manager.watchdog_s else None, self._moves.next_s]
        due = [each for each in times if each is not None]
        return max(0.0, min(due) - time.monotonic()) if due and not self._is_stopping else None

    def _begin(self, member: Member) -> None:
        """Send a process its settings, which starts its node, unless it must still wait for process 0.

        Only a node without a data directory waits. The others recover their data at the same time."""
        first = self._members[0]
        if member is first or (first.has_joined and first.child is not None) or os.path.exists(member.plan.directory):
            assert member.child is not None
            member.has_settings = True
            settings = without_setup(member.plan.settings) if self._was_ready else dict(member.plan.settings)
            member.child.channel.send(
                settings=settings, log_level=self._log_level, is_first=member is first, process_count=len(self._members)
            )
            if member is first:
                self._report_admin_ports()

    def _allow_changes(self) -> None:
        checking = [each for each in self._members if each.child and each.has_settings and not each.is_checked]
        if checking and not self._was_ready:
            return
        for member in self._members:
            if member.waits_for_checks and member.child is not None:
                member.waits_for_checks = False
                member.child.channel.send(all_checked=True)

    def _end_if_it_hangs(self, member: Member, now_s: float) -> None:
        if member.child is None or member.started is None:
            return
        if member.kill_at_s is None and now_s >= member.heard_s + HANGS_S:
            logger.error("%s hangs: it is killed, and starts again. Its stacks follow", member)
            member.child.send(DIAGNOSTICS)
            member.kill_at_s = now_s + DIAGNOSTICS_S
        elif member.kill_at_s is not None and now_s >= member.kill_at_s:
            member.child.send(signal.SIGKILL)
            member.kill_at_s = now_s + DIAGNOSTICS_S

    # --- messages of processes, and their ends ---------------------------------------------------------------------

    def _receive(self, member: Member) -> None:
        assert member.child is not None
        messages = member.child.channel.read()
        if messages is None:
            self._selector.unregister(member.child.channel)
            return
        for message in messages:
            member.heard_s = time.monotonic()
            member.kill_at_s = None  # cancel a planned kill: the process was only paused, or very slow
            if "ready" in message:
                self._serves(member, message["ready"])
            elif "checked" in message:
                member.is_checked = member.waits_for_checks = True
            elif "joined" in message:
                self._joined(member)
            elif message.get("status") and not self._was_ready:
                self._service_manager.notify(status=f"{member}: {message['status']}")

    def _joined(self, member: Member) -> None:
        """Note that a process has joined the cluster.

        At the start of the service, no process serves clients before all have joined. Otherwise the first one would get
        all partitions of the topics that clients create meanwhile."""
        member.has_joined = member.waits_for_others = True
        if self._was_ready or all(each.has_joined for each in self._members if not each.plan.is_leaving):
            for each in self._members:
                if each.waits_for_others and each.child is not None:
                    each.waits_for_others = False
                    each.child.channel.send(all_joined=True)

    def _serves(self, member: Member, facts: Mapping[str, Any]) -> None:
        member.started = Started(**facts)
        member.served_from_s = member.heard_s
        wanted = [each.started for each in self._members if not each.plan.is_leaving]
        if member.child is not None and not member.plan.is_leaving:
            bind_event_loop(member.child.pid, member.plan.index, len(wanted))
        self._report_admin_ports()
        serving = [each for each in wanted if each is not None]
        if self._was_ready or len(serving) < len(wanted):
            return
        self._was_ready = True
        bootstrap = [address for each in serving for address in each.bootstrap]
        self._on_ready(replace(serving[0], bootstrap=bootstrap))
        self._service_manager.notify(READY, status=f"serving clients with {len(serving)} processes")

    def _report_admin_ports(self) -> None:
        """Send process 0 the admin ports of the others, so that its health and metrics can include them."""
        first, *others = self._members
        if first.child is not None and first.has_settings:
            ports = {
                member.plan.index: -1 if member.started is None else member.started.admin_port
                for member in others
                if member.started is not None or not member.plan.is_leaving
            }
            first.child.channel.send(admin_ports=ports)

    def _notice_ends(self) -> None:
        for member in self._members:
            if member.child is not None and (status := member.child.poll()) is not None:
                if member.child.channel in self._selector.get_map():
                    self._selector.unregister(member.child.channel)
                member.child.channel.close()
                member.child = None
                self._ended(member, status)
                member.started = member.kill_at_s = None
                self._report_admin_ports()

    def _ended(self, member: Member, status: int) -> None:
        if self._is_stopping:
            if status not in (0, -signal.SIGTERM) and not self._status:
                logger.error("%s did not stop in order: it ended with status %d", member, status)
                self._status = 1
            return
        if self._moves.has_stopped(member):
            return
        member.failed(time.monotonic())
        if member.started is not None or status not in REFUSED:
            logger.error("%s ended with status %d, and starts again", member, status)
            return
        member.refusals += 1
        if member.plan.is_leaving:
            logger.error("%s does not start. Its partitions are missing until it does, see the message above", member)
        elif not self._was_ready:
            logger.error("%s does not start, so the others stop, too", member)
            self._stop(status)
            return
        if member.refusals < REFUSALS_MAX:
            return
        member.start_at_s = None
        logger.critical("%s does not start, and is not tried again: correct the problem, and restart", member)
        if member is self._members[0]:
            # Stop the service: without process 0, it has neither its controller nor its admin port.
            self._stop(status)
