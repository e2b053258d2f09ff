"""The charts of a benchmark report."""

from __future__ import annotations

import re
from xml.etree import ElementTree

import pytest

from millstream.broker.tools.bench.report import Line, chart, number_text


def test_chart_without_points_is_valid() -> None:
    ElementTree.fromstring(chart("empty", [Line("a & b", [])], x_label="<x>", y_label="y", x_is_log=True))


@pytest.mark.parametrize("highest, labels", [(100.0, "20 40 60 80 100"), (36_516.0, "8k 16k 24k 32k 40k"), (0.0, "0")])
def test_axis_has_round_numbers(highest: float, labels: str) -> None:
    picture = chart("rates", [Line("ours", [(1.0, highest)])], x_label="s", y_label="y")

    assert set(labels.split()) <= set(re.findall(r'text-anchor="end">([^<]+)<', picture))


def test_axis_numbers_are_short() -> None:
    assert [number_text(value) for value in (0.25, 12, 3400, 1_200_000)] == ["0.25", "12", "3.4k", "1.2M"]
