"""A cluster on this machine, with one process for each node.

    DIRECTORY/cluster.json               the nodes and their ports
    DIRECTORY/node-1/node.properties     configuration; works with `millstream serve --config`, too
    DIRECTORY/node-1/data                data directory
    DIRECTORY/node-1/node.log            log output

The nodes are forked from this process, so the program is loaded only once. On macOS, each loads it again, because the
system's libraries may crash in a forked process. So does a node that restarts after Millstream's files have changed,
because it would mix old and new modules. Each node shuts down when this process exits (node_process.py).

This process keeps every port of the cluster reserved (local_ports.py).
"""

from __future__ import annotations

import json
import os
import select
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from millstream.broker.client.errors import ClientError
from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.config.listeners import Listener
from millstream.broker.config.node_settings import SETUP_FILE
from millstream.broker.platform.data_directory import write_private
from millstream.broker.platform.program_files import has_program_changed
from millstream.broker.text.hosts import PORT_MAX
from millstream.broker.text.properties import escape_value
from millstream.broker.tools.cli.cluster.local_listeners import address_of, bootstrap_listener, with_reserved_port
from millstream.broker.tools.cli.cluster.local_ports import HttpPorts, ReservedPorts, chosen_http_ports
from millstream.broker.tools.cli.cluster.node_process import STOP_TIMEOUT_S, NodeProcess
from millstream.broker.tools.cli.cluster.setup_needs import SetupNeeds, setup_needs
from millstream.broker.tools.cli.output import counted

if TYPE_CHECKING:
    from millstream.broker.tools.cli.cluster.local_security import LocalSecurity

READY_TIMEOUT_S = 60.0
PLAN_FILE = "cluster.json"
# The directory with the certificates and passwords of a cluster that was started with `--secure`.
SECURITY_DIRECTORY = "security"


@dataclass(frozen=True, slots=True)
class NodePlan:
    """A node and its ports, as saved in cluster.json."""

    node_id: int
    client_port: int
    controller_port: int


class Interrupted(ClientError):
    """The start of nodes was interrupted."""


class LocalCluster:
    """Starts, stops and pauses the nodes.

    `first_port` 0 means any free ports. An existing `directory` keeps its ports; `first_port` is then ignored.
    If `is_for_tests`, `first_port` is never ignored, and only the brokers count from it. All other ports are free ones.
    Such a cluster also gets what its set-up file needs (setup_needs.py), which adds passwords to `os.environ`.
    If `is_secure`, the cluster has TLS and logins, with certificates and users in `directory`. If `has_console`, each
    node has a console. Raises ConfigError or ClientError before anything in `directory` has changed.
    `interrupt` is a file descriptor. When it becomes readable, `start` stops waiting and raises Interrupted.
    """

    def __init__(
        self,
        directory: Path,
        *,
        node_count: int,
        first_port: int,
        settings: Mapping[str, str],
        interrupt: int | None = None,
        is_secure: bool = False,
        has_console: bool = False,
        is_for_tests: bool = False,
    ) -> None:
        self.directory = directory
        self._interrupts = [] if interrupt is None else [interrupt]
        self._settings = _with_absolute_paths(settings)
        self._running: dict[int, NodeProcess] = {}
        self._paused: set[int] = set()
        # The value of `_settings` at the last start of each node.
        self._started_with: dict[int, Mapping[str, str]] = {}
        self._required_port = first_port if is_for_tests else 0
        # The listener that `bootstrap` names, if the settings have `listeners`.
        self._listener: Listener | None = None
        # Whether a node had used it before this cluster did, for each data directory that node 1 has had.
        self._was_used: dict[Path, bool] = {}
        self.needs = setup_needs(self._settings) if is_for_tests else SetupNeeds()
        os.environ.update(self.needs.variables)  # the nodes inherit them
        self._defaults = {**self.needs.settings, **({"test.replicas.max": str(node_count)} if is_for_tests else {})}
        self._reserved = ReservedPorts(chosen_http_ports(settings, node_count))
        try:
            self.plan = _plan(directory, node_count, first_port, self._reserved, is_for_tests=is_for_tests)
            self.security = self._security(is_secure=is_secure or self.needs.has_logins)
            config = self._apply_settings()
            # What the nodes will log about their settings and their set-up.
            self.warnings = list(config.warnings)
            if config.setup_file or config.create_topics:
                from millstream.broker.extensions.setup.node_checks import checked_setup
                from millstream.broker.metadata import EMPTY_IMAGE

                metadata = None if self._has_data(self.plan[0]) else EMPTY_IMAGE
                self.warnings += checked_setup(config, metadata=metadata, brokers_max=node_count).warnings
            uses_usual_ports = bool(first_port) and not is_for_tests
            self._http_ports = HttpPorts(
                self._reserved, node_count=node_count, uses_usual_ports=uses_usual_ports, has_console=has_console
            )
            self._http_ports.reserve_for(config, settings.keys())
        except BaseException:
            self._reserved.close()
            raise
        self._write_files()

    @property
    def bootstrap(self) -> str:
        if self._listener is not None:
            return ",".join(address_of(self._listener, node.client_port) for node in self.plan)
        return ",".join(f"127.0.0.1:{node.client_port}" for node in self.plan)

    @property
    def needs_other_login(self) -> bool:
        """Whether `bootstrap` needs TLS or a login that only the author of the settings knows."""
        return self._listener is not None and self._listener.security_protocol != self._own_protocol

    @property
    def found_data(self) -> list[Path]:
        """The data directories of node 1 that are older than this object. The setting `log.dirs` can name any one."""
        return [path for path, was_used in self._was_used.items() if was_used]

    @property
    def _own_protocol(self) -> str:
        return "PLAINTEXT" if self.security is None else "SASL_SSL"

    @property
    def schema_registry(self) -> str:
        """The addresses of all schema registries, as their clients take them. Empty if there are none."""
        return ",".join(self._http_ports.registry_urls)

    @property
    def consoles(self) -> list[str]:
        """The address of each node's console. Each one shows the whole cluster."""
        return self._http_ports.console_urls

    @property
    def node_ids(self) -> list[int]:
        return [node.node_id for node in self.plan]

    def state_of(self, node_id: int) -> str:
        process = self._running.get(node_id)
        if process is None:
            return "stopped"
        status = process.poll()
        if status is None:
            return f"{'paused' if node_id in self._paused else 'running'}, pid {process.pid}"
        del self._running[node_id]
        return f"exited with status {status}"

    def is_serving(self, node_id: int) -> bool:
        return self.state_of(node_id).startswith("running")

    def start(self, node_ids: Sequence[int]) -> None:
        """Start nodes and wait until they are ready. Raises ClientError as soon as one fails."""
        self.launch(node_ids)
        self._wait_until_ready(node_ids)

    def run_all(self) -> None:
        """Resume the paused nodes, start those that have ended, and wait until all are ready. Raises ClientError."""
        self.resume(list(self._paused))
        self.launch([each for each in self.node_ids if not self.is_serving(each)])
        self._wait_until_ready([each for each in self.node_ids if not self._running[each].is_ready])

    def _wait_until_ready(self, node_ids: Sequence[int]) -> None:
        deadline = time.monotonic() + READY_TIMEOUT_S
        starting = {self._running[node_id].reports: node_id for node_id in node_ids}
        while starting:
            wait_s = max(0.0, deadline - time.monotonic())
            readable, _, _ = select.select([*starting, *self._interrupts], [], [], wait_s)
            if not readable:
                node_id = min(starting.values())
                reason = self._running[node_id].with_last_log_line(f"it was not ready after {READY_TIMEOUT_S:g} s")
                raise ClientError(f"node {node_id} did not start: {reason}")
            if starting.keys().isdisjoint(readable):
                raise Interrupted("interrupted while nodes were starting")
            for reports in starting.keys() & readable:
                node_id = starting.pop(reports)
                try:
                    self._running[node_id].read_report()
                except ClientError as error:
                    raise ClientError(f"node {node_id} did not start: {error}") from None

    def launch(self, node_ids: Sequence[int]) -> None:
        """Start nodes without waiting. They become ready when a majority of all nodes runs."""
        loads_program = sys.platform == "darwin" or (bool(self._started_with) and has_program_changed())
        for node_id in node_ids:
            if self._running.get(node_id) is not None and self._running[node_id].poll() is None:
                raise ClientError(f"node {node_id} is already running")
            self._paused.discard(node_id)
            self._started_with[node_id] = self._settings
            self._running[node_id] = NodeProcess(
                self._path(node_id) / "node.properties", self.log_path(node_id), loads_program=loads_program
            )

    def stop(self, node_ids: Sequence[int], number: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal to nodes and wait until their processes have exited."""
        self._paused.difference_update(node_ids)
        stopping = {node_id: self._running.pop(node_id) for node_id in node_ids if node_id in self._running}
        for process in stopping.values():
            process.send(number)
            process.send(signal.SIGCONT)  # a paused process handles no other signal than SIGKILL
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for process in stopping.values():
            process.wait_until_exited(deadline)

    def change_settings(self, settings: Mapping[str, str]) -> None:
        """Replace the settings, and restart the serving nodes if they differ. Ports and data stay.

        Stopped and paused nodes get the settings at their next start. So do all nodes if no majority serves, because
        they could not become ready again.
        Raises ConfigError or ClientError. The cluster then runs with its former settings."""
        former, wanted = self._settings, _with_absolute_paths(settings)
        if wanted == former:
            return
        try:
            self._use_settings(wanted)
        except (ClientError, ConfigError):
            self._use_settings(former)
            raise
        serving = list(filter(self.is_serving, self.node_ids))
        has_majority = 2 * len(serving) > len(self.node_ids)
        restarting = [each for each in self.outdated_nodes() if each in serving] if has_majority else []
        try:
            self._restart(restarting)
        except ClientError:
            self._use_settings(former)
            self._restart(restarting)
            raise

    def _use_settings(self, settings: dict[str, str]) -> None:
        self._settings = settings
        self._http_ports.reserve_for(self._apply_settings(), settings.keys())

    def _apply_settings(self) -> BrokerConfig:
        """Choose the listener for `bootstrap`, and note `found_data`. Raises ConfigError.

        Returns the configuration of the first node."""
        self._listener = None
        config = BrokerConfig.from_properties(self._settings_of(self.plan[0]))
        data = Path(config.data_directory).resolve()
        self._was_used.setdefault(data, os.path.exists(data / "meta.properties"))
        if "listeners" in self._settings and config.listeners:
            protocol, port = self._own_protocol, self._required_port
            self._listener = bootstrap_listener(config, node_count=len(self.plan), protocol=protocol, port=port)
        return config

    def _restart(self, node_ids: Sequence[int]) -> None:
        self.stop(node_ids)
        self._write_files()
        self.start(node_ids)

    def outdated_nodes(self) -> list[int]:
        """The running or paused nodes that were started with other settings than the current ones."""
        alive = [node_id for node_id, process in self._running.items() if process.poll() is None]
        return sorted(node_id for node_id in alive if self._started_with[node_id] != self._settings)

    def close(self) -> None:
        """Release the ports. They are also released when this process exits."""
        self._reserved.close()

    def kill(self, node_ids: Sequence[int]) -> None:
        self.stop(node_ids, signal.SIGKILL)

    def pause(self, node_ids: Sequence[int]) -> None:
        for node_id in self._running.keys() & node_ids:
            self._running[node_id].send(signal.SIGSTOP)
            self._paused.add(node_id)

    def resume(self, node_ids: Sequence[int]) -> None:
        for node_id in self._running.keys() & node_ids:
            self._running[node_id].send(signal.SIGCONT)
            self._paused.discard(node_id)

    def log_path(self, node_id: int) -> Path:
        return self._path(node_id) / "node.log"

    def data_directory(self, node_id: int) -> Path:
        return self._path(node_id) / "data"

    def _path(self, node_id: int) -> Path:
        return self.directory / f"node-{node_id}"

    def _has_data(self, node: NodePlan) -> bool:
        return self.data_directory(node.node_id).exists()

    def _security(self, *, is_secure: bool) -> LocalSecurity | None:
        has_security = (self.directory / SECURITY_DIRECTORY).exists()
        if is_secure and not has_security and any(self._has_data(node) for node in self.plan):
            # The users are created together with the cluster.
            raise ClientError(
                f"the cluster in {self.directory} has no logins, and --secure cannot add them: choose another "
                "directory with --data"
            )
        if not (is_secure or has_security):
            return None
        # Imported late: most clusters do not need it.
        from millstream.broker.tools.cli.cluster.local_security import LocalSecurity

        return LocalSecurity(self.directory, self.needs)

    def _settings_of(self, node: NodePlan) -> dict[str, str]:
        settings = {
            "node.id": str(node.node_id),
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://127.0.0.1:{node.client_port},CONTROLLER://127.0.0.1:{node.controller_port}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{n.node_id}@127.0.0.1:{n.controller_port}" for n in self.plan),
            "log.dirs": str(self.data_directory(node.node_id).resolve()),
            "min.insync.replicas": str(min(3, len(self.plan)) // 2 + 1),
            **({} if self.security is None else self.security.node_settings(node.client_port, node.controller_port)),
            **self._defaults,
            **self._settings,
        }
        if self._listener is not None:
            settings["listeners"] = with_reserved_port(settings["listeners"], self._listener, node.client_port)
        return settings

    def _write_files(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        if not (self.directory / PLAN_FILE).exists():
            nodes = [[node.node_id, node.client_port, node.controller_port] for node in self.plan]
            (self.directory / PLAN_FILE).write_text(json.dumps({"nodes": nodes}) + "\n")
        if self.security is not None:
            self.security.write_files(self.bootstrap)
        for index, node in enumerate(self.plan):
            settings = self._settings_of(node) | self._http_ports.settings_of(index)
            path = self._path(node.node_id)
            path.mkdir(exist_ok=True)
            if self.security is not None:
                self.security.add_users(path / "data")
            lines = [f"{key}={escape_value(value)}\n" for key, value in settings.items()]
            write_private(path / "node.properties", "".join(lines))


def _with_absolute_paths(settings: Mapping[str, str]) -> dict[str, str]:
    """With these, node.properties works from any working directory."""
    return {key: os.path.abspath(value) if key == SETUP_FILE and value else value for key, value in settings.items()}


def _plan(
    directory: Path, node_count: int, first_port: int, reserved: ReservedPorts, *, is_for_tests: bool
) -> list[NodePlan]:
    """The nodes with their ports. An existing cluster keeps its ports."""
    path = directory / PLAN_FILE
    if path.exists():
        known = [NodePlan(*entry) for entry in json.loads(path.read_text())["nodes"]]
        if len(known) != node_count:
            raise ClientError(
                f"{directory} contains a cluster of {counted(len(known), 'node')}; start it with --nodes {len(known)}, "
                "or give another directory with --data"
            )
        if is_for_tests and first_port not in (0, known[0].client_port):
            raise ClientError(f"the cluster in {directory} keeps its port {known[0].client_port}, and not {first_port}")
        for node in known:
            for port in (node.client_port, node.controller_port):
                reserved.reserve(port, f"start a new cluster in another directory than {directory}")
        return known
    counted_ports = (node_count if is_for_tests else 2 * node_count) if first_port else 0
    if not 0 <= first_port <= PORT_MAX + 1 - counted_ports:
        raise ClientError(f"the port must be from 1 to {PORT_MAX + 1 - counted_ports}, and not {first_port}")
    wanted = [*range(first_port, first_port + counted_ports), *[0] * (2 * node_count - counted_ports)]
    ports = [
        reserved.reserve(port, "choose another port" if is_for_tests else "give another --port") for port in wanted
    ]
    return [NodePlan(number + 1, ports[number], ports[node_count + number]) for number in range(node_count)]
