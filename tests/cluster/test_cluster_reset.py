"""`millstream cluster reset` and POST /reset: they reset the cluster of `cluster run`, and no other one."""

import json
import subprocess
import sys
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest
from support.exhaustive import mostly_exhaustive
from support.processes.ports import free_run_of_ports

import millstream
from millstream.broker.client.control_socket import send_command
from millstream.broker.tools.testing import ClusterClient
from millstream.broker.tools.testing.surrounding_cluster import SurroundingCluster

pytestmark = pytest.mark.slow

MILLSTREAM = [sys.executable, "-m", "millstream"]
KEEP = '{"keep_topics": true}'


@contextmanager
def running(*arguments):
    """Yields the first line that the command prints."""
    with subprocess.Popen(
        [*MILLSTREAM, *map(str, arguments)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        try:
            yield process.stdout.readline().decode().strip()
        finally:
            if "run" not in arguments:
                process.terminate()
            process.communicate()


@contextmanager
def cluster_run(directory, nodes, *options):
    (directory / "orders.txt").write_text("seed\n")
    (directory / "setup.yaml").write_text("topics: {orders: {records: orders.txt}}")
    waiting = ["sh", "-c", 'echo "$MILLSTREAM_CLUSTER"; cat']
    options = ["--nodes", nodes, "--setup", directory / "setup.yaml", *options]
    with running("cluster", "run", *options, "--", *waiting) as path, closing(SurroundingCluster(path)) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=mostly_exhaustive([1, 3]))
def shared(request, tmp_path_factory):
    with cluster_run(tmp_path_factory.mktemp("setup"), request.param) as cluster:
        yield cluster


@pytest.fixture
def used(shared):
    shared.reset()
    for topic in ("orders", "extra"):
        shared.produce(topic, "old")
    return shared


def command(directory, *options):
    arguments = [*MILLSTREAM, "cluster", "reset", "--data", str(directory), *options]
    return subprocess.run(arguments, capture_output=True, text=True)


def request(address, method="POST", path="/reset", body=None, headers=()):
    with closing(HTTPConnection(address)) as connection:
        connection.request(method, path, body, dict(headers))
        return connection.getresponse().status


def content(cluster):
    return {topic: [each.value for each in cluster.records(topic)] for topic in cluster.topics()}


def test_command_keeps_or_deletes_the_topics(used):
    assert command(used.directory, "--keep-topics").returncode == 0
    assert content(used) == {"orders": [b"seed"], "extra": []}
    assert command(used.directory).returncode == 0
    assert content(used) == {"orders": [b"seed"]}


def test_request_keeps_or_deletes_the_topics_and_removes_faults(used):
    used.fail("Produce", error="INVALID_RECORD")
    assert request(used.control_address, body=KEEP) == 200
    assert content(used) == {"orders": [b"seed"], "extra": []}
    assert list(used.directory.glob("test-control/rules/*.json")) == []
    assert request(used.control_address) == 200
    assert content(used) == {"orders": [b"seed"]}


def test_requests_of_web_pages_and_with_unknown_options_change_nothing(used):
    address = used.control_address
    of_pages = [
        {"Origin": "https://example.org"},
        {"Origin": "null"},
        {"Origin": f"http://{address}"},
        {"Host": "rebound.example.org"},
        {"Sec-Fetch-Site": "cross-site"},
    ]
    assert [request(address, headers=each) for each in of_pages] == [403] * len(of_pages)
    assert request(address, "GET") == 404
    assert request(address, path="/reset?keep_topics=true") == request(address, body='{"keep": true}') == 400
    assert content(used) == {"orders": [b"seed", b"old"], "extra": [b"old"]}
    assert request(address, headers={"Host": "localhost", "Sec-Fetch-Mode": "cors"}) == 200  # as Node's fetch sends it


@pytest.mark.exhaustive
def test_killed_paused_and_starting_nodes_return(tmp_path):
    with cluster_run(tmp_path, 3) as cluster:
        cluster.produce("orders", "old")
        cluster.kill(1, 2)
        cluster.pause(3)
        assert "waits for a majority" in send_command(cluster.directory, "start 2")

        assert command(cluster.directory, "--keep-topics").returncode == 0

        assert cluster._running_nodes() == {1, 2, 3}
        assert content(cluster) == {"orders": [b"seed"]}


@pytest.mark.parametrize("program", ["cluster start", "serve"])
def test_neither_command_nor_request_resets_stored_data(program, tmp_path):
    control = tmp_path / "test-control"  # where `cluster run` would have it
    if program == "serve":
        options = ["--port", 0]
    else:
        options = ["--nodes", 1, "--port", free_run_of_ports(2), "--set", "admin.port=-1"]
    options += ["--set", "test.control.port=0", "--set", f"test.control.directory={control}"]
    with (
        running(*program.split(), "--data", tmp_path, "--json", *options) as ready,
        closing(ClusterClient(json.loads(ready)["bootstrap"])) as client,
    ):
        client.produce("orders", "kept")
        address = next(control.glob("node-*")).read_text()

        refused = command(tmp_path)
        statuses = [request(address), request(address, body=KEEP), request(address, path="/reset/topics/0")]

        assert (refused.returncode, "cluster run" in refused.stderr, statuses) == (1, True, [403] * 3)
        assert content(client) == {"orders": [b"kept"]}


def test_log_dirs_is_reset_only_if_it_had_no_data(tmp_path):
    options = ["--set", f"log.dirs={tmp_path / 'data'}"]
    with cluster_run(tmp_path, 1, *options) as cluster:
        cluster.produce("orders", "old")
        with cluster.configured({"num.partitions": 1}, pytest.fail):  # the node restarts with its own data
            cluster.reset()
        cluster.produce("orders", "kept")
        cluster.stop()

    with cluster_run(tmp_path, 1, *options) as cluster:
        refused = command(cluster.directory)
        assert (refused.returncode, "log.dirs" in refused.stderr) == (1, True)
        assert request(cluster.control_address, body=KEEP) == 500
        assert content(cluster) == {"orders": [b"seed", b"kept"]}


def test_pytest_does_not_reset_while_another_run_uses_the_cluster(used):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        send_command(used.directory, json.dumps({"command": "configure", "settings": {}, "pid": other.pid}))
        with pytest.raises(millstream.ClusterError, match="another run of pytest"):
            used.reset()
    used.reset()
    assert content(used) == {"orders": [b"seed"]}
