"""`--report DIR`: one HTML page with the figures and charts of a run. The charts are SVG files too.

The charts are readable on light and dark backgrounds.
"""

from __future__ import annotations

import itertools
import json
import math
from dataclasses import dataclass
from html import escape
from pathlib import Path

from millstream.broker.tools.bench.console import (
    FAULTS,
    duration_text,
    error_name,
    main_figures,
    pause_text,
    setup_rows,
    unverified_rows,
    verdict,
)
from millstream.broker.tools.bench.results import MEBIBYTE, BenchResult

_TIME_AXIS = "seconds after the warm-up"
_STYLE = """<style>
:root { color-scheme: light dark; }
body { font-family: system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; line-height: 1.45; }
table { border-collapse: collapse; margin: 1rem 0; } td, th { padding: .2rem .8rem; border-bottom: 1px solid #8884; }
th { text-align: left; } td { text-align: right; font-variant-numeric: tabular-nums; }
.figures { display: grid; gap: 1rem; } svg { max-width: 100%; height: auto; } .fault { color: #e03131; }
.verdict { font-size: 1.25rem; font-weight: 600; } dl { display: flex; flex-wrap: wrap; gap: 1rem 3rem; }
dd { margin: 0; font-size: 2rem; font-weight: 600; }
</style>"""


def write_report(directory: str, runs: list[tuple[str, BenchResult]]) -> str:
    """Write the report of one or more runs. Returns the path of the page."""
    target = Path(directory)
    target.mkdir(parents=True, exist_ok=True)
    seconds = [(label, result.seconds) for label, result in runs]
    pictures = {
        "throughput": throughput_chart(seconds),
        "latency-over-time": latency_over_time_chart(seconds),
        "errors": errors_chart(seconds),
        "latency": latency_chart([(label, result.distribution) for label, result in runs]),
    }
    for name, picture in pictures.items():
        (target / f"{name}.svg").write_text(picture)
    body = [f"<h1>{escape(runs[0][1].options.mode)} benchmark</h1>"]
    for label, result in runs:
        if len(runs) > 1:
            body.append(f"<h2>{escape(label)}</h2>")
        body += _summary(result)
    body += ['<div class="figures">', *pictures.values(), "</div>", "<h2>Details</h2>", _result_table(runs)]
    body += [f'<p class="fault">{escape(line)}</p>' for _, result in runs for line in _what_went_wrong(result)]
    options = json.dumps({label: result.as_json()["options"] for label, result in runs}, indent=1)
    body.append(f"<details><summary>Options</summary><pre>{escape(options)}</pre></details>")
    return write_page(target, "benchmark", body)


def _summary(result: BenchResult) -> list[str]:
    """The verdict, the rate, the p99, and the warnings that qualify them."""
    figures = main_figures(result)
    style = "verdict" if result.is_clean and not result.failed_messages else "verdict fault"
    return [
        f'<p class="{style}">{escape(verdict(result))}</p>',
        f"<dl>{''.join(f'<div><dt>{name}</dt><dd>{value}</dd></div>' for name, value in figures.items())}</dl>",
        *(f"<p>Warning: {escape(warning)}</p>" for warning in result.warnings),
    ]


def throughput_chart(runs: list[tuple[str, list[dict[str, float]]]]) -> str:
    lines = [Line(label, [(second["at_s"], second["messages_per_s"]) for second in found]) for label, found in runs]
    return chart("Throughput over time", lines, x_label=_TIME_AXIS, y_label="records/s")


def latency_over_time_chart(runs: list[tuple[str, list[dict[str, float]]]]) -> str:
    """A second without a response has no latency, so the lines have a gap there."""
    lines = [
        Line(
            name if len(runs) == 1 else f"{label}: {name}",
            [(second["at_s"], second[f"{name}_us"] / 1000 if second["max_us"] else math.nan) for second in found],
        )
        for label, found in runs
        for name in ("max", "p99", "p50")
    ]
    return chart("Latency over time", lines, x_label=_TIME_AXIS, y_label="milliseconds")


def errors_chart(runs: list[tuple[str, list[dict[str, float]]]]) -> str:
    lines = [Line(label, [(second["at_s"], second["failed"]) for second in found]) for label, found in runs]
    return chart("Errors over time", lines, x_label=_TIME_AXIS, y_label="failed requests", y_top_min=_TICKS)


def latency_chart(runs: list[tuple[str, list[tuple[float, float]]]]) -> str:
    lines = [Line(label, [(us / 1000, share * 100) for us, share in found]) for label, found in runs]
    title = "Latency: share of requests completed within"
    return chart(title, lines, x_label="milliseconds (logarithmic)", y_label="% of requests", x_is_log=True)


def _result_table(runs: list[tuple[str, BenchResult]]) -> str:
    setups = [dict(setup_rows(result)) for _, result in runs]
    rows: list[tuple[str, list[str]]] = [
        *((name, [setup.get(name, "") for setup in setups]) for name in setups[0]),
        ("Records/s", [f"{result.throughput_msg_per_sec:,.0f}" for _, result in runs]),
        ("MB/s", [f"{result.throughput_bytes_per_sec / MEBIBYTE:,.2f}" for _, result in runs]),
        ("Measured", [f"{result.duration_secs:.3f} s" for _, result in runs]),
    ]
    for name in ("p50", "p90", "p95", "p99", "p999", "max"):
        label = "p99.9" if name == "p999" else name
        rows.append((f"Latency {label}", [duration_text(result.latency_us[name]) for _, result in runs]))
    rows.append(("Longest pause", [pause_text(result) for _, result in runs]))
    rows.append(("Failed", [f"{result.failed_messages:,}" for _, result in runs]))
    for name in ("acknowledged", "read_back", *FAULTS):
        values = ["" if r.verification is None else f"{getattr(r.verification, name):,}" for _, r in runs]
        rows.append((name.replace("_", " ").capitalize(), values))
    unverified = [dict(unverified_rows(result)) for _, result in runs]
    for name in dict.fromkeys(itertools.chain(*unverified)):
        rows.append((name, [each.get(name, "") for each in unverified]))
    rows.append(("Load generator", [f"{result.generator_cpu_share:.0%} of a core" for _, result in runs]))
    return table([label for label, _ in runs], [(name, values) for name, values in rows if any(values)])


def _what_went_wrong(result: BenchResult) -> list[str]:
    lines = [f"{error_name(name)}: {count:,}" for name, count in result.errors.items()]
    return lines + (result.verification.examples if result.verification else [])


def table(headings: list[str], rows: list[tuple[str, list[str]]]) -> str:
    head = "".join(f"<th>{escape(text)}</th>" for text in ["", *headings])
    lines = [
        f"<tr><th>{escape(name)}</th>{''.join(f'<td>{escape(value)}</td>' for value in values)}</tr>"
        for name, values in rows
    ]
    return f"<table><tr>{head}</tr>{''.join(lines)}</table>"


def write_page(target: Path, title: str, body: list[str]) -> str:
    page = target / "index.html"
    page.write_text(
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(title)}</title>{_STYLE}\n'
        + "\n".join(body)
        + "</html>\n",
        encoding="utf-8",
        errors="backslashreplace",
    )
    return str(page)


# --- charts ------------------------------------------------------------------------------------------------------

WIDTH, HEIGHT = 720, 320
LEFT, RIGHT, TOP, BOTTOM = 72, 16, 52, 44
LEGEND_Y, LEGEND_STEP = 28, 160
COLOURS = ("#d9480f", "#1c7ed6", "#2b8a3e", "#862e9c", "#e67700", "#495057")
_TICKS = 6  # a linear axis has at most this many steps
_ROUND_STEPS = (1, 2, 5, 10)
_OVERHANG = 1.01  # a run ends slightly after its last second, which is not worth a further step

Point = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Line:
    label: str
    points: list[Point]


def chart(
    title: str,
    lines: list[Line],
    *,
    x_label: str,
    y_label: str,
    x_is_log: bool = False,
    y_top_min: float = 0.0,
) -> str:
    """One chart with all lines. Linear axes start at 0.

    A line has a gap where y is NaN. A logarithmic x axis omits points that are not positive."""
    lines = [Line(line.label, [point for point in line.points if point[0] > 0 or not x_is_log]) for line in lines]
    points = [point for line in lines for point in line.points] or [(1.0, 1.0)]
    xs = [x for x, _ in points]
    x_ticks = _exponents(xs) if x_is_log else _round_ticks(max(xs))
    y_ticks = _round_ticks(max([y_top_min, *(y for _, y in points if not math.isnan(y))]))
    x_low, x_high, y_high = x_ticks[0], x_ticks[-1], y_ticks[-1]

    def place(point: Point) -> Point:
        x = math.log10(point[0]) if x_is_log else point[0]
        return (
            LEFT + (x - x_low) / (x_high - x_low) * (WIDTH - LEFT - RIGHT),
            HEIGHT - BOTTOM - point[1] / y_high * (HEIGHT - TOP - BOTTOM),
        )

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" '
        f'aria-label="{escape(title)}" font-family="system-ui, sans-serif" font-size="12" fill="#868e96">',
        f'<text x="{LEFT}" y="18" font-size="14" font-weight="600">{escape(title)}</text>',
        f'<text x="{(LEFT + WIDTH) / 2}" y="{HEIGHT - 6}" text-anchor="middle">{escape(x_label)}</text>',
        f'<text transform="translate(12 {HEIGHT / 2}) rotate(-90)" text-anchor="middle">{escape(y_label)}</text>',
    ]
    parts += _grid_across(y_ticks) + _grid_down(x_ticks, x_is_log)
    for number, line in enumerate(lines):
        colour = COLOURS[number % len(COLOURS)]
        parts += _strokes([place(point) for point in line.points], colour)
        legend_x = LEFT + LEGEND_STEP * number
        parts.append(f'<rect x="{legend_x}" y="{LEGEND_Y}" width="10" height="10" fill="{colour}"/>')
        parts.append(f'<text x="{legend_x + 14}" y="{LEGEND_Y + 9}">{escape(line.label)}</text>')
    return "\n".join([*parts, "</svg>"]) + "\n"


def _strokes(points: list[Point], colour: str) -> list[str]:
    """A line for each stretch between two gaps, or a dot if the stretch has only one point."""
    parts = []
    for is_gap, group in itertools.groupby(points, lambda point: math.isnan(point[1])):
        stretch = [] if is_gap else list(group)
        if len(stretch) == 1:
            parts.append(f'<circle cx="{stretch[0][0]:.1f}" cy="{stretch[0][1]:.1f}" r="2.5" fill="{colour}"/>')
        elif stretch:
            path = " ".join(f"{x:.1f},{y:.1f}" for x, y in stretch)
            parts.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="1.8"/>')
    return parts


def _exponents(values: list[float]) -> list[float]:
    """The ticks of a logarithmic axis: the exponents of the powers of ten around the values."""
    low, high = math.floor(math.log10(min(values))), math.ceil(math.log10(max(values)))
    return [*range(low, max(high, low + 1) + 1)]


def _round_ticks(highest: float) -> list[float]:
    """The ticks of a linear axis from 0. The step is 1, 2 or 5 times a power of ten."""
    reach = (highest or 1.0) / _OVERHANG
    unit = 10.0 ** math.floor(math.log10(reach / _TICKS))
    step = next(factor * unit for factor in _ROUND_STEPS if factor * unit * _TICKS >= reach)
    return [step * number for number in range(math.ceil(reach / step) + 1)]


def _text_at(value: float, is_log: bool) -> str:
    return number_text(10**value if is_log else value)


def _grid_across(ticks: list[float]) -> list[str]:
    parts, low, high = [], ticks[0], ticks[-1]
    for value in ticks:
        y = HEIGHT - BOTTOM - (value - low) / (high - low) * (HEIGHT - TOP - BOTTOM)
        parts.append(f'<line x1="{LEFT}" x2="{WIDTH - RIGHT}" y1="{y:.1f}" y2="{y:.1f}" stroke="#adb5bd44"/>')
        parts.append(f'<text x="{LEFT - 6}" y="{y + 4:.1f}" text-anchor="end">{number_text(value)}</text>')
    return parts


def _grid_down(ticks: list[float], is_log: bool) -> list[str]:
    parts, low, high = [], ticks[0], ticks[-1]
    for value in ticks:
        x = LEFT + (value - low) / (high - low) * (WIDTH - LEFT - RIGHT)
        text = _text_at(value, is_log)
        parts.append(f'<text x="{x:.1f}" y="{HEIGHT - BOTTOM + 16}" text-anchor="middle">{text}</text>')
    return parts


def number_text(value: float) -> str:
    """A short form such as 0.25, 12, 3.4k or 1.2M."""
    for limit, unit in ((1e9, "G"), (1e6, "M"), (1e3, "k")):
        if value >= limit:
            return f"{value / limit:.3g}{unit}"
    return f"{value:.3g}"
