"""The simulated world: one clock, one queue of events, one source of randomness.

Simulated time jumps to the next event. Two runs with the same seed have the same events in the same order. `trace` is a
checksum of them.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any
from zlib import crc32

from simulation.machines.clock import SimulatedClock
from simulation.machines.network import Network
from simulation.machines.process import SimulatedMachine

if TYPE_CHECKING:
    from simulation.machines.mirror_source import SimulatedSource
    from simulation.machines.object_store import SimulatedObjectStore

Callback = Callable[..., object]

# More than any scenario needs. A run that reaches it makes no progress.
EVENTS_MAX = 5_000_000


class SimulationStuck(AssertionError):
    """A condition was not met in time."""


class World:
    """The callbacks in `after_iteration` run regularly after event-loop iterations, with the process as argument."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.rng = random.Random(seed)
        self.now_s = 0.0
        self.events = 0
        self.trace = 0
        self.after_iteration: list[Callable[[Any], None]] = []
        # Internal errors of processes. The scenario checks that there are none.
        self.faults: list[str] = []
        self.closing: list[Callable[[], None]] = []
        self.network = Network(self)
        # Created by the first broker that has tiered storage.
        self.object_store: SimulatedObjectStore | None = None
        # The cluster from which mirrors copy.
        self.mirror_source: SimulatedSource | None = None
        self._heap: list[tuple[float, int, Callback, tuple[Any, ...]]] = []
        self._sequence = 0

    def at(self, when_s: float, callback: Callback, *arguments: Any) -> None:
        """Schedule `callback` for `when_s`, or for now if that is past. Events with the same time keep their order."""
        self._sequence += 1
        heappush(self._heap, (max(when_s, self.now_s), self._sequence, callback, arguments))

    def after(self, delay_s: float, callback: Callback, *arguments: Any) -> None:
        self._sequence += 1
        heappush(self._heap, (self.now_s + delay_s, self._sequence, callback, arguments))

    def note(self, *what: object) -> None:
        """Add `what` to the trace. Its text must be the same in every run."""
        self.trace = crc32(repr((self.now_s, *what)).encode(), self.trace)

    def machine(self, name: str, *, clock: SimulatedClock | None = None) -> SimulatedMachine:
        """The machine with this name. It is created on first use."""
        machines = self.network.machines
        if name not in machines:
            machines[name] = SimulatedMachine(self, name, clock=clock)
        return machines[name]

    # --- running ---

    def step(self) -> bool:
        """Run the next event. Returns False if there is none."""
        if not self._heap:
            return False
        self.now_s, _, callback, arguments = heappop(self._heap)
        self.events += 1
        callback(*arguments)
        return True

    def run_for(self, duration_s: float) -> None:
        end_s = self.now_s + duration_s
        heap = self._heap
        while heap and heap[0][0] <= end_s:
            self.step()
        self.now_s = end_s

    def run_until(self, condition: Callable[[], object], *, within_s: float, what: str = "") -> None:
        """Run until `condition()`, which is called after every event. Raises SimulationStuck after `within_s`."""
        end_s = self.now_s + within_s
        heap = self._heap
        while not condition():
            if not heap or heap[0][0] > end_s or self.events > EVENTS_MAX:
                raise SimulationStuck(f"{what or condition}: not within {within_s:.0f} s of simulated time")
            self.step()

    def poll_until(self, condition: Callable[[], object], *, within_s: float, what: str, every_s: float = 0.05) -> None:
        """As `run_until`, for expensive conditions: `condition` is only called every `every_s`."""
        end_s = self.now_s + within_s
        while not condition():
            if self.now_s > end_s or self.events > EVENTS_MAX:
                raise SimulationStuck(f"{what}: not within {within_s:.0f} s of simulated time")
            self.run_for(every_s)

    def close(self) -> None:
        """Stop the simulation."""
        self._heap.clear()
        for close in self.closing:
            close()
        self.closing.clear()
        self.after_iteration.clear()
