"""A node refuses nodes that are older than the previous release, and names them."""

import re

import pytest
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import deliver, producer, read_partition
from support.processes.former_version import commit_of, former_version
from support.processes.node_logs import node_logs
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.metadata import MetadataRequest

pytestmark = [pytest.mark.exhaustive, pytest.mark.parametrize("release", ["0.12.0", "0.8.0", "0.5.0"])]

REFUSAL = r"node {} runs a release before 0.13.0, but .* Stop all nodes of older releases, upgrade them"
UNKNOWN_LEVEL = "but this version of the program supports"


@pytest.fixture
def cluster(tmp_path, release):
    """Its nodes run the old release, and have not started."""
    cluster, former = ClusterProcess(tmp_path), former_version(commit_of(release), tmp_path / "former")
    for node in cluster.nodes.values():
        node.source = former
    return cluster


def brokers_of(node):
    with RawClient(node.bootstrap) as client:
        return {each.node_id for each in client.call(MetadataRequest(topics=[]), version=9).brokers}


def test_upgraded_node_names_the_old_nodes_and_joins_when_they_are_upgraded(cluster):
    first, second, third = cluster.nodes.values()
    with cluster:
        assert run(["topics", "create", "orders", "-b", cluster.bootstrap]) == 0
        deliver(producer(cluster.bootstrap), "orders", [{"value": b"old"}])
        assert first.stop() == 0
        first.source = None

        first.begin()

        wait_until(lambda: all(re.search(REFUSAL.format(node_id), first.log_text()) for node_id in (2, 3)))
        deliver(producer(second.bootstrap), "orders", [{"value": b"meanwhile"}])
        second.kill()
        third.kill()
        second.source = third.source = None
        second.begin()
        third.start()
        assert [each.value() for each in read_partition(third.bootstrap, "orders")] == [b"old", b"meanwhile"]


@pytest.mark.parametrize("is_voter", [True, False], ids=["voter", "broker"])
def test_forgotten_node_is_refused_until_it_is_upgraded(cluster, is_voter):
    first, second, forgotten = cluster.nodes.values()
    if not is_voter:
        node_logs.expect(UNKNOWN_LEVEL)
        forgotten.settings |= {"process.roles": "broker", "listeners": f"PLAINTEXT://{forgotten.bootstrap}"}
        for node in cluster.nodes.values():
            node.settings["controller.quorum.voters"] = node.settings["controller.quorum.voters"].rpartition(",")[0]

    def is_refused():
        if not is_voter and UNKNOWN_LEVEL in forgotten.log_text():
            return True  # it fetched the raised metadata.version, and stopped before it could register
        return re.search(REFUSAL.format(3), first.log_text() + second.log_text())

    with cluster:
        assert run(["topics", "create", "orders", "-b", cluster.bootstrap]) == 0
        deliver(producer(cluster.bootstrap), "orders", [{"value": b"old"}])
        assert forgotten.stop() == 0
        cluster.stop()
        first.source = second.source = None
        first.begin()
        second.start()

        forgotten.begin()

        wait_until(is_refused)
        wait_until(lambda: brokers_of(second) == {1, 2})
        deliver(producer(second.bootstrap), "orders", [{"value": b"new"}])
        first.restart()
        forgotten.kill()
        forgotten.source = None
        forgotten.start()
        cluster.wait_until_joined()
        assert [each.value() for each in read_partition(forgotten.bootstrap, "orders")] == [b"old", b"new"]


def test_old_node_with_the_longest_metadata_log_is_refused(cluster):
    """It is the only node that can become the active controller."""
    first, second, forgotten = cluster.nodes.values()
    with cluster:
        assert first.stop() == 0
        assert run(["topics", "create", "orders", "--replication-factor", "2", "-b", forgotten.bootstrap]) == 0
        second.kill()
        forgotten.kill()
        first.source = None
        first.begin()
        wait_until(lambda: "could not connect to node 3" in first.log_text().rpartition("stopped")[2])

        forgotten.begin()

        wait_until(lambda: re.search(REFUSAL.format(3), first.log_text()))
        forgotten.kill()
        second.source = forgotten.source = None
        second.begin()
        forgotten.start()
        assert run(["topics", "describe", "orders", "-b", forgotten.bootstrap]) == 0
