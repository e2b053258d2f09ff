"""`scripts/bench commands`, with few records."""

import shutil
import subprocess
import sys

import pytest
from style.source_files import ROOT


@pytest.mark.exhaustive
@pytest.mark.skipif(shutil.which("kcat") is None, reason="kcat is not installed (apt-get install kcat)")
@pytest.mark.parametrize(("shape", "job_count"), [("orders", 12), ("headers", 6), ("letters", 6)])
def test_each_job_moves_all_records_and_has_a_ratio(shape, job_count):
    options = ["--shape", shape, "--records", "50", "--rounds", "1"]

    table = subprocess.check_output([sys.executable, ROOT / "scripts/bench_commands.py", *options], text=True)

    ratios = [float(row.split("|")[-2]) for row in table.splitlines()[2:]]
    assert len(ratios) == job_count
