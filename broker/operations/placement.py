"""Plans which replicas move to which nodes. Pure functions.

The first replica of a partition is its preferred leader, so the plans also spread the first replicas evenly.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.operations.balancing import balance_leaders, balance_replicas
from millstream.protocol import TopicPartition

Assignments = Mapping[TopicPartition, Sequence[int]]


@dataclass(frozen=True, slots=True)
class Move:
    """The move of one partition to other replicas.

    `bytes` is how much is copied over the network, or None if the partition's size is unknown."""

    topic: str
    partition: int
    before: Sequence[int]
    after: Sequence[int]
    bytes: int | None = None

    @property
    def added(self) -> list[int]:
        return [node for node in self.after if node not in self.before]


def moves_to(after: Assignments, before: Assignments, sizes: Mapping[TopicPartition, int]) -> list[Move]:
    """One move for each partition in `after`. `sizes` has the bytes of one replica of each partition."""
    moves = []
    for key, replicas in after.items():
        copies = len({*replicas} - {*before[key]})
        size = sizes.get(key) if copies else 0
        moves.append(Move(*key, before[key], replicas, None if size is None else size * copies))
    return moves


class Placement:
    """The current replica assignment of all partitions, and the planned changes to it.

    `racks` maps each node that may get new replicas to its rack. `machines` maps nodes that share a machine to that
    machine. Two replicas of a partition are only put on the same machine if no other machine is available.

    `stopped` are the registered nodes that are not available. Nothing can be copied from the `leaderless` partitions,
    so `drain` and `balance` list them in `left_out` instead of moving them."""

    def __init__(
        self,
        assignments: Assignments,
        racks: Mapping[int, str | None],
        machines: Mapping[int, str] = MappingProxyType({}),
        *,
        stopped: Collection[int] = (),
        leaderless: Collection[TopicPartition] = (),
    ) -> None:
        self.before = assignments
        self.left_out: list[TopicPartition] = []
        self._stopped, self._leaderless = stopped, frozenset(leaderless)
        self._after = {key: list(replicas) for key, replicas in assignments.items()}
        self._racks = racks
        self._machines = machines
        self._replica_counts = Counter(node for replicas in assignments.values() for node in replicas)
        self._leader_counts = Counter(node for replicas in assignments.values() for node in replicas[:1])

    def nodes_with(self, node: int) -> set[int]:
        """The ids of `node` and of all other nodes on the same machine, which fail together with it."""
        machine = self._machines.get(node)
        return {node, *(each for each, its_machine in self._machines.items() if its_machine == machine)}

    def partitions_on(self, nodes: set[int]) -> list[TopicPartition]:
        """The partitions that have a replica on one of these nodes before the planned changes."""
        return [key for key, replicas in self.before.items() if not nodes.isdisjoint(replicas)]

    def changes(self) -> dict[TopicPartition, list[int]]:
        """The new replicas of the partitions that change."""
        return {key: after for key, after in sorted(self._after.items()) if after != list(self.before[key])}

    def place(
        self, partitions: Iterable[TopicPartition], nodes: Collection[int], *, replica_count: int | None = None
    ) -> None:
        """Put all replicas of these partitions on `nodes`. Those that are there already stay.

        `replica_count` changes the number of replicas. Raises ClientError if there are not enough nodes."""
        if replica_count is not None and replica_count < 1:
            raise InvalidArgument("a partition needs at least 1 replica")
        for key in partitions:
            replicas = list(self._after[key])
            count = replica_count or len(replicas)
            if count > len(nodes):
                raise _too_few_nodes(key, count, nodes)
            while len(replicas) > count:
                replicas.remove(next((node for node in replicas if node not in nodes), replicas[-1]))
            for index, node in enumerate(replicas):
                if node not in nodes:
                    replicas[index] = self._choose(replicas[:index] + replicas[index + 1 :], nodes)
            while len(replicas) < count:
                replicas.append(self._choose(replicas, nodes))
            self._set(key, replicas)

    def drain(self, node: int, nodes: Iterable[int]) -> None:
        """Move all replicas of a node's machine to the other `nodes`. Raises ClientError."""
        leaving = self.nodes_with(node)
        partitions = self.partitions_on(leaving)
        if not partitions and node not in self._racks and node not in self._stopped:
            available = ", ".join(map(str, sorted(self._racks)))
            raise ClientError(f"there is no node {node}; the available nodes are: {available}")
        self.left_out = sorted(self._leaderless.intersection(partitions))
        movable = [partition for partition in partitions if partition not in self._leaderless]
        self.place(movable, [other for other in nodes if other not in leaving])

    def balance(self) -> None:
        """Spread the replicas evenly over all nodes with few moves, and then the leaders. See `balancing.py`."""
        self.left_out = sorted(self._leaderless)
        movable = {key: replicas for key, replicas in self._after.items() if key not in self._leaderless}
        balance_replicas(movable, self._racks, self._replaced)
        balance_leaders(movable, self._racks)
        for key, replicas in movable.items():
            if replicas != self._after[key]:
                self._set(key, replicas)

    def _replaced(self, replicas: list[int], source: int, target: int) -> list[int] | None:
        """The replicas with `target` in place of `source`.

        None if `target` already has a replica, or if the partition would span fewer racks or machines."""
        changed = [target if node == source else node for node in replicas]
        if target in replicas or len(self._racks_of(changed)) < len(self._racks_of(replicas)):
            return None
        if len(self._machines_of(changed)) < len(self._machines_of(replicas)):
            return None
        return changed

    def _choose(self, others: Sequence[int], nodes: Collection[int]) -> int:
        """The node for a new replica: on another machine and in another rack than `others` if possible, and with few
        replicas."""
        machines, used = self._machines_of(others), self._racks_of(others)
        return min(
            (node for node in nodes if node not in others),
            key=lambda node: (
                self._machines.get(node, node) in machines,
                self._racks.get(node) in used,
                self._replica_counts[node],
                self._leader_counts[node],
                node,
            ),
        )

    def _racks_of(self, nodes: Iterable[int]) -> set[str | None]:
        return {self._racks.get(node) for node in nodes}

    def _machines_of(self, nodes: Iterable[int]) -> set[str | int]:
        return {self._machines.get(node, node) for node in nodes}

    def _set(self, key: TopicPartition, replicas: list[int]) -> None:
        before = self._after[key]
        self._replica_counts.subtract(before)
        self._leader_counts.subtract(before[:1])
        self._replica_counts.update(replicas)
        self._leader_counts.update(replicas[:1])
        self._after[key] = replicas


def _too_few_nodes(key: TopicPartition, count: int, nodes: Collection[int]) -> ClientError:
    problem = f"partition {key[0]}-{key[1]} needs {count} {'node' if count == 1 else 'nodes'} for its replicas, but "
    if not nodes:
        return ClientError(f"{problem}there is no other one. Add a node")
    return ClientError(
        f"{problem}only these can be used: {', '.join(map(str, sorted(nodes)))}. Add a node, or reduce the replicas: "
        f"millstream partitions move {key[0]} --replicas {len(nodes)}"
    )
