"""What health checks and the command line say about a cluster that may not lose another node."""

import json
import re
import urllib.error
import urllib.request
from threading import Event, Thread

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_until_all_in_sync
from support.waiting import wait_until

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive

TIMEOUT_S = 60.0
POLL_S = 0.02
RECORD = bytes(500_000)
BACKLOG_RECORDS = 100


@pytest.fixture
def cluster(tmp_path):
    settings = {"admin.port": "0", "min.insync.replicas": "2"}
    with ClusterProcess(tmp_path, settings=settings) as running:
        yield running


def admin_address(cluster, node):
    return re.findall(r"health and metrics are at (\S+)", cluster.nodes[node].log_text())[-1]


def check(cluster, node, path):
    """Why the check fails. Empty if it succeeds."""
    try:
        with urllib.request.urlopen(f"{admin_address(cluster, node)}/health/{path}", timeout=TIMEOUT_S):
            return ""
    except urllib.error.HTTPError as error:
        assert error.code == 503
        return json.loads(error.read())["reason"]


def health(cluster, capfd):
    capfd.readouterr()
    code = run(["cluster", "health", "-b", cluster.bootstrap])
    return code, capfd.readouterr().out


def test_no_node_may_stop_while_the_other_controllers_are_no_majority(cluster, capfd):
    for node in cluster.nodes:
        wait_until(lambda node=node: check(cluster, node, "safe-to-stop") == "")

    assert run(["quorum", "remove", "3", "-b", cluster.bootstrap]) == 0
    warning = "No controller may fail now, because there are only 2."
    assert warning in capfd.readouterr().err

    # A new active controller does not know yet whether the other one is available.
    wait_until(lambda: warning in health(cluster, capfd)[1])
    for voter in (1, 2):
        assert "of 2 controllers would be left" in check(cluster, voter, "safe-to-stop")
        assert check(cluster, voter, "ready") == ""
    wait_until(lambda: check(cluster, 3, "safe-to-stop") == "")  # it has no vote

    assert run(["quorum", "add", "3", "-b", cluster.bootstrap]) == 0
    wait_until(lambda: check(cluster, 1, "safe-to-stop") == "")
    wait_until(lambda: health(cluster, capfd)[0] == 0)


def test_controller_that_hangs_counts_as_failed(cluster, capfd):
    """Nothing is written to the metadata log meanwhile, so the controller lacks no entries."""
    with cluster.paused(3):
        wait_until(lambda: "1 of 3 controllers would be left" in check(cluster, 1, "safe-to-stop"))
        code, shown = health(cluster, capfd)
        assert code == 1
        assert "Controller 3 does not receive the metadata log. Its process was not seen to end." in shown
        assert "No controller may fail now, because only 2 of 3 are available." in shown
    wait_until(lambda: check(cluster, 1, "safe-to-stop") == "")


def refused_writes(cluster, node):
    """How many batches the node has refused since its start, because too few replicas were in sync."""
    with urllib.request.urlopen(f"{admin_address(cluster, node)}/metrics", timeout=TIMEOUT_S) as response:
        return re.findall(r"errors_total\{.*NOT_ENOUGH_REPLICAS.*", response.read().decode())


def test_rolling_restart_that_waits_for_safe_to_stop_fails_no_request(cluster):
    """Sessions are longer than the default: a node that is fenced after a stall makes requests fail, too."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic("orders", 6, 3)])["orders"].result()
    wait_until_all_in_sync(cluster, "orders")
    outcomes, stopping = [], Event()

    def write():
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "linger.ms": 1, "log_level": 0})
        while not stopping.is_set():
            producer.produce("orders", b"value", on_delivery=lambda error, _: outcomes.append(error))
            producer.poll(0.002)
        producer.flush(TIMEOUT_S)

    backlog = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    writer = Thread(target=write)
    writer.start()
    try:
        for node_id, node in cluster.nodes.items():
            wait_until(lambda node_id=node_id: check(cluster, node_id, "safe-to-stop") == "")
            assert refused_writes(cluster, node_id) == []
            assert node.stop() == 0
            # The node needs some time to copy what it has missed.
            for _ in range(BACKLOG_RECORDS):
                backlog.produce("orders", RECORD)
            assert backlog.flush(TIMEOUT_S) == 0
            node.start()
        written = len(outcomes)
        wait_until(lambda: len(outcomes) > written)
    finally:
        stopping.set()
        writer.join()

    assert [str(error) for error in outcomes if error is not None] == []
    assert [refused_writes(cluster, node_id) for node_id in cluster.nodes] == [[], [], []]
