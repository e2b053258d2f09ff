"""Runs scenarios on new brokers, alternating between the sides, and compares the results.

In each round every side runs once, so that a disturbance of the machine affects all of them. The ratio of two sides is
computed for each round; the result is the median of these ratios.

Scenarios with the same `Scenario.shares` run on the same broker, one after another. This saves time, because a JVM
needs a long warm-up. The topic of each scenario is deleted before the next one.
"""

from __future__ import annotations

import math
import shutil
import statistics
import tempfile
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from rich.console import Console

from laboratory.measure import broker_of, delete_topic, measure
from laboratory.measurement import Measurement
from laboratory.noise import NOISY_CORES
from laboratory.scenario import MORE_IS_BETTER, OURS, QUICK_KILLS, SIDES, UNITS, Bar, Scenario
from laboratory.servers import UnderTest, free_threaded_python
from laboratory.time_limit import time_limit
from laboratory.warm_up import INTERPRETER_WARMUP_S
from millstream.broker.bench.cluster import BenchError

# One run of a scenario on one side may take so many times as long as expected, and this number of seconds more.
RUN_LIMIT_FACTOR = 3
RUN_LIMIT_MORE_S = 60.0

# Typical durations: "ours" is Millstream, "peer" is Kafka.
_START_S = {"ours": 1.0, "peer": 6.0}  # preparation, start and stop
_WARM_UP_S = {"ours": 5.0, "peer": 60.0}  # warm-up of a produce load
_WARM_UP_SHARED_S = {"ours": 5.0, "peer": 30.0}  # the same, if the broker has already run other scenarios
_OVERHEAD_S = 3.0  # reading back records, and everything else
_PER_NODE_S = 4.0
_PER_PARTITION_S = 0.015
_PER_KILL_S = {"ours": 6.0, "peer": 25.0}


@dataclass(slots=True)
class Ratio:
    """How many times as good Millstream was as Kafka, for each round. More than 1 is better, for all metrics."""

    bar: Bar
    rounds: list[float]

    @property
    def median(self) -> float:
        return statistics.median(self.rounds)


@dataclass(slots=True)
class Outcome:
    """Measurements and failures of one scenario, on all sides."""

    scenario: Scenario
    measurements: list[Measurement] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    took_s: float = 0.0

    def of(self, side: str) -> list[Measurement]:
        return [found for found in self.measurements if found.side == side]

    def median(self, side: str, metric: str = "") -> float | None:
        values = [found.figures[metric or self.scenario.metric] for found in self.of(side)]
        return statistics.median(values) if values else None

    @property
    def ratios(self) -> list[Ratio]:
        metric = self.scenario.metric
        found = []
        for bar in self.scenario.bars:
            peers = {each.round: each for each in self.of(bar.peer)}
            pairs = [(each, peers[each.round]) for each in self.of(bar.ours) if each.round in peers]
            rounds = [ratio(ours.figures[metric], peer.figures[metric], metric) for ours, peer in pairs]
            if rounds:
                found.append(Ratio(bar, rounds))
        return found

    @property
    def faults(self) -> int:
        return sum(found.faults for found in self.measurements)

    def add(self, later: Outcome) -> None:
        """Add the outcome of another round."""
        self.measurements += later.measurements
        self.failures += later.failures
        self.took_s += later.took_s


def ratio(ours: float, peer: float, metric: str) -> float:
    """How many times as good `ours` is."""
    better, worse = (ours, peer) if MORE_IS_BETTER[metric] else (peer, ours)
    return better / worse if worse else float("inf")


class Suite:
    """Runs all scenarios once in each round. The result of a scenario is printed after each of its rounds."""

    def __init__(
        self,
        *,
        with_peer: bool,
        rounds: int,
        quick: bool,
        console: Console,
        budget_s: float = math.inf,
        sides: Collection[str] = tuple(SIDES),
    ) -> None:
        self.with_peer = with_peer
        self.rounds = rounds
        self.quick = quick
        self.outcomes: dict[str, Outcome] = {}  # by scenario, with all rounds so far
        self._sides = sides
        self._console = console
        self._deadline = time.monotonic() + budget_s
        # One measurement of kind "start" has the figures of several scenarios, so it is reused. The key is the number
        # of partitions, the side and the round; the value includes the duration.
        self._start_measurements: dict[tuple[int, str, int], tuple[Measurement, float]] = {}

    def run(
        self, scenarios: Sequence[Scenario], round_s: Mapping[str, float], rounds_left: Mapping[str, int] | None = None
    ) -> Iterator[Outcome]:
        """Yields the outcome of each scenario after each round.

        `round_s` has the duration of an earlier round, by scenario. `rounds_left` has the number of rounds to run, if
        it is smaller than `rounds`. A round that would exceed the time budget is skipped.
        """
        for number in range(self.rounds):
            missing = [each for each in scenarios if number < (rounds_left or {}).get(each.name, self.rounds)]
            for group in groups(missing):
                expected_s = sum(self.expected_s(each, round_s.get(each.name), number) for each in group)
                left_s = self._deadline - time.monotonic()
                if expected_s <= left_s:
                    yield from self._round(group, number)
                    continue
                names = ", ".join(each.name for each in group)
                times = f"it takes about {expected_s:.0f} s, but only {max(left_s, 0):.0f} s are left"
                self._console.print(f"{names}: skipped round {number + 1}: {times}")

    def sides(self, scenario: Scenario) -> list[str]:
        sides = [side for side in scenario.sides if side in self._sides and (self.with_peer or side in OURS)]
        return [side for side in sides if side != "free-threaded" or free_threaded_python()]

    def expected_s(self, scenario: Scenario, round_s: float | None, number: int = 0) -> float:
        """The expected duration of one round: as measured earlier, or an estimate. 0 if its figures already exist."""
        sides = self.sides(scenario)
        if scenario.kind == "start" and all(
            (scenario.partitions_before, side, number) in self._start_measurements for side in sides
        ):
            return 0.0
        return round_s if round_s is not None else estimate_s(scenario, sides, quick=self.quick)

    def _round(self, group: Sequence[Scenario], number: int) -> Iterator[Outcome]:
        """Run a group of scenarios, on one new broker for each side: Millstream or Kafka with certain settings."""
        names = ", ".join(each.name for each in group)
        self._console.print(f"[bold]{names}[/bold]  {group[0].title if len(group) == 1 else ''}", highlight=False)
        found = {each.name: Outcome(each) for each in group}
        for side in dict.fromkeys(side for each in group for side in self.sides(each)):
            broker = _SharedBroker(side)
            try:
                for scenario in group:
                    if side in self.sides(scenario) and time.monotonic() < self._deadline:
                        self._run_once(found[scenario.name], broker, number, is_alone=len(group) == 1)
            finally:
                broker.close()
        for name, outcome in found.items():
            self.outcomes.setdefault(name, Outcome(outcome.scenario)).add(outcome)
            self._print_ratios(self.outcomes[name], outcome.took_s)
            yield outcome

    def _print_ratios(self, outcome: Outcome, took_s: float) -> None:
        """Print the ratios of all rounds so far."""
        self._console.print(f"  {outcome.scenario.name} took {took_s:.0f} s")
        for found in outcome.ratios:
            spread = f"{min(found.rounds):.2f} to {max(found.rounds):.2f}, rounds: {len(found.rounds)}"
            self._console.print(
                f"    {found.bar.ours} ÷ {found.bar.peer}: {found.median:.2f} × ({spread}); goal {found.bar.must:g}"
            )

    def _run_once(self, outcome: Outcome, broker: _SharedBroker, number: int, *, is_alone: bool) -> None:
        scenario, side = outcome.scenario, broker.side
        key = (scenario.partitions_before, side, number)
        began = time.monotonic()
        try:
            if scenario.kind == "start" and key in self._start_measurements:
                found, took_s = self._start_measurements[key]
            else:
                expected_s = estimate_s(scenario, [side], quick=self.quick)
                limit_s = min(RUN_LIMIT_FACTOR * expected_s + RUN_LIMIT_MORE_S, self._deadline - began)
                with time_limit(limit_s, f"{scenario.name} on {side}"):
                    found = broker.measure(scenario, quick=self.quick, is_alone=is_alone)
                found.round = number
                took_s = time.monotonic() - began
                if scenario.kind == "start":
                    self._start_measurements[key] = found, took_s
        except Exception as error:  # noqa: BLE001 - the other sides are measured all the same
            outcome.took_s += time.monotonic() - began
            why = str(error) or type(error).__name__
            outcome.failures.append(f"{side}: {why}")
            self._console.print(f"  round {number + 1} {side}: {why}", style="red", markup=False)
            # The next scenario needs a new broker, because this one may be damaged.
            broker.close()
            return
        outcome.took_s += took_s
        outcome.measurements.append(found)
        name = "" if is_alone else f"{scenario.name:<26} "
        self._console.print(f"  round {number + 1} {side:<14} {name}{describe(scenario, found)}")


class _SharedBroker:
    """A broker of one side, which runs one or more scenarios. It is started for the first one."""

    def __init__(self, side: str) -> None:
        self.side = side
        self._server: UnderTest | None = None
        self._closing = ExitStack()

    def measure(self, scenario: Scenario, *, quick: bool, is_alone: bool) -> Measurement:
        is_fresh = self._server is None
        if self._server is None:
            directory = Path(tempfile.mkdtemp(prefix="millstream-bench-"))
            self._closing.callback(_remove, directory)
            self._server = self._closing.enter_context(broker_of(scenario, self.side, directory))
        found = measure(scenario, self.side, self._server, quick=quick, is_fresh=is_fresh)
        if not is_alone:
            delete_topic(self._server, scenario.name)
        return found

    def close(self) -> None:
        self._server = None
        with suppress(BenchError):  # a broker that does not end must not end the suite
            self._closing.close()


def _remove(directory: Path) -> None:
    """Delete the directory, even if the user presses Ctrl-C. It may contain gigabytes."""
    try:
        shutil.rmtree(directory, ignore_errors=True)
    except KeyboardInterrupt:
        shutil.rmtree(directory, ignore_errors=True)
        raise


def estimate_s(scenario: Scenario, sides: list[str], *, quick: bool) -> float:
    """Seconds for one round on all sides."""
    return sum(_side_s(scenario, "ours" if side in OURS else "peer", quick=quick) for side in sides)


def _side_s(scenario: Scenario, side: str, *, quick: bool) -> float:
    options: dict[str, Any] = {**scenario.options, **(scenario.quick if quick else {})}
    total_s = scenario.partitions_before * _PER_PARTITION_S + (_OVERHEAD_S if scenario.kind != "start" else 0.0)
    if not scenario.shares:
        total_s += _START_S[side] + (scenario.nodes - 1) * _PER_NODE_S
    total_s += (min(scenario.kills, QUICK_KILLS) if quick else scenario.kills) * _PER_KILL_S[side]
    if scenario.kind not in ("bench", "idle", "transactions", "copy") or "message_count" in options:
        return total_s
    warmup_s = float(options.get("warmup_s", 0.0))
    if options.get("mode", "produce") == "produce":
        warmup_s += (_WARM_UP_SHARED_S if scenario.shares else _WARM_UP_S)[side]
    elif side == "ours" and scenario.kind == "bench":
        warmup_s = min(warmup_s, INTERPRETER_WARMUP_S)
    return total_s + warmup_s + float(options["duration_s"])


def groups(scenarios: Sequence[Scenario]) -> list[list[Scenario]]:
    """Group the scenarios that share a broker. A group has the position of its first scenario."""
    found: dict[str, list[Scenario]] = {}
    for each in scenarios:
        found.setdefault(each.shares or f"{each.name} alone", []).append(each)
    return list(found.values())


def describe(scenario: Scenario, found: Measurement) -> str:
    """One line with the main figures, and the warnings."""
    unit, factor = UNITS[scenario.metric]
    text = f"{found.figures[scenario.metric] * factor:12,.1f} {unit}"
    if "p50_us" in found.figures:
        text += f"   p50 {found.figures['p50_us'] / 1000:.2f} ms, p99 {found.figures['p99_us'] / 1000:.2f} ms"
    if "generator_us" in found.figures:
        text += (
            f"   load generator {found.figures['generator_cpu']:.0%} of a core, waiting for a CPU "
            f"{found.figures['generator_starved']:.0%}"
        )
    if found.figures.get("others_cores", 0.0) > NOISY_CORES:
        text += f"   [yellow]other programs used {found.figures['others_cores']:.1f} cores[/yellow]"
    if found.faults:
        text += f"   [red]{found.faults:,} faults[/red]"
    for warning in found.warnings:
        text += f"\n      [yellow]{warning}[/yellow]"
    return text
