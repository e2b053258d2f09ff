"""Generates the tables and charts of docs/PERFORMANCE.md from docs/performance.json.

It replaces the text between `<!-- table NUMBER -->` and `<!-- end -->`, and likewise for `<!-- machine -->`,
`<!-- budget -->` and `<!-- growth -->`. The rest of the page is written by hand. The README has a `<!-- speed -->`.
"""

from __future__ import annotations

import re
import statistics
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from laboratory.noise import NOISY_CORES
from laboratory.scenario import UNITS, Scenario
from laboratory.scenarios import SCENARIOS
from millstream.broker.bench.report import Line, chart
from millstream.broker.bench.results import BUSY_LIMIT

SIDE_NAMES = {
    "commit": "Millstream, durable (`flush=commit`)",
    "commit-2": "the same with `--processes 2`",
    "free-threaded": "the same on free-threaded Python",
    "os": "Millstream, `flush=os`",
    "kafka": "Kafka as shipped",
    "kafka-durable": "Kafka, `flush.messages=1`",
}
# What a ratio compares: a side of Millstream with one of Kafka.
RATIO_NAMES = {
    ("commit", "kafka"): "as shipped",
    ("commit-2", "kafka"): "two processes, as shipped",
    ("commit", "kafka-durable"): "both durable",
    ("os", "kafka"): "both in the page cache",
}
PICTURES = "performance"  # directory of the charts, in the directory of the page
_PART = re.compile(r"(<!-- (table|machine|growth|budget) ?(\d*) -->\n).*?(<!-- end -->)", re.DOTALL)

_HEADLINE = re.compile(r"(<!-- speed -->).*?(<!-- end -->)", re.DOTALL)

# Prefix of the scenarios' names -> label of the x axis, and the metric for throughput.
AXES = {
    "growth-partitions": ("partitions", "records_per_s"),
    "growth-connections": ("connections", "records_per_s"),
    "growth-size": ("bytes per record", "bytes_per_s"),
}
LATENCY = "p99_us"
LABELS = {"commit": "Millstream, durable", "kafka": "Kafka as shipped"}


def write_page(path: Path, stored: Mapping[str, Any]) -> None:
    """Update the page at `path` and write its charts."""
    pictures = growth_pictures(stored["scenarios"])
    if pictures:
        (path.parent / PICTURES).mkdir(exist_ok=True)
    for name, picture in pictures.items():
        (path.parent / PICTURES / name).write_text(picture)
    path.write_text(render(path.read_text(), stored))


def write_headline(path: Path, stored: Mapping[str, Any]) -> None:
    """Update the ratios in the README."""
    page = path.read_text()
    path.write_text(_HEADLINE.sub(lambda match: match[1] + headline(stored) + match[2], page))


def headline(stored: Mapping[str, Any]) -> str:
    """How many single records Millstream stores, compared with Kafka."""
    ratios = {}
    for name in ("single-acks1", "cores-single"):  # the second one replaces what both have
        for each in stored["scenarios"].get(name, {"ratios": []})["ratios"]:
            ratios[each["ours"], each["peer"]] = statistics.median(each["rounds"])
    durable, shipped = ratios["commit", "kafka-durable"], ratios["commit", "kafka"]
    two = ratios.get(("commit-2", "kafka"))
    more = "" if two is None else f", or {two:.1f} × with `--processes 2`"
    return (
        f"{durable:.0f} × as many single records per second as Apache Kafka if both write to the disk first, and "
        f"{shipped:.1f} × as many as Kafka as shipped{more}"
    )


def render(page: str, stored: Mapping[str, Any]) -> str:
    """The text of the page with updated tables."""

    def part(match: re.Match[str]) -> str:
        makers: dict[str, Callable[[], str]] = {
            "table": lambda: table(int(match[3]), stored),
            "machine": lambda: machine(stored),
            "growth": lambda: growth(stored),
            "budget": lambda: budget(stored),
        }
        return match[1] + makers[match[2]]() + match[4]

    return _PART.sub(part, page)


def growth(stored: Mapping[str, Any]) -> str:
    found = growth_pictures(stored["scenarios"])
    lines = []
    for prefix in AXES:
        links = [f"![{name[:-4]}]({PICTURES}/{name})" for name in found if name.startswith(prefix)]
        lines += [" ".join(links), ""] if links else []
    if not lines:
        return "Not measured yet.\n"
    return "\n".join(lines) + _measured({name: entry for name, entry in stored["scenarios"].items() if _on_axis(name)})


def _on_axis(scenario: str) -> bool:
    return scenario.rpartition("-")[0] in AXES


def growth_pictures(scenarios: Mapping[str, Any]) -> dict[str, str]:
    """SVG charts by file name. There is no chart for fewer than two points."""
    found = {}
    for prefix, (x_label, throughput) in AXES.items():
        for metric, what in ((throughput, "throughput"), (LATENCY, "latency")):
            lines = [Line(label, _points(scenarios, prefix, side, metric)) for side, label in LABELS.items()]
            lines = [line for line in lines if len(line.points) > 1]
            if lines:
                found[f"{prefix}-{what}.svg"] = chart(
                    f"{'p99' if metric == LATENCY else 'Throughput'} over {x_label}",
                    lines,
                    x_label=f"{x_label} (logarithmic)",
                    y_label=f"{UNITS[metric][0]}{' (logarithmic)' if metric == LATENCY else ''}",
                    x_is_log=True,
                    y_is_log=metric == LATENCY,
                    marks=True,
                )
    return found


def _points(scenarios: Mapping[str, Any], prefix: str, side: str, metric: str) -> list[tuple[float, float]]:
    """The median of each scenario's rounds. The last part of a scenario's name is its x value."""
    points = []
    for name, entry in scenarios.items():
        beginning, _, place = name.rpartition("-")
        runs = entry["sides"].get(side, [])
        if beginning == prefix and runs:
            value = statistics.median(run[metric] for run in runs) * UNITS[metric][1]
            points.append((float(place), value))
    return sorted(points)


def budget(stored: Mapping[str, Any]) -> str:
    """Table of the CPU time per request, by stage, as measured by `scripts/bench profile`."""
    found = stored.get("budget", {})
    if not found:
        return "Not measured yet.\n"
    stages = list(dict.fromkeys(stage for entry in found.values() for stage in entry["stages"]))
    titles = [f"{entry['title']}<br>{_when(entry['about'])}" for entry in found.values()]
    lines = ["| µs of CPU per request | " + " | ".join(titles) + " |", "|---|" + "---|" * len(found)]
    for stage in stages:
        cells = [f"{entry['stages'][stage]:.1f}" if stage in entry["stages"] else "" for entry in found.values()]
        lines.append(f"| {stage} | " + " | ".join(cells) + " |")
    lines.append("| **total** | " + " | ".join(f"**{entry['us']:.1f}**" for entry in found.values()) + " |")
    return "\n".join(lines) + "\n"


def _when(about: Mapping[str, Any]) -> str:
    return f"{about['taken'].partition(' ')[0]}, {about['commit']}, load average {about['load_average_after']:g}"


def machine(stored: Mapping[str, Any]) -> str:
    """The hardware and software of the measurements. Lists the scenarios that ran on another machine than most."""
    found: dict[str, list[str]] = {}
    for name, entry in stored["scenarios"].items():
        about = entry["about"]
        if "cpu" in about:
            parsers = " with compiled parsers" if about.get("compiled") else ""
            text = (
                f"{about['cores']} cores ({about['cpu']}), {about['memory_gb']} GB, {about['system']}, data on "
                f"{about.get('filesystem') or 'a disk'}, Python "
                f"{about['python']}{parsers}, Apache Kafka {about['kafka']}, Java {about['java'] or 'absent'}"
            )
            found.setdefault(text, []).append(name)
    usual, *others = sorted(found, key=lambda text: -len(found[text]))
    lines = [f"- {text}: {', '.join(f'`{name}`' for name in found[text])}\n" for text in others]
    return f"{usual}.\n" + ("\nMeasured on another one:\n" if others else "") + "".join(lines)


def table(number: int, stored: Mapping[str, Any]) -> str:
    """The table of all scenarios with this number. Below it: when they were measured, and with which commit."""
    used = {side for scenario in SCENARIOS if scenario.number == number for side in scenario.sides}
    sides = [side for side in SIDE_NAMES if side in used]
    lines = [
        "| scenario | " + " | ".join(SIDE_NAMES[side] for side in sides) + " | ratio (range), goal |",
        "|---|" + "---|" * (len(sides) + 1),
    ]
    measured = {}
    for scenario in SCENARIOS:
        if scenario.number != number:
            continue
        found = stored["scenarios"].get(scenario.name)
        cells = [f"`{scenario.name}`: {(found or {}).get('title', scenario.title)}"]
        if found is None:
            cells += ["" for _ in sides] + ["not measured yet"]
        else:
            cells += [_cell(scenario, found["sides"].get(side, [])) for side in sides]
            is_noisy = _others_cores(found) > NOISY_CORES
            ratios = [_ratio(each, is_noisy=is_noisy) for each in found["ratios"]]
            cells.append("<br>".join(ratios + _remarks(scenario, found)))
            measured[scenario.name] = found
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines) + "\n" + (f"\n{_measured(measured)}" if measured else "")


def _measured(scenarios: Mapping[str, Any]) -> str:
    """When the scenarios were measured, and with which commit."""
    names_of: dict[str, list[str]] = {}
    for name, found in scenarios.items():
        names_of.setdefault(_origin(found["about"]), []).append(f"`{name}`")
    parts = [f"{origin}: {', '.join(names)}" if len(names_of) > 1 else origin for origin, names in names_of.items()]
    return f"Measured {'; '.join(parts)}.\n"


def _cell(scenario: Scenario, runs: list[dict[str, float]]) -> str:
    if not runs:
        return ""

    def median(name: str) -> float:
        return statistics.median(run[name] for run in runs)

    unit, factor = UNITS[scenario.metric]
    value = median(scenario.metric) * factor
    text = f"{value:,.0f} {unit}" if value >= 100 else f"{value:,.1f} {unit}"
    if scenario.metric.endswith("_per_s"):
        text += f", p50 {median('p50_us') / 1000:.2f} ms, p99 {median('p99_us') / 1000:.1f} ms"
    if "gap_median_s" in runs[0]:
        text += f", median of all kills {median('gap_median_s') * 1000:,.0f} ms"
    if "background_per_s" in runs[0]:
        text += f", with {median('background_per_s'):,.0f} records/s in the background"
    if "resident_mb" in runs[0] and scenario.metric != "resident_mb":
        text += f", {median('resident_mb'):,.0f} MB resident" + (" in total" if scenario.nodes > 1 else "")
    return text


def _ratio(found: dict[str, Any], *, is_noisy: bool) -> str:
    """The ratio, and whether it reached its goal. Noisy measurements are not judged."""
    rounds = found["rounds"]
    sign = "" if is_noisy else " ✓" if statistics.median(rounds) >= found["must"] else " ✗"
    return (
        f"{RATIO_NAMES[found['ours'], found['peer']]}: **{statistics.median(rounds):.2f} ×** "
        f"({min(rounds):.2f}–{max(rounds):.2f}), goal {found['must']:g}{sign}"
    )


def _others_cores(found: Mapping[str, Any]) -> float:
    return max((run.get("others_cores", 0.0) for runs in found["sides"].values() for run in runs), default=0.0)


def _origin(about: Mapping[str, Any]) -> str:
    return f"{about['taken'].partition(' ')[0]} with {about['commit']}" + (
        " and `--quick`" if about.get("quick") else ""
    )


def _remarks(scenario: Scenario, found: Mapping[str, Any]) -> list[str]:
    remarks = []
    if found["about"].get("quick") and scenario.kind == "fetch":
        remarks.append("only half of the data")
    if _others_cores(found) > NOISY_CORES:
        remarks.append(f"noisy: other programs used up to {_others_cores(found):.1f} cores")
    sides = found["sides"]
    busy = [side for side in sides if max(run.get("generator_busy", 0.0) for run in sides[side]) > BUSY_LIMIT]
    if busy:
        names = "" if len(busy) == len(sides) else f" ({'; '.join(SIDE_NAMES[side] for side in busy)})"
        remarks.append(f"the load generator was the bottleneck{names}")
    if found["faults"]:
        remarks.append(f"**{found['faults']:,} records lost, duplicated, out of order or corrupted**")
    if found["failures"]:
        remarks.append("failed: " + "; ".join(sorted({_one_line(failure) for failure in found["failures"]})))
    return remarks


def _one_line(failure: str) -> str:
    return failure.partition("\n")[0][:120].replace("|", "/")
