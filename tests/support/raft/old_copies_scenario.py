"""Random scenario in which an operator restores most voters from copies of their disks, each of another age.

Committed entries are then lost for good, and Raft's guarantees with them. One remains: nodes that work together have
the same history. A node that has another one stops.
"""

from __future__ import annotations

from random import Random
from typing import Any

from millstream.raft import ConflictingHistory, RaftConfig, RaftNode, Storage
from millstream.raft.messages import Message
from support.raft.cluster import Cluster
from support.raft.disk import Disk
from support.raft.invariants import require
from support.raft.memory_storage import MemoryStorage
from support.raft.simulated_node import TICK_MS, Faults

# In a real cluster, an election timeout is a second, too.
SECOND_MS = 10 * TICK_MS


class OldCopiesScenario:
    def __init__(self, seed: int) -> None:
        self.random = Random(f"old copies {seed}")
        random = self.random
        faults = Faults(
            drop=random.choice([0, 0.1]),
            delay_ms=random.choice([(0.2, 2.0), (1.0, 15.0)]),
            snapshot_every=random.choice([0, 0, 8, 25]),
            snapshot_keep=random.choice([3, 10]),
        )
        self.cluster = _Cluster(
            seed,
            random.choice([3, 3, 5]),
            faults=faults,
            heartbeat_ticks=2,
            append_bytes_max=random.choice([1, 1 << 20]),
        )
        self.copies: dict[int, MemoryStorage] = {}
        self.writes = 0

    def run(self) -> _Cluster:
        cluster, random = self.cluster, self.random
        nodes = list(cluster.nodes)
        restored = random.sample(nodes, len(nodes) // 2 + random.choice([0, 1, 1, 1]))
        self._write()
        for node_id in restored:
            cluster.at(random.uniform(0, 20) * SECOND_MS, lambda node_id=node_id: self._copy(node_id))  # type: ignore[misc]
        for _ in range(random.choice([0, 2, 5])):
            cluster.at(random.uniform(1, 20) * SECOND_MS, self._restart_leader)
        cluster.run(25 * SECOND_MS)
        for node_id in nodes:
            cluster.crash(node_id)
        cluster.run(random.uniform(5, 10) * SECOND_MS)
        cluster.observer = _NoObserver()  # type: ignore[assignment]
        cluster.digests = _AnyDigests()
        for node_id in restored:
            cluster.nodes[node_id].disk = _disk_with(self.copies[node_id])
        for node_id in nodes:
            late = random.choice([0, 0, 1, 10])
            cluster.at(random.uniform(0, late) * SECOND_MS, lambda node_id=node_id: cluster.start(node_id))  # type: ignore[misc]
        cluster.run(30 * SECOND_MS)
        self._check()
        return cluster

    def _write(self) -> None:
        leader = self.cluster.leader()
        if leader is not None:
            self.writes += 1
            self.cluster.propose(leader, f"x={self.writes}".encode(), lambda outcome: None)
        self.cluster.at(self.random.uniform(1, 100), self._write)

    def _copy(self, node_id: int) -> None:
        self.copies[node_id] = self.cluster.nodes[node_id].disk.durable.copy()

    def _restart_leader(self) -> None:
        leader = self.cluster.leader()
        if leader is not None:
            self.cluster.crash(leader)
            self.cluster.at(self.random.uniform(0, 3) * SECOND_MS, lambda: self.cluster.start(leader))

    def _check(self) -> None:
        cluster = self.cluster
        digests: dict[int, str] = {}
        for node_id in cluster.running():
            machine = cluster.nodes[node_id].machine
            digest = digests.setdefault(machine.applied, machine.digest)
            require(digest == machine.digest, "SameHistory", f"node {node_id} differs\n{cluster.describe()}")
        require(cluster.leader() is not None or bool(cluster.stopped), "Progress", cluster.describe())


class _Cluster(Cluster):
    """Terms grow with time, as in a real cluster. `stopped` has the nodes that could not follow the leader."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self.stopped: set[int] = set()
        super().__init__(*arguments, node_class=self._node, **options)

    def _node(self, config: RaftConfig, storage: Storage, *, jitter: Any) -> RaftNode:
        return RaftNode(config, storage, jitter=jitter, term_min=lambda: int(self.now / SECOND_MS))

    def _deliver(self, message: Message) -> None:
        try:
            super()._deliver(message)
        except ConflictingHistory:
            self.stopped.add(message.recipient)
            self.crash(message.recipient)


class _NoObserver:
    """Checks nothing: the invariants do not hold for the entries that were lost with the disks."""

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments: None

    def log_is_sane(self, node: RaftNode, node_id: int, committed_before: int) -> int:
        return node.status().committed


class _AnyDigests(list[str]):
    def __getitem__(self, index: Any) -> Any:
        return ""


def _disk_with(copy: MemoryStorage) -> Disk:
    disk = Disk(copy.snapshot().configuration)
    disk.durable, disk.current = copy, copy.copy()
    return disk
