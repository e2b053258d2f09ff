"""`millstream cluster run`: a command with a cluster of its own."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys

import pytest

# Ends node 2, shows that the other one still serves, and fails.
SCRIPT = """
set -e
millstream cluster kill 2
millstream topics create orders --replication-factor 1
millstream faults add Fetch --silence
millstream topics list
exit 7
"""


@pytest.mark.exhaustive
def test_command_can_end_nodes_and_its_exit_status_is_returned(tmp_path) -> None:
    deep = tmp_path / ("longer-than-the-path-of-a-socket-" * 4)
    deep.mkdir()
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--nodes", "3", "--", "sh", "-c", SCRIPT]
    outcome = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "TMPDIR": str(deep)})

    assert outcome.returncode == 7, outcome.stderr
    assert "node 2 was killed" in outcome.stdout
    assert "orders" in outcome.stdout
    kept = re.search(r"kept in (\S+)", outcome.stderr)
    assert kept, outcome.stderr
    shutil.rmtree(kept[1])


def test_unknown_option_is_not_taken_for_the_command():
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--topic", "orders", "--", "true"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 2
    assert "No such option" in done.stderr
