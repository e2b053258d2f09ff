"""A test cluster beside the tools of real projects: their suite ends, reports truly, and leaves no process."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.application_tests import run_application_tests
from support.processes.ended import wait_until_ended

import millstream

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

SUITE = """
import multiprocessing, os, signal, sys
from concurrent.futures import ProcessPoolExecutor
import freezegun, pytest
from millstream import ClusterError

FORK = multiprocessing.get_context("fork")
POOL = ProcessPoolExecutor(1, FORK)
pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

@pytest.fixture(scope="session")
def millstream_settings():
    return {"schema.registry.enable": True, "num.partitions": 2}

@pytest.fixture(autouse=True)
def elsewhere(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

@freezegun.freeze_time("2020-01-01")
def test_frozen_clock(millstream):
    with pytest.raises(ClusterError, match="waited 0.05 s"):
        millstream.wait_for_group("nobody", timeout_s=0.05)
    millstream.silence("Heartbeat")
    millstream.silence("JoinGroup")
    millstream.clear_faults()

def test_pool_that_outlives_the_cluster(millstream):
    assert POOL.submit(abs, -1).result() == 1

def test_forked_processes_use_the_cluster_and_do_not_end_it(millstream, kafka_topic):
    def write():
        millstream.produce(kafka_topic, "tea")
        millstream.close()
    children = [FORK.Process(target=write) for _ in range(2)]
    for child in children:
        child.start()
    for child in children:
        child.join()
    assert len(millstream.records(kafka_topic)) == 2

@pytest.fixture
def hanging(millstream):
    millstream.topics()
    pid = int((millstream.directory / "node-1/data/.lock").read_text())
    os.kill(pid, signal.SIGSTOP)
    yield millstream
    os.kill(pid, signal.SIGCONT)

@pytest.mark.timeout(0.1, func_only=True)
def test_timeout(hanging):
    hanging.topics()

@pytest.mark.kafka_topic(3)
def test_after_the_timeout(millstream, kafka_topic):
    millstream.produce(kafka_topic, [(str(n), "tea", {"own": None}) for n in range(20)], headers=[("all", "x")])
    records = millstream.records(kafka_topic)
    assert {each.partition for each in records} == {0, 1, 2}
    assert records[0].headers == [("own", None), ("all", b"x")]

def test_settings_and_nodes(millstream, kafka_topic):
    control = os.environ.get("MILLSTREAM_CONTROL", millstream.control_address)
    millstream.kill(1)
    millstream.start()
    millstream.compact()
    assert millstream.control_address == control
    assert millstream.schema_registry.startswith("http://")
"""
CLUSTER_RUN = [sys.executable, "-m", "millstream", "cluster", "run", "--set", "num.partitions=1", "--"]


@pytest.mark.parametrize("around", [[], CLUSTER_RUN], ids=["pytest", "cluster run"])
def test_only_the_test_that_times_out_fails(around, tmp_path, monkeypatch):
    pytest.importorskip("freezegun")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    (tmp_path / "test_application.py").write_text(SUITE)

    output = run_application_tests(tmp_path, "-p", "pytest_timeout", "-W", "error", around=around)

    assert "1 failed, 5 passed" in output, output
    assert "FAILED test_application.py::test_timeout - Failed: Timeout" in output
    assert ("overrules num.partitions of millstream_settings" in output) == bool(around)


def test_pytest_does_not_warn_when_a_program_has_imported_millstream_before_it(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    # pytest does this for the package of each plugin, unless it is installed as a checkout.
    (tmp_path / "test_it.py").write_text("import pytest\ndef test(): pytest.register_assert_rewrite('millstream')")
    program = "import millstream, pytest, sys; sys.exit(pytest.main(['-W', 'error']))"

    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True)


FORKING_PROGRAM = """
import json, millstream, os, signal, sys
cluster = millstream.Cluster(directory="here").start()
os.chdir("/")
cluster.compact()
if os.fork():
    print(json.dumps(str(cluster.directory)), flush=True)
sys.stdin.read()
"""


def test_nodes_end_when_the_test_is_killed_and_its_child_lives_on(tmp_path):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", FORKING_PROGRAM], cwd=tmp_path, **pipes) as program:
        node = int(Path(json.loads(program.stdout.readline()), "node-1/data/.lock").read_text())
        program.kill()
        wait_until_ended(node, deadline_s=60)


INTERRUPTED_START = """
import millstream, signal
signal.signal(signal.SIGALRM, signal.default_int_handler)
with millstream.Cluster(nodes=2) as cluster:
    cluster.kill()
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.5)
        cluster.start(1)  # it waits for a majority
    except KeyboardInterrupt:
        print(cluster.start().topics())
"""


def test_cluster_takes_commands_after_an_interrupted_one():
    assert subprocess.check_output([sys.executable, "-c", INTERRUPTED_START]) == b"[]\n"


def test_cancelled_coroutine_leaves_no_node():
    async def scenario():
        async with millstream.AsyncCluster() as cluster:
            nodes.append(int((cluster.directory / "node-1/data/.lock").read_text()))
            asyncio.current_task().cancel()

    nodes = []
    with asyncio.Runner() as runner:
        with pytest.raises(asyncio.CancelledError):
            runner.run(scenario())
        with pytest.raises(ProcessLookupError):
            os.kill(nodes[0], 0)
