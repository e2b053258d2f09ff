"""`millstream cluster run`: a command with a cluster of its own."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.application_tests import run_application_tests

from millstream.compiled import folder_of_subpackages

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


DEGRADED_TESTS = """
import os, pytest
from millstream.broker.tools.testing.surrounding_cluster import _ask_cluster

@pytest.fixture(scope="session")
def millstream_settings():
    return {"num.partitions": 2}

def test_degraded(millstream):
    ask = lambda **request: _ask_cluster(millstream.directory, **request)
    assert ask(command="describe")["serving"] == [1, 2]
    # Another worker ends its tests first.
    ask(command="configure", settings={"num.partitions": "2"}, pid=os.getppid())
    ask(command="release", pid=os.getppid())
    assert os.system("millstream topics create during --replication-factor 1") == 0
"""
DEGRADED_SCRIPT = """
set -e
millstream cluster "$0" 3
"$@"
millstream topics create after --replication-factor 1
millstream topics list
echo "starts of node 3: $(grep -c 'is for tests' "$MILLSTREAM_CLUSTER/node-3/node.log")"
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize("failure", ["kill", "pause"])
def test_pytest_leaves_nodes_and_settings_as_it_found_them(failure, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    (tmp_path / "test_application.py").write_text(DEGRADED_TESTS)
    around = [sys.executable, "-m", "millstream", "cluster", "run", "-n3", "--", "sh", "-c", DEGRADED_SCRIPT, failure]

    output = run_application_tests(tmp_path, around=around)

    assert re.findall(r"(?m)^(after|during) +(\d)", output) == [("after", "1"), ("during", "2")], output
    assert "starts of node 3: 1" in output
    assert ("node 3 gets millstream_settings only at its next start" in output) == (failure == "pause")


SETTINGS_THAT_CANNOT_APPLY = """
import os, pytest
from millstream import ClusterError
from millstream.broker.tools.testing.surrounding_cluster import SurroundingCluster

cluster = SurroundingCluster(os.environ["MILLSTREAM_CLUSTER"])
with pytest.raises(ClusterError, match="did not start"), cluster.configured({"setup.file": "missing.yaml"}, print):
    pass
cluster.create_topic("orders", replication_factor=2)
cluster.kill(2)
with cluster.configured({"num.partitions": 2}, print):
    assert cluster._running_nodes() == {1}
"""


@pytest.mark.exhaustive
def test_nodes_keep_running_when_they_refuse_the_settings_or_have_no_majority(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    around = [sys.executable, "-m", "millstream", "cluster", "run", "-n2", "--"]

    output = subprocess.check_output([*around, sys.executable, "-c", SETTINGS_THAT_CANNOT_APPLY], text=True)

    assert output == "node 1 gets millstream_settings only at its next start, because no majority of the nodes runs\n"


UPDATE_WHILE_RUNNING = """
import os, pathlib, re, urllib.error, urllib.request
from millstream.broker.client.control_socket import send_command

def restart():
    send_command(directory, "kill 1")
    print(send_command(directory, "start 1"))

def visit():
    url = re.search("metrics are at (.+)", (directory / "node-1/node.log").read_text())[1]
    try:
        print(urllib.request.urlopen(url).status)
    except urllib.error.HTTPError as error:
        print(error.read().decode().strip())

directory = pathlib.Path(os.environ["MILLSTREAM_CLUSTER"])
restart()
with open("millstream/broker/text/printing.py", "a") as loaded:
    print("NEW = 1", file=loaded)
with open("millstream/broker/extensions/console/__init__.py", "a") as not_loaded:
    print("from millstream.broker.text.printing import NEW", file=not_loaded)
visit()
restart()
visit()
"""


@pytest.mark.exhaustive
def test_console_and_start_of_a_node_ask_for_a_restart_when_the_program_was_updated(tmp_path, monkeypatch):
    packages, copy = ("broker", "protocol", "raft", "wal"), tmp_path / "millstream"
    shutil.copytree(sys.modules["millstream"].__path__[0], copy, ignore=shutil.ignore_patterns(*packages))
    for name in packages:
        shutil.copytree(Path(folder_of_subpackages(), name), copy / name)
    for variable in ("TMPDIR", "PYTHONPATH"):
        monkeypatch.setenv(variable, str(tmp_path))
    around = [sys.executable, "-m", "millstream", "cluster", "run", "--set", "admin.port=0", "--"]

    output = subprocess.check_output([*around, sys.executable, "-c", UPDATE_WHILE_RUNNING], cwd=tmp_path, text=True)

    start_before, console_before, start_after, console_after = output.splitlines()
    assert start_before == "node 1 is ready"
    assert re.search("files have changed .* restart this node", console_before)
    assert re.match("node 1 is ready.*files have changed .* restart it", start_after)
    assert console_after == "200"


def test_unknown_option_is_not_taken_for_the_command():
    command = [sys.executable, "-m", "millstream", "cluster", "run", "--topic", "orders", "--", "true"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 2
    assert "No such option" in done.stderr
