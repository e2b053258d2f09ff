"""A data directory is copied to another machine, and started there while its node runs."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_ports

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive

PATIENCE_S = 60.0
POLL_S = 0.05
COPIED = 3


@pytest.mark.slow
def test_log_and_health_say_that_the_original_node_runs(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with ClusterProcess(tmp_path) as cluster:
        original = cluster.nodes[COPIED]
        original.kill()
        shutil.copytree(original.data_directory, tmp_path / "copy" / "data")
        cluster.start_stopped_nodes()

        client_port, controller_port = free_ports(2)
        listeners = f"PLAINTEXT://127.0.0.1:{client_port},CONTROLLER://127.0.0.1:{controller_port}"
        copy = BrokerProcess(tmp_path / "copy", {**original.settings, "listeners": listeners}, port=client_port)
        copy.begin()
        try:
            reason = f"node {COPIED} runs already at 127.0.0.1:{cluster.controller_ports[COPIED]}"
            deadline = time.monotonic() + PATIENCE_S
            while reason not in copy.log_text():
                assert time.monotonic() < deadline, copy.log_text()
                time.sleep(POLL_S)  # polls another process
            assert run(["cluster", "health", "-b", cluster.bootstrap]) == 1
            assert f"A second node with node.id={COPIED} waits at 127.0.0.1:{controller_port}" in capfd.readouterr().out
        finally:
            copy.kill()
