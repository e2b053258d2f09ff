"""Runs kafka-python 2.0.2, the last release before the rewrite, which many projects still use.

It has a directory of its own, because the tests also need the current release. A separate process imports it from there
and runs the functions of `legacy_scenarios.py`.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any

from support.toolchains.client_process import ClientProcess
from support.toolchains.installs import installed, run

# The copy of `six` inside kafka-python does not load on Python 3.12; legacy_scenarios.py replaces it with this one.
REQUIREMENTS = ("kafka-python==2.0.2", "six")
SCENARIOS = Path(__file__).with_name("legacy_scenarios.py")

# The process of this test worker. It ends when its standard input is closed.
_running: ClientProcess | None = None


def run_legacy(scenario: str, bootstrap: str, **arguments: Any) -> Any:
    """The result of a function in legacy_scenarios.py. Skips the test if the client cannot be installed."""
    global _running
    if _running is None or not _running.is_running:
        environment = {**os.environ, "PYTHONPATH": str(legacy_directory())}
        _running = ClientProcess([sys.executable, str(SCENARIOS)], environment)
    return _running.ask(scenario, bootstrap=bootstrap, **arguments)


def legacy_directory() -> Path:
    def fetch(directory: Path) -> None:
        pip = (sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps")
        run(*pip, "--upgrade", "--target", str(directory), *REQUIREMENTS, directory=directory)

    return installed("kafka-python-2.0.2", [], fetch=fetch)
