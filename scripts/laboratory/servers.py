"""Runs a broker under test in its own process: the common base class, and Millstream. Kafka is in peer.py."""

from __future__ import annotations

import compileall
import os
import signal
import subprocess
import sys
import time
import zlib
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Protocol

from millstream.broker.client.errors import ClientError
from millstream.broker.platform.ports import Reservation, claim_any_port
from millstream.broker.tools.bench.cluster import BenchError, new_client
from millstream.compiled import folder_of_subpackages
from millstream.protocol import KafkaError

# The installed package.
CODE = Path(folder_of_subpackages())
READY_TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 120.0
CLAIMED_PORTS_MAX = 256
_POLL_INTERVAL_S = 0.005
_CLOCK_TICKS = os.sysconf("SC_CLK_TCK")
# Fields of /proc/PID/stat, counted from the one behind the name of the process.
_USER_TICKS, _SYSTEM_TICKS, _RESIDENT_PAGES = 11, 12, 21
# Ports that look free, because their nodes may not have started yet.
_claimed_ports: deque[Reservation] = deque()


@dataclass(frozen=True, slots=True)
class Place:
    """Id and ports of a node on 127.0.0.1."""

    node_id: int
    port: int
    controller_port: int
    tls_port: int
    admin_port: int


def free_places(count: int) -> list[Place]:
    ports = free_ports(4 * count)
    return [Place(number + 1, *ports[number::count]) for number in range(count)]


class UnderTest(Protocol):
    """A single broker or a cluster."""

    @property
    def bootstrap(self) -> str: ...
    @property
    def load_options(self) -> dict[str, str]: ...
    def prepare(self) -> None: ...
    def start(self) -> float: ...
    def stop(self) -> None: ...
    def kill(self) -> None: ...
    def topic_bytes(self, topic: str) -> int: ...
    def resident_mb(self) -> float: ...
    def cpu_s(self) -> float: ...
    def compiler_cpu_s(self) -> float: ...


class Server:
    """A broker process with its data in `directory`. Subclasses define the command that starts it.

    In a cluster, `nodes` contains the controllers, which are also brokers.
    """

    label = ""

    def __init__(
        self, directory: Path, settings: dict[str, str], place: Place | None = None, nodes: Sequence[Place] = ()
    ) -> None:
        self.directory = directory
        self.settings = settings
        self.place = place or free_places(1)[0]
        self.nodes = nodes or (self.place,)
        self.port = self.place.port
        self.environment: dict[str, str] | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self._log: IO[bytes] | None = None

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def load_options(self) -> dict[str, str]:
        """The fields of `BenchOptions` with which a load connects."""
        return {"bootstrap_servers": self.bootstrap}

    def prepare(self) -> None:
        """Preparation before the first start, which is not part of the measured start time."""
        self.directory.mkdir(parents=True, exist_ok=True)

    def command(self) -> list[str]:
        raise NotImplementedError

    def start(self) -> float:
        """Start the broker. Returns the seconds until its metadata response lists it."""
        began = time.monotonic()
        self.launch()
        self.wait_until_ready()
        return time.monotonic() - began

    def launch(self) -> None:
        command = self.command()
        self._log = (self.directory / "server.log").open("ab")
        self.process = subprocess.Popen(
            command,
            cwd=self.directory,  # in a checkout, `python -m` would run that instead of its own installation
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=self._log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def wait_until_ready(self, brokers: int = 1) -> None:
        """Wait until the node's metadata response lists this number of brokers."""
        assert self.process is not None
        deadline = time.monotonic() + READY_TIMEOUT_S
        while not self._knows(brokers):
            status = self.process.poll()
            if status is not None or time.monotonic() > deadline:
                why = (
                    f"was not ready after {READY_TIMEOUT_S:.0f} s" if status is None else f"exited with status {status}"
                )
                self.kill()
                raise BenchError(f"{self.label} {why}:\n{self.log_text()[-2000:]}")
            time.sleep(_POLL_INTERVAL_S)

    def _knows(self, brokers: int) -> bool:
        try:
            client = new_client(self.bootstrap, timeout_s=5)
            try:
                return len(client.metadata([]).brokers) >= brokers
            finally:
                client.close()
        except (ClientError, KafkaError):
            return False

    def stop(self) -> None:
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        self._end(signal.SIGKILL)

    def _end(self, how: signal.Signals) -> None:
        process, self.process = self.process, None
        if process is None:
            return
        assert self._log is not None
        process.send_signal(how)
        try:
            process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise BenchError(f"{self.label} did not exit within {STOP_TIMEOUT_S:.0f} s after {how.name}") from None
        finally:
            self._log.close()

    def log_text(self) -> str:
        return (self.directory / "server.log").read_text(errors="replace")

    def topic_bytes(self, topic: str) -> int:
        """The size of the topic's segments, also while their directories wait for their deletion."""
        total = 0
        with suppress(FileNotFoundError):  # a directory has just been deleted
            for path in self.directory.glob(f"data/{topic}-*/*.log"):
                with suppress(FileNotFoundError):
                    total += path.stat().st_size
        return total

    def checksums(self, topic: str) -> dict[str, int]:
        """A checksum of the batches in each partition directory of the topic, wherever its segments end."""
        found: dict[str, int] = {}
        for path in sorted(self.directory.glob(f"data/{topic}-*/*.log")):
            found[path.parent.name] = zlib.crc32(path.read_bytes(), found.get(path.parent.name, 0))
        return found

    def resident_mb(self) -> float:
        """Resident memory, or 0 if the process has exited."""
        return self._stat(_RESIDENT_PAGES) * os.sysconf("SC_PAGE_SIZE") / (1 << 20)

    def cpu_s(self) -> float:
        """CPU time since the last start, or 0 if the process has exited."""
        if self.process is None:
            return 0.0
        # The clock that clock_getcpuclockid(3) returns on Linux. The ticks in /proc are too coarse for a short turn.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def compiler_cpu_s(self) -> float:
        """CPU time of the threads with which a JVM compiles its code. 0 for other programs."""
        ticks = 0
        for path in Path(f"/proc/{self.process.pid}/task").glob("*/stat") if self.process is not None else ():
            with suppress(OSError):  # the thread has ended
                name, _, rest = path.read_text().rpartition(")")
                if "CompilerThre" in name:  # the system shortens the name
                    stat = rest.split()
                    ticks += int(stat[_USER_TICKS]) + int(stat[_SYSTEM_TICKS])
        return ticks / _CLOCK_TICKS

    def _stat(self, field: int) -> int:
        if self.process is None:
            return 0
        return int(Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()[field])


class Millstream(Server):
    label = "Millstream"

    def __init__(
        self,
        directory: Path,
        settings: dict[str, str],
        place: Place | None = None,
        nodes: Sequence[Place] = (),
        *,
        python: str = sys.executable,
    ) -> None:
        super().__init__(directory, settings, place, nodes)
        self.python = os.path.abspath(python)

    def prepare(self) -> None:
        """Compile the bytecode, as pip does. Otherwise the start would include the compilation."""
        super().prepare()
        for name in ("broker", "protocol", "raft", "wal"):  # compileall follows no links inside a directory
            compileall.compile_dir(CODE / name, quiet=2)

    def command(self) -> list[str]:
        settings = {
            "listeners": f"PLAINTEXT://{self.bootstrap}",
            "log.dirs": str(self.directory / "data"),
            "group.initial.rebalance.delay.ms": "0",
            **(self._cluster_settings() if len(self.nodes) > 1 else {}),
            **self.settings,
        }
        arguments = [argument for key, value in settings.items() for argument in ("--set", f"{key}={value}")]
        return [self.python, "-m", "millstream", "serve", "--json", *arguments]

    def _cluster_settings(self) -> dict[str, str]:
        """The settings of `millstream cluster start`, but with min.insync.replicas=1, as in Kafka."""
        replicas = min(3, len(self.nodes))
        return {
            "node.id": str(self.place.node_id),
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self.place.controller_port}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": voters(self.nodes),
            "default.replication.factor": str(replicas),
            "min.insync.replicas": "1",
            "offsets.topic.replication.factor": str(replicas),
        }


def voters(nodes: Sequence[Place]) -> str:
    return ",".join(f"{node.node_id}@127.0.0.1:{node.controller_port}" for node in nodes)


def free_ports(count: int) -> list[int]:
    """Distinct ports that are not in use, and are still free when their nodes are restarted."""
    found = []
    for _ in range(count):
        if (claimed := claim_any_port()) is None:
            raise BenchError("found no free port")
        found.append(claimed.port)
        _claimed_ports.append(claimed)
        if len(_claimed_ports) > CLAIMED_PORTS_MAX:
            _claimed_ports.popleft().close()
    return found
