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

from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_run_of_ports
from support.toolchains.old_kafka import release
from support.toolchains.plain_kafka import KafkaProcess

from histories.proxy import DisturbingProxy
from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.config.node_settings import NODE_ID_STEP
from millstream.protocol import TopicPartition

PROCESSES_MAX = 3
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
# The ends of the names of the settings that a single node does not need.
OF_A_QUORUM = ("process.roles", "controller.listener.names", "quorum.voters", "replication.factor", "min.isr")

T = TypeVar("T")


@dataclass(frozen=True)
class Broker:
    """What is tested: the command of Millstream, or a version of Apache Kafka."""

    command: Sequence[str] = (sys.executable, "-m", "millstream")
    kafka_version: str | None = None


@dataclass(frozen=True)
class Shape:
    nodes: int
    processes: int = 1

    def __str__(self) -> str:
        return f"{self.nodes}x{self.processes}"


class Node(BrokerProcess):
    """`begin` starts it, and `end` kills or stops it, without waiting long on the event loop."""

    is_stopping = False

    @property
    def processes(self) -> int:
        return len(self.broker_ports)

    @property
    def exit_status(self) -> int | None:
        """None unless it has ended by itself."""
        return None if self.process is None or self.is_stopping else self.process.poll()

    def children(self) -> list[int]:
        """The processes that its supervisor has started."""
        if not self.is_running:
            return []
        listed = subprocess.run(["pgrep", "-P", str(self.process.pid)], capture_output=True, text=True, check=False)
        return [int(pid) for pid in listed.stdout.split()]

    def signal(self, how: signal.Signals) -> None:
        """To all of its processes."""
        if self.process is not None:
            children = self.children()
            self.process.send_signal(how)
            for pid in children:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, how)

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        super().kill()
        self.is_stopping = False

    async def end(self, how: signal.Signals) -> None:
        """Raises TimeoutError if it does not end."""
        if how is signal.SIGKILL or self.process is None:
            self.kill()
            return
        self.is_stopping = True
        self.process.send_signal(how)
        async with asyncio.timeout(STOP_TIMEOUT_S):
            while self.is_running:  # noqa: ASYNC110 - another process
                await asyncio.sleep(POLL_S)
        self.kill()


class KafkaNode(Node, KafkaProcess):
    pass


class Cluster(ClusterProcess):
    """`members` lists the nodes. The run's own requests go to their PLAINTEXT listeners, and bypass the proxy."""

    def __init__(self, directory: Path, broker: Broker, shape: Shape, settings: dict[str, str]) -> None:
        self.broker, self.replicas = broker, min(shape.nodes, 3)
        own = {"log.initial.task.delay.ms": "1000"} if broker.kafka_version else {"processes": str(shape.processes)}
        for topic in ("transaction.state.log", "share.coordinator.state.topic"):
            own |= {f"{topic}.replication.factor": str(self.replicas), f"{topic}.min.isr": str(min(self.replicas, 2))}
        new_node = KafkaNode if broker.kafka_version else Node
        super().__init__(
            directory, shape.nodes, SETTINGS | own | settings, new_node=new_node, processes_max=PROCESSES_MAX
        )
        self.members = list(self.nodes.values())
        self.proxy = self.enter_context(contextlib.closing(DisturbingProxy()))
        self._proxy_ports = {node_id: free_run_of_ports(PROCESSES_MAX) for node_id in self.nodes}
        for node in self.members:
            node.command, node.release = broker.command, broker.kafka_version and release(broker.kafka_version)
            del node.settings["default.replication.factor"]
            if shape.nodes == 1 and not broker.kafka_version:
                node.settings = {name: text for name, text in node.settings.items() if not name.endswith(OF_A_QUORUM)}
                node.settings["listeners"] = f"PLAINTEXT://{node.bootstrap}"
        for node_id, target_port in self.add_listener("CLIENTS", processes_max=PROCESSES_MAX).items():
            self.advertise(node_id, "CLIENTS", f"127.0.0.1:{self._proxy_ports[node_id]}")
            for index in range(PROCESSES_MAX):
                self.proxy.follow(target_port + index, port=self._proxy_ports[node_id] + index)

    @property
    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self._proxy_ports.values())

    def begin(self) -> None:
        for node in self.members:
            node.begin()

    def broker_ids(self) -> set[int]:
        return {broker_id for node in self.members for broker_id in node.broker_ports}

    def directory_of(self, broker_id: int, partition: TopicPartition) -> Path:
        index, node_id = divmod(broker_id, NODE_ID_STEP)
        directory = self.nodes[node_id].data_directory
        return (directory / "processes" / str(index) if index else directory) / "{}-{}".format(*partition)

    async def administer(self, action: Callable[[Client], T]) -> T:
        """Runs `action` on a thread, with a client that bypasses the proxy. Raises ClientError or KafkaError."""

        def run() -> T:
            addresses = [("127.0.0.1", node.port) for node in self.members]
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
