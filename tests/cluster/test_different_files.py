"""Nodes whose files differ."""

import pytest
from support.processes.cluster_process import ClusterProcess
from support.waiting import wait_until

from millstream.broker.config import MIN_ISR
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive


def test_log_and_health_name_the_difference_but_a_rolling_restart_can_go_on(tmp_path, capfd):
    cluster = ClusterProcess(tmp_path, settings={MIN_ISR: "2"})
    del cluster.nodes[2].settings[MIN_ISR]
    text = "The nodes differ in min.insync.replicas: 2 on nodes 1, 3; not set on node 2. All nodes use 2."
    with cluster:
        wait_until(lambda: text in cluster.nodes[2].log_text())
        wait_until(lambda: run(["cluster", "health", "-b", cluster.bootstrap]) == 0)
    assert text in capfd.readouterr().out.partition("is healthy")[2]
