"""`--report DIR`: one HTML page with the figures and charts of a run. The charts are SVG files too.

The charts are readable on light and dark backgrounds.
"""

from __future__ import annotations

import json
import math
from dataclasses import dataclass
from html import escape
from pathlib import Path

from millstream.broker.tools.bench.console import duration_text, error_name, setup_rows
from millstream.broker.tools.bench.results import MEBIBYTE, BenchResult

_STYLE = """<style>
:root { color-scheme: light dark; }
body { font-family: system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; line-height: 1.45; }
table { border-collapse: collapse; margin: 1rem 0; } td, th { padding: .2rem .8rem; border-bottom: 1px solid #8884; }
th { text-align: left; } td { text-align: right; font-variant-numeric: tabular-nums; }
.figures { display: grid; gap: 1rem; } svg { max-width: 100%; height: auto; } .fault { color: #e03131; }
</style>"""


def write_report(directory: str, runs: list[tuple[str, BenchResult]]) -> str:
    """Write the report of one or more runs. Returns the path of the page."""
    target = Path(directory)
    target.mkdir(parents=True, exist_ok=True)
    pictures = {
        "throughput": throughput_chart([(label, result.seconds) for label, result in runs]),
        "latency": latency_chart([(label, result.distribution) for label, result in runs]),
    }
    for name, picture in pictures.items():
        (target / f"{name}.svg").write_text(picture)
    body = [f"<h1>{escape(runs[0][1].options.mode)} benchmark</h1>", _result_table(runs)]
    body += ['<div class="figures">', *pictures.values(), "</div>"]
    body += [f"<p>{escape(warning)}</p>" for _, result in runs for warning in result.warnings]
    body += [f'<p class="fault">{escape(line)}</p>' for _, result in runs for line in _what_went_wrong(result)]
    options = json.dumps({label: result.as_json()["options"] for label, result in runs}, indent=1)
    body.append(f"<details><summary>Options</summary><pre>{escape(options)}</pre></details>")
    return write_page(target, "benchmark", body)


def throughput_chart(runs: list[tuple[str, list[dict[str, float]]]]) -> str:
    lines = [Line(label, [(second["at_s"], second["messages_per_s"]) for second in found]) for label, found in runs]
    return chart("Throughput over time", lines, x_label="seconds after the warm-up", y_label="records/s")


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
    rows.append(("Failed", [f"{result.failed_messages:,}" for _, result in runs]))
    for name in ("acknowledged", "read_back", "lost", "duplicated", "out_of_order", "corrupted"):
        values = ["" if r.verification is None else f"{getattr(r.verification, name):,}" for _, r in runs]
        rows.append((name.replace("_", " ").capitalize(), values))
    rows.append(("Load generator", [f"{result.generator_cpu_share:.0%} of a core" for _, result in runs]))
    return table([label for label, _ in runs], rows)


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


WIDTH, HEIGHT = 720, 320
LEFT, RIGHT, TOP, BOTTOM = 72, 16, 52, 44
LEGEND_Y, LEGEND_STEP = 28, 160
# --- charts ------------------------------------------------------------------------------------------------------

COLOURS = ("#d9480f", "#1c7ed6", "#2b8a3e", "#862e9c", "#e67700", "#495057")
_TICKS = 5
_ROUND_STEPS = (1, 2, 2.5, 3, 4, 5, 6, 8, 10)
_ALMOST = 1 - 1e-9  # tolerance for rounding errors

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
) -> str:
    """One chart with all lines. The y axis starts at 0. A logarithmic x axis omits points that are not positive."""
    lines = [Line(line.label, [point for point in line.points if point[0] > 0 or not x_is_log]) for line in lines]
    points = [point for line in lines for point in line.points] or [(1.0, 1.0)]
    x_low, x_high = _range([x for x, _ in points], x_is_log)
    y_low, y_high = 0.0, _round_top(max(y for _, y in points))

    def place(point: Point) -> Point:
        x = math.log10(point[0]) if x_is_log else point[0]
        return (
            LEFT + (x - x_low) / (x_high - x_low) * (WIDTH - LEFT - RIGHT),
            HEIGHT - BOTTOM - (point[1] - y_low) / (y_high - y_low) * (HEIGHT - TOP - BOTTOM),
        )

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" '
        f'aria-label="{escape(title)}" font-family="system-ui, sans-serif" font-size="12" fill="#868e96">',
        f'<text x="{LEFT}" y="18" font-size="14" font-weight="600">{escape(title)}</text>',
        f'<text x="{(LEFT + WIDTH) / 2}" y="{HEIGHT - 6}" text-anchor="middle">{escape(x_label)}</text>',
        f'<text transform="translate(12 {HEIGHT / 2}) rotate(-90)" text-anchor="middle">{escape(y_label)}</text>',
    ]
    parts += _grid_across(y_low, y_high) + _grid_down(x_low, x_high, x_is_log)
    for number, line in enumerate(lines):
        colour = COLOURS[number % len(COLOURS)]
        path = " ".join(f"{x:.1f},{y:.1f}" for x, y in map(place, line.points))
        parts.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="1.8"/>')
        legend_x = LEFT + LEGEND_STEP * number
        parts.append(f'<rect x="{legend_x}" y="{LEGEND_Y}" width="10" height="10" fill="{colour}"/>')
        parts.append(f'<text x="{legend_x + 14}" y="{LEGEND_Y + 9}">{escape(line.label)}</text>')
    return "\n".join([*parts, "</svg>"]) + "\n"


def _range(values: list[float], is_log: bool) -> tuple[float, float]:
    low, high = min(values), max(values)
    if is_log:
        low, high = math.floor(math.log10(low)), math.ceil(math.log10(high))
    return (low, high) if high > low else (low, low + 1)


def _round_top(highest: float) -> float:
    """The upper end of a linear axis, chosen so that its ticks are round numbers."""
    step = max(highest, 1e-9) / _TICKS
    unit = 10.0 ** math.floor(math.log10(step))
    return next(round_step for round_step in _ROUND_STEPS if round_step * unit >= step * _ALMOST) * unit * _TICKS


def _ticks(low: float, high: float, is_log: bool) -> list[float]:
    """Values of the grid lines; on a logarithmic axis, the exponents of the powers of ten."""
    steps = round(high - low) if is_log else _TICKS
    return [low + (high - low) * step / steps for step in range(steps + 1)]


def _text_at(value: float, is_log: bool) -> str:
    return number_text(10**value if is_log else value)


def _grid_across(low: float, high: float) -> list[str]:
    parts = []
    for value in _ticks(low, high, is_log=False):
        y = HEIGHT - BOTTOM - (value - low) / (high - low) * (HEIGHT - TOP - BOTTOM)
        parts.append(f'<line x1="{LEFT}" x2="{WIDTH - RIGHT}" y1="{y:.1f}" y2="{y:.1f}" stroke="#adb5bd44"/>')
        parts.append(f'<text x="{LEFT - 6}" y="{y + 4:.1f}" text-anchor="end">{number_text(value)}</text>')
    return parts


def _grid_down(low: float, high: float, is_log: bool) -> list[str]:
    parts = []
    for value in _ticks(low, high, is_log):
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
