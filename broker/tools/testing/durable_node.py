"""The node of `millstream.open`, as its host runs it (host.py).

The folder is the node's data directory, as with `millstream serve --data`. The host keeps its own files in `.run`:

    host.lock          locked by the one host that runs the node, also while the node restarts
    ports.json         the ports that the folder keeps
    node.properties    the node's settings
    node.log           the node's log; `node.log.old` has the part before it
    node.json          the announcement for other processes (cli/announcement.py)
"""

from __future__ import annotations

import fcntl
import json
import logging
import os
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path

from millstream.broker.client.errors import ClientError
from millstream.broker.config import BrokerConfig, local_host
from millstream.broker.config.listeners import with_port
from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.platform.data_directory import LOCK_FILE, create_private, require_writable, write_private
from millstream.broker.platform.ports import Reservation, claim_any_port, reserve_if_free, reserve_port
from millstream.broker.text.hosts import PORT_MAX, host_and_port
from millstream.broker.text.properties import escape_value
from millstream.broker.tools.cli.announced_settings import describe_node
from millstream.broker.tools.cli.announcement import (
    HOST_LOCK_FILE,
    RUN_DIRECTORY,
    Announcement,
    RunningNode,
    running_node,
)
from millstream.broker.tools.cli.cluster.local_cluster import PLAN_FILE, Interrupted
from millstream.broker.tools.cli.cluster.local_listeners import bootstrap_listener, with_reserved_port
from millstream.broker.tools.cli.cluster.local_ports import CONSOLE_PORT, REGISTRY_PORT
from millstream.broker.tools.cli.cluster.node_process import STOP_TIMEOUT_S, NodeProcess
from millstream.broker.tools.testing.embedded import setup_digest

# The recovery of large logs after a crash can take minutes.
READY_TIMEOUT_S = 600.0
# How long to wait for another process that has the folder, because its node starts or stops.
OTHER_PROCESS_WAIT_S = 120.0
POLL_S = 0.05
# The pause before each attempt to start a node that has crashed. After the last attempt, the host gives up.
RESTART_PAUSES_S = (0.1, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0)
CRASH_CHECK_S = 0.25
LOG_FILE = "node.log"
# A start begins a new log if the present one is larger.
LOG_BYTES_MAX = 10 * 1024 * 1024
# The key of the clients' port in ports.json. The other keys are settings.
CLIENT_PORT = "port"


class DurableNode:
    """Starts the folder's node, unless another process has. `port` is 0 for the one that the folder keeps.

    `wait` waits for file descriptors or a number of seconds, and raises Interrupted when the node must stop."""

    def __init__(
        self,
        directory: Path,
        settings: Mapping[str, str],
        port: int,
        owner: int,
        wait: Callable[[Sequence[int], float], bool],
    ) -> None:
        self._directory = directory
        self._files = directory / RUN_DIRECTORY
        self._given = settings
        self._port = port
        self._owner = owner
        self._wait = wait
        self._announcement = Announcement(directory)
        self._held = ExitStack()
        self._process: NodeProcess | None = None
        self.is_own = False
        self.warnings: list[str] = []

    def join_or_start(self) -> RunningNode:
        """Returns when the node is ready. Raises ClientError, ConfigError, UnusableDirectory and OSError."""
        settings = {"listeners": "PLAINTEXT://127.0.0.1:0", **self._given, "log.dirs": _as_log_dirs(self._directory)}
        if self._port and "," in settings["listeners"]:
            raise ClientError("port cannot be used with several listeners: set their ports in the setting listeners")
        if self._port:
            settings["listeners"] = with_port(settings["listeners"], self._port)
        config = BrokerConfig.from_properties(settings)
        self._refuse_other_uses(config)
        create_private(str(self._directory))
        create_private(str(self._files))
        if (running := self._wait_for_folder()) is not None:
            return running
        if config.processes != "1" or any((self._directory / PROCESSES_DIRECTORY).glob("[0-9]*")):
            raise ClientError(
                f"millstream.open runs no node with several processes: start `millstream serve --data "
                f"{self._directory} --processes N`, and millstream.open then connects to it"
            )
        self.warnings += config.warnings
        settings |= self._reserve_ports(config, settings["listeners"])
        lines = [f"{key}={escape_value(value)}\n" for key, value in settings.items()]
        write_private(self._files / "node.properties", "".join(lines))
        self._running = self._describe(settings)
        self._start(loads_program=sys.platform == "darwin")
        self.is_own = True
        return self._running

    def restart_after_crashes(self) -> None:
        """Returns when the node must stop, when somebody has stopped it cleanly, or when it no longer starts."""
        with suppress(Interrupted):
            while self._wait_for_crash() and self._restart():
                pass

    def close(self) -> None:
        """Stop the node cleanly, and release the folder."""
        self._announcement.withdraw()
        self._end_process(signal.SIGTERM)
        self._held.close()

    def _refuse_other_uses(self, config: BrokerConfig) -> None:
        require_writable(str(self._directory))
        if (self._directory / PLAN_FILE).exists() and (self._directory / "node-1").is_dir():
            raise ClientError(
                f"{self._directory} has the nodes of a cluster: use millstream.Cluster(directory=...) or `millstream "
                "cluster start` for it, or open another folder"
            )
        if not config.is_broker:
            raise ClientError("millstream.open needs a node for clients: remove the setting process.roles")

    def _wait_for_folder(self) -> RunningNode | None:
        """Returns the node of another process, or None when this host has the folder."""
        lock = self._held.enter_context(open(self._files / HOST_LOCK_FILE, "ab"))  # noqa: SIM115
        deadline = time.monotonic() + OTHER_PROCESS_WAIT_S
        while (running := running_node(self._directory)) is None:
            if _try_to_lock(lock.fileno()) and not self._is_used_by_node():
                return None
            if time.monotonic() > deadline:
                raise ClientError(
                    f"another process uses {self._directory}, but has not announced a broker within "
                    f"{OTHER_PROCESS_WAIT_S:g} s. It may still recover its logs, or be of an older release. The file "
                    f"{LOCK_FILE} there has its process id"
                )
            self._wait([], POLL_S)
        return running

    def _is_used_by_node(self) -> bool:
        """`millstream serve` may be starting or stopping, or the node of a killed host."""
        with suppress(FileNotFoundError), open(self._directory / LOCK_FILE, "r+b") as lock:
            return not _try_to_lock(lock.fileno())
        return False

    def _reserve_ports(self, config: BrokerConfig, listeners: str) -> dict[str, str]:
        """Returns the settings with the ports. Unless the user has chosen a port, the folder's is used."""
        listener = bootstrap_listener(config, node_count=1, protocol="PLAINTEXT", port=0)
        chosen = {CLIENT_PORT: listener.port}
        chosen[CONSOLE_PORT] = config.admin_port if CONSOLE_PORT in self._given else 0
        if config.schema_registry_enable:
            chosen[REGISTRY_PORT] = config.schema_registry_port if REGISTRY_PORT in self._given else 0
        kept = self._kept_ports()
        ports = {key: self._reserve_chosen(port) for key, port in chosen.items() if port > 0}
        ports |= {key: self._reserve_kept(kept.get(key, 0)) for key, port in chosen.items() if port == 0}
        if kept | ports != kept:
            with open(self._files / "ports.tmp", "w", encoding="utf-8") as file:
                json.dump(kept | ports, file)
                file.flush()
                os.fsync(file.fileno())
            (self._files / "ports.tmp").replace(self._files / "ports.json")
        listeners = with_reserved_port(listeners, listener, ports.pop(CLIENT_PORT))
        return {"listeners": listeners} | {key: str(port) for key, port in ports.items()}

    def _kept_ports(self) -> dict[str, int]:
        with suppress(FileNotFoundError, ValueError):
            return dict(json.loads((self._files / "ports.json").read_bytes()))
        return {}

    def _reserve_chosen(self, port: int) -> int:
        try:
            return self._hold(reserve_port(port))
        except OSError as error:
            raise ClientError(f"cannot use port {port} ({error.strerror}): choose another port") from None

    def _reserve_kept(self, kept: int) -> int:
        """Reserve the port `kept`, or a new one if it is 0 or in use."""
        if 0 < kept <= PORT_MAX:
            with suppress(OSError):
                return self._hold(reserve_port(kept))
        # The system gives its own free ports to outgoing connections, too, so they may be in use at the next start.
        claim = claim_any_port() or reserve_port(0)
        port = self._hold(claim)
        if (reservation := reserve_if_free(port)) is not None:
            self._hold(reservation)
        if kept:
            self.warnings.append(f"port {kept} is in use, so the broker of {self._directory} moves to {port}")
        return port

    def _hold(self, reservation: Reservation) -> int:
        return self._held.enter_context(closing(reservation)).port

    def _describe(self, settings: Mapping[str, str]) -> RunningNode:
        config = BrokerConfig.from_properties(settings)
        endpoints = config.advertised_endpoints({each.name: each.port for each in config.listeners})
        console = registry = ""
        if config.admin_port > 0:
            console = _url(config.admin_host, config.admin_port, uses_tls=config.admin_ssl_enable)
        if config.schema_registry_enable:
            uses_tls = config.schema_registry_ssl_enable
            registry = _url(config.schema_registry_host, config.schema_registry_port, uses_tls=uses_tls)
        addresses = [host_and_port(*endpoint) for endpoint in endpoints.values()]
        node = describe_node(config, addresses, console=console, registry=registry, given={**settings, **self._given})
        return replace(node, owner=self._owner, setup_digest=setup_digest(config.setup_file))

    def _start(self, *, loads_program: bool) -> None:
        log = self._files / LOG_FILE
        if log.exists() and log.stat().st_size > LOG_BYTES_MAX:
            log.replace(f"{log}.old")
        self._process = process = NodeProcess(self._files / "node.properties", log, loads_program=loads_program)
        if not self._wait([process.reports], READY_TIMEOUT_S):
            raise ClientError(process.with_last_log_line(f"the broker was not ready after {READY_TIMEOUT_S:g} s"))
        try:
            process.read_report()
        except ClientError as error:
            raise ClientError(f"the broker did not start: {error}") from None
        self._announcement.publish(self._running)

    def _wait_for_crash(self) -> bool:
        """Wait until the node's process has ended. Returns False if it has stopped cleanly, as after SIGTERM."""
        assert self._process is not None
        while (status := self._process.poll()) is None:
            self._wait([], CRASH_CHECK_S)
        self._announcement.withdraw()
        if status:
            self._log(f"the node has ended with status {status}, and is started again")
        return status != 0

    def _restart(self) -> bool:
        for pause_s in RESTART_PAUSES_S:
            self._wait([], pause_s)
            try:
                self._start(loads_program=True)  # Millstream's files may have changed meanwhile
                return True
            except Interrupted:
                raise
            except (ClientError, OSError) as error:
                self._log(str(error))
                self._end_process(signal.SIGKILL)
        self._log(f"the node stays down after {len(RESTART_PAUSES_S)} attempts: call millstream.open again")
        return False

    def _end_process(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send(number)
            self._process.wait_until_exited(time.monotonic() + STOP_TIMEOUT_S)

    def _log(self, message: str) -> None:
        now = logging.Formatter().formatTime(logging.makeLogRecord({}))
        with suppress(OSError), open(self._files / LOG_FILE, "a", encoding="utf-8", errors="replace") as log:
            log.write(f"{now} ERROR   millstream.open: {message}\n")


def _as_log_dirs(directory: Path) -> str:
    """The setting is a list, so it cannot have a comma. A relative path avoids those of the working directory."""
    if "," not in str(directory):
        return str(directory)
    relative = os.path.relpath(directory)
    if "," in relative:
        raise ClientError(f"the path of a data directory cannot have a comma: choose another one than {directory}")
    return os.path.join(os.curdir, relative)


def _try_to_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _url(host: str, port: int, *, uses_tls: bool) -> str:
    return f"{'https' if uses_tls else 'http'}://{host_and_port(local_host(host), port)}"
