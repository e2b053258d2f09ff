"""Main loops of `millstream cluster start` and `run`: they show the cluster's state, and run commands such as `kill 2`.

Commands are typed on the terminal, or arrive on the Unix socket `DIRECTORY/control` from another process, for example
`millstream cluster kill 2`. `run` also takes the requests of the pytest plugin there (control_requests.py).
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from millstream.broker.client.control_socket import CONTROL_SOCKET, control_address
from millstream.broker.client.errors import ClientError
from millstream.broker.platform.program_files import PROGRAM_CHANGED, has_program_changed
from millstream.broker.tools.cli.cluster.by_address import directory_of_address, is_private
from millstream.broker.tools.cli.cluster.control_requests import NODE_COMMANDS, ClusterRequests
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.broker.tools.cli.cluster.screen import LiveScreen, PlainScreen, Screen
from millstream.broker.tools.cli.cluster.state import observe
from millstream.broker.tools.cli.output import say, warn
from millstream.broker.tools.cli.settings_for_tests import settings_for_tests
from millstream.broker.tools.cli.variables_for_tests import environment_of_test, registry_login

REFRESH_INTERVAL_S = 1.0
SENDER_TIMEOUT_S = 1.0
LINE_BYTES_MAX = 1024 * 1024
HELP = "kill N, stop N, start N, pause N, resume N, quit"
STORED_CLUSTER = "the cluster of `millstream cluster start` keeps its data: tests can only reset that of `cluster run`"


class Console:
    """Only a cluster for tests has `fixed_settings`: those of its command line, which the tests cannot change."""

    def __init__(
        self, cluster: LocalCluster, *, reads_terminal: bool, fixed_settings: Mapping[str, str] | None = None
    ) -> None:
        self._requests = None if fixed_settings is None else ClusterRequests(cluster, fixed_settings)
        self._cluster = cluster
        self._reads_terminal = reads_terminal
        self._screen: Screen = PlainScreen()
        self._cleanup = ExitStack()
        self.controls: list[socket.socket] = []
        self._listen_in(cluster.directory)

    def _listen_in(self, directory: Path) -> None:
        path = directory / CONTROL_SOCKET
        path.unlink(missing_ok=True)
        control = self._cleanup.enter_context(socket.socket(socket.AF_UNIX))
        with control_address(directory) as address:
            control.bind(address)
        self._cleanup.callback(path.unlink, missing_ok=True)
        control.listen()
        self.controls.append(control)

    def listen_at_address(self) -> None:
        """Let commands find the cluster by its address (by_address.py). Call it when the nodes serve."""
        with suppress(OSError):  # without a usable temporary directory, commands need --data
            directory = directory_of_address(self._cluster.bootstrap)
            directory.mkdir(0o700, exist_ok=True)
            if is_private(directory):
                self._cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
                self._listen_in(directory)

    def run(self, wake: int) -> None:
        """Run until `quit` is typed or the file descriptor `wake` is readable (a signal arrived)."""
        if self._reads_terminal and sys.stdout.isatty():
            self._screen = LiveScreen(HELP)
        refresh_at = 0.0
        while True:
            if time.monotonic() >= refresh_at:
                self._screen.show(observe(self._cluster))
                refresh_at = time.monotonic() + REFRESH_INTERVAL_S
            sources = [*self.controls, wake, *([sys.stdin] if self._reads_terminal else [])]
            readable, _, _ = select.select(sources, [], [], max(0.0, refresh_at - time.monotonic()))
            if wake in readable:
                return
            for control in set(self.controls).intersection(readable):
                self.accept_command(control)
                refresh_at = 0.0
            if sys.stdin in readable and self._run_typed_commands():
                return

    def _run_typed_commands(self) -> bool:
        """Run the commands that were typed on the terminal. Returns whether `quit` was typed."""
        lines = self._screen.read_lines()
        if lines is None:
            self._reads_terminal = False
            return False
        for line in lines:
            if line.strip() in ("quit", "exit", "q"):
                return True
            if line.strip():
                self._screen.add_message(self._run_command(line))
                self._screen.show(observe(self._cluster))
        return False

    def close(self) -> None:
        self._screen.close()
        self._cleanup.close()

    def accept_command(self, control: socket.socket) -> None:
        """Run a command that has arrived on the socket `control`."""
        connection, _ = control.accept()
        with connection:
            connection.settimeout(SENDER_TIMEOUT_S)
            try:
                data = connection.recv(LINE_BYTES_MAX)
                if data.startswith(b"{") and not data.endswith(b"\n"):
                    with connection.makefile("rb") as rest:
                        data += rest.readline(LINE_BYTES_MAX)
                line = data.decode(errors="replace")
                result = self._run_command(line).replace("\n", " ")
                connection.sendall(f"{result}\n".encode())
            except OSError as error:
                self._screen.add_message(f"lost the connection to the sender of a command: {error}")

    # --- commands ------------------------------------------------------------------------------------------------

    def _run_command(self, line: str) -> str:
        if line.startswith("{"):
            if self._requests is None:
                return f"error: {STORED_CLUSTER}"
            with suppress(json.JSONDecodeError):
                return json.dumps(self._requests.answer(json.loads(line)))
        name, _, number = line.strip().partition(" ")
        if name not in NODE_COMMANDS or not number.strip().isdecimal() or int(number) not in self._cluster.node_ids:
            nodes = ", ".join(map(str, self._cluster.node_ids))
            return f"error: invalid command {line.strip()!r}; the commands are {HELP}, and N is one of {nodes}"
        try:
            result = self._change_node(name, int(number))
        except ClientError as error:
            result = f"error: {error}"
        if name == "start" and has_program_changed():
            return f"{result}. {PROGRAM_CHANGED}: stop the whole cluster with Ctrl-C, and restart it"
        return result

    def _change_node(self, name: str, node_id: int) -> str:
        missing = [
            other for other in self._cluster.node_ids if other != node_id and not self._cluster.is_serving(other)
        ]
        if name == "start" and 2 * len(missing) >= len(self._cluster.node_ids):
            # The node cannot become ready without a majority. Do not wait for it: that would block the commands that
            # start the other nodes.
            self._cluster.launch([node_id])
            others = " or ".join(map(str, missing))
            return f"node {node_id} waits for a majority of the nodes: also start node {others}"
        action, result = NODE_COMMANDS[name]
        action(self._cluster, [node_id])
        return f"node {node_id} {result}"


def wake_on_signals() -> int:
    """Returns a file descriptor that becomes readable when SIGINT or SIGTERM arrives."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    return readable


# --- millstream cluster run -------------------------------------------------------------------------------------------


def run_with_cluster(
    command: Sequence[str], *, nodes: int, port: int, settings: Mapping[str, str], is_secure: bool
) -> int:
    """Run a command, such as the tests of a program, with a cluster of its own.

    Returns the exit status of the command. If it fails, the logs and data of the nodes are kept."""
    wake = wake_on_signals()
    signal.signal(signal.SIGCHLD, lambda *_: None)  # so that the end of the command wakes this process, too
    directory = Path(tempfile.mkdtemp(prefix="millstream-"))
    status = 1
    try:
        cluster = LocalCluster(
            directory,
            node_count=nodes,
            first_port=port,
            settings={**settings_for_tests(directory), **settings},
            is_secure=is_secure,
            is_for_tests=True,
        )
        warn(*cluster.warnings)
        try:
            cluster.start(cluster.node_ids)
            status = _status_after_signal(wake) or _run(command, cluster, settings, wake)
        finally:
            cluster.kill(cluster.node_ids)
    finally:
        if status == 0:
            shutil.rmtree(directory, ignore_errors=True)
        elif not any(directory.iterdir()):  # no node was started, because the settings were invalid
            directory.rmdir()
        else:
            say(f"The logs and data of the nodes are kept in {directory}")
    return status


def _status_after_signal(wake: int) -> int:
    """The exit status for a Ctrl-C or SIGTERM that has arrived, or 0."""
    arrived = os.read(wake, 1000) if select.select([wake], [], [], 0)[0] else b""
    return next((128 + number for number in (signal.SIGINT, signal.SIGTERM) if number in arrived), 0)


def _run(command: Sequence[str], cluster: LocalCluster, settings: Mapping[str, str], wake: int) -> int:
    """Run the user's program, and meanwhile serve control commands such as `millstream cluster kill 2`."""
    command_config = "" if cluster.security is None else str(cluster.security.client_settings)
    environment = environment_of_test(
        os.environ,
        bootstrap=cluster.bootstrap,
        registry=cluster.schema_registry,
        command_config=None if cluster.needs_other_login else command_config,
        directory=cluster.directory,
        login="" if cluster.security is None else registry_login(cluster.security.librdkafka_settings),
    )
    environment["MILLSTREAM_BOOTSTRAP"] = cluster.bootstrap  # for the pytest plugin
    # Append our directory to PATH, so that the command finds `millstream` but keeps its own `python`.
    environment["PATH"] = os.pathsep.join([os.environ.get("PATH", os.defpath), str(Path(sys.executable).parent)])
    console = Console(cluster, reads_terminal=False, fixed_settings=settings)
    [control] = console.controls
    sources: list[socket.socket | int] = [control, wake]
    try:
        process = subprocess.Popen(command, env=environment)
    except OSError as error:
        console.close()
        raise ClientError(f"cannot run {command[0]}: {error.strerror}") from None
    try:
        while process.poll() is None:
            readable, _, _ = select.select(sources, [], [])
            # Forward only SIGTERM. The terminal sends Ctrl-C to the command itself.
            if wake in readable and signal.SIGTERM in os.read(wake, 1000):
                process.terminate()
            if control in readable:
                console.accept_command(control)
    finally:
        console.close()
    return process.returncode if process.returncode >= 0 else 128 - process.returncode
