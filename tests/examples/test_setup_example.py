"""The job queue in examples/setup."""

import shutil

import pytest
from style.source_files import ROOT
from support.processes.application_tests import run_application_tests

EXAMPLE = ROOT / "examples" / "setup"


@pytest.mark.exhaustive
def test_pytest_of_the_example_passes(tmp_path):
    pytest.importorskip("pytest_asyncio")
    shutil.copytree(EXAMPLE, tmp_path / "example", ignore=shutil.ignore_patterns("node_modules"))
    output = run_application_tests(tmp_path / "example")
    assert " 1 passed" in output, output
