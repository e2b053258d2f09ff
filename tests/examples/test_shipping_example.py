"""The application with Avro and fixed names in examples/testing/shipping."""

import shutil
import sys

import pytest
from style.source_files import ROOT
from support.processes.application_tests import run_application_tests


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "around",
    [[sys.executable, "-m", "millstream", "cluster", "run", "--"], []],
    ids=["cluster run", "own node"],
)
def test_pytest_of_the_example_passes(around, tmp_path):
    shutil.copytree(ROOT / "examples" / "testing" / "shipping", tmp_path / "example")
    output = run_application_tests(tmp_path / "example", around=around)
    assert " 3 passed" in output, output
    assert "ERROR" not in output, output
