"""A broker process with its own ports and data directory. Tests may kill and restart it."""

from __future__ import annotations

import gc
import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Self

from millstream.broker.config.node_settings import NODE_ID_STEP
from support.processes.broker_starter import RunningProcess, broker_starter
from support.processes.node_logs import node_logs
from support.processes.ports import free_ports
from support.waiting import is_readable

READY_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 60.0


class BrokerProcess:
    """`start` returns when the broker is ready. `kill` sends SIGKILL, `stop` sends SIGTERM.

    `settings` use Kafka's names. `source` is the directory of the code to run, if it is not this checkout.
    `command` is the `millstream` of another installation. `environment` replaces that of the tests. `launcher` is a
    command that runs the broker's. A restart keeps the port, so that clients can reconnect.
    """

    def __init__(self, directory: Path, settings: dict[str, str] | None = None, *, port: int = 0) -> None:
        self.directory = directory
        self.settings = {
            "group.initial.rebalance.delay.ms": "0",
            "offsets.topic.num.partitions": "5",
            **(settings or {}),
        }
        self.port = port or free_ports(1)[0]
        self.source: Path | None = None
        self.command: Sequence[str] = ()
        self.environment: dict[str, str] | None = None
        self.launcher: list[str] = []
        self.process: RunningProcess | None = None
        self.log_path = directory / "broker.log"

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def data_directory(self) -> Path:
        return self.directory / "data"

    @property
    def node_id(self) -> int:
        return int(self.settings.get("node.id", 1))

    @property
    def broker_ports(self) -> dict[int, int]:
        """By broker id. With several processes, each one is a broker, and has the next port."""
        processes = range(int(self.settings.get("processes", 1)))
        return {self.node_id + NODE_ID_STEP * index: self.port + index for index in processes}

    def begin(self) -> RunningProcess:
        """Start it without waiting until it is ready."""
        assert self.process is None, "the broker is already running"
        self.directory.mkdir(parents=True, exist_ok=True)
        node_logs.watch(self.log_path.parent, self.log_path.name)
        with self.log_path.open("ab") as log:
            self.process = self._run(log)
        return self.process

    def start(self) -> BrokerProcess:
        ready = self._wait_until_ready(self.begin())
        self.port = int(ready["bootstrap"].partition(",")[0].rpartition(":")[2] or self.port)  # a controller has none
        return self

    def _run(self, log: IO[bytes]) -> RunningProcess:
        if self.source is None and self.environment is None and not self.launcher and not self.command:
            return broker_starter().start(self._arguments(), log.fileno())
        # Versions before the package `millstream` ran as `python -m broker`.
        is_former = self.source is not None and not (self.source / "millstream").exists()
        command = [sys.executable, "-m", "broker" if is_former else "millstream"]
        if self.command:
            command = ["env", "-u", "PYTHONPATH", *self.command]  # the path may name this checkout
        return subprocess.Popen(
            [*self.launcher, *command, *self._arguments()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            cwd=self.directory if self.command else self.source,
            env=self.environment,
        )

    def _arguments(self) -> list[str]:
        settings = {
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "log.dirs": str(self.data_directory),
            **self.settings,
        }
        arguments = [argument for key, value in settings.items() for argument in ("--set", f"{key}={value}")]
        return ["serve", "--json", *arguments]

    def _wait_until_ready(self, process: RunningProcess) -> dict[str, str]:
        """Returns the JSON line that `serve --json` prints when the broker is ready."""
        assert process.stdout is not None
        deadline = time.monotonic() + READY_TIMEOUT_S
        while time.monotonic() < deadline:
            readable = is_readable(process.stdout, deadline - time.monotonic())
            line = process.stdout.readline() if readable else b""
            if not line:
                break
            if line.startswith(b"{"):
                ready: dict[str, str] = json.loads(line)
                return ready
        process.kill()
        process.wait()
        self.process = None
        raise AssertionError(f"the broker did not become ready:\n{self.log_text()[-4000:]}")

    def kill(self) -> None:
        """Send SIGKILL. Data that was not synced survives only in the page cache."""
        self._end(signal.SIGKILL)

    def stop(self) -> int:
        """Send SIGTERM. Returns the exit status."""
        return self._end(signal.SIGTERM)

    def _end(self, how: signal.Signals) -> int:
        process, self.process = self.process, None
        if process is None:
            return 0
        process.send_signal(how)
        try:
            return process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise AssertionError(f"the broker did not stop:\n{self.log_text()[-4000:]}") from None
        finally:
            if process.stdout is not None:
                process.stdout.close()

    def restart(self) -> BrokerProcess:
        self.stop()
        return self.start()

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def log_text(self) -> str:
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        destroy_unused_clients()
        if self.process is not None:
            self.kill()


def destroy_unused_clients() -> None:
    """Without this, clients in reference cycles, such as those of a traceback, would try to reconnect for minutes."""
    gc.collect()


# The type of the fixture `start_broker`: it takes settings and a name, and returns a running broker.
StartBroker = Callable[..., BrokerProcess]
