"""The order and the charts of a benchmark report."""

from __future__ import annotations

import re
from xml.etree import ElementTree

import pytest
from rich.console import Console

from millstream.broker.tools.bench.console import result_table
from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.load import LoadResult
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.report import (
    Line,
    chart,
    errors_chart,
    latency_over_time_chart,
    number_text,
    write_report,
)
from millstream.broker.tools.bench.results import result_of
from millstream.broker.tools.bench.verify import Verification


def test_chart_without_points_is_valid() -> None:
    ElementTree.fromstring(chart("empty", [Line("a & b", [])], x_label="<x>", y_label="y", x_is_log=True))


@pytest.mark.parametrize("highest, labels", [(100.0, "20 40 60 80 100"), (36_516.0, "10k 20k 30k 40k"), (0.0, "0")])
def test_axis_has_round_numbers(highest: float, labels: str) -> None:
    picture = chart("rates", [Line("ours", [(1.0, highest)])], x_label="s", y_label="y")

    assert set(labels.split()) <= set(re.findall(r'text-anchor="end">([^<]+)<', picture))


@pytest.mark.parametrize("end_s, labels", [(20.003, "0 5 10 15 20"), (7.0, "0 2 4 6 8"), (3600.0, "0 1k 2k 3k 4k")])
def test_time_axis_is_round_and_errors_are_whole(end_s: float, labels: str) -> None:
    picture = errors_chart([("ours", [{"at_s": 1.001, "failed": 0}, {"at_s": end_s, "failed": 1}])])

    assert re.findall(r'text-anchor="middle">([\d.k]+)<', picture) == labels.split()
    assert re.findall(r'text-anchor="end">([^<]+)<', picture) == list("0123456")


def test_latency_has_a_gap_in_a_second_without_responses() -> None:
    seconds = [{"at_s": at, "p50_us": us, "p99_us": us, "max_us": us} for at, us in enumerate([5, 6, 0, 7], 1)]

    picture = latency_over_time_chart([("ours", seconds)])

    assert (picture.count("<polyline"), picture.count("<circle"), picture.count("nan")) == (3, 3, 0)


def test_axis_numbers_are_short() -> None:
    assert [number_text(value) for value in (0.25, 12, 3400, 1_200_000)] == ["0.25", "12", "3.4k", "1.2M"]


@pytest.mark.parametrize(
    ("records", "failed", "check", "verdict"),
    [
        (9, 0, Verification(acknowledged=9, read_back=9), '"verdict">The check passed: 9 of 9'),
        (9, 2, Verification(acknowledged=9, read_back=9), "none lost. 2 records not acknowledged."),
        (9, 0, Verification(acknowledged=9, lost=1), 'fault">The check failed: 1 record lost.'),
        (9, 0, Verification(acknowledged=9, read_error="interrupted"), 'fault">It is unknown'),
        (9, 0, Verification(unacknowledged=9), "No record was acknowledged"),
        (9, 0, None, "did not check"),
        (0, 0, Verification(), 'fault">Nothing was measured'),
    ],
)
def test_report_begins_with_verdict_rate_p99_and_charts(records, failed, check, verdict, tmp_path) -> None:
    load = LoadResult(records=records, failed=failed, records_per_s=1234.0, latencies=LatencyHistogram([5670]))

    write_report(str(tmp_path), [("ours", result_of(BenchOptions(), load, check))])

    page = (tmp_path / "index.html").read_text()
    places = [page.index(part) for part in (verdict, "1,234", "5.67 ms", "<svg", "<table")]
    assert places == sorted(places)


@pytest.mark.parametrize("errors", [{}, {"6": 2}])
def test_terminal_result_begins_with_the_verdict_and_gives_errors_a_heading(errors, capsys):
    load = LoadResult(records=9, errors=errors, records_per_s=1234.0, latencies=LatencyHistogram([5670]))

    Console(width=100).print(result_table(result_of(BenchOptions(), load, Verification(acknowledged=9, lost=1))))

    text = capsys.readouterr().out
    assert text.startswith("The check failed: 1 record lost.\nRecords/s: 1,234, latency p99: 5.67 ms\n")
    assert text.split("\nErrors\n")[1:] == (["NOT_LEADER_OR_FOLLOWER: 2\n"] if errors else [])
