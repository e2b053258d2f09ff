"""Checks that the benchmark `scripts/bench reset` runs and prints its result."""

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
