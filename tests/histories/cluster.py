"""The nodes of a run: Millstream of any version, or Apache Kafka. Clients reach them through the proxy."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from support.processes.ports import free_ports, free_run_of_ports
from support.toolchains.kafka_tools import JAVA_OPTIONS, kafka_libraries
from support.toolchains.old_kafka import release
from support.toolchains.secure_kafka import CLUSTER_ID

from histories.proxy import Proxy
from millstream.broker.client.client import Bootstrap, Client
from millstream.protocol import TopicPartition

PROCESSES_MAX = 3
NODE_ID_STEP = 1000
REQUEST_TIMEOUT_S = 15.0
STOP_TIMEOUT_S = 120.0
POLL_S = 0.1

# Background work happens every second, and not every few minutes.
SETTINGS = {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "3",
    "log.cleaner.backoff.ms": "500",
    "log.retention.check.interval.ms": "1000",
    "leader.imbalance.check.interval.seconds": "10",
}
KAFKA_SETTINGS = {"log.initial.task.delay.ms": "1000", "log.cleaner.dedupe.buffer.size": "8388608"}

T = TypeVar("T")


@dataclass(frozen=True)
class Broker:
    """What is tested: the command of Millstream, or a version of Apache Kafka."""

    command: Sequence[str] = (sys.executable, "-m", "millstream")
    kafka_version: str | None = None

    def java(self, main_class: str) -> list[str]:
        return ["java", *JAVA_OPTIONS, "-cp", f"{kafka_libraries(release(self.kafka_version))}/*", main_class]


@dataclass(frozen=True)
class Shape:
    nodes: int
    processes: int = 1

    def __str__(self) -> str:
        return f"{self.nodes}x{self.processes}"


class Node:
    """With several processes, each one has the next port of each listener."""

    def __init__(self, node_id: int, directory: Path, broker: Broker, processes: int) -> None:
        self.id = node_id
        self.directory = directory
        self.data_directory = directory / "data"
        self.log_path = directory / "node.log"
        self.processes = processes
        self.settings: dict[str, str] = {}
        self.environment: dict[str, str] | None = None
        self.proxy_port, self.client_port, self.direct_port = (free_run_of_ports(PROCESSES_MAX) for _ in range(3))
        [self.controller_port] = free_ports(1)
        self._broker = broker
        self._process: subprocess.Popen[bytes] | None = None
        self._is_wanted = False
        directory.mkdir(parents=True)

    def start(self) -> None:
        """Returns at once."""
        settings = {**self.settings, "log.dirs": self.data_directory}
        if self._broker.kafka_version:
            command = self._prepare_kafka(settings)
        else:
            command = [*self._broker.command, "serve", *(f"--set={name}={value}" for name, value in settings.items())]
            command += [f"--processes={self.processes}"] if self.processes > 1 else []
        with self.log_path.open("ab") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory, env=self.environment
            )
        self._is_wanted = True

    def _prepare_kafka(self, settings: dict[str, object]) -> list[str]:
        file = self.directory / "server.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in (settings | KAFKA_SETTINGS).items()))
        if not self.data_directory.exists():
            formatting = [*self._broker.java("kafka.tools.StorageTool"), "format", "-t", CLUSTER_ID, "-c", str(file)]
            subprocess.run(formatting, check=True, capture_output=True)
        return [*self._broker.java("kafka.Kafka"), str(file)]

    @property
    def exit_status(self) -> int | None:
        """None unless it has ended by itself."""
        return self._process.poll() if self._is_wanted else None

    def children(self) -> list[int]:
        """The processes that its supervisor has started."""
        if self._process is None or self._process.poll() is not None:
            return []
        listed = subprocess.run(["pgrep", "-P", str(self._process.pid)], capture_output=True, text=True, check=False)
        return [int(pid) for pid in listed.stdout.split()]

    def signal(self, how: signal.Signals) -> None:
        """To all of its processes."""
        if self._process is not None:
            children = self.children()
            self._process.send_signal(how)
            for pid in children:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, how)

    async def kill(self) -> None:
        self.signal(signal.SIGKILL)
        await self._wait()

    async def stop(self) -> None:
        """Raises TimeoutError if it does not end."""
        if self._process is not None:
            self._process.terminate()
        await self._wait()

    async def _wait(self) -> None:
        self._is_wanted = False
        async with asyncio.timeout(STOP_TIMEOUT_S):
            while self._process is not None and self._process.poll() is None:  # noqa: ASYNC110 - another process
                await asyncio.sleep(POLL_S)


class Cluster:
    def __init__(self, directory: Path, broker: Broker, shape: Shape, settings: dict[str, str]) -> None:
        self.broker = broker
        self.proxy = Proxy()
        self.replicas = min(shape.nodes, 3)
        self.nodes = [Node(id, directory / f"node-{id}", broker, shape.processes) for id in range(1, shape.nodes + 1)]
        self.bootstrap = ",".join(f"127.0.0.1:{node.proxy_port}" for node in self.nodes)
        for node in self.nodes:
            node.settings = {**SETTINGS, **self._settings_of(node), **settings}

    def _settings_of(self, node: Node) -> dict[str, str]:
        direct = f"PLAINTEXT://127.0.0.1:{node.direct_port}"
        settings = {
            "node.id": str(node.id),
            "listeners": f"{direct},CLIENTS://127.0.0.1:{node.client_port}",
            "advertised.listeners": f"{direct},CLIENTS://127.0.0.1:{node.proxy_port}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT",
        }
        if len(self.nodes) == 1 and not self.broker.kafka_version:
            return settings
        settings["listeners"] += f",CONTROLLER://127.0.0.1:{node.controller_port}"
        for topic in ("transaction.state.log", "share.coordinator.state.topic"):
            settings[f"{topic}.replication.factor"] = str(self.replicas)
            settings[f"{topic}.min.isr"] = str(min(self.replicas, 2))
        return settings | {
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{each.id}@127.0.0.1:{each.controller_port}" for each in self.nodes),
            "offsets.topic.replication.factor": str(self.replicas),
        }

    async def start(self) -> None:
        for node in self.nodes:
            node.start()
            for index in range(PROCESSES_MAX):
                self.proxy.forward(node.proxy_port + index, node.client_port + index)

    async def close(self) -> None:
        for node in self.nodes:
            node.signal(signal.SIGKILL)
        await asyncio.gather(*(node.kill() for node in self.nodes), self.proxy.close())

    def broker_ids(self) -> set[int]:
        return {node.id + NODE_ID_STEP * index for node in self.nodes for index in range(node.processes)}

    def directory_of(self, broker_id: int, partition: TopicPartition) -> Path:
        index, node_id = divmod(broker_id, NODE_ID_STEP)
        directory = self.nodes[node_id - 1].data_directory
        return (directory / "processes" / str(index) if index else directory) / "{}-{}".format(*partition)

    async def administer(self, action: Callable[[Client], T]) -> T:
        """Runs `action` on a thread, with a client that bypasses the proxy. Raises ClientError or KafkaError."""

        def run() -> T:
            addresses = [("127.0.0.1", node.direct_port) for node in self.nodes]
            with contextlib.closing(Client(Bootstrap(addresses, REQUEST_TIMEOUT_S))) as client:
                return action(client)

        return await asyncio.to_thread(run)

    async def command(self, *arguments: object) -> tuple[int, str]:
        """Runs a command of Millstream. Returns its exit status and its output."""
        process = await asyncio.create_subprocess_exec(
            *self.broker.command, *map(str, arguments), stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        try:
            output, _ = await process.communicate()
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
        return process.returncode, output.decode(errors="replace")
