"""The comparison of two builds in short turns: its statistics, its checks and its command."""

from __future__ import annotations

import random
import re
import subprocess
import sys
from collections import Counter
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import typer
from bench_compare import CHOSEN, OVERVIEW
from style.source_files import ROOT
from support.bench.wire_server import WireServer

import millstream
from laboratory.builds import python_of
from laboratory.comparison import OURS, THEIRS, BuildFailed, Comparison, Contestant, Outcome, Sample, take_turns
from laboratory.comparison_rows import ROWS
from laboratory.intervals import estimate
from laboratory.loads import connected_producers, connected_shared_producer
from laboratory.servers import Place, Server
from laboratory.together import together
from laboratory.turn import Turn
from millstream.broker.client.groups import delete_offsets
from millstream.broker.tools.bench.cluster import BenchError, new_client
from millstream.protocol import ErrorCode

BY_NAME = {row.name: row for row in ROWS}


def simulated(seed, gain, starts, turns, *, between_processes=0.01):
    """The machine's speed wanders between a half and 1. Turns scatter by 4 %, and one in 30 meets a stall."""
    rng, speed, found = random.Random(seed), 1.0, []
    for number in range(starts):
        own = {OURS: gain * rng.gauss(1, between_processes), THEIRS: rng.gauss(1, between_processes)}
        found.append([])
        for build in sorted(own, reverse=bool(number % 2)) * turns:
            speed = min(max(speed * rng.gauss(1, 0.04), 0.5), 1.0)
            stall = 0.3 if rng.random() < 1 / 30 else 1.0
            found[-1].append(Sample(build, round(2000 * own[build] * speed * stall * rng.gauss(1, 0.04)), 0.1, 0.1))
    return Outcome(ROWS[0], found).ratio(Sample.per_s)


@pytest.mark.parametrize(("gain", "verdict"), [(1.03, "better"), (0.97, "worse")])
def test_three_percent_are_seen_although_the_speed_of_the_machine_changes_by_half(gain, verdict):
    ratios = [simulated(seed, gain, *CHOSEN) for seed in range(50)]

    assert sum(each.verdict == verdict for each in ratios) >= 45
    assert sum(each.low <= gain <= each.high for each in ratios) >= 45


@pytest.mark.parametrize("between_processes", [0.0, 0.1])
@pytest.mark.parametrize("size", [OVERVIEW, (2, 20)])
def test_equal_builds_are_not_called_different_even_if_their_processes_differ(size, between_processes):
    verdicts = Counter(simulated(seed, 1.0, *size, between_processes=between_processes).verdict for seed in range(200))

    assert verdicts["includes 1"] >= 185


def test_interval_is_that_of_student_for_the_starts():
    assert str(estimate([[1.0] * 9, [2.0] * 9, [4.0] * 9])) == "2.000 (0.358–11.178) includes 1"


def test_starts_that_agree_by_accident_do_not_hide_the_scatter_of_their_turns():
    assert estimate([[0.8, 1.05, 1.3]] * 2).verdict == "includes 1"


def test_builds_alternate_and_pay_for_the_work_that_they_put_off():
    cpu_s = Counter()

    def contestant(name, costs):
        def run(duration_s):
            cpu_s.update(costs)
            return 10

        return Contestant(name, run, lambda: cpu_s[name])

    samples = take_turns([contestant(OURS, {OURS: 1, THEIRS: 2}), contestant(THEIRS, {THEIRS: 1})], 3)

    assert [(each.build, each.cpu_s) for each in samples] == [(OURS, 1), (THEIRS, 3)] * 3
    assert Outcome(ROWS[0], [samples] * 2).ratio(Sample.per_cpu_s).value == 3


def test_everything_that_has_started_is_stopped_when_one_start_fails():
    stopped = []

    @contextmanager
    def started(divisor):
        value = 1 / divisor
        try:
            yield value
        finally:
            stopped.append(divisor)

    with pytest.raises(ZeroDivisionError), together([started(1), started(2), started(0)]):
        pass

    assert sorted(stopped) == [1, 2]


def turn_on(broker, directory):
    port = int(broker.bootstrap.rpartition(":")[2])
    return Turn(Server(directory, {}, Place(1, port, 0, 0, 0)), "load", {}, 0.1, directory)


@pytest.mark.parametrize("idempotent", [False, True])
def test_turns_of_producers_count_every_stored_request(idempotent, tmp_path):
    with WireServer() as broker:
        with connected_producers(turn_on(broker, tmp_path), concurrency=3, idempotent=idempotent) as run:
            counts = [run(0.005) for _ in range(3)]

        assert min(counts) >= 3 and sum(counts) == len(broker.topics["load"][0])


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ({"store": lambda batch, log: log.extend([batch] * 2)}, "not the acknowledged ones"),
        ({"error": lambda number: ErrorCode.CORRUPT_MESSAGE}, "requests failed"),
    ],
)
def test_producers_fail_when_the_broker_repeats_or_refuses_records(fault, message, tmp_path):
    with (
        WireServer(**fault) as broker,
        pytest.raises(BenchError, match=message),
        connected_producers(turn_on(broker, tmp_path), concurrency=1) as run,
    ):
        run(0.005)


@pytest.mark.slow
def test_turns_of_a_shared_producer_count_every_stored_record(tmp_path):
    with millstream.Cluster(1) as broker:
        with connected_shared_producer(turn_on(broker, tmp_path), concurrency=8) as run:
            counts = [run(0.01) for _ in range(3)]

        assert min(counts) >= 8 and sum(counts) == len(broker.records("load"))


@pytest.mark.exhaustive
def test_applications_fail_when_a_committed_offset_is_gone(tmp_path):
    with (
        millstream.Cluster(1) as broker,
        closing(new_client(broker.bootstrap)) as client,
        pytest.raises(BenchError, match="were committed, but"),
        BY_NAME["transactions"].load(turn_on(broker, tmp_path)),
    ):
        delete_offsets(client, "load-3", {"load": [0]})


@pytest.mark.exhaustive
def test_loop_of_frameworks_runs_on_three_nodes_of_both_builds():
    pythons = dict.fromkeys((OURS, THEIRS), sys.executable)

    [outcome] = Comparison(pythons=pythons, starts=1, turns=1, say=print).run([BY_NAME["loop"]])

    assert all(outcome.total(build).operations >= 16 for build in pythons)


@pytest.mark.exhaustive
def test_failure_names_its_build():
    comparison = Comparison(pythons={OURS: sys.executable, THEIRS: "/usr/bin/false"}, starts=2, turns=1, say=print)

    with pytest.raises(BuildFailed, match="the start failed on the other build"):
        list(comparison.run([BY_NAME["keyed"]]))


@pytest.mark.exhaustive
def test_command_prints_two_ratios_for_each_chosen_row():
    options = ["--only", "compacted", "--only", "commits-12", "--starts", "2", "--turns", "1"]

    printed = subprocess.check_output([sys.executable, ROOT / "scripts" / "bench_compare.py", *options], text=True)

    ratio = r" +[\d.]+ \([\d.]+–[\d.]+\) (?:includes 1|better|worse)"
    assert re.findall(rf"^(\S+){ratio}{ratio}", printed, re.M) == ["compacted", "commits-12"]


@pytest.mark.slow
def test_build_is_a_commit_a_checkout_or_a_python(tmp_path):
    script = tmp_path / "scripts" / "environment.sh"
    script.parent.mkdir()
    script.write_text('ensure_environment() { mkdir -p .venv/bin; ln -sf "$PYTHON" .venv/bin/python; }')
    for words in ("init -q", "add .", "-c user.name=a -c user.email=a@example.com commit -qm first"):
        subprocess.run(["git", *words.split()], cwd=tmp_path, check=True)
    script.write_text("exit 1")

    python = python_of("HEAD", tmp_path)

    checkout = Path(python).parents[2]
    assert checkout.parent == tmp_path / ".tools" / "builds"
    assert {python_of(str(build), tmp_path) for build in ("HEAD", checkout, python)} == {python}
    with pytest.raises(typer.BadParameter, match="is no commit"):
        python_of("missing", tmp_path)
