"""With CI=true, only the skips of tests/skips.toml are accepted."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest
from support.selection import TESTS
from support.skips import CONDITIONS, StrictSkips, allowed_skips

CONFTEST = """
from support.skips import AllowedSkip, StrictSkips

def pytest_configure(config):
    tests = ["test_tools.py::test_listed", "test_tools.py::test_other_message"]
    config.pluginmanager.register(StrictSkips([AllowedSkip(tests, "needs Docker", "It cannot run here.")]))
"""
TOOLS = """
import pytest

def test_passing(): pass
def test_listed(): pytest.skip("needs Docker")
def test_other_message(): pytest.skip("the download has failed")
def test_unlisted(): pytest.skip("needs Docker")

@pytest.mark.skipif(True, reason="needs Docker")
def test_marked(): pass

@pytest.mark.xfail(strict=True)
def test_known_fault(): assert False
"""


@pytest.mark.slow
def test_skip_fails_unless_its_test_and_message_are_listed(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_tools.py").write_text(TOOLS)
    (tmp_path / "test_whole_file.py").write_text("import pytest; pytest.importorskip('no_such_module')")
    command = [sys.executable, "-m", "pytest", "-v", "--disable-plugin-autoload", "--continue-on-collection-errors"]

    done = subprocess.run(
        command, cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(TESTS)}, capture_output=True, text=True
    )

    assert dict(re.findall(r"^test_tools.py::test_(\w+) ([A-Z]+)", done.stdout, re.M)) == {
        "passing": "PASSED",
        "listed": "SKIPPED",
        "other_message": "FAILED",
        "unlisted": "FAILED",
        "marked": "ERROR",
        "known_fault": "XFAIL",
    }
    assert "ERROR test_whole_file.py" in done.stdout
    assert done.returncode == 1


def test_skips_are_judged_only_in_ci(pytestconfig):
    are_judged = any(isinstance(plugin, StrictSkips) for plugin in pytestconfig.pluginmanager.get_plugins())

    assert are_judged == (os.environ.get("CI") == "true")


def test_every_allowed_skip_has_a_message_a_reason_and_a_known_condition():
    assert [each for each in allowed_skips() if not (each.message and each.reason and each.when in CONDITIONS)] == []
