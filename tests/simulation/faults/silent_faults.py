"""Faults of one node that report no error. Each function begins one, and returns a function that ends it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from simulation.machines.blocking import SYNCS, WRITES
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster

End = Callable[[], None]

SLOW_SYNCS_S = (1.5, 4.0)
SOMEWHAT_SLOW_SYNCS_S = 0.25
SLOW_LOOKUP_S = 10.0


def hung_syncs(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    victim.machine.disk_delays.hang(SYNCS)
    return victim.machine.disk_delays.release


def hung_writes(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    victim.machine.disk_delays.hang(WRITES)
    return victim.machine.disk_delays.release


def slow_syncs(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    victim.machine.disk_delays.slow_down(SYNCS, rng.choice(SLOW_SYNCS_S))
    return victim.machine.disk_delays.release


def somewhat_slow_syncs(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    """Requests still end within their timeouts."""
    victim.machine.disk_delays.slow_down(SYNCS, SOMEWHAT_SLOW_SYNCS_S)
    return victim.machine.disk_delays.release


def black_hole(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    """Clients do not reach the node, either."""
    own = victim.machine.name
    others = [name for name in cluster.world.network.machines if name != own]
    return cut(cluster, [link for other in others for link in ((own, other), (other, own))])


def cut_off(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    return cut(cluster, _links_of(cluster, victim))


def cut_link(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    source, target = rng.choice(_links_of(cluster, victim))
    return cut(cluster, [(source, target), (target, source)])


def one_way_links(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    return cut(cluster, rng.sample(_links_of(cluster, victim), rng.randint(1, 2)))


def blocked_data_port(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    return _block(cluster, victim, rng, CLIENT_PORT)


def blocked_controller_port(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    return _block(cluster, victim, rng, CONTROLLER_PORT)


def slow_name(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random) -> End:
    """Look-ups of its name take long, and may then fail. Its connections are reset, so that new ones are needed."""
    network, name = cluster.world.network, victim.machine.name
    network.lookup_delays_s[name] = SLOW_LOOKUP_S
    network.names[name] = rng.choice(([name], []))
    for link in _links_of(cluster, victim):
        network.break_connections(*link)

    def end() -> None:
        network.lookup_delays_s.pop(name, None)
        network.names.pop(name, None)

    return end


def cut(cluster: SimulatedCluster, links: Sequence[tuple[str, str]]) -> End:
    network = cluster.world.network
    for link in links:
        network.cut(*link, one_way=True)

    def end() -> None:
        for link in links:
            network.restore(*link)

    return end


def _block(cluster: SimulatedCluster, victim: SimulatedBroker, rng: Random, port: int) -> End:
    """The firewall of the node drops incoming connections to this port, outgoing ones, or both."""
    network, sides = cluster.world.network, rng.choice(([0], [1], [0, 1]))
    links = [link for link in _links_of(cluster, victim) if link.index(victim.machine.name) in sides]
    for link in links:
        network.close_port(*link, port)

    def end() -> None:
        for link in links:
            network.open_port(*link, port)

    return end


def _links_of(cluster: SimulatedCluster, victim: SimulatedBroker) -> list[tuple[str, str]]:
    return [link for link in cluster.links if victim.machine.name in link]


SILENT_FAULTS = {
    begin.__name__: begin
    for begin in (
        hung_syncs,
        hung_writes,
        slow_syncs,
        somewhat_slow_syncs,
        black_hole,
        cut_off,
        cut_link,
        one_way_links,
        blocked_data_port,
        blocked_controller_port,
        slow_name,
    )
}
