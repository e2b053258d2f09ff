"""A row of the table of growth: an operation, a dimension that grows, and what the operation may then cost.

    def roll(size, meter):
        log = log_with_segments(size)         # given: not counted
        with meter.counting(log.disk):        # when
            log.roll()
        assert ...                            # the operation has really happened

    Row("roll", "segments", SAME, roll, size=20)

The function runs with `size`, and with ten times that. Choose a size at which a wrong growth would exceed the fixed
costs, and check that it does.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from growth.costs import Meter

TIMES = 10

# What ten times the size may cost, as a multiple. The margins are for longer numbers and names, and for logarithms.
NOTHING = 0.0  # for `objects`: everything has been freed
SAME = 1.5  # one operation on one thing
PROPORTIONAL = 12.0  # work on all things

# Differences below these are not growth.
NOISE = {
    "calls": 20,
    "lines": 100,
    "written_bytes": 100,
    "read_bytes": 100,
    "listed_names": 10,
    "syncs": 2,
    "objects": 50,
}


@dataclass(frozen=True)
class Row:
    """`allowed` applies to all costs of `Meter`, except for those in `but`. Only `essential` rows run by default."""

    operation: str
    dimension: str
    allowed: float
    run: Callable[[int, Meter], None]
    size: int
    but: Mapping[str, float] = field(default_factory=dict)
    essential: bool = False

    def __str__(self) -> str:
        return f"{self.operation} by {self.dimension}".replace(" ", "_")

    def excesses(self) -> list[str]:
        """Run at both sizes. Describes each cost that grows too fast, and the functions that have grown most."""
        # The first run of a process also imports modules and fills caches.
        self._measure(self.size)
        small, large = self._measure(self.size), self._measure(TIMES * self.size)
        assert small.costs["calls"] > 0 or small.objects_by_type, "nothing was counted"
        found = [
            f"{name}: {small.costs[name]} with {self.size} {self.dimension}, {large.costs[name]} with ten times as many"
            for name, noise in NOISE.items()
            if large.costs[name] > self.but.get(name, self.allowed) * max(small.costs[name], 0) + noise
        ]
        return [*found, *self._suspects(small, large)] if found else []

    def _measure(self, size: int) -> Meter:
        meter = Meter()
        self.run(size, meter)
        return meter

    def _suspects(self, small: Meter, large: Meter) -> list[str]:
        before, after = small.lines_by_function, large.lines_by_function
        worst = sorted(after, key=lambda name: self.allowed * before[name] - after[name])[:5]
        kept = (large.objects_by_type - small.objects_by_type).most_common(10)
        return [
            *(f"lines of {name}: {before[name]}, then {after[name]}" for name in worst),
            *(f"objects of {name}: {count} more" for name, count in kept),
        ]
