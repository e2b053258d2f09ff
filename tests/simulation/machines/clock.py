"""The clocks of a simulated machine. They start at different times and run at slightly different rates."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from millstream.broker.event_loop.slices import SLICE_MS

if TYPE_CHECKING:
    from simulation.machines.world import World

# The wall-clock time at the start of every simulation: 2026-01-01.
BEGINNING_MS = 1_767_225_600_000


class SimulatedClock:
    """Implements `MachineClock`. `rate` is its speed compared with the time of the simulated world."""

    def __init__(self, world: World, *, rate: float = 1.0, started_s: float = 0.0, wall_offset_ms: int = 0) -> None:
        self._world = world
        self._rate = rate
        self._started_s = started_s
        # The error of the wall clock.
        self.wall_offset_ms = wall_offset_ms
        self.jumped_ms = 0

    def now_ms(self) -> int:
        return BEGINNING_MS + self.wall_offset_ms + int(self._world.now_s * self._rate * 1000)

    def now_ns(self) -> int:
        return self.now_ms() * 1_000_000

    def jump(self, jump_ms: int) -> None:
        """Set the wall clock while the processes run."""
        self.wall_offset_ms += jump_ms
        self.jumped_ms += abs(jump_ms)

    def set_error(self, error_ms: int) -> None:
        """Set the wall clock so that it is wrong by this much."""
        self.jump(error_ms - self.wall_offset_ms)

    def monotonic_ms(self) -> int:
        return int(self.monotonic_s() * 1000)

    def monotonic_s(self) -> float:
        return self._started_s + self._world.now_s * self._rate

    def world_s(self, monotonic_s: float) -> float:
        """The time of the simulated world at which this clock shows `monotonic_s`."""
        return (monotonic_s - self._started_s) / self._rate


class WorkingClock:
    """Implements `Platform.working_ms`. A slice of long work ends after a random number of steps.

    In half of the processes, a slice never ends early: they do all work at once.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = random.Random(rng.getrandbits(64))
        self._now_ms = 0
        self._is_quick = self._rng.random() < 0.5

    def now_ms(self) -> int:
        if not self._is_quick and self._rng.random() < 0.3:
            self._now_ms += SLICE_MS
        return self._now_ms
