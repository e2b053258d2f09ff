"""A simulated machine and its processes.

- After SIGKILL, the memory and sockets of a process are lost. Its written data stays in the page cache.
- After a power loss, the page cache is lost, too. Connections are not closed, so peers are not notified.
- A process that is paused (SIGSTOP) does nothing, but its sockets still receive data.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from simulation.machines.blocking import DiskDelays, Threads
from simulation.machines.clock import SimulatedClock
from simulation.machines.filesystem import SimulatedFilesystem
from simulation.machines.process_loop import ProcessLoop

if TYPE_CHECKING:
    from simulation.faults.scarce_resources import CrowdedCpu
    from simulation.machines.endpoint import Endpoint
    from simulation.machines.world import World

# The duration of disk operations without faults.
DISK_S_MIN = 0.0001
DISK_S_MAX = 0.002


class SimulatedMachine:
    """`disk` is a new object after every crash. `disk_slowness` multiplies the duration of disk operations, and
    `cpu_slowness` that of event-loop iterations: a slow broker handles many requests in one iteration."""

    def __init__(self, world: World, name: str, *, clock: SimulatedClock | None = None) -> None:
        self.world = world
        self.name = name
        self.rng = random.Random(world.rng.getrandbits(64))
        self.clock = clock or SimulatedClock(world)
        self.disk = SimulatedFilesystem(self.rng.getrandbits(64), now_ms=self.clock.now_ms)
        self.disk_slowness = 1.0
        self.disk_delays = DiskDelays(self)
        self.cpu_slowness = 1.0
        self.cpu: CrowdedCpu | None = None
        self._capacity_bytes: int | None = None
        self.is_on = True
        # Counts power losses. Connections from an earlier boot are unknown.
        self.boot = 0
        self.process: Process | None = None
        self.start_count = 0

    @property
    def capacity_bytes(self) -> int | None:
        return self._capacity_bytes

    @capacity_bytes.setter
    def capacity_bytes(self, capacity_bytes: int | None) -> None:
        self._capacity_bytes = self.disk.capacity_bytes = capacity_bytes

    def start_process(self, name: str = "") -> Process:
        """A machine runs one process at a time."""
        assert self.process is None or self.process.is_dead, f"{self.process} still runs"
        self.is_on = True
        self.world.network.retransmit()
        self.disk.wait = self.disk_delays.wait
        self.start_count += 1
        self.process = Process(self, name or self.name, self.start_count)
        return self.process

    def power_loss(self) -> None:
        if self.process is not None:
            self.process.end()
            for endpoint in list(self.process.endpoints):
                endpoint.on_power_loss()
        self.is_on = False
        self.boot += 1
        self.disk = self.disk.power_loss()
        self.disk.capacity_bytes = self._capacity_bytes

    def kill(self) -> None:
        """Send SIGKILL to the process."""
        assert self.process is not None
        self.process.end()
        for endpoint in list(self.process.endpoints):
            endpoint.on_process_killed()
        self.disk = self.disk.kill()
        self.disk.capacity_bytes = self._capacity_bytes

    def __repr__(self) -> str:
        return self.name


class Process:
    """`spawn` starts a task on the event loop of the process."""

    def __init__(self, machine: SimulatedMachine, name: str, start_number: int) -> None:
        self.machine = machine
        self.world = machine.world
        self.name = name
        self.start_number = start_number
        self.rng = random.Random(machine.rng.getrandbits(64))
        self.endpoints: dict[Endpoint, None] = {}
        # The errors that it has logged, while `InternalErrors` receives the log.
        self.error_lines: list[str] = []
        self.threads = Threads(self)
        self.loop = ProcessLoop(self)  # type: ignore[abstract]
        self.world.closing.append(self.close)

    @property
    def is_dead(self) -> bool:
        return self.loop.is_stopped

    @property
    def is_paused(self) -> bool:
        return self.loop.is_paused

    def spawn(self, work: Any, *, name: str | None = None) -> Any:
        return self.loop.create_task(work, name=name)

    def pause(self) -> None:
        self.loop.pause()

    def resume(self) -> None:
        self.loop.resume()
        self.threads.wake_soon()

    def end(self) -> None:
        """Stop the process. The machine decides what happens to its sockets."""
        self.world.network.close_listeners(self)
        self.loop.kill()

    def work_later(self, act: Callable[[], None]) -> None:
        """Run a step of disk work later. It is completed even if the process is paused, as in a real kernel."""
        machine = self.machine
        took_s = machine.rng.uniform(DISK_S_MIN, DISK_S_MAX) * machine.disk_slowness
        self.world.after(took_s, self._work, act)

    def _work(self, act: Callable[[], None]) -> None:
        if not self.is_dead:
            self.threads.run(act)

    def fault(self, message: str, error: BaseException | None) -> None:
        """Report an internal error of the process."""
        if not self.is_dead:
            self.world.faults.append(f"{self}: {message}: {error!r}")

    def close(self) -> None:
        self.loop.kill()
        self.threads.close()
        self.loop.close_coroutines()
        self.endpoints.clear()

    def __repr__(self) -> str:
        return f"{self.name}#{self.start_number}"
