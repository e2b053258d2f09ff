"""`millstream cluster start`: starts three nodes, and other commands kill and start single ones."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from support.processes.console_client import ConsoleClient
from support.processes.ended import wait_until_ended
from support.processes.ports import free_run_of_ports
from support.waiting import is_readable

from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import Unreachable
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse

PATIENCE_S = 60.0
POLL_S = 0.1


class Running:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = free_run_of_ports(6)
        command = [sys.executable, "-m", "millstream", "cluster", "start", "--json"]
        errors = directory.with_suffix(".errors")
        with errors.open("wb") as stderr:
            self.process = subprocess.Popen(
                [*command, "--data", str(directory), "--port", str(self.port)],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=stderr,
            )
        assert self.process.stdout is not None
        readable = is_readable(self.process.stdout, PATIENCE_S)
        line = self.process.stdout.readline() if readable else b""
        assert line, f"the cluster did not become ready:\n{errors.read_text()}"
        self.ready = json.loads(line)

    def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-m", "millstream", "cluster", *arguments, "--data", str(self.directory)],
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )

    def brokers(self, node_id: int) -> set[int]:
        connection = Connection("127.0.0.1", self.port + node_id - 1, timeout_s=PATIENCE_S)
        return {broker.node_id for broker in connection.send(MetadataRequest(topics=[]), MetadataResponse).brokers}

    def wait_until_node_knows(self, node_id: int, *brokers: int) -> None:
        """A node that is ready may receive the registrations of the others a moment later."""
        deadline = time.monotonic() + PATIENCE_S
        while (found := self.brokers(node_id)) != set(brokers):
            assert time.monotonic() < deadline, f"node {node_id} knows {found}"
            time.sleep(POLL_S)  # polls another process

    def end(self) -> int:
        self.process.send_signal(signal.SIGINT)
        try:
            return self.process.wait(PATIENCE_S)
        finally:
            assert self.process.stdout is not None
            self.process.stdout.close()


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Running]:
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))  # commands can find no other cluster by its address
    cluster = Running(tmp_path / "cluster")
    yield cluster
    if cluster.process.poll() is None:
        cluster.end()


@pytest.mark.exhaustive
def test_single_nodes_are_killed_and_started_and_all_stop_together(running: Running) -> None:
    assert running.ready["bootstrap"] == ",".join(f"127.0.0.1:{running.port + i}" for i in range(3))
    running.wait_until_node_knows(1, 1, 2, 3)
    assert len(ConsoleClient(running.ready["console"]).view("/")["nodes"]) == 3

    assert running.command("kill", "2").stdout == "node 2 was killed\n"
    refused = running.command("start-node", "7")
    assert refused.returncode == 1
    assert "N is one of 1, 2, 3" in refused.stderr
    assert running.command("start-node", "2").stdout == "node 2 is ready\n"
    running.wait_until_node_knows(2, 1, 2, 3)
    assert "already running" in running.command("start-node", "2").stderr

    assert running.end() == 0
    assert "ERROR" not in (running.directory / "node-1" / "node.log").read_text()
    with pytest.raises(Exception, match="cannot connect to a broker"):
        running.brokers(1)
    assert "no cluster is running" in running.command("kill", "1").stderr


@pytest.mark.exhaustive
def test_node_without_a_majority_names_the_nodes_that_are_missing(running: Running) -> None:
    for node in "123":
        running.command("kill", node)
    assert running.command("start-node", "2").stdout == (
        "node 2 waits for a majority of the nodes: also start node 1 or 3\n"
    )
    assert running.command("start-node", "3").stdout == "node 3 is ready\n"

    def is_node_2_ready() -> bool:
        with suppress(Unreachable):
            return running.brokers(2) >= {2, 3}
        return False

    while not is_node_2_ready():
        time.sleep(POLL_S)  # polls another process until the test's timeout


def test_internal_topics_are_summarised_in_one_line(running: Running) -> None:
    for arguments in ("topics create orders", "groups reset-offsets billing -t orders --to-earliest --execute"):
        assert run([*arguments.split(), "-b", running.ready["bootstrap"]]) == 0
    screen = running.directory.with_suffix(".errors")

    while "internal topics: 50 partitions" not in screen.read_text():
        assert "__consumer_offsets" not in screen.read_text()
        time.sleep(POLL_S)  # polls another process until the test's timeout
    assert "orders-0: leader" in screen.read_text()


@pytest.mark.exhaustive
def test_nodes_exit_when_the_process_that_started_them_is_killed(running: Running) -> None:
    nodes = _children(running.process.pid)
    assert len(nodes) == 3
    assert running.command("pause", "3").stdout == "node 3 is paused\n"
    running.process.kill()
    running.process.wait(PATIENCE_S)
    for pid in nodes:
        wait_until_ended(pid, deadline_s=PATIENCE_S)


def kill_from(directory: Path, bootstrap: str, *options: str, command: str = "kill") -> str:
    """What the command prints for node 1, with `directory` as the working directory."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MILLSTREAM_")}
    done = subprocess.run(
        [sys.executable, "-m", "millstream", "cluster", command, "1", *options],
        cwd=directory,
        env=environment | {"KAFKA_BOOTSTRAP_SERVERS": bootstrap},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
    )
    return done.stdout + done.stderr


@pytest.mark.exhaustive
def test_cluster_is_found_by_its_address_even_while_that_node_is_down(running: Running, tmp_path: Path) -> None:
    assert kill_from(tmp_path, running.ready["bootstrap"]) == "node 1 was killed\n"
    assert kill_from(tmp_path, f"localhost:{running.port}", command="start-node") == "node 1 is ready\n"

    assert running.end() == 0
    assert list((tmp_path / "tmp").iterdir()) == []


@pytest.mark.exhaustive
def test_cluster_is_left_alone_when_the_command_may_mean_another(running: Running, tmp_path: Path) -> None:
    own, nodes = running.ready["bootstrap"], _children(running.process.pid)
    [by_address] = (tmp_path / "tmp").iterdir()
    (tmp_path / "project" / "cluster-data").mkdir(parents=True)

    answers = [
        kill_from(tmp_path, ""),  # the default port
        kill_from(tmp_path, f"127.0.0.2:{running.port}"),
        kill_from(tmp_path, own, "--data", "cluster-data"),
        kill_from(tmp_path / "project", own),
    ]
    by_address.chmod(0o777)
    answers.append(kill_from(tmp_path, own))

    assert all("no cluster is running" in each for each in answers), answers
    assert _children(running.process.pid) == nodes


@pytest.mark.exhaustive
def test_address_of_a_killed_cluster_does_not_lead_to_the_next_in_its_directory(
    running: Running, tmp_path: Path
) -> None:
    nodes = _children(running.process.pid)
    running.process.kill()
    running.end()
    for pid in nodes:
        wait_until_ended(pid, deadline_s=PATIENCE_S)
    running.directory.rename(tmp_path / "former")
    other = Running(running.directory)
    try:
        assert "no cluster is running" in kill_from(tmp_path, running.ready["bootstrap"])
        assert kill_from(tmp_path, other.ready["bootstrap"]) == "node 1 was killed\n"
    finally:
        other.end()


def _children(pid: int) -> list[int]:
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
