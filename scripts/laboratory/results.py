"""Results of the benchmark suite: ratios, their text, and the file docs/performance.json."""

from __future__ import annotations

import json
import statistics
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from laboratory.noise import NOISY_CORES, rounds_that_count
from laboratory.turn import Figures

# The figures of each round, by side.
Rounds = dict[str, list[Figures]]

# The unit in which a metric is shown, and the factor to convert it.
UNITS = {
    "records_per_s": ("records/s", 1.0),
    "records_per_cpu_s": ("records per CPU second", 1.0),
    "operations_per_s": ("per second", 1.0),
    "cpu_us": ("µs", 1.0),
    "stored_bytes_per_s": ("MB/s", 1e-6),
    "read_bytes_per_s": ("MB/s", 1e-6),
    "cores": ("cores", 1.0),
    "idle_cores": ("% of a core", 100.0),
    "idle_cores_max": ("% of a core", 100.0),
    "p50_us": ("ms", 1e-3),
    "p99_us": ("ms", 1e-3),
    "start_s": ("s", 1.0),
    "took_s": ("s", 1.0),
    "gap_s": ("s", 1.0),
    "resident_mb": ("MB", 1.0),
}

LATENCIES = {"p50_us": "median", "p99_us": "p99"}


def disturbances(rounds: Rounds) -> list[float]:
    """The cores that the host and other programs took from each round, in its most disturbed turn."""
    return [max(figures["others_cores"] for figures in turns) for turns in zip(*rounds.values(), strict=True)]


def counting(rounds: Rounds, wanted: int) -> Rounds:
    """Without the rounds that the rule of noise.py drops."""
    indexes = rounds_that_count(disturbances(rounds), wanted)
    return {side: [turns[index] for index in indexes] for side, turns in rounds.items()}


def median(rounds: Rounds, side: str, metric: str) -> float:
    return statistics.median(figures[metric] for figures in rounds[side])


def ratios(rounds: Rounds, ours: str, theirs: str, metric: str) -> list[float]:
    """How many times as good `ours` was, in each round. Empty if one of the sides was not measured."""
    pairs = zip(rounds.get(ours, []), rounds.get(theirs, []), strict=False)
    found = [our[metric] / their[metric] for our, their in pairs]
    return found if "_per_" in metric else [1 / ratio for ratio in found]


def ratio_text(found: list[float]) -> str:
    """The median, and the range of several rounds."""
    if len(found) < 2:
        return "".join(map(_ratio, found))
    return f"{_ratio(statistics.median(found))} ({_ratio(min(found))}–{_ratio(max(found))})"


def includes_1(found: list[float]) -> bool:
    """Whether the range includes 1, as `ratio_text` prints it."""
    return float(_ratio(min(found))) <= 1 <= float(_ratio(max(found)))


def _ratio(value: float) -> str:
    return f"{value:.2f}" if value < 10 else f"{value:.0f}"


def value_text(value: float, metric: str) -> str:
    """With three significant digits, and the unit."""
    unit, factor = UNITS[metric]
    return f"{float(f'{value * factor:.3g}'):,.10g} {unit}"


def describe_turn(metric: str, figures: Figures) -> str:
    text = value_text(figures[metric], metric)
    for name, title in LATENCIES.items():
        if name in figures and name != metric:
            text += f", {title} {value_text(figures[name], name)}"
    if metric in LATENCIES and "stored_bytes_per_s" in figures:
        text += f", at {value_text(figures['stored_bytes_per_s'], 'stored_bytes_per_s')}"
    if "records_per_cpu_s" in figures:
        text += f", {1e6 / figures['records_per_cpu_s']:.2f} µs of CPU per record"
    if "cpu_us" in figures and metric != "cpu_us":
        text += f", {value_text(figures['cpu_us'], 'cpu_us')} of CPU each"
    if "idle_cores_max" in figures:
        text += f", the busiest idle node used {value_text(figures['idle_cores_max'], 'idle_cores_max')}"
    text += "".join(f", {value_text(figures[name], name)}" for name in ("cores", "read_bytes_per_s") if name in figures)
    if figures["compiling_cores"]:
        text += f", the JVM compiled with {figures['compiling_cores']:.2f} cores"
    if figures["others_cores"] > NOISY_CORES:
        text += f", the host and other programs took {figures['others_cores']:.2f} cores"
    return text


def load(path: Path) -> dict[str, Any]:
    stored: dict[str, Any] = json.loads(path.read_text()) if path.exists() else {"about": {}, "scenarios": {}}
    return stored


def scenarios_of(path: Path, about: Mapping[str, Any]) -> dict[str, Rounds]:
    """The stored rounds by scenario, or none if they are from another run than `about` describes."""
    stored = load(path)
    return dict(stored["scenarios"]) if stored["about"] == about else {}


def save(path: Path, about: Mapping[str, Any], name: str, rounds: Rounds) -> None:
    """Store the rounds of a scenario. `about` describes their run, and the scenarios of another run are dropped.

    A scenario keeps the first rounds of its run, so that nobody can repeat it for a better result."""
    scenarios = scenarios_of(path, about)
    if name in scenarios:
        return
    scenarios[name] = {
        side: [{metric: float(f"{value:.5g}") for metric, value in figures.items()} for figures in turns]
        for side, turns in rounds.items()
    }
    lines = ",\n".join(f"  {json.dumps(key)}: {json.dumps(entry)}" for key, entry in scenarios.items())
    path.parent.mkdir(exist_ok=True)
    path.write_text(f'{{\n "about": {json.dumps(about)},\n "scenarios": {{\n{lines}\n }}\n}}\n')
