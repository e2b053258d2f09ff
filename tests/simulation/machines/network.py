"""The network between simulated machines: listeners, latencies and cut links.

Links have a direction. Data for a cut link or a stopped machine waits at the sender, like TCP retransmissions, and is
delivered later. A restarted machine does not know old connections and resets them. Data of one connection and direction
stays in order.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from simulation.machines.endpoint import Endpoint
from simulation.machines.proxies import ClosesAtOnce, Proxy

if TYPE_CHECKING:
    from simulation.faults.scarce_resources import NarrowLink
    from simulation.machines.process import Process, SimulatedMachine
    from simulation.machines.world import World

# The latency of a network without faults.
LATENCY_S_MIN = 0.0001
LATENCY_S_MAX = 0.001
LOOPBACK_S = 0.00003
# The retransmission times of a connection attempt without a response.
CONNECT_RETRY_S = (1.0, 2.0, 4.0, 8.0)
# Waiting data is sent within this time after a link is restored.
RETRANSMIT_WITHIN_S = 0.5
# With `backs_off`: the time between two retransmissions doubles within these limits, as on Linux.
RETRANSMIT_S_MIN = 0.2
RETRANSMIT_S_MAX = 120.0
FIRST_EPHEMERAL_PORT = 40_000


class SimulatedServer:
    """The parts of `asyncio.Server` that listeners use."""

    def __init__(self, network: Network, process: Process, factory: Callable[[], asyncio.BaseProtocol], port: int):
        self.process = process
        self.factory = factory
        self.port = port
        self.sockets = [self]
        self.is_serving = False
        self._network = network

    def getsockname(self) -> tuple[str, int]:
        return self.process.machine.name, self.port

    def fileno(self) -> int:
        return 0

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Options have no effect, as behind a proxy."""

    async def start_serving(self) -> None:
        self.is_serving = True

    def close(self) -> None:
        self._network.forget(self)


class Network:
    """`slowness` multiplies all latencies. `split_probability` is the probability that a write arrives in two parts.

    With `backs_off`, old connections continue late after a cut: up to as long again as the cut has lasted."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rng = world.rng
        self.machines: dict[str, SimulatedMachine] = {}
        # The machines to which a name leads, if not to the machine of that name. Without any, its look-up fails.
        self.names: dict[str, list[str]] = {}
        self.lookup_delays_s: dict[str, float] = {}
        self.slowness = 1.0
        self.split_probability = 0.02
        self.backs_off = False
        # By source and target. All other links have no limit.
        self.narrow_links: dict[tuple[str, str], NarrowLink] = {}
        # By source, target and the listener's port: the further latency of data, in requests and responses.
        self.delays_s: dict[tuple[str, str, int], float] = {}
        # A firewall answers new connections from a source to a target and port with a reset.
        self.refusing: set[tuple[str, str, int]] = set()
        self.proxies: list[Proxy] = []
        self._cut: dict[tuple[str, str], None] = {}
        self._closed_ports: dict[tuple[str, str, int], None] = {}
        self._held: dict[Endpoint, None] = {}
        self._servers: dict[tuple[str, int], SimulatedServer] = {}
        self._last_port = FIRST_EPHEMERAL_PORT

    def __str__(self) -> str:
        blocked = [f"{source} -> {target}" for source, target in self._cut]
        blocked += [f"{source} -> {target}:{port}" for source, target, port in self._closed_ports]
        return f"blocked: {', '.join(blocked) or 'nothing'}"

    # --- links ---

    def cut(self, source: str, target: str, *, one_way: bool = False) -> None:
        self._cut[source, target] = None
        if not one_way:
            self._cut[target, source] = None

    def close_port(self, source: str, target: str, port: int) -> None:
        """Drop all data from `source` to this port of `target`. The other ports can still be reached."""
        self._closed_ports[source, target, port] = None

    def open_port(self, source: str, target: str, port: int) -> None:
        self._closed_ports.pop((source, target, port), None)
        self.retransmit()

    def restore(self, source: str, target: str) -> None:
        self._cut.pop((source, target), None)
        self._cut.pop((target, source), None)
        self.retransmit()

    def restore_all(self) -> None:
        self._cut.clear()
        self._closed_ports.clear()
        self.names.clear()
        self.lookup_delays_s.clear()
        self.retransmit()

    def is_cut(self, source: str, target: str) -> bool:
        return (source, target) in self._cut

    def retransmit(self) -> None:
        """After a link or a machine is restored, send the waiting data."""
        held, self._held = self._held, {}
        for endpoint in held:
            self.world.after(self._next_retransmission_s(endpoint), endpoint.send_held)

    def _next_retransmission_s(self, endpoint: Endpoint) -> float:
        if not self.backs_off:
            return self.rng.uniform(0, RETRANSMIT_WITHIN_S)
        due_s, interval_s = endpoint.held_since_s, RETRANSMIT_S_MIN
        while due_s <= self.world.now_s:
            due_s += interval_s
            interval_s = min(2 * interval_s, RETRANSMIT_S_MAX)
        return due_s - self.world.now_s

    def hold(self, endpoint: Endpoint) -> None:
        self._held[endpoint] = None

    def latency_s(self, source: SimulatedMachine, target: SimulatedMachine) -> float:
        if source is target:
            return LOOPBACK_S
        return self.rng.uniform(LATENCY_S_MIN, LATENCY_S_MAX) * self.slowness

    def reaches(self, source: SimulatedMachine, target: SimulatedMachine, port: int) -> bool:
        if not target.is_on or (source.name, target.name) in self._cut:
            return False
        return (source.name, target.name, port) not in self._closed_ports

    def break_connections(self, source: str, target: str) -> None:
        """Reset the connections between two machines on both sides."""
        for endpoint in self._endpoints_between(source, target):
            endpoint.reset()

    def forget_connections(self, source: str, target: str, *, idle_s: float = 0.0) -> None:
        """A firewall forgets the connections between two machines that were silent for `idle_s`. New ones work."""
        for endpoint in self._endpoints_between(source, target):
            if self.world.now_s - max(endpoint.last_sent_s, endpoint.peer.last_sent_s) >= idle_s:
                endpoint.is_forgotten = endpoint.peer.is_forgotten = True

    def _endpoints_between(self, source: str, target: str) -> Iterator[Endpoint]:
        for machine, other in ((source, target), (target, source)):
            process = self.machines[machine].process
            if process is None or process.is_dead:
                continue
            for endpoint in list(process.endpoints):
                if endpoint.peer is not None and endpoint.peer.machine.name == other:
                    yield endpoint

    # --- listening ---

    def listen(
        self, process: Process, factory: Callable[[], asyncio.BaseProtocol], port: int, *, is_serving: bool
    ) -> SimulatedServer:
        if not port:
            port = self.next_port()
        address = (process.machine.name, port)
        if address in self._servers:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        server = self._servers[address] = SimulatedServer(self, process, factory, port)
        server.is_serving = is_serving
        return server

    def forget(self, server: SimulatedServer) -> None:
        self._servers.pop((server.process.machine.name, server.port), None)

    def close_listeners(self, process: Process) -> None:
        for server in [server for server in self._servers.values() if server.process is process]:
            self.forget(server)

    def next_port(self) -> int:
        self._last_port += 1
        return self._last_port

    # --- connecting ---

    def look_up(self, host: str) -> Future[list[str]]:
        """As `Platform.look_up`. The address of a machine is its name."""
        found: Future[list[str]] = Future()
        found.set_running_or_notify_cancel()

        def answer() -> None:
            if addresses := self.names.get(host, [host]):
                found.set_result(addresses)
            else:
                found.set_exception(OSError("Temporary failure in name resolution"))

        if host in self.lookup_delays_s:
            self.world.after(self.lookup_delays_s[host], answer)
        else:
            answer()
        return found

    async def connect(
        self, process: Process, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        """As `loop.create_connection`: raises ConnectionRefusedError if there is no listener."""
        attempt = _Attempt(self, process, factory, host, port)
        attempt.send()
        return await attempt.connected

    def server_at(self, host: str, port: int) -> SimulatedServer | None:
        server = self._servers.get((host, port))
        return server if server is not None and server.is_serving else None


class _Attempt:
    """One connection attempt with its retransmissions."""

    def __init__(
        self, network: Network, process: Process, factory: Callable[[], asyncio.BaseProtocol], host: str, port: int
    ) -> None:
        self._network = network
        self._world = network.world
        self._process = process
        self._factory = factory
        self._target = network.machines[host]
        self._port = port
        self._source_port = network.next_port()
        self._sent = 0
        self._is_answered = False
        self.connected: asyncio.Future[tuple[asyncio.Transport, asyncio.BaseProtocol]] = process.loop.create_future()

    @property
    def _is_over(self) -> bool:
        return self._is_answered or self._process.is_dead or self.connected.done()

    def send(self) -> None:
        if self._is_over:
            return
        if self._sent < len(CONNECT_RETRY_S):
            self._world.after(CONNECT_RETRY_S[self._sent], self.send)
        self._sent += 1
        self._world.after(self._network.latency_s(self._process.machine, self._target), self._arrived)

    def _arrived(self) -> None:
        source, target = self._process.machine, self._target
        if self._is_over or not self._network.reaches(source, target, self._port):
            return
        server = self._network.server_at(target.name, self._port)
        if not self._network.reaches(target, source, self._source_port):
            return
        self._is_answered = True
        latency_s = self._network.latency_s(target, source)
        route = source.name, target.name, self._port
        proxies = [each for each in self._network.proxies if each.carries(*route)]
        is_refused = any(each.outage.endswith("refuse") for each in proxies) if proxies else server is None
        if is_refused or route in self._network.refusing:
            self._world.after(latency_s, self._refused)
            return
        if server is None or any(each.outage for each in proxies):
            server = SimulatedServer(self._network, proxies[0].process, ClosesAtOnce, self._port)
        here = Endpoint(self._network, self._process, self._source_port)
        there = Endpoint(self._network, server.process, self._port)
        here.peer, there.peer = there, here
        for proxy in proxies:
            proxy.forward(here, there)
        there.open(server.factory)
        self._world.after(latency_s, self._accepted, here)

    def _refused(self) -> None:
        if not self._process.is_dead:
            error = ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
            self._process.loop.call_soon(self._settle, self.connected.set_exception, error)

    def _settle(self, settle: Callable[[Any], None], outcome: Any) -> None:
        if not self.connected.done():
            settle(outcome)

    def _accepted(self, endpoint: Endpoint) -> None:
        if not self._process.is_dead:
            self._process.loop.call_soon(self._open, endpoint)

    def _open(self, endpoint: Endpoint) -> None:
        if self.connected.done():
            endpoint.abort()  # the caller has cancelled the attempt
            return
        if endpoint.is_gone:
            error = ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
            self.connected.set_exception(error)
            return
        protocol = endpoint.open_now(self._factory)
        self.connected.set_result((endpoint, protocol))
