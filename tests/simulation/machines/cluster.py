"""A simulated cluster of three brokers on three machines.

cluster = SimulatedCluster(World(seed=7))
cluster.start()
world.run_until(cluster.is_ready, within_s=10)
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import permutations

from millstream.broker.metadata import MetadataImage
from millstream.broker.transactions import TransactionState
from simulation.machines.broker import SimulatedBroker
from simulation.machines.clock import SimulatedClock
from simulation.machines.world import World

CLIENT_PORT = 9092
CONTROLLER_PORT = 9093
# For clients that log in, if the settings have `sasl.enabled.mechanisms`.
LOGIN_PORT = 9094

# How wrong a wall clock is at the start.
CLOCK_ERROR_MS = 2000

# Small values, so that a few hundred records and one simulated minute are enough for all periodic tasks.
SETTINGS = {
    "default.replication.factor": "3",
    "offsets.topic.replication.factor": "3",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "min.insync.replicas": "2",
    "log.roll.ms": "5000",
    "log.flush.offset.checkpoint.interval.ms": "3000",
    "replica.high.watermark.checkpoint.interval.ms": "1000",
}


class SimulatedCluster:
    """With `controllers`, that many further nodes are the only controllers. `nodes` has them, and the `brokers`.

    `voting_brokers` are the brokers that are controllers, too. `own_settings` are by node id, and None unsets."""

    def __init__(
        self,
        world: World,
        *,
        nodes: int = 3,
        controllers: int = 0,
        settings: Mapping[str, str] | None = None,
        voting_brokers: Sequence[int] | None = None,
        own_settings: Mapping[int, Mapping[str, str | None]] | None = None,
    ) -> None:
        self.world = world
        ids, controller_ids = range(1, nodes + 1), range(nodes + 1, nodes + controllers + 1)
        if voting_brokers is None:
            voting_brokers = () if controllers else ids
        self._own_settings = own_settings or {}
        voters = ",".join(
            f"{node_id}@node-{node_id}:{CONTROLLER_PORT}" for node_id in (*voting_brokers, *controller_ids)
        )
        common = {**SETTINGS, "controller.quorum.voters": voters, **(settings or {})}
        roles = {node_id: "broker,controller" if node_id in voting_brokers else "broker" for node_id in ids}
        self.brokers = {node_id: self._broker(node_id, common, roles[node_id]) for node_id in ids}
        self.controllers = {node_id: self._broker(node_id, common, "controller") for node_id in controller_ids}

    @property
    def nodes(self) -> dict[int, SimulatedBroker]:
        return self.brokers | self.controllers

    def _broker(self, node_id: int, common: Mapping[str, str], roles: str) -> SimulatedBroker:
        rng, host = self.world.rng, f"node-{node_id}"
        clock = SimulatedClock(
            self.world,
            rate=rng.uniform(0.999, 1.001),
            started_s=rng.uniform(100, 1_000_000),
            wall_offset_ms=rng.randrange(-CLOCK_ERROR_MS, CLOCK_ERROR_MS),
        )
        logins = f",SASL_PLAINTEXT://{host}:{LOGIN_PORT}" if "sasl.enabled.mechanisms" in common else ""
        listeners = {
            "broker": f"PLAINTEXT://{host}:{CLIENT_PORT}{logins}",
            "controller": f"CONTROLLER://{host}:{CONTROLLER_PORT}",
        }
        own = {**common, **self._own_settings.get(node_id, {})}
        settings = {
            "process.roles": roles,
            "listeners": ",".join(listeners[role] for role in roles.split(",")),
            "controller.listener.names": "CONTROLLER",
            **{name: value for name, value in own.items() if value is not None},
        }
        return SimulatedBroker(self.world, node_id, self.world.machine(host, clock=clock), settings)

    @property
    def bootstrap(self) -> list[tuple[str, int]]:
        return [(broker.machine.name, CLIENT_PORT) for broker in self.brokers.values()]

    @property
    def clocks_differ_s(self) -> float:
        """The largest difference between two wall clocks, at any time until now."""
        jumped_ms = sum(node.machine.clock.jumped_ms for node in self.nodes.values())
        return (2 * CLOCK_ERROR_MS + jumped_ms) / 1000

    def start(self) -> None:
        for node in self.nodes.values():
            node.start()

    @property
    def links(self) -> list[tuple[str, str]]:
        """The names of all pairs of nodes, in both directions."""
        return list(permutations((node.machine.name for node in self.nodes.values()), 2))

    def close_controller_ports(self) -> None:
        """No node reaches the controller of another one, so there is no quorum. Followers and clients still fetch."""
        for source, target in self.links:
            self.world.network.close_port(source, target, CONTROLLER_PORT)

    def open_controller_ports(self) -> None:
        for source, target in self.links:
            self.world.network.open_port(source, target, CONTROLLER_PORT)

    @property
    def running(self) -> list[SimulatedBroker]:
        return [broker for broker in self.brokers.values() if broker.is_running]

    @property
    def running_nodes(self) -> list[SimulatedBroker]:
        return [node for node in self.nodes.values() if node.is_running]

    @property
    def newest_image(self) -> MetadataImage:
        return max((broker.image for broker in self.brokers.values()), key=lambda image: image.metadata_offset)

    def is_healed(self) -> bool:
        """Whether all brokers run and all replicas are in sync."""
        if not self.is_ready():
            return False
        return all(
            set(partition.isr) == set(partition.replicas) and partition.leader >= 0 and not partition.adding_replicas
            for topic in self.newest_image.topics_by_id.values()
            for partition in topic.partitions
        )

    def is_quiet(self) -> bool:
        """Whether the cluster is healed, and all replicas have the same records, high watermark and metadata."""
        if not self.is_healed() or len({node.image.metadata_offset for node in self.nodes.values()}) > 1:
            return False
        ends: dict[tuple[bytes, int], set[tuple[int, int]]] = {}
        for broker in self.brokers.values():
            assert broker.table is not None
            for partition in broker.table:
                seen = ends.setdefault((partition.topic_id, partition.index), set())
                seen.add((partition.log.log_end_offset, partition.high_watermark))
        return all(len(seen) == 1 and len(set(*seen)) == 1 for seen in ends.values())

    def has_open_transactions(self) -> bool:
        """Whether a coordinator waits for a producer, or for markers."""
        return any(
            transaction.state is TransactionState.ONGOING or transaction.state.is_prepared
            for broker in self.brokers.values()
            for transaction in broker.transactions.values()
        )

    def is_ready(self) -> bool:
        """Whether all brokers run, are registered and unfenced, and know each other."""
        return all(broker.has_joined for broker in self.brokers.values()) and all(
            len(broker.image.brokers) == len(self.brokers)
            and not any(registered.fenced for registered in broker.image.brokers.values())
            for broker in self.brokers.values()
        )
