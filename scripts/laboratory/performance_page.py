"""Fills the parts of docs/PERFORMANCE.md and README.md between `<!-- NAME -->` and `<!-- end -->` with results."""

from __future__ import annotations

import re
import statistics
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from laboratory.noise import NOISY_CORES
from laboratory.results import LATENCIES, Rounds, includes_1, median, ratio_text, ratios, value_text
from laboratory.scenarios import (
    ALL_SCENARIOS,
    APPLICATION_SCENARIOS,
    CONSUMER_SCENARIOS,
    SCENARIOS,
    SINGLE_RECORD_SCENARIOS,
    VOLUME_SCENARIOS,
    Scenario,
)
from millstream.broker.tools.cli.output import counted

Stored = Mapping[str, Any]

_OPERATIONS = ("start", "memory", "failover")
# The loads of the README's table, with their titles there.
_README_LOADS = {
    "headline": "three nodes, 128 connections, 256 B, acks=1",
    "headline-all": "the same with acks=all",
    "spread": "the same with idempotence and 96 partitions",
    "passing": "16 applications: a record to its consumer, then the next",
    "commits": "16 applications: offset commits",
    "transactions": "16 applications: transactions",
    "java": "Java's producer with its default settings",
    "batches": "batches of 40 events for 8 partitions",
    "volume-50": "50 MB/s on a cloud volume of 125 MB/s",
    "volume-90": "90 MB/s on the same volume",
}
# The rows of the first table.
_LOADS = [scenario for scenario in SCENARIOS if scenario.name not in _OPERATIONS]
# What each table says about a run, and what the first one adds.
_RUN = ("{date}", "commit {commit}", "{rounds}", "{cores} cores ({cpu})", "Python {python}")
_DETAILS = (
    "parsers {parsers}", "turns of {duration_s:g} s", "{memory_gb} GB", "{system}", "{filesystem}",
    "Apache Kafka {kafka}", "Java {java}",
)  # fmt: skip


def missing(stored: Stored, scenarios: Sequence[Scenario] = SCENARIOS) -> list[str]:
    """The scenarios that lack a side which the page shows."""
    found = stored["scenarios"]
    return [each.name for each in scenarios if set(each.sides) - {"baseline"} - set(found.get(each.name, ()))]


def render(page: str, stored: Stored) -> str:
    makers: dict[str, Callable[[Stored], str]] = {
        "loads": _loads, "costs": _costs, "operations": _operations, "machine": _machine,
    }  # fmt: skip
    return _fill(page, makers, stored)


def render_consumers(page: str, stored: Stored) -> str:
    return _fill(page, {"consumers": _consumers}, stored)


def render_single_records(page: str, stored: Stored) -> str:
    return _fill(page, {"single-records": _single_records}, stored)


def render_volume(page: str, stored: Stored) -> str:
    return _fill(page, {"volume": _volume}, stored)


def render_applications(page: str, stored: Stored) -> str:
    return _fill(page, {"applications": _applications}, stored)


def render_speed(page: str, files: Sequence[Stored]) -> str:
    """The README's table. It has those of its loads that one of the files of results compares with Kafka."""
    return _fill(page, {"speed": _speed}, {name: stored for stored in files for name in stored["scenarios"]})


def _fill(page: str, makers: Mapping[str, Callable[[Stored], str]], stored: Stored) -> str:
    pattern = rf"(<!-- ({'|'.join(makers)}) -->).*?(<!-- end -->)"
    return re.sub(pattern, lambda match: match[1] + makers[match[2]](stored) + match[3], page, flags=re.S)


def _speed(files_by_load: Mapping[str, Stored]) -> str:
    rows, runs = [], {}
    for name, title in _README_LOADS.items():
        stored = files_by_load.get(name)
        if stored is None or "kafka" not in (rounds := stored["scenarios"][name]):
            continue
        [rate] = [each.metric for each in ALL_SCENARIOS if each.name == name]
        if rate in LATENCIES:  # a load with a fixed rate
            rate = "stored_bytes_per_s"
        sides, metrics = ("durable", "kafka"), (rate, "p99_us")
        figures = [value_text(median(rounds, side, each), each) for side in sides for each in metrics]
        rows.append([title, *figures, ratio_text(ratios(rounds, *sides, rate))])
        runs[name] = stored["about"][name]
    titles = ["load", "Millstream", "Millstream's p99", "Kafka as shipped", "Kafka's p99", "ratio of rates"]
    return f"{_table(titles, rows)}\n{_measured(runs, _RUN)}\n"


def _loads(stored: Stored) -> str:
    def cells(scenario: Scenario, rounds: Rounds) -> list[str]:
        others = [ratios(rounds, *sides, scenario.metric) for sides in (("os", "kafka"), ("durable", "kafka-durable"))]
        return [*_beside_kafka(scenario, rounds), *map(ratio_text, others)]

    titles = ["load", "Millstream", "Kafka as shipped", "ratio", "ratio, both without fsync", "ratio, both with fsync"]
    rows = []
    for each in _LOADS:
        medians = [replace(each, title="its median", metric="p50_us")] if each.metric == "p99_us" else []
        rows += [cells(row, stored["scenarios"][each.name]) for row in (each, *medians)]
    return _table(titles, rows)


def _costs(stored: Stored) -> str:
    def cells(scenario: Scenario, rounds: Rounds) -> list[str]:
        sides = [side if side in rounds else None for side in ("durable", "os", "kafka")]
        return [
            f"`{scenario.name}`",
            *(f"{1e6 / median(rounds, side, 'records_per_cpu_s'):.2f} µs" if side else "" for side in sides),
            ratio_text(ratios(rounds, "os", "kafka", "records_per_cpu_s")),
            *(value_text(median(rounds, side, "p99_us"), "p99_us") for side in ("durable", "kafka")),
        ]

    titles = ["load", "CPU: Millstream", "with `flush=os`", "Kafka", "ratio, both without fsync"]
    producing = [each for each in _LOADS if each.metric == "records_per_s" and each.name != "read"]
    rows = [cells(each, stored["scenarios"][each.name]) for each in producing]
    return _table([*titles, "p99: Millstream", "Kafka"], rows)


def _operations(stored: Stored) -> str:
    rows = [_beside_kafka(each, stored["scenarios"][each.name]) for each in SCENARIOS if each.name in _OPERATIONS]
    return _table(["", "Millstream", "Kafka as shipped", "ratio"], rows)


def _consumers(stored: Stored) -> str:
    names = {**LATENCIES, "cores": "CPU of the broker", "read_bytes_per_s": "the consumer reads"}
    return _row_for_each_metric(stored, CONSUMER_SCENARIOS, names)


def _single_records(stored: Stored) -> str:
    return _row_for_each_metric(stored, SINGLE_RECORD_SCENARIOS, {"records_per_s": "rate", **LATENCIES})


def _volume(stored: Stored) -> str:
    return _row_for_each_metric(stored, VOLUME_SCENARIOS, {"stored_bytes_per_s": "rate", **LATENCIES})


def _applications(stored: Stored) -> str:
    names = {"operations_per_s": "rate", "records_per_s": "rate", **LATENCIES, "cpu_us": "CPU for each"}
    return _row_for_each_metric(stored, APPLICATION_SCENARIOS, names)


def _row_for_each_metric(stored: Stored, scenarios: Sequence[Scenario], names: Mapping[str, str]) -> str:
    rows = []
    for scenario in scenarios:
        rounds = stored["scenarios"][scenario.name]
        for number, metric in enumerate(each for each in names if each in rounds["durable"][0]):
            title, *cells = _beside_kafka(replace(scenario, metric=metric), rounds)
            rows.append(["" if number else title, names[metric], *cells])
    table = _table(["load", "", "Millstream", "Kafka as shipped", "ratio"], rows)
    return f"{table}\n{_measured(stored['about'], _RUN)}{_noise(stored)}\n"


def _beside_kafka(scenario: Scenario, rounds: Rounds) -> list[str]:
    metric = scenario.metric
    title = f"`{scenario.name}`: {scenario.title}"
    if "kafka" not in rounds:
        return [title, value_text(median(rounds, "durable", metric), metric), "not measured", ""]
    found = ratios(rounds, "durable", "kafka", metric)
    return [
        title,
        *(value_text(median(rounds, side, metric), metric) for side in ("durable", "kafka")),
        ratio_text(found) if includes_1(found) else f"**{ratio_text(found)}**",
    ]


def _noise(stored: Stored) -> str:
    """A sentence for each load that other programs have disturbed."""
    text = ""
    for name, rounds in stored["scenarios"].items():
        others = max(statistics.median(figures["others_cores"] for figures in turns) for turns in rounds.values())
        if others > NOISY_CORES:
            text += f" Other programs used {others:.1f} cores during `{name}`."
    return text


def _machine(stored: Stored) -> str:
    return f"\n{_measured(stored['about'], _RUN + _DETAILS)} `event` has three times the rounds.{_noise(stored)}\n"


def _measured(runs_by_load: Mapping[str, Stored], templates: Sequence[str]) -> str:
    """Describes the run of most loads. Then it names the other loads, with what differs in their runs."""
    loads_by_run: dict[tuple[str, ...], list[str]] = {}
    for name, about in runs_by_load.items():
        values = {**about, "rounds": counted(about["rounds"], "round")}
        loads_by_run.setdefault(tuple(each.format(**values) for each in templates), []).append(f"`{name}`")
    usual, *others = sorted(loads_by_run, key=lambda run: -len(loads_by_run[run]))
    text = f"Measured: {', '.join(usual)}."
    for run in others:
        text += f" For {', '.join(loads_by_run[run])} instead: {', '.join(each for each in run if each not in usual)}."
    return text


def _table(titles: list[str], rows: list[list[str]]) -> str:
    lines = [titles, ["---"] * len(titles), *rows]
    return "\n" + "".join(f"| {' | '.join(line)} |\n" for line in lines)
