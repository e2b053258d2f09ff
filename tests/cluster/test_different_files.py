"""Nodes whose files differ. Some run a release that publishes no settings."""

from contextlib import ExitStack

import pytest
from support.processes.cluster_process import ClusterProcess
from support.processes.former_version import WITHOUT_PUBLISHED_SETTINGS, former_version, run_former
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from millstream.broker.config import MIN_ISR
from millstream.broker.metadata import RESOURCE_BROKER
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.configs import DescribeConfigsRequest, DescribeConfigsResource

pytestmark = pytest.mark.exhaustive


@pytest.fixture
def start(tmp_path):
    """Starts two brokers, and node 3 as their controller."""

    def start(minimums, older=()):
        cluster = stack.push(ClusterProcess(tmp_path))
        controller = f"127.0.0.1:{cluster.controller_ports[3]}"
        for node_id, node in reversed(cluster.nodes.items()):
            node.settings |= {
                "controller.quorum.voters": f"3@{controller}",
                "process.roles": "controller" if node_id == 3 else "broker",
                "listeners": f"CONTROLLER://{controller}" if node_id == 3 else f"PLAINTEXT://{node.bootstrap}",
                MIN_ISR: str(minimums[node_id - 1]),
            }
            # The older release begins the cluster, so that it supports its metadata.version.
            if node_id in older or node_id == 3:
                node.source = former_version(WITHOUT_PUBLISHED_SETTINGS, tmp_path / f"former-{node_id}")
            start_in_any_role(node)
            if node.source and node_id not in older:
                assert node.stop() == 0
                node.source = None
                start_in_any_role(node)
        return cluster

    with ExitStack() as stack:
        yield start


def start_in_any_role(node):
    assert node.begin().stdout.readline(), node.log_text()


def minimums_in_use(cluster, absent=None):
    found = set()
    for node_id, port in (cluster.client_ports | {3: cluster.controller_ports[3]}).items():
        if node_id == absent:
            continue
        resource = DescribeConfigsResource(
            resource_type=RESOURCE_BROKER, resource_name=str(node_id), configuration_keys=[MIN_ISR]
        )
        with RawClient(f"127.0.0.1:{port}") as client:
            response = client.call(DescribeConfigsRequest(resources=[resource]), version=1)
        found.add(int(response.results[0].configs[0].value))
    return found


@pytest.mark.parametrize(("minimums", "older"), [((1, 1, 2), (3,)), ((1, 3, 2), (1, 2))])
def test_highest_minimum_counts_beside_older_nodes_and_can_be_lowered_after_the_upgrade(start, minimums, older):
    cluster = start(minimums, older)
    wait_until(lambda: minimums_in_use(cluster) == {max(minimums)})

    for node in cluster.nodes.values():
        node.kill()
        node.source, node.settings[MIN_ISR] = None, "1"
        start_in_any_role(node)

    wait_until(lambda: minimums_in_use(cluster) == {1})


@pytest.mark.parametrize("older", [(2,), (1, 2), (1,)])
def test_absent_broker_of_any_release_counts_until_the_others_change(start, older, capfd):
    cluster = start((2, 3, 1), older)
    wait_until(lambda: minimums_in_use(cluster) == {3})
    remaining = cluster.nodes[1]
    assert cluster.nodes[2].stop() == 0
    run(["cluster", "health", "-b", remaining.bootstrap])
    assert 1 in older or "+3, which stands for node 2 of an earlier release" in capfd.readouterr().out
    assert minimums_in_use(cluster, absent=2) == {3}

    remaining.kill()
    remaining.settings[MIN_ISR] = "1"
    start_in_any_role(remaining)
    wait_until(lambda: minimums_in_use(cluster, absent=2) == {1})

    start_in_any_role(cluster.nodes[2])
    wait_until(lambda: minimums_in_use(cluster) == {3})


def test_log_and_health_name_the_difference_but_a_rolling_restart_can_go_on(tmp_path, capfd):
    cluster = ClusterProcess(tmp_path, settings={MIN_ISR: "2"})
    del cluster.nodes[2].settings[MIN_ISR]
    text = "The nodes differ in min.insync.replicas: 2 on nodes 1, 3; not set on node 2. All nodes use 2."
    with cluster:
        wait_until(lambda: text in cluster.nodes[2].log_text())
        wait_until(lambda: run(["cluster", "health", "-b", cluster.bootstrap]) == 0)
        former = former_version(WITHOUT_PUBLISHED_SETTINGS, tmp_path / "former")
        wait_until(lambda: run_former(former, "cluster", "health", "-b", cluster.bootstrap).returncode == 0)
    assert text in capfd.readouterr().out.partition("is healthy")[2]
