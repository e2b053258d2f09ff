"""Random faults in a simulated cluster. Each fault ends after a while, and `heal` ends all of them.

A broker that has stopped for any reason is started again after a while, as a supervisor would do.
"""

from __future__ import annotations

import errno
import random
from collections.abc import Callable

from simulation.faults.restarting_operator import RestartingOperator
from simulation.faults.silent_faults import SILENT_FAULTS
from simulation.machines.blocking import SYNCS
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster

# How long faults last in seconds: some end before a broker notices them, some last longer than a session.
LASTS_S = (0.05, 0.3, 1.0, 2.5, 5.0)
RESTART_S = (0.05, 0.3, 1.0, 3.0)
ROLL_INTERVAL_S = 0.1
# A firewall forgets all connections, or those that were idle for this long.
FORGOTTEN_AFTER_S = (0.0, 0.0, 1.0)
CLOCK_JUMPS_MS = (-3_600_000, -1500, 1500, 3_600_000)


class Faults:
    """`events` lists the faults with their times."""

    def __init__(self, cluster: SimulatedCluster, rng: random.Random, kinds: tuple[str, ...] | None = None) -> None:
        self.cluster = cluster
        self.world = cluster.world
        self.network = cluster.world.network
        self.rng = rng
        self.kinds = KINDS if kinds is None else kinds
        self.events: list[str] = []
        self.is_healed = False
        # Brokers that are not started again before `end_all`.
        self.kept_down: set[SimulatedBroker] = set()
        for broker in cluster.nodes.values():
            broker.on_exit = self._on_exit

    def start_random_fault(self) -> None:
        self.start_fault(self.rng.choice(self.kinds))

    def start_fault(self, kind: str) -> None:
        if kind in SILENT_FAULTS:
            victim = self.rng.choice(list(self.cluster.nodes.values()))
            lasts_s = self._later(SILENT_FAULTS[kind](self.cluster, victim, self.rng))
            self.record(f"{kind} of {victim} for {lasts_s:.1f} s; {self.network}")
        else:
            getattr(self, f"_{kind}")()

    def record(self, what: str) -> None:
        self.events.append(f"{self.world.now_s:8.3f} s  {what}")

    def heal(self) -> None:
        """End all faults for the rest of the run."""
        self.record("healed")
        self.is_healed = True
        self.end_all()
        RestartingOperator(self.cluster, self.record).start()

    def end_all(self) -> None:
        """End the current faults and start all brokers."""
        self.kept_down.clear()
        self.network.slowness = 1.0
        self.network.restore_all()
        for broker in self.cluster.nodes.values():
            machine = broker.machine
            machine.disk_slowness = 1.0
            machine.disk_delays.release()
            machine.cpu_slowness = 1.0
            machine.capacity_bytes = None
            machine.disk.forget_faults()
            if broker.is_paused:
                broker.resume()
            if not broker.is_running:
                broker.start()

    # --- restarts ---

    def _on_exit(self, broker: SimulatedBroker) -> None:
        if broker.failure:
            self.record(f"{broker} ended: {broker.failure}")
        self.world.after(self.rng.choice(RESTART_S) * self.rng.uniform(0.5, 1.5), self._start, broker)

    def _start(self, broker: SimulatedBroker) -> None:
        if not broker.is_running and broker not in self.kept_down:
            self.record(f"{broker} starts")
            broker.start()

    def _any_broker(self) -> SimulatedBroker | None:
        running = [broker for broker in self.cluster.running_nodes if not broker.is_paused]
        return self.rng.choice(running) if running else None

    def _later(self, act: Callable[..., object], *arguments: object) -> float:
        lasts_s = self.rng.choice(LASTS_S) * self.rng.uniform(0.5, 1.5)
        self.world.after(lasts_s, self._unless_healed, act, arguments)
        return lasts_s

    def _unless_healed(self, act: Callable[..., object], arguments: tuple[object, ...]) -> None:
        if not self.is_healed:
            act(*arguments)

    # --- processes ---

    def _kill(self) -> None:
        if (broker := self._any_broker()) is not None:
            self.record(f"kill -9 of {broker}")
            broker.kill()

    def _kill_with_uncommitted_records(self) -> None:
        """A broker is cut off from the others before it is killed, so only it has its last records."""
        if (broker := self._any_broker()) is not None:
            restore, cut_s = SILENT_FAULTS["cut_off"](self.cluster, broker, self.rng), self.rng.uniform(0.3, 2)
            self.record(f"{broker} is cut off, and killed after {cut_s:.1f} s")
            self.world.after(cut_s, self._unless_healed, self._kill_and_restore, (broker, restore))

    def _kill_and_restore(self, broker: SimulatedBroker, restore: Callable[[], None]) -> None:
        if broker.is_running:
            for link in self.cluster.links:
                if broker.machine.name in link:
                    self.network.break_connections(*link)
            broker.kill()
        restore()

    def _kill_all(self) -> None:
        self.record("kill -9 of all nodes")
        for broker in self.cluster.running_nodes:
            broker.kill()

    def _power_loss(self) -> None:
        if (broker := self._any_broker()) is not None:
            self.record(f"{broker} loses power")
            broker.power_loss()

    def _blackout(self) -> None:
        self.record("all machines lose power")
        for broker in self.cluster.running_nodes:
            broker.power_loss()

    def _simultaneous_start(self) -> None:
        """Some or all nodes end, and start at the same moment. Registrations then race with elections and joins."""
        nodes = list(self.cluster.nodes.values())
        chosen = self.rng.sample(nodes, self.rng.choice((2, len(nodes) - 1, len(nodes))))
        self.kept_down.update(chosen)
        for node in chosen:
            if node.is_running:
                self.rng.choice((node.kill, node.power_loss))()
        self.record(f"{chosen} are down for {self._later(self._start_together, chosen):.1f} s")

    def _start_together(self, nodes: list[SimulatedBroker]) -> None:
        self.kept_down.difference_update(nodes)
        for node in nodes:
            self._start(node)

    def _pause(self) -> None:
        if (broker := self._any_broker()) is not None:
            broker.pause()
            self.record(f"{broker} is paused for {self._later(self._resume, broker, broker.process):.1f} s")

    def _resume(self, broker: SimulatedBroker, process: object) -> None:
        if broker.process is process and broker.is_paused:
            broker.resume()

    def _stop(self) -> None:
        if (broker := self._any_broker()) is not None and broker.has_joined:
            self.record(f"{broker} is asked to stop")
            broker.ask_to_stop()

    def _rolling_restart(self) -> None:
        """Restart the brokers one after the other, as in an upgrade."""
        self.record("rolling restart")
        self._roll(list(self.cluster.nodes.values()))

    def _roll(self, remaining: list[SimulatedBroker]) -> None:
        if remaining:
            broker, *others = remaining
            previous_process = None
            if broker.has_joined and not broker.is_paused:
                previous_process = broker.process
                self.record(f"{broker} is asked to stop for the rolling restart")
                broker.ask_to_stop()
            self._continue_when_back(broker, previous_process, others)

    def _continue_when_back(
        self, broker: SimulatedBroker, previous_process: object, others: list[SimulatedBroker]
    ) -> None:
        if broker.has_joined and broker.process is not previous_process:
            self._roll(others)
        else:
            self.world.after(
                ROLL_INTERVAL_S, self._unless_healed, self._continue_when_back, (broker, previous_process, others)
            )

    # --- network ---

    def _names(self) -> list[str]:
        return [broker.machine.name for broker in self.cluster.nodes.values()]

    def _cut(self) -> None:
        self._cut_link(one_way=False)

    def _cut_one_way(self) -> None:
        self._cut_link(one_way=True)

    def _cut_link(self, *, one_way: bool) -> None:
        source, target = self.rng.sample(self._names(), 2)
        self.network.cut(source, target, one_way=one_way)
        lasts_s = self._later(self.network.restore, source, target)
        self.record(f"cut {source} {'->' if one_way else '--'} {target} for {lasts_s:.1f} s")

    def _isolate(self) -> None:
        """Cut the links to all other brokers. Clients still reach the broker."""
        isolated = self.rng.choice(self._names())
        lasts_s = 0.0
        for other in self._names():
            if other != isolated:
                self.network.cut(isolated, other)
                lasts_s = self._later(self.network.restore, isolated, other)
        self.record(f"{isolated} is isolated for {lasts_s:.1f} s")

    def _close_data_port(self) -> None:
        """The controller still reaches the broker, but its followers do not."""
        target = self.rng.choice(self._names())
        sources = [name for name in self._names() if name != target]
        for source in sources[self.rng.randrange(2) :]:
            self.network.close_port(source, target, CLIENT_PORT)
            lasts_s = self._later(self.network.open_port, source, target, CLIENT_PORT)
            self.record(f"port {CLIENT_PORT} of {target} is closed to {source} for {lasts_s:.1f} s")

    def _cut_from_clients(self) -> None:
        names, brokers = list(self.network.machines), self._names()
        clients = [name for name in names if name not in brokers]
        if clients:
            client, broker = self.rng.choice(clients), self.rng.choice(brokers)
            self.network.cut(client, broker, one_way=self.rng.random() < 0.5)
            self.record(f"cut {client} -- {broker} for {self._later(self.network.restore, client, broker):.1f} s")

    def _reset(self) -> None:
        source = self.rng.choice(self._names())
        target = self.rng.choice([name for name in self.network.machines if name != source])
        self.network.break_connections(source, target)
        self.record(f"connections of {source} and {target} are reset")

    def _forget_connections(self) -> None:
        idle_s = self.rng.choice(FORGOTTEN_AFTER_S)
        for link in self.cluster.links:
            self.network.forget_connections(*link, idle_s=idle_s)
        self.record(f"a firewall forgets the connections between nodes that were idle for {idle_s:.0f} s")

    def _controller_away(self) -> None:
        self.cluster.close_controller_ports()
        self.record(f"no controller can be reached for {self._later(self.cluster.open_controller_ports):.1f} s")

    def _slow_network(self) -> None:
        self.network.slowness = self.rng.choice((5.0, 30.0, 150.0))
        self.record(f"network {self.network.slowness:.0f} times slower for {self._later(self._end_slow_network):.1f} s")

    def _end_slow_network(self) -> None:
        self.network.slowness = 1.0

    # --- disks and clocks ---

    def _slow_disk(self) -> None:
        broker = self.rng.choice(list(self.cluster.nodes.values()))
        broker.machine.disk_slowness = self.rng.choice((20.0, 200.0, 1500.0))
        lasts_s = self._later(setattr, broker.machine, "disk_slowness", 1.0)
        self.record(f"disk of {broker} {broker.machine.disk_slowness:.0f} times slower for {lasts_s:.1f} s")

    def _network_volumes(self) -> None:
        """Until the cluster is healed, syncs take so long that those of the journal overlap."""
        sync_ms = self.rng.choice((10, 20, 30))
        for broker in self.cluster.nodes.values():
            broker.machine.disk_delays.slow_down(SYNCS, sync_ms / 1000, spread=0.45)
        self.record(f"all syncs take about {sync_ms} ms")

    def _slow_cpu(self) -> None:
        """Requests and metadata changes accumulate, so the broker handles many of them at once."""
        broker = self.rng.choice(list(self.cluster.nodes.values()))
        broker.machine.cpu_slowness = self.rng.choice((50.0, 200.0, 800.0))
        lasts_s = self._later(setattr, broker.machine, "cpu_slowness", 1.0)
        self.record(f"CPU of {broker} {broker.machine.cpu_slowness:.0f} times slower for {lasts_s:.1f} s")

    def _crash_in_disk_operation(self) -> None:
        if (broker := self._any_broker()) is not None:
            disk = broker.machine.disk
            disk.crash_at = disk.operations + self.rng.randrange(1, 40)
            self.record(f"{broker} will crash in one of its next disk operations")

    def _disk_error(self) -> None:
        broker = self.rng.choice(list(self.cluster.nodes.values()))
        operation, error = self.rng.choice(
            (("datasync", errno.EIO), ("write", errno.EIO), ("rename", errno.EIO), ("create", errno.ENOSPC))
        )
        broker.machine.disk.fail(operation, error, skip=self.rng.randrange(20))
        self.record(f"a {operation} of {broker} will fail ({errno.errorcode[error]})")

    def _full_disk(self) -> None:
        broker = self.rng.choice(list(self.cluster.nodes.values()))
        machine = broker.machine
        machine.capacity_bytes = machine.disk.names.used_bytes() + self.rng.choice((0, 100, 3000, 20_000))
        self.record(f"disk of {broker} is full for {self._later(setattr, machine, 'capacity_bytes', None):.1f} s")

    def _clock_jump(self) -> None:
        broker = self.rng.choice(list(self.cluster.nodes.values()))
        jump_ms = self.rng.choice(CLOCK_JUMPS_MS)
        broker.machine.clock.jump(jump_ms)
        self.record(f"the wall clock of {broker} jumps by {jump_ms} ms")


KINDS = (
    "kill",
    "kill",
    "power_loss",
    "power_loss",
    "blackout",
    "pause",
    "stop",
    "rolling_restart",
    "cut",
    "cut_one_way",
    "isolate",
    "close_data_port",
    "cut_from_clients",
    "reset",
    "slow_network",
    "slow_disk",
    "slow_cpu",
    "crash_in_disk_operation",
    "crash_in_disk_operation",
    "disk_error",
    "full_disk",
    "clock_jump",
    "forget_connections",
    "controller_away",
    "hung_syncs",
    "hung_writes",
    "slow_syncs",
    "black_hole",
    "blocked_controller_port",
    "slow_name",
    "network_volumes",
)
