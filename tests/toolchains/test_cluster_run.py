"""`millstream cluster run`: tests in another language with a cluster of their own."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.toolchains.clients import node_packages
from support.toolchains.installs import ROOT, go_environment, installed, need, run

pytestmark = pytest.mark.toolchain


def test_example_in_node_passes() -> None:
    environment = {**os.environ, "NODE_PATH": str(node_packages() / "node_modules")}
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--", "node", "--test", "orders.test.js"]
    outcome = subprocess.run(
        command, cwd=ROOT / "examples" / "testing" / "node", env=environment, capture_output=True, text=True
    )
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    assert "pass 2" in outcome.stdout


def test_example_in_go_passes() -> None:
    need("go")
    project = ROOT / "examples" / "testing" / "go"
    installed("go-example", [project / "go.sum"], fetch=lambda _: run("go", "mod", "download", directory=project))
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--", "go", "test", "-count=1", "-v", "./..."]
    outcome = subprocess.run(command, cwd=project, env=go_environment(), capture_output=True, text=True)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    assert outcome.stdout.count("--- PASS: ") == 2


def test_npm_test_of_the_example_starts_a_node_with_the_setup_file() -> None:
    environment = {
        **os.environ,
        "NODE_PATH": str(node_packages() / "node_modules"),
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }
    outcome = subprocess.run(
        ["npm", "test"], cwd=ROOT / "examples" / "setup", env=environment, capture_output=True, text=True
    )
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    assert "pass 1" in outcome.stdout
