"""Fills the parts of docs/PERFORMANCE.md and README.md between `<!-- NAME -->` and `<!-- end -->` with results.

All of them come from one commit and one day.
"""

from __future__ import annotations

import re
import statistics
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from laboratory.builds import UNOPTIMISED
from laboratory.noise import NOISY_CORES
from laboratory.results import (
    LATENCIES,
    Rounds,
    counting,
    disturbances,
    includes_1,
    median,
    ratio_text,
    ratios,
    value_text,
)
from laboratory.scenarios import BY_NAME, PUBLISHED, Scenario
from millstream.broker.tools.cli.output import counted

Stored = Mapping[str, Any]

# The README's table has these loads beside each of Kafka's sides. The worst rate and p99 follow them.
_README_LOADS = {
    "shared-linger": "three nodes, 128 senders, librdkafka with its default `linger.ms`",
    "java": "one node, Kafka's Java producer with its defaults",
}
_KAFKA_SIDES = {"kafka-durable": "with fsync", "kafka": "as shipped"}
# A median ratio beyond this factor is reported as a difference, even if a round contradicts it.
_LARGE_FACTOR = 2
# The project's targets for three nodes.
TARGET_RECORDS_PER_S, TARGET_P99_US, TARGET_TOPICS_S = 15_000, 10_000, 0.5
_THREE_NODES = ("shared", "shared-linger", "headline", "headline-all", "spread")
_ONE_NODE = ("event", "batches", "java", "read", "latency")
_RATES = {"operations_per_s": "rate", "records_per_s": "rate"}
# What the README says about the run, and what docs/PERFORMANCE.md adds.
_RUN = "{date}, commit {commit}, {rounds}, {cores} cores ({cpu}), Python {python}"
_DETAILS = (
    "parsers {parsers}, turns of {duration_s:g} s, {memory_gb} GB, {system}, {filesystem}, Apache Kafka {kafka}, "
    "Java {java}"
)


def missing(stored: Stored) -> list[str]:
    """The scenarios that lack a side which the pages show."""
    found = stored["scenarios"]
    return [each.name for each in PUBLISHED if set(each.sides) - {"baseline"} - set(found.get(each.name, ()))]


def why_unpublishable(about: Mapping[str, Any]) -> str:
    """Why figures from this machine would not be those of users. Empty if they may go into the pages."""
    if UNOPTIMISED in about["python"]:
        return f"this Python was {UNOPTIMISED}, unlike those of Debian, python.org, conda-forge and uv"
    return ""


def render(page: str, measured: Stored) -> str:
    """`measured` includes the disturbed rounds that the suite has dropped. The tables leave them out."""
    wanted, scenarios = measured["about"]["rounds"], measured["scenarios"]
    stored = {
        "about": measured["about"],
        "scenarios": {name: counting(rounds, wanted) for name, rounds in scenarios.items()},
        "dropped": {name: max(len(rounds["durable"]) - wanted, 0) for name, rounds in scenarios.items()},
    }
    applications = {**_RATES, **LATENCIES, "cpu_us": "CPU for each", "cores": "CPU of the broker"}
    makers: dict[str, Callable[[Stored], str]] = {
        "headline": _headline,
        "speed": _speed,
        "targets": _targets,
        "topics": _topics,
        "machine": _machine,
        "loads": _loads,
        "costs": _costs,
        "applications": partial(_by_metric, ("passing", "commits", "transactions", "partitions"), applications),
        "three-nodes": partial(_by_metric, _THREE_NODES, {**_RATES, **LATENCIES}),
        "scale": _scale,
        "security": _security,
        "volume": partial(_by_metric, ("volume-50", "volume-90"), {"stored_bytes_per_s": "rate", **LATENCIES}),
        "growth": _growth,
        "operations": _operations,
    }
    pattern = r"(<!-- ([a-z-]+) -->).*?(<!-- end -->)"
    return re.sub(pattern, lambda match: match[1] + makers[match[2]](stored) + match[3], page, flags=re.S)


def _headline(stored: Stored) -> str:
    rounds = stored["scenarios"]["shared"]
    rate, p99 = (_median_text(rounds, "durable", metric) for metric in ("records_per_s", "p99_us"))
    return f"{rate} with a p99 latency of {p99}"


def _speed(stored: Stored) -> str:
    rows, noises = [], {}
    for (name, kafka), title in _readme_rows(stored).items():
        rounds, rate = stored["scenarios"][name], _rate_of(name)
        figures = [
            f"{_median_text(rounds, side, rate)}, p99 {_median_text(rounds, side, 'p99_us')}"
            for side in ("durable", kafka)
        ]
        rates, p99s = (ratios(rounds, "durable", kafka, metric) for metric in (rate, "p99_us"))
        rows.append(
            [title, figures[0], f"{_KAFKA_SIDES[kafka]}: {figures[1]}", ratio_text(rates), _verdict(rates, p99s)]
        )
        noises[name] = _noise(rounds, f'"{title}"')
    titles = ["load", "Millstream", "Kafka", "ratio of rates", "Millstream has"]
    return f"{_table(titles, rows)}\n{_measured(stored, _RUN)}{''.join(noises.values())}\n"


def _readme_rows(stored: Stored) -> dict[tuple[str, str], str]:
    """The worst loads are chosen among all that have a rate and a p99 for both brokers."""
    compared = {
        name: rounds
        for name, rounds in _in_order(stored)
        if "kafka" in rounds and {_rate_of(name), "p99_us"} <= set(rounds["kafka"][0])
    }

    def median_ratio(name: str, metric: str) -> float:
        return statistics.median(ratios(compared[name], "durable", "kafka", metric))

    worst = {
        "rate": min(compared, key=lambda name: median_ratio(name, _rate_of(name))),
        "p99": min(compared, key=lambda name: median_ratio(name, "p99_us")),
    }
    titles = {(name, side): title for side in _KAFKA_SIDES for name, title in _README_LOADS.items()}
    for name in worst.values():
        figures = " and ".join(figure for figure in worst if worst[figure] == name)
        titles.setdefault((name, "kafka"), f"the worst {figures}: {BY_NAME[name].title}")
    return titles


def _rate_of(name: str) -> str:
    """A load that is judged by another metric runs at a fixed rate."""
    metric = BY_NAME[name].metric
    return metric if metric in _RATES else "stored_bytes_per_s"


def _verdict(rates: list[float], p99s: list[float]) -> str:
    """Judges both figures, because brokers with equal rates can have very different latencies."""
    found = [_difference(rates, "a better rate", "a worse rate"), _difference(p99s, "a better p99", "a worse p99")]
    return " and ".join(filter(None, found)) or "no clear difference"


def _difference(found: list[float], better: str, worse: str) -> str:
    """Empty if the ratios show no difference."""
    middle = statistics.median(found)
    text = better if middle > 1 else worse
    if not includes_1(found):
        return text
    return "" if 1 / _LARGE_FACTOR < middle < _LARGE_FACTOR else f"{text} in most rounds"


def _targets(stored: Stored) -> str:
    shared, topics = stored["scenarios"]["shared"], stored["scenarios"]["topics"]
    is_met = {
        "the rate": median(shared, "durable", "records_per_s") >= TARGET_RECORDS_PER_S,
        "the p99": median(shared, "durable", "p99_us") < TARGET_P99_US,
        "the time for topics": median(topics, "durable", "took_s") < TARGET_TOPICS_S,
    }
    met, missed = (" and ".join(name for name in is_met if is_met[name] is result) for result in (True, False))
    verdict = f"met {met}, but missed {missed}" if met and missed else "met all three" if met else "missed all three"
    return (
        f"Our targets are {value_text(TARGET_RECORDS_PER_S, 'records_per_s')} with a p99 below "
        f"{value_text(TARGET_P99_US, 'p99_us')} for `shared`, and ten new topics in under "
        f"{value_text(TARGET_TOPICS_S, 'took_s')}; this run {verdict}."
    )


def _dropped(count: int) -> str:
    return f"The suite dropped {counted(count, 'disturbed round')}" if count else "The suite dropped no round"


def _topics(stored: Stored) -> str:
    rounds = stored["scenarios"]["topics"]
    ours, kafka = (_median_text(rounds, side, "took_s") for side in ("durable", "kafka"))
    return f"{ours}, and {kafka} with Kafka.{_noise(rounds, 'that measurement')}"


def _machine(stored: Stored) -> str:
    loads = ", ".join(f"{count} of `{name}`" for name, count in stored["dropped"].items() if count)
    dropped = _dropped(sum(stored["dropped"].values())) + (f": {loads}" if loads else "")
    noise = "".join(_noise(rounds, f"`{name}`") for name, rounds in stored["scenarios"].items())
    return f"\n{_measured(stored, f'{_RUN}, {_DETAILS}')} {dropped}.{noise}\n"


def _noise(rounds: Rounds, load: str) -> str:
    """A sentence to append if disturbed rounds count, because the machine did not become calm."""
    found = [cores for cores in disturbances(rounds) if cores > NOISY_CORES]
    if not found:
        return ""
    return (
        f" The machine did not become calm during {load}: the host and other programs took up to {max(found):.2f} "
        f"cores from {len(found)} of the rounds that count."
    )


def _measured(stored: Stored, template: str) -> str:
    about = stored["about"]
    return f"Measured: {template.format_map({**about, 'rounds': counted(about['rounds'], 'round')})}."


def _loads(stored: Stored) -> str:
    def cells(scenario: Scenario, rounds: Rounds) -> list[str]:
        others = [ratios(rounds, *sides, scenario.metric) for sides in (("os", "kafka"), ("durable", "kafka-durable"))]
        return [*_beside_kafka(scenario, rounds), *map(_marked_ratio, others)]

    titles = ["load", "Millstream", "Kafka as shipped", "ratio", "ratio, both without fsync", "ratio, both with fsync"]
    rows = []
    for each in (BY_NAME[name] for name in _ONE_NODE):
        medians = [replace(each, title="its median", metric="p50_us")] if each.metric == "p99_us" else []
        rows += [cells(row, stored["scenarios"][each.name]) for row in (each, *medians)]
    return _table(titles, rows)


def _costs(stored: Stored) -> str:
    def cells(name: str, rounds: Rounds) -> list[str]:
        sides = [side if side in rounds else None for side in ("durable", "os", "kafka")]
        return [
            f"`{name}`",
            *(f"{1e6 / median(rounds, side, 'records_per_cpu_s'):.2f} µs" if side else "" for side in sides),
            _marked_ratio(ratios(rounds, "os", "kafka", "records_per_cpu_s")),
            *(_median_text(rounds, side, "p99_us") for side in ("durable", "kafka")),
        ]

    titles = ["load", "CPU: Millstream", "with `flush=os`", "Kafka", "ratio, both without fsync"]
    rows = [cells(name, stored["scenarios"][name]) for name in ("event", "batches", "java")]
    return _table([*titles, "p99: Millstream", "Kafka"], rows)


def _by_metric(names: Sequence[str], metrics: Mapping[str, str], stored: Stored) -> str:
    """A row for each of the metrics that a load has."""
    rows = []
    for name in names:
        rounds = stored["scenarios"][name]
        for number, metric in enumerate(each for each in metrics if each in rounds["durable"][0]):
            title, *cells = _beside_kafka(replace(BY_NAME[name], metric=metric), rounds)
            rows.append(["" if number else title, metrics[metric], *cells])
    return _table(["load", "", "Millstream", "Kafka as shipped", "ratio"], rows)


def _scale(stored: Stored) -> str:
    metrics = {"records_per_s": "rate", **LATENCIES}
    rows = [
        [f"`{name}`", *(_median_text(rounds, "bare", metric) for metric in metrics)]
        for name, rounds in _in_order(stored)
        if "bare" in rounds
    ]
    return _table(["the bare server in the rounds of", *metrics.values()], rows)


def _security(stored: Stored) -> str:
    rows = [
        [f"`{name}`", *_side_by_side(rounds, "secure", "durable", "records_per_s")]
        for name, rounds in _in_order(stored)
        if "secure" in rounds
    ]
    return _table(["load", "with TLS, ACLs and metrics", "without them", "ratio"], rows)


def _growth(stored: Stored) -> str:
    metrics = {
        "cpu_us": "CPU of three replicas for a record",
        "idle_cores": "a usual idle node",
        "idle_cores_max": "the busiest idle node",
        "resident_mb": "memory of the largest node",
    }
    rows = [
        [f"`{name}`: {BY_NAME[name].title}", *(_median_text(rounds, "durable", metric) for metric in metrics)]
        for name, rounds in _in_order(stored)
        if "idle_cores" in rounds["durable"][0]
    ]
    return _table(["load", *metrics.values()], rows)


def _in_order(stored: Stored) -> list[tuple[str, Rounds]]:
    return [(each.name, stored["scenarios"][each.name]) for each in PUBLISHED]


def _operations(stored: Stored) -> str:
    names = ("start", "memory", "topics", "failover")
    rows = [_beside_kafka(BY_NAME[name], stored["scenarios"][name]) for name in names]
    return _table(["", "Millstream", "Kafka as shipped", "ratio"], rows)


def _beside_kafka(scenario: Scenario, rounds: Rounds) -> list[str]:
    return [f"`{scenario.name}`: {scenario.title}", *_side_by_side(rounds, "durable", "kafka", scenario.metric)]


def _side_by_side(rounds: Rounds, ours: str, theirs: str, metric: str) -> list[str]:
    ratio = _marked_ratio(ratios(rounds, ours, theirs, metric))
    return [_median_text(rounds, ours, metric), _median_text(rounds, theirs, metric), ratio]


def _marked_ratio(found: list[float]) -> str:
    """Bold if all rounds agree on which side was better."""
    return f"**{ratio_text(found)}**" if found and not includes_1(found) else ratio_text(found)


def _median_text(rounds: Rounds, side: str, metric: str) -> str:
    return value_text(median(rounds, side, metric), metric)


def _table(titles: list[str], rows: list[list[str]]) -> str:
    lines = [titles, ["---"] * len(titles), *rows]
    return "\n" + "".join(f"| {' | '.join(line)} |\n" for line in lines)
