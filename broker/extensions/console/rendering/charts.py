"""Small line charts as SVG."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from millstream.broker.extensions.console.rendering.html import Html, element
from millstream.broker.extensions.console.rendering.layout import UNKNOWN, duration

WIDTH, HEIGHT = 300, 60


def chart(title: str, times_s: Sequence[float], values: Sequence[float | None], text: Callable[[float], str]) -> Html:
    """A line chart of `values` over `times_s`, without those that are unknown.

    The y axis begins at 0. `text` formats a value for the labels."""
    top = max(filter(None, values), default=0)
    last = "" if not values else UNKNOWN if values[-1] is None else text(values[-1])
    length_s = times_s[-1] - times_s[0] if times_s else 0
    highest = f"up to {text(top)} in the last {duration(length_s)}"
    points = [
        f"{(time_s - times_s[0]) / (length_s or 1) * WIDTH:.1f},{HEIGHT - value / (top or 1) * (HEIGHT - 4) - 2:.1f}"
        for time_s, value in zip(times_s, values, strict=True)
        if value is not None
    ]
    line = element(
        "svg",
        element("polygon", points=" ".join([f"0,{HEIGHT}", *points, f"{WIDTH},{HEIGHT}"])),
        element("polyline", points=" ".join(points)),
        viewBox=f"0 0 {WIDTH} {HEIGHT}",
        preserveAspectRatio="none",
        role="img",
        aria_label=f"{title}: {last}, {highest}",
    )
    return element(
        "figure",
        element(
            "figcaption",
            title,
            element("strong", last),
        ),
        line if len(points) > 1 else None,
        element("p", highest if len(points) > 1 else "The chart begins in a few seconds.", class_="quiet"),
        class_="chart",
    )
