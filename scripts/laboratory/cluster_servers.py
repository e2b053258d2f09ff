"""A cluster that is measured. It has the same methods as a single server."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path

from laboratory.servers import Place, Server, free_places
from millstream.broker.tools.bench.cluster import BenchError

NODES = 3
# With acks=1, followers may be behind when a load ends.
CATCH_UP_LIMIT_S = 30.0
_POLL_INTERVAL_S = 0.1

# Creates a node: Millstream or Kafka.
MakeNode = Callable[[Path, dict[str, str], Place | None, Sequence[Place]], Server]


class ClusterServers:
    """Starts, stops and measures all nodes together. Memory and CPU time are the sums over all nodes.

    The first three nodes are also the controllers."""

    size = NODES

    def __init__(self, directory: Path, settings: dict[str, str], make: MakeNode) -> None:
        self.directory = directory
        places = free_places(self.size)
        self.nodes = [make(directory / f"node-{place.node_id}", settings, place, places[:NODES]) for place in places]
        for node in self.nodes[NODES:]:
            node.settings = settings | {"process.roles": "broker", "listeners": f"PLAINTEXT://{node.bootstrap}"}

    @property
    def bootstrap(self) -> str:
        return ",".join(node.bootstrap for node in self.nodes)

    @property
    def load_options(self) -> dict[str, str]:
        return {"bootstrap_servers": self.bootstrap}

    def prepare(self) -> None:
        for node in self.nodes:
            node.prepare()

    def start(self) -> float:
        """Start all nodes. Returns the seconds until every node lists all brokers in its metadata."""
        began = time.monotonic()
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait_until_ready(self.size)
        return time.monotonic() - began

    def stop(self) -> None:
        for node in self.nodes:
            node.stop()

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def at(self, port: int) -> Server:
        """The node that listens on this port."""
        return next(node for node in self.nodes if node.port == port)

    def topic_bytes(self, topic: str) -> int:
        return sum(node.topic_bytes(topic) for node in self.nodes)

    def require_equal_replicas(self, topic: str, limit_s: float = CATCH_UP_LIMIT_S) -> None:
        """Raises BenchError unless all nodes store the same bytes for each partition within `limit_s`."""
        deadline = time.monotonic() + limit_s
        while True:
            found = [node.checksums(topic) for node in self.nodes]
            if found[0] and found.count(found[0]) == len(found):
                return
            if time.monotonic() >= deadline:
                raise BenchError(f"the replicas of {topic} differ or are missing. Their checksums: {found}")
            time.sleep(_POLL_INTERVAL_S)

    def resident_mb(self) -> float:
        return sum(node.resident_mb() for node in self.nodes)

    def cpu_s(self) -> float:
        return sum(node.cpu_s() for node in self.nodes)

    def compiler_cpu_s(self) -> float:
        return sum(node.compiler_cpu_s() for node in self.nodes)
