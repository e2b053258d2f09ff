"""The way of the README to a cluster, a benchmark and a failover, as it is printed there."""

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest
from style.source_files import ROOT
from support.processes.ports import free_run_of_ports

pytestmark = pytest.mark.exhaustive

# The lines of the result whose figures differ from run to run.
MEASURED = ("Rate", "Latency", "Failed", "Longest pause")


@pytest.fixture
def clone(tmp_path):
    """A folder like a clone in which everything is installed."""
    (tmp_path / ".venv" / "bin").mkdir(parents=True)
    (tmp_path / ".venv" / "bin" / "activate").write_text(f'PATH="{sys.prefix}/bin:$PATH"')
    (tmp_path / "scripts").mkdir()
    (tmp_path / "scripts" / "environment.sh").write_text(f'ensure_environment() {{ VENV="{sys.prefix}"; }}')
    shutil.copy(ROOT / "scripts" / "cluster", tmp_path / "scripts")
    return tmp_path


@contextmanager
def terminal(script, **options):
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["bash", "-ec", script], process_group=0, **pipes, **options) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)
            process.communicate()


def comparable(output):
    lines = [" ".join(line.split()) for line in output.splitlines()]
    return [
        re.sub(r" [\d,.]+( \S+)?( in partition .*)?$", "", line) if line.startswith(MEASURED) else line
        for line in lines
    ]


def test_benchmark_loses_nothing_while_a_node_is_killed(clone):
    section = (ROOT / "README.md").read_text().partition("\n## A cluster,")[2].partition("\n## ")[0]
    start, commands, shown = re.findall(r"```\w*\n(.*?)\n```", section, re.DOTALL)
    # Only the ports and the duration differ from what a reader has.
    commands = commands.replace("sleep 10;", "sleep 6;").replace("--duration 20s", "--duration 16s")
    port = free_run_of_ports(6)
    environment = {**os.environ, "MILLSTREAM_BOOTSTRAP_SERVERS": f"127.0.0.1:{port}", "PIP_NO_INDEX": "1"}

    with terminal(f"exec {start} --port {port} --set admin.port=0", cwd=clone) as cluster:
        assert cluster.stdout.readline() == "3 nodes are ready.\n"
        with terminal(commands.replace("9092", str(port)), cwd=clone, env=environment) as second:
            output = second.stdout.read()
            print(output)
            assert second.wait() == 0
        # A node that is down while the benchmark removes its topic keeps a copy. A busy machine may start it that late.
        is_back_in_time = "node 2 is ready" in output.partition("Reading the records back")[0]
        assert not (is_back_in_time and list(clone.glob("cluster-data/**/*-stray")))

    expected = comparable(shown)
    assert {"node 2 was killed", "Lost 0", "hello"} <= set(expected) and "start-node 2" in commands
    assert [line for line in comparable(output) if line in expected] == expected
