"""Links, processors and disks that work, but have little capacity. All of them always make progress."""

from __future__ import annotations

from collections import Counter, deque
from typing import TYPE_CHECKING

from simulation.machines.blocking import SYNCS, DiskDelays

if TYPE_CHECKING:
    from simulation.machines.endpoint import Endpoint
    from simulation.machines.process import SimulatedMachine
    from simulation.machines.world import World

PACKET_BYTES = 16 * 1024
STALL_EVERY_S = 3.0
PAUSE_S_MIN = 0.25


class NarrowLink:
    """Its connections take turns with their packets, as TCP's share a link."""

    def __init__(self, world: World, bytes_per_s: int) -> None:
        self._world = world
        self._bytes_per_s = bytes_per_s
        self._waiting: dict[Endpoint, deque[bytes]] = {}

    def send(self, endpoint: Endpoint, data: bytes) -> None:
        was_idle = not self._waiting
        packets = (data[start : start + PACKET_BYTES] for start in range(0, len(data) or 1, PACKET_BYTES))
        self._waiting.setdefault(endpoint, deque()).extend(packets)
        if was_idle:
            self._begin_packet()

    def _begin_packet(self) -> None:
        endpoint, packets = next(iter(self._waiting.items()))
        packet = packets.popleft()
        while packet and packets and 0 < len(packets[0]) <= PACKET_BYTES - len(packet):
            packet += packets.popleft()
        self._world.after(len(packet) / self._bytes_per_s, self._end_packet, endpoint, packet)

    def _end_packet(self, endpoint: Endpoint, packet: bytes) -> None:
        endpoint.transmit(packet)
        packets = self._waiting.pop(endpoint)
        if packets and not endpoint.peer.is_gone:
            self._waiting[endpoint] = packets
        if self._waiting:
            self._begin_packet()


class CrowdedCpu:
    """Callbacks and received bytes take time. Now and then, other programs take the processor for a while."""

    def __init__(self, machine: SimulatedMachine, *, callback_s: float, bytes_per_s: int, stall_s_max: float) -> None:
        self._world, self._rng = machine.world, machine.rng
        self._callback_s = callback_s
        self._bytes_per_s = bytes_per_s
        self._stall_s_max = stall_s_max
        self.busy_until_s = 0.0
        self._ran_s = self._world.now_s
        # Start and end of each past time of at least PAUSE_S_MIN without an event-loop iteration.
        self.pauses: list[tuple[float, float]] = []
        self._stall()

    def was_paused(self, from_s: float, to_s: float) -> bool:
        """Whether no event-loop iteration has run between these times."""
        return self._ran_s <= from_s or any(start_s <= from_s and to_s <= end_s for start_s, end_s in self.pauses)

    def run_callbacks(self, count: int) -> None:
        if (now_s := self._world.now_s) - self._ran_s >= PAUSE_S_MIN:
            self.pauses.append((self._ran_s, now_s))
        self._ran_s = now_s
        self._spend(count * self._callback_s)

    def receive(self, size: int) -> None:
        self._spend(size / self._bytes_per_s)

    def _stall(self) -> None:
        self._spend(self._rng.uniform(0, self._stall_s_max))
        self._world.at(self.busy_until_s + self._rng.uniform(0.2, 1.8) * STALL_EVERY_S, self._stall)

    def _spend(self, duration_s: float) -> None:
        self.busy_until_s = max(self.busy_until_s, self._world.now_s) + duration_s


class NarrowDisk(DiskDelays):
    """A sync takes as long as the file's new bytes need, and waits for earlier syncs."""

    def __init__(self, machine: SimulatedMachine, *, bytes_per_s: int, sync_s: float) -> None:
        super().__init__(machine)
        self.operations = SYNCS
        self._bytes_per_s = bytes_per_s
        self._sync_s = sync_s
        self._dirty_bytes: Counter[str] = Counter()
        self._busy_until_s = 0.0
        machine.disk.wait, machine.disk.on_write = self.wait, self._written

    def _written(self, path: str, size: int) -> None:
        self._dirty_bytes[path] += size

    def _done_s(self, path: str) -> float:
        begins_s = max(self._busy_until_s, self._machine.world.now_s)
        self._busy_until_s = begins_s + self._dirty_bytes.pop(path, 0) / self._bytes_per_s
        return self._busy_until_s + self._sync_s


class RationedDisk(DiskDelays):
    """At most `count` syncs begin within any `within_s`, as on a volume with a limit of IOPS."""

    def __init__(self, machine: SimulatedMachine, *, sync_s: float, count: int, within_s: float) -> None:
        super().__init__(machine)
        self.slow_down(SYNCS, sync_s)
        self._within_s = within_s
        self._began_s = deque([-within_s] * count, maxlen=count)
        machine.disk.wait = self.wait

    def _done_s(self, path: str) -> float:
        self._began_s.append(max(self._began_s[0] + self._within_s, self._machine.world.now_s))
        return self._began_s[-1] + self._takes_s
