"""Runs the tests of a project that uses Millstream's pytest plugin."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

TIMEOUT_S = 90
PLUGINS = ("millstream.pytest_plugin", "xdist", "pytest_asyncio.plugin")


def run_application_tests(directory: Path, *arguments: str, around=()) -> str:
    """Run pytest in `directory` and return its output. `around` is a command that runs pytest.

    The plugins are named, so that the result does not depend on how this project was installed."""
    command = [*around, sys.executable, "-m", "pytest", "-rA", "-p", "no:cacheprovider"]
    command += ["-o", "asyncio_default_fixture_loop_scope=function"]  # or that plugin warns
    command += [part for name in PLUGINS for part in ("-p", name)]
    return subprocess.run(
        [*command, f"--basetemp={directory / 'temporary'}", *arguments],
        cwd=directory,
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    ).stdout
