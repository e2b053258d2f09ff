"""A node in a process that is forked from this one.

The node shuts down when its parent exits, for whatever reason: it then reads the end of file from a pipe that the
parent held open.
"""

from __future__ import annotations

import logging
import os
import signal
import sys
import threading
import time
from pathlib import Path

from millstream.broker.client.errors import ClientError
from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.platform.data_directory import UnusableDirectory
from millstream.broker.text.properties import read_properties_file
from millstream.broker.tools.cli.node_log import log_to_stderr
from millstream.broker.tools.cli.output import os_error_text
from millstream.broker.tools.processes.child import signal_when_parent_ends
from millstream.broker.tools.python_command import python_command
from millstream.diagnostics_signal import diagnostics_blocked
from millstream.wal import StorageError

STOP_TIMEOUT_S = 30.0
# A node reports once to its parent process: READY, or REFUSED followed by the reason why it cannot start.
READY, REFUSED = b"R", b"E"
REPORT_BYTES_MAX = 4096
# Upper limit of the file descriptors that a forked node closes.
OPEN_FILES_MAX = 4096


class NodeProcess:
    """Runs the node that the file `properties` describes. With `loads_program`, it loads all modules again."""

    def __init__(self, properties: Path, log_path: Path, *, loads_program: bool) -> None:
        config = BrokerConfig.from_properties(read_properties_file(str(properties)))
        ready_reader, ready_writer = os.pipe()
        # The parent holds the write end open for as long as it lives.
        parent_reader, self._parent_writer = os.pipe()
        with diagnostics_blocked():
            self.pid = os.fork()
            if self.pid == 0:
                os.close(ready_reader)
                os.close(self._parent_writer)
                _run(properties, config, log_path, ready_writer, parent_reader, loads_program=loads_program)
        os.close(ready_writer)
        os.close(parent_reader)
        # The pipe on which the node reports READY or REFUSED. It reaches its end if the process exits first.
        self.reports = ready_reader
        # Whether the parent has read READY.
        self.is_ready = False
        self._log_path = log_path
        self._status: int | None = None

    def read_report(self) -> None:
        """Call this when `reports` is readable. Raises ClientError with the reason unless the node is ready."""
        report = os.read(self.reports, REPORT_BYTES_MAX)
        if report.startswith(REFUSED):
            raise ClientError(report[1:].decode(errors="replace"))
        if not report:
            raise ClientError(self.with_last_log_line("its process has ended"))
        self.is_ready = True

    def with_last_log_line(self, reason: str) -> str:
        lines = self._log_path.read_text(errors="replace").splitlines() if self._log_path.exists() else []
        return f"{reason}. Its log {self._log_path} ends with: {lines[-1]}" if lines else reason

    def poll(self) -> int | None:
        """The exit status, or None while the process runs."""
        if self._status is None:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
            if pid:
                self._set_exited(status)
        return self._status

    def send(self, number: signal.Signals) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def wait_until_exited(self, deadline: float) -> None:
        """Kills the process if it has not exited by `deadline`."""
        while self.poll() is None:
            if time.monotonic() > deadline:
                os.kill(self.pid, signal.SIGKILL)
                self._set_exited(os.waitpid(self.pid, 0)[1])
                return
            time.sleep(0.01)

    def _set_exited(self, status: int) -> None:
        self._status = os.waitstatus_to_exitcode(status)
        os.close(self.reports)
        os.close(self._parent_writer)


def _run(
    properties: Path,
    config: BrokerConfig,
    log_path: Path,
    ready_writer: int,
    parent_reader: int,
    *,
    loads_program: bool,
) -> None:
    """Run the node in the child process. Never returns."""
    try:
        # A session of its own: Ctrl-C on the terminal reaches only the parent, which then stops the nodes.
        os.setsid()
        log = os.open(log_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        null = os.open(os.devnull, os.O_RDONLY)
        for source, target in ((null, 0), (log, 1), (log, 2)):
            os.dup2(source, target)
        signal.set_wakeup_fd(-1)  # inherited from the parent, like the file descriptors
        _close_all_except(ready_writer, parent_reader)
        signal_when_parent_ends(signal.SIGCONT)  # a paused node could not shut down
        if loads_program:
            _load_program_again(properties, ready_writer, parent_reader)
        _serve(config, ready_writer, parent_reader)
    finally:
        os._exit(1)


def _load_program_again(properties: Path, *descriptors: int) -> None:
    """Replace the program of this process by a new one, which runs `run_loaded_node`. Never returns."""
    for each in descriptors:
        os.set_inheritable(each, True)
    os.execv(
        sys.executable, [*python_command(__name__, run_loaded_node.__name__), str(properties), *map(str, descriptors)]
    )


def run_loaded_node() -> None:
    """Run the node that the arguments of this process describe. Never returns."""
    properties, *descriptors = sys.argv[1:]
    _serve(BrokerConfig.from_properties(read_properties_file(properties)), *map(int, descriptors))


def _serve(config: BrokerConfig, ready_writer: int, parent_reader: int) -> None:
    status = 1
    logger = logging.getLogger("millstream")
    try:
        log_to_stderr("INFO")
        threading.Thread(target=_stop_when_parent_exits, args=(parent_reader,), daemon=True).start()
        from millstream.broker.node.process import run_node

        try:
            node_count = max(1, len(config.controller_quorum_voters))
            status = run_node(
                config,
                on_ready=lambda node: _report_ready(ready_writer),
                on_stopping=_ignore_further_sigterms,
                process_count=node_count,
            )
        except (UnusableDirectory, ClientError, ConfigError, StorageError, OSError) as error:
            reason = os_error_text(error) if isinstance(error, OSError) else str(error)
            logger.error("%s", reason)
            os.write(ready_writer, (REFUSED + reason.encode(errors="replace"))[:REPORT_BYTES_MAX])
    except BaseException:
        logger.exception("The node failed.")
    finally:
        os._exit(status)


def _close_all_except(*kept: int) -> None:
    """Close the file descriptors inherited from the parent.

    They include the write ends of other nodes' pipes; if these stayed open, those nodes would not notice that the
    parent has exited.
    """
    begin = 3
    for fd in sorted(kept):
        os.closerange(begin, fd)
        begin = fd + 1
    os.closerange(begin, OPEN_FILES_MAX)


def _report_ready(ready_writer: int) -> None:
    os.write(ready_writer, READY)


def _ignore_further_sigterms(_: signal.Signals) -> None:
    """A service manager sends SIGTERM to all processes of a service. The one that follows from the parent's end must
    not interrupt the clean stop."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)


def _stop_when_parent_exits(parent_reader: int) -> None:
    os.read(parent_reader, 1)  # returns at the end of file, when the parent has exited
    os.kill(os.getpid(), signal.SIGTERM)
