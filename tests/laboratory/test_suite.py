"""The benchmark suite: turns, ratios, stored results and the generated pages."""

from __future__ import annotations

import dataclasses
import mmap
import re
import shutil
import sys

import pytest
from style.source_files import ROOT

from laboratory import loads, operator_loads, results
from laboratory.bare_server import require_stored
from laboratory.builds import optimisations_of
from laboratory.free_memory import PIECE_BYTES, warm_free_memory
from laboratory.noise import NOISY_CORES, needs_another_round, rounds_that_count
from laboratory.performance_page import missing, render, why_unpublishable
from laboratory.scenarios import BY_NAME, ON_REQUEST, PUBLISHED, SIDES
from laboratory.suite import COMPILING_CORES_MAX, Suite, warm_up
from laboratory.turn import require_all_records
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.verify import Verification

RUN = {"date": "today", "commit": "a", "rounds": 1, "cores": 2, "cpu": "x", "python": "3.11"}


def table(name, **changed):
    """A part of the page, for the published results with other rounds of some loads."""
    stored = results.load(ROOT / "docs" / "performance.json")
    return render(f"<!-- {name} --><!-- end -->", {**stored, "scenarios": stored["scenarios"] | changed})


def rounds_of(metric, **values):
    return {side: [{metric: value, "others_cores": 0.0} for value in found] for side, found in values.items()}


def test_scenarios_have_unique_names_known_sides_and_units():
    assert len(BY_NAME) == len(PUBLISHED) + len(ON_REQUEST)
    assert all({"durable"} <= set(each.sides) <= set(SIDES) for each in BY_NAME.values())
    assert all(each.metric in results.UNITS for each in BY_NAME.values())


@pytest.mark.parametrize(("metric", "expected"), [("records_per_s", [2.0, 0.25]), ("p99_us", [0.5, 4.0])])
def test_ratios_compare_turns_of_the_same_round_and_are_above_1_when_better(metric, expected):
    rounds = rounds_of(metric, durable=[2.0, 1.0], kafka=[1.0, 4.0])

    assert results.ratios(rounds, "durable", "kafka", metric) == expected
    assert results.ratios(rounds, "os", "kafka", metric) == []


def test_figures_are_shown_with_three_digits_and_ratios_with_their_range():
    assert results.value_text(1_234_567, "records_per_s") == "1,230,000 records/s"
    assert results.value_text(4567, "p99_us") == "4.57 ms"
    assert results.ratio_text([3.0, 0.5, 20.4]) == "3.00 (0.50–20)"


@pytest.mark.parametrize(
    ("changes", "kept"), [({}, ["event", "read"]), ({"commit": "b"}, ["read"]), ({"python": "3.12"}, ["read"])]
)
def test_results_keep_earlier_loads_only_if_they_are_from_the_same_run(tmp_path, changes, kept):
    path = tmp_path / "new" / "performance.json"
    results.save(path, RUN, "event", rounds_of("cores", durable=[7.0]))

    results.save(path, RUN | changes, "read", rounds_of("cores", durable=[9.0]))

    stored = results.load(path)
    assert (stored["about"], list(stored["scenarios"])) == (RUN | changes, kept)


@pytest.mark.parametrize(
    ("arguments", "schemes", "expected"),
    [
        ("'--enable-shared'", ["venv"], "built without optimisations"),
        ("'--enable-optimizations' '--with-lto'", ["venv"], "built with optimisations"),
        ("'--enable-shared'", ["deb_system", "venv"], "Debian's, built with optimisations"),
        ("'--with-pydebug'", ["deb_system", "venv"], "built without optimisations"),
    ],
)
def test_run_is_published_only_if_python_was_built_with_optimisations(arguments, schemes, expected):
    assert optimisations_of(arguments, schemes) == expected
    assert bool(why_unpublishable({"python": f"3.11.7 ({expected})"})) == ("without" in expected)


def test_scenario_is_missing_when_a_side_of_the_page_was_not_measured():
    found = {each.name: rounds_of(each.metric, **{side: [1.0] for side in each.sides}) for each in PUBLISHED}
    del found["batches"]["kafka"], found["java"]["baseline"], found["read"], found["headline"]["secure"]

    assert missing({"scenarios": found}) == ["batches", "read", "headline"]


def beside_kafka(rate, ours, others_cores=0.0):
    """Rounds in which Millstream has the pairs of rate and p99 in `ours`, and Kafka a rate of 1,000 and 1 ms."""
    theirs = [(1000, 1000)] * len(ours)
    return {
        side: [{rate: value, "p99_us": p99_us, "others_cores": others_cores} for value, p99_us in turns]
        for side, turns in {"durable": ours, "kafka": theirs, "kafka-durable": theirs}.items()
    }


def test_table_of_the_readme_ends_with_the_loads_that_have_the_worst_rate_and_the_worst_p99():
    commits = beside_kafka("operations_per_s", [(10, 500)], others_cores=0.5)

    page = table("speed", commits=commits, event=beside_kafka("records_per_s", [(1000, 9e6)]))

    *clients, worst_rate, worst_p99 = re.findall(r"^\| (.*) \|$", page, re.MULTILINE)[2:]
    assert [re.search(r"(librdkafka|Java).*\| (with fsync|as shipped): ", row).groups() for row in clients] == [
        ("librdkafka", "with fsync"),
        ("Java", "with fsync"),
        ("librdkafka", "as shipped"),
        ("Java", "as shipped"),
    ]
    assert worst_rate.startswith(
        "the worst rate: offset commits | 10 per second, p99 0.5 ms | as shipped: 1,000 per second, p99 1 ms | 0.01 |"
    )
    assert worst_p99.startswith("the worst p99: one event per request")
    assert 'did not become calm during "the worst rate: offset commits"' in page


def test_table_of_the_readme_has_one_row_for_a_load_that_is_the_worst_in_both():
    page = table("speed", commits=beside_kafka("operations_per_s", [(10, 9e6)]))

    assert re.findall(r"\| (the worst .*?) \|", page) == ["the worst rate and p99: offset commits"]


@pytest.mark.parametrize(
    ("ours", "verdict"),
    [
        ([(900, 900), (1000, 1900), (1100, 1900)], "no clear difference"),
        ([(1000, 37_000)] * 3, "a worse p99"),
        ([(1000, 37_000), (1000, 37_000), (1000, 900)], "a worse p99 in most rounds"),
        ([(3000, 1000), (3000, 1000), (900, 1000)], "a better rate in most rounds"),
        ([(900, 900)] * 3, "a worse rate and a better p99"),
    ],
)
def test_readme_judges_the_p99_as_well_as_the_rate(ours, verdict):
    page = table("speed", **{"shared-linger": beside_kafka("records_per_s", ours)})

    assert re.search(r"librdkafka.* \| (.*) \|", page)[1] == verdict


@pytest.mark.parametrize(
    ("records_per_s", "p99_us", "took_s", "verdict"),
    [
        (15_000, 9999, 0.499, "met all three"),
        (15_000, 10_000, 0.499, "met the rate and the time for topics, but missed the p99"),
        (14_999, 9999, 0.5, "met the p99, but missed the rate and the time for topics"),
        (14_999, 10_000, 0.5, "missed all three"),
    ],
)
def test_page_says_which_targets_the_run_has_met(records_per_s, p99_us, took_s, verdict):
    turns = [{"records_per_s": records_per_s, "p99_us": p99_us, "others_cores": 0.0}]
    shared = dict.fromkeys(("durable", "kafka"), turns)

    page = table("targets", shared=shared, topics=rounds_of("took_s", durable=[took_s], kafka=[1.0]))

    assert f"; this run {verdict}." in page


def test_table_of_applications_counts_less_cpu_time_as_better():
    page = table("applications", commits=rounds_of("cpu_us", durable=[100], kafka=[200]))

    assert "offset commits | CPU for each | 100 µs | 200 µs | **2.00** |" in page


@pytest.mark.parametrize(("compiling", "limit_s", "turns"), [([0.0, 0.5, 0.0, 1.0], 600.0, 3), ([1.0] * 3, 0.0, 2)])
def test_warm_up_ends_when_the_jvm_has_compiled_or_the_time_is_up(compiling, limit_s, turns):
    left = [COMPILING_CORES_MAX / 2 + cores for cores in compiling]

    warm_up(lambda: {"compiling_cores": left.pop(0)}, limit_s)

    assert len(compiling) - len(left) == turns


def test_cost_of_security_compares_turns_of_the_same_round():
    page = table("security", headline=rounds_of("records_per_s", secure=[8, 16], durable=[10, 20], kafka=[1, 1]))

    assert "| `headline` | 12 records/s | 15 records/s | **0.80 (0.80–0.80)** |" in page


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
    assert f"| {cell} |" in table("applications", partitions=rounds_of("cores", durable=[1.0] * 3, kafka=found))


def test_manual_has_no_bold_ratio_whose_range_includes_1():
    text = "".join(page.read_text() for page in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")])

    ranges = re.findall(r"\*\*[\d.]+ \(([\d.]+)–([\d.]+)\)", text)

    assert ranges and [(low, high) for low, high in ranges if float(low) <= 1 <= float(high)] == []


@pytest.mark.parametrize(
    ("disturbances", "attempt_count", "counted"),
    [
        ([0.0, NOISY_CORES, 0.0, 0.0], 3, [0, 1, 2]),
        ([0.0, 0.5, 0.0, 0.0, 0.0], 4, [0, 2, 3]),
        ([0.9, 0.4, 0.8, 0.3, 0.7, 0.0, 0.0], 6, [1, 3, 5]),
    ],
)
def test_only_disturbed_rounds_are_repeated_and_the_calmest_count(disturbances, attempt_count, counted):
    attempts = []
    while needs_another_round(attempts, 3):
        attempts.append(disturbances[len(attempts)])

    assert (len(attempts), rounds_that_count(attempts, 3)) == (attempt_count, counted)


def test_page_drops_a_disturbed_round_of_all_brokers_whatever_its_result():
    rounds = rounds_of("cores", durable=[2.0, 0.1, 2.0, 2.0], kafka=[1.0] * 4)
    rounds["kafka"][1]["others_cores"] = 0.5

    assert "| **0.50 (0.50–0.50)** |" in table("applications", partitions=rounds)
    assert " 1 of `partitions`" in table("machine", partitions=rounds)
    assert "during `partitions`" not in table("machine", partitions=rounds)


def test_page_names_the_loads_for_which_the_machine_did_not_become_calm():
    rounds = rounds_of("cores", durable=[1.0], kafka=[1.0])
    assert "during `read`" not in table("machine", read=rounds)

    rounds["kafka"][0]["others_cores"] = 0.5

    assert "during `read`: the host and other programs took up to 0.50 cores from 1" in table("machine", read=rounds)


@pytest.mark.skipif(sys.platform != "linux", reason="the suite runs only on Linux")
def test_warm_memory_holds_only_the_first_page_of_each_piece():
    with warm_free_memory(3 * PIECE_BYTES) as memory:
        held = [start for start in range(0, len(memory), mmap.PAGESIZE) if memory[start]]

    assert held == [0, PIECE_BYTES, 2 * PIECE_BYTES]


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
    assert [line.split()[3] for line in lines[1:5]] == ["durable", "os", "os", "durable"]
    assert not needs_another_round(results.disturbances(rounds), 2)
    assert results.median(rounds, "os", "resident_mb") > 10


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "name",
    [
        "lz4",
        "compaction",
        "consumers",
        "passing",
        "commits",
        "transactions",
        "shared",
        "secure-all",
        "slow-syncs",
        "topics",
        "nodes-3",
        "end-offsets",
        "time-offsets",
        "new-replicas",
    ],
)
def test_scenario_measures_millstream(name, monkeypatch):
    monkeypatch.setattr(loads, "COMPACTED_EVENTS", 100_000)
    monkeypatch.setattr(loads, "COMPACTED_KEYS", 50_000)
    monkeypatch.setattr(operator_loads, "ASKED_PARTITIONS", 100)
    monkeypatch.setattr(operator_loads, "COPIED_RECORDS", 10_000)
    if BY_NAME[name].needs_compiler and shutil.which("cc") is None:
        pytest.skip("needs a C compiler")
    lines, scenario = [], dataclasses.replace(BY_NAME[name], duration_s_min=0.0)

    [(_, rounds)] = Suite(sides=["durable"], rounds=1, duration_s=2, say=lines.append).run([scenario])

    assert rounds is not None, lines
    assert results.median(rounds, "durable", scenario.metric) > 0


@pytest.mark.exhaustive
@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
def test_bare_server_takes_its_own_load_in_the_rounds_of_a_scenario():
    lines = []

    [(_, rounds)] = Suite(sides=["bare"], rounds=1, duration_s=1, say=lines.append).run([BY_NAME["headline"]])

    assert rounds is not None, lines
    assert 0 < results.median(rounds, "bare", "p50_us") <= results.median(rounds, "bare", "p99_us")


def test_turn_of_the_bare_server_fails_when_its_file_lacks_a_request():
    require_stored(b"first, second", [b"second", b"first"])
    with pytest.raises(BenchError, match="lacks 1 acknowledged"):
        require_stored(b"first, second", [b"second", b"third"])


def test_results_keep_the_first_measurement_of_a_load_in_a_run(tmp_path):
    path, first = tmp_path / "results.json", rounds_of("took_s", durable=[2.0])
    results.save(path, RUN, "topics", first)

    results.save(path, RUN, "topics", rounds_of("took_s", durable=[1.0]))

    assert results.scenarios_of(path, RUN) == {"topics": first}


@pytest.mark.parametrize("page", ["docs/PERFORMANCE.md", "README.md"])
def test_page_shows_the_stored_results(page):
    stored, text = results.load(ROOT / "docs" / "performance.json"), (ROOT / page).read_text()

    assert missing(stored) == []
    assert render(text, stored) == text
