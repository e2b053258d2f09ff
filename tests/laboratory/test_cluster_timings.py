"""Checks that the benchmarks `scripts/bench reset` and `start` run and print their results."""

import re
import subprocess
import sys

import pytest
from style.source_files import ROOT


@pytest.mark.exhaustive
def test_resets_a_used_cluster_and_prints_the_median():
    options = ["--topics", "2", "--records", "3", "--resets", "2"]

    printed = subprocess.check_output([sys.executable, ROOT / "scripts/bench_reset.py", *options], text=True)

    assert re.match(r"reset: median \d+\.\d+ s", printed)


@pytest.mark.exhaustive
def test_starts_two_clusters_and_prints_their_medians():
    printed = subprocess.check_output([sys.executable, ROOT / "scripts/bench_start.py", "--rounds", "1"], text=True)

    assert re.findall(r"(\w+) cluster: median \d+\.\d+ s", printed) == ["first", "second"]
