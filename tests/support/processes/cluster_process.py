"""A cluster of broker processes that tests may kill, pause and restart."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.quorum import DescribeQuorumRequest
from support.processes.broker_process import BrokerProcess, destroy_unused_clients
from support.processes.ports import free_ports, free_run_of_ports
from support.processes.proxy import Proxy
from support.processes.raw_client import RawClient

TIMEOUT_S = 60.0
POLL_S = 0.02
PROTOCOLS = "listener.security.protocol.map"
# Only for tests of what happens while a paused node still has its session. All others use the default timeouts.
LONG_SESSION = {"broker.session.timeout.ms": "60000"}


class ClusterProcess(contextlib.ExitStack):
    """Nodes 1 to `count`. Each one is a broker and a controller. A test may change their settings before the start.

    Nodes apply a metadata change at different times. The node that answered the request knows it. Call
    `wait_until_applied` before asking another one.
    """

    def __init__(
        self,
        directory: Path,
        count: int = 3,
        settings: dict[str, str] | None = None,
        *,
        new_node: Callable[..., BrokerProcess] = BrokerProcess,
        processes_max: int = 1,
    ) -> None:
        super().__init__()
        self.directory = directory
        self.client_ports = {node_id: free_run_of_ports(processes_max) for node_id in range(1, count + 1)}
        self.controller_ports = dict(enumerate(free_ports(count), 1))
        self.settings = {
            "default.replication.factor": str(min(count, 3)),
            "offsets.topic.replication.factor": str(min(count, 3)),
            **(settings or {}),
        }
        self._paused: set[int] = set()
        self.nodes = {
            node_id: new_node(directory / f"node-{node_id}", self._settings_of(node_id), port=port)
            for node_id, port in self.client_ports.items()
        }

    @property
    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.client_ports.values())

    def _settings_of(self, node_id: int) -> dict[str, str]:
        voters = ",".join(f"{voter}@127.0.0.1:{port}" for voter, port in self.controller_ports.items())
        return {
            "node.id": str(node_id),
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://127.0.0.1:{self.client_ports[node_id]},"
            f"CONTROLLER://127.0.0.1:{self.controller_ports[node_id]}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": voters,
            **self.settings,
        }

    def add_listener(self, name: str, protocol: str = "PLAINTEXT", *, processes_max: int = 1) -> dict[int, int]:
        """Give every node a further listener before the start. Returns its ports by node id."""
        ports = {node_id: free_run_of_ports(processes_max) for node_id in self.nodes}
        for node_id, node in self.nodes.items():
            protocols = node.settings.get(PROTOCOLS, "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT")
            node.settings[PROTOCOLS] = f"{protocols},{name}:{protocol}"
            node.settings["listeners"] += f",{name}://127.0.0.1:{ports[node_id]}"
        return ports

    def advertise(self, node_id: int, listener: str, address: str) -> None:
        settings = self.nodes[node_id].settings
        advertised = settings.get("advertised.listeners") or re.sub(",CONTROLLER://[^,]*", "", settings["listeners"])
        others = [each for each in advertised.split(",") if not each.startswith(f"{listener}:")]
        settings["advertised.listeners"] = ",".join(sorted([*others, f"{listener}://{address}"], reverse=True))

    def with_links(self, host: str = "127.0.0.1") -> Self:
        """Let the nodes reach each other through the proxy `links`, at `host`, in which `{}` stands for the node id.

        `links.cut(1, 2, 3)` then isolates node 1, for replication and metadata."""
        self.links = self.enter_context(contextlib.closing(Proxy()))
        self.internal_ports, voters = self.add_listener("INTERNAL"), []
        for node_id in self.nodes:
            for listener, ports in (("INTERNAL", self.internal_ports), ("CONTROLLER", self.controller_ports)):
                address = f"{host.format(node_id)}:{self.links.listen(ports[node_id], node_id=node_id)}"
                self.advertise(node_id, listener, address)
            voters.append(f"{node_id}@{address}")
        for node in self.nodes.values():
            node.settings |= {"inter.broker.listener.name": "INTERNAL", "controller.quorum.voters": ",".join(voters)}
        return self

    def start(self) -> Self:
        """Start all nodes at once: a new cluster begins only when all its controllers run."""
        self.start_stopped_nodes()
        return self

    def start_stopped_nodes(self) -> None:
        """Start the nodes that a test has killed or stopped, so that the next test can use the cluster."""
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            list(pool.map(lambda node: node.start(), [node for node in self.nodes.values() if node.process is None]))
        self.wait_until_joined()

    def wait_until_joined(self) -> None:
        """Wait until every running node knows that all of them are active brokers."""
        running = set(self._broker_ports())
        deadline = time.monotonic() + TIMEOUT_S
        for node_id, port in self._broker_ports().items():
            with RawClient(f"127.0.0.1:{port}") as client:
                while not running <= (found := _active_brokers(client)):
                    assert time.monotonic() < deadline, f"node {node_id} knows {found}\n{self.log_text()[-4000:]}"
                    time.sleep(POLL_S)  # polls another process

    def wait_until_applied(self) -> None:
        """Wait until every running node has applied all changes of topics, settings and permissions until now."""
        deadline = time.monotonic() + TIMEOUT_S
        for port in self._broker_ports().values():
            with RawClient(f"127.0.0.1:{port}") as client:
                # The controller answers this request. Its response waits until the node has applied what the
                # controller has applied.
                while client.call(DescribeQuorumRequest(topics=[]), version=0).error_code:
                    assert time.monotonic() < deadline, f"there is no controller\n{self.log_text()[-4000:]}"
                    time.sleep(POLL_S)  # polls another process

    def _running(self) -> list[int]:
        return [node_id for node_id, node in self.nodes.items() if node.is_running and node_id not in self._paused]

    def _broker_ports(self) -> dict[int, int]:
        """A started node has the port that it advertises, which may be that of a proxy."""
        return {
            broker_id: self.client_ports.get(node_id, self.nodes[node_id].port) + index
            for node_id in self._running()
            for index, broker_id in enumerate(self.nodes[node_id].broker_ports)
        }

    def kill(self) -> None:
        for node in self.nodes.values():
            node.kill()

    def stop(self) -> None:
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            list(pool.map(lambda node: node.stop(), self.nodes.values()))

    @contextlib.contextmanager
    def paused(self, node_id: int) -> Iterator[None]:
        """SIGSTOP: the process keeps its connections open, but does not respond."""
        process = self.nodes[node_id].process
        assert process is not None
        os.kill(process.pid, signal.SIGSTOP)
        while not _is_stopped(process.pid):
            time.sleep(POLL_S)  # polls another process
        self._paused.add(node_id)
        try:
            yield
        finally:
            self._paused.discard(node_id)
            if self.nodes[node_id].process is process:  # the test has not killed it
                os.kill(process.pid, signal.SIGCONT)

    def log_text(self) -> str:
        return "\n".join(f"--- node {node_id}\n{node.log_text()}" for node_id, node in self.nodes.items())

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *exception: object) -> None:
        destroy_unused_clients()
        self.kill()
        super().__exit__(None, None, None)


def _active_brokers(client: RawClient) -> set[int]:
    return {broker.node_id for broker in client.call(MetadataRequest(topics=[]), version=9).brokers}


def _is_stopped(pid: int) -> bool:
    """Whether all threads have received SIGSTOP."""
    try:
        threads = [thread.joinpath("stat").read_text() for thread in Path(f"/proc/{pid}/task").iterdir()]
    except OSError:  # a thread has ended
        return False
    return all(stat.rpartition(")")[2].split()[0] == "T" for stat in threads)
