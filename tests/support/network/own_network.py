"""Runs a test in a network namespace of its own, so that no other machine can reach what it starts on 0.0.0.0."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

# Set in the environment of the pytest process that runs inside the namespace.
IS_INSIDE = "MILLSTREAM_TEST_IN_OWN_NETWORK"
IN_NAMESPACE = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]


def is_in_own_network() -> bool:
    return IS_INSIDE in os.environ


def limit_ephemeral_ports(first: int, last: int) -> None:
    """Set the range of ports that the system assigns in the test's network namespace."""
    assert is_in_own_network(), "without the mark own_network, this would change the range of the whole host"
    Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"{first} {last}")


def run_in_own_network(test: pytest.Item) -> None:
    """Run the test with another pytest process. Skips it where the system has no such namespaces."""
    if not shutil.which("unshare") or subprocess.run([*IN_NAMESPACE, "true"], capture_output=True).returncode:
        pytest.skip("needs its own network, and for that `unshare --map-root-user --net` and `ip`")
    with tempfile.TemporaryDirectory() as directory:
        outcome = subprocess.run(
            [*IN_NAMESPACE, sys.executable, "-m", "pytest", "--quiet", f"--basetemp={directory}", test.nodeid],
            cwd=test.config.rootpath,
            env={**os.environ, IS_INSIDE: "1"},
            capture_output=True,
            text=True,
        )
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
