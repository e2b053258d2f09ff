"""The benchmark suite: turns, ratios, stored results and the generated pages."""

from __future__ import annotations

import dataclasses
import re
import shutil

import pytest
from style.source_files import ROOT

from laboratory import loads, results
from laboratory.builds import optimisations_of
from laboratory.performance_page import (
    missing,
    render,
    render_applications,
    render_consumers,
    render_single_records,
    render_speed,
    render_volume,
)
from laboratory.scenarios import (
    ALL_SCENARIOS,
    APPLICATION_SCENARIOS,
    CONSUMER_SCENARIOS,
    SCENARIOS,
    SIDES,
    SINGLE_RECORD_SCENARIOS,
    VOLUME_SCENARIOS,
)
from laboratory.suite import COMPILING_CORES_MAX, Suite, warm_up
from laboratory.turn import require_all_records
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.verify import Verification

BY_NAME = {scenario.name: scenario for scenario in ALL_SCENARIOS}
RUN = {"date": "today", "commit": "a", "rounds": 1, "cores": 2, "cpu": "x", "python": "3.11"}


def of_one_run(found, **changes):
    return {"about": dict.fromkeys(found, RUN | changes), "scenarios": found}


def rounds_of(metric, **values):
    return {side: [{metric: value, "others_cores": 0.0} for value in found] for side, found in values.items()}


def test_scenarios_have_unique_names_known_sides_and_units():
    assert len(BY_NAME) == len(ALL_SCENARIOS)
    assert all({"durable", "kafka"} <= set(each.sides) <= set(SIDES) for each in SCENARIOS)
    assert all(each.metric in results.UNITS for each in ALL_SCENARIOS)


@pytest.mark.parametrize(("metric", "expected"), [("records_per_s", [2.0, 0.25]), ("p99_us", [0.5, 4.0])])
def test_ratios_compare_turns_of_the_same_round_and_are_above_1_when_better(metric, expected):
    rounds = rounds_of(metric, durable=[2.0, 1.0], kafka=[1.0, 4.0])

    assert results.ratios(rounds, "durable", "kafka", metric) == expected
    assert results.ratios(rounds, "os", "kafka", metric) == []


def test_figures_are_shown_with_three_digits_and_ratios_with_their_range():
    assert results.value_text(1_234_567, "records_per_s") == "1,230,000 records/s"
    assert results.value_text(4567, "p99_us") == "4.57 ms"
    assert results.ratio_text([3.0, 0.5, 20.4]) == "3.00 (0.50–20)"


def test_table_keeps_the_other_loads_and_names_both_runs_when_one_load_is_measured_again(tmp_path):
    path = tmp_path / "performance.json"
    for each in CONSUMER_SCENARIOS:
        results.save(path, RUN, each.name, rounds_of("cores", durable=[7.0]))

    results.save(path, RUN | {"commit": "b", "rounds": 2}, "partitions", rounds_of("cores", durable=[9.0, 9.0]))

    page = render_consumers("<!-- consumers --><!-- end -->", results.load(path))
    assert re.findall(r"\| (\d) cores", page) == ["9", "7", "7"]
    assert page.splitlines()[-2] == (
        "Measured: today, commit a, 1 round, 2 cores (x), Python 3.11. For `partitions` instead: commit b, 2 rounds."
    )


@pytest.mark.parametrize(
    ("arguments", "schemes", "expected"),
    [
        ("'--enable-shared'", ["venv"], "built without optimisations"),
        ("'--enable-optimizations' '--with-lto'", ["venv"], "built with optimisations"),
        ("'--enable-shared'", ["deb_system", "venv"], "Debian's, built with optimisations"),
        ("'--with-pydebug'", ["deb_system", "venv"], "built without optimisations"),
    ],
)
def test_run_says_whether_python_was_built_with_optimisations(arguments, schemes, expected):
    assert optimisations_of(arguments, schemes) == expected


def even_results():
    return {each.name: rounds_of(each.metric, **{side: [1.0] for side in each.sides}) for each in SCENARIOS}


def test_scenario_is_missing_when_a_side_of_the_page_was_not_measured():
    found = even_results()
    del found["lz4"]["kafka"], found["zstd"]["baseline"], found["read"]

    assert missing({"scenarios": found}) == ["lz4", "read"]


def test_table_of_the_readme_has_the_measured_loads_of_several_files():
    def stored(name, commit, **rates):
        rounds = {side: [{BY_NAME[name].metric: rate, "p99_us": 4e3}] for side, rate in rates.items()}
        return of_one_run({name: rounds}, commit=commit)

    files = [stored("commits", "a", durable=1, kafka=2), stored("headline", "b", durable=3, kafka=1)]

    page = render_speed("<!-- speed --><!-- end -->", [*files, stored("spread", "c", durable=1)])

    assert page.splitlines()[3:-1] == [
        "| three nodes, 128 connections, 256 B, acks=1 | 3 records/s | 4 ms | 1 records/s | 4 ms | 3.00 |",
        "| 16 applications: offset commits | 1 per second | 4 ms | 2 per second | 4 ms | 0.50 |",
        "",
        "Measured: today, commit b, 1 round, 2 cores (x), Python 3.11. For `commits` instead: commit a.",
    ]


def test_table_of_applications_counts_less_cpu_time_as_better():
    found = {each.name: rounds_of("cpu_us", durable=[100], kafka=[200]) for each in APPLICATION_SCENARIOS}

    page = render_applications("<!-- applications --><!-- end -->", of_one_run(found))

    assert "offset commits | CPU for each | 100 µs | 200 µs | **2.00** |" in page


@pytest.mark.parametrize(("compiling", "limit_s", "turns"), [([0.0, 0.5, 0.0, 1.0], 600.0, 3), ([1.0] * 3, 0.0, 2)])
def test_warm_up_ends_when_the_jvm_has_compiled_or_the_time_is_up(compiling, limit_s, turns):
    left = [COMPILING_CORES_MAX / 2 + cores for cores in compiling]

    warm_up(lambda: {"compiling_cores": left.pop(0)}, limit_s)

    assert len(compiling) - len(left) == turns


def test_table_of_consumers_has_a_row_for_each_figure():
    rounds = rounds_of("cores", durable=[0.1], kafka=[0.5])
    stored = of_one_run({each.name: rounds for each in CONSUMER_SCENARIOS})

    page = render_consumers("<!-- consumers --><!-- end -->", stored)

    assert page.count("| 0.1 cores | 0.5 cores | **5.00** |") == len(CONSUMER_SCENARIOS)


def test_table_of_single_records_says_where_kafka_was_not_measured():
    found = {each.name: rounds_of("p50_us", **{side: [1e3] for side in each.sides}) for each in SINGLE_RECORD_SCENARIOS}

    page = render_single_records("<!-- single-records --><!-- end -->", of_one_run(found))

    assert f"{BY_NAME['headline'].title} | median | 1 ms | 1 ms | 1.00 |" in page
    assert f"{BY_NAME['secure'].title} | median | 1 ms | not measured |  |" in page


def table_of_consumers(rounds):
    stored = of_one_run({each.name: rounds for each in CONSUMER_SCENARIOS})
    return render_consumers("<!-- consumers --><!-- end -->", stored)


@pytest.mark.parametrize(
    ("found", "cell"),
    [
        ([0.21, 1.54, 4.71], "1.54 (0.21–4.71)"),
        ([0.49, 0.69, 0.996], "0.69 (0.49–1.00)"),
        ([1.004, 1.1, 1.2], "1.10 (1.00–1.20)"),
        ([1.01, 1.1, 1.2], "**1.10 (1.01–1.20)**"),
        ([0.71, 0.76, 0.99], "**0.76 (0.71–0.99)**"),
    ],
)
def test_ratio_is_bold_unless_its_printed_range_includes_1(found, cell):
    assert f"| {cell} |" in table_of_consumers(rounds_of("cores", durable=[1.0] * 3, kafka=found))


def test_manual_has_no_bold_ratio_whose_range_includes_1():
    text = "".join(page.read_text() for page in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")])

    ranges = re.findall(r"\*\*[\d.]+ \(([\d.]+)–([\d.]+)\)", text)

    assert ranges and [(low, high) for low, high in ranges if float(low) <= 1 <= float(high)] == []


def test_note_below_a_table_names_the_loads_that_other_programs_disturbed():
    rounds = rounds_of("cores", durable=[1.0], kafka=[1.0])
    assert "Other programs" not in table_of_consumers(rounds)

    rounds["kafka"][0]["others_cores"] = 0.5

    assert table_of_consumers(rounds).endswith("Other programs used 0.5 cores during `disk`.\n<!-- end -->")


def test_turn_fails_when_a_record_was_lost():
    with pytest.raises(BenchError, match="not the acknowledged ones"):
        require_all_records(Verification(acknowledged=2, read_back=1, lost=1))


@pytest.mark.exhaustive
def test_sides_take_turns_in_changing_order_and_a_failed_scenario_does_not_end_the_suite():
    def fail(turn):
        raise BenchError("no answer")

    broken = dataclasses.replace(BY_NAME["memory"], name="broken", load=fail)
    memory = dataclasses.replace(BY_NAME["memory"], sides=("durable", "os", "kafka"))
    lines = []
    suite = Suite(sides=["durable", "os"], rounds=2, duration_s=2, say=lines.append)

    (_, nothing), (_, rounds) = suite.run([broken, memory])

    assert nothing is None and lines[0] == "broken failed: no answer"
    assert [line.split()[3] for line in lines[1:]] == ["durable", "os", "os", "durable"]
    assert results.median(rounds, "os", "resident_mb") > 10


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "name", ["lz4", "compaction", "consumers", "passing", "commits", "transactions", "secure-all", "slow-syncs"]
)
def test_scenario_measures_millstream(name, monkeypatch):
    monkeypatch.setattr(loads, "COMPACTED_EVENTS", 100_000)
    monkeypatch.setattr(loads, "COMPACTED_KEYS", 50_000)
    if BY_NAME[name].needs_compiler and shutil.which("cc") is None:
        pytest.skip("needs a C compiler")
    lines, scenario = [], dataclasses.replace(BY_NAME[name], writes_much=False)  # no need to touch 4 GiB of memory

    [(_, rounds)] = Suite(sides=["durable"], rounds=1, duration_s=2, say=lines.append).run([scenario])

    assert rounds is not None, lines
    assert results.median(rounds, "durable", scenario.metric) > 0


@pytest.mark.parametrize("page", ["docs/PERFORMANCE.md", "README.md"])
def test_page_shows_the_stored_results(page):
    stored, text = results.load(ROOT / "docs" / "performance.json"), (ROOT / page).read_text()
    on_volume = results.load(ROOT / "docs" / "performance-volume.json")

    assert missing(stored) == missing(on_volume, VOLUME_SCENARIOS) == []
    assert render_volume(text, on_volume) == text
    assert render_speed(text, [results.load(path) for path in ROOT.glob("docs/performance*.json")]) == text
    assert render(text, stored) == text
    assert render_applications(text, results.load(ROOT / "docs" / "performance-applications.json")) == text
    assert render_consumers(text, results.load(ROOT / "docs" / "performance-consumers.json")) == text
    assert render_single_records(text, results.load(ROOT / "docs" / "performance-single-records.json")) == text
