"""Prometheus' text format, version 0.0.4."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from millstream.broker.extensions.admin.timings import Timings

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

# One sample of a metric: its labels as formatted by `labels`, and its value.
Sample = tuple[str, float]

_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def labels(**values: object) -> str:
    """For example `{topic="orders",partition="0"}`."""
    return "{" + ",".join([f'{name}="{str(value).translate(_ESCAPES)}"' for name, value in values.items()]) + "}"


def family(name: str, description: str, samples: Iterable[Sample]) -> Iterator[str]:
    """The Prometheus text lines of one metric, or nothing if it has no samples.

    The metric is declared as a counter if its name ends with `_total`, and otherwise as a gauge."""
    is_first = True
    for of_sample, value in samples:
        if is_first:
            is_first = False
            yield _head(name, description, "counter" if name.endswith("_total") else "gauge")
        yield f"{name}{of_sample} {value}\n"


def summary(name: str, description: str, timings: Iterable[tuple[Timings, int, Mapping[str, str]]]) -> Iterator[str]:
    """The lines of a summary metric: quantiles of durations in milliseconds, and the number of all events.

    Each item of `timings` has the recent durations, the number of all events, and the labels."""
    is_first = True
    for recent, count, of_sample in timings:
        if is_first:
            is_first = False
            yield _head(name, description, "summary")
        for quantile, milliseconds in recent.quantiles_ms():
            yield f"{name}{labels(**of_sample, quantile=quantile)} {milliseconds}\n"
        yield f"{name}_count{labels(**of_sample) if of_sample else ''} {count}\n"


def _head(name: str, description: str, kind: str) -> str:
    return f"# HELP {name} {description}\n# TYPE {name} {kind}\n"


def single(name: str, description: str, value: float) -> Iterator[str]:
    """The lines of a metric without labels."""
    return family(name, description, [("", value)])
