"""`millstream config example`: the printed configuration works without changes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.ports import free_run_of_ports
from support.waiting import wait_until

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.config import BrokerConfig
from millstream.broker.text.properties import parse_properties
from millstream.broker.tools.cli.app import run

WAIT_S = 60


def printed(capsys: pytest.CaptureFixture[str], *arguments: str) -> list[str]:
    """The text of each configuration file that the command prints."""
    assert run(["config", "example", *arguments]) == 0
    return capsys.readouterr().out.split("\n\n")


def test_secure_example_needs_the_hosts(capsys):
    assert run(["config", "example", "--secure"]) == 2
    assert "add --hosts" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [["--nodes", "3"], ["--hosts", "a.example, b.example, c.example"]])
def test_example_is_a_valid_configuration_for_each_node(
    capsys: pytest.CaptureFixture[str], arguments: list[str]
) -> None:
    files = printed(capsys, *arguments)
    configs = [BrokerConfig.from_properties(parse_properties(text, origin="example")) for text in files]

    assert [config.node_id for config in configs] == [1, 2, 3]
    assert len({config.controller_quorum_voters for config in configs}) == 1
    # The example for several hosts has neither TLS nor a login, and the only warning says so.
    warnings = [warning for config in configs for warning in config.warnings]
    assert all("listener.security.protocol.map" in warning for warning in warnings), warnings
    assert {config.default_replication_factor for config in configs} == {3}


def brokers_seen_by(port: int) -> list[int]:
    client = Client(Bootstrap([("127.0.0.1", port)], WAIT_S))
    try:
        return client.brokers()
    finally:
        client.close()


@pytest.mark.exhaustive
def test_example_files_start_a_cluster(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    first_port = free_run_of_ports(6)
    names = []
    for text in printed(capsys, "--nodes", "3", "--port", str(first_port)):
        names.append(text.split()[1].removesuffix("."))
        (tmp_path / names[-1]).write_text(text)

    command = [sys.executable, "-m", "millstream", "serve", "--json", "--config"]
    nodes = [subprocess.Popen([*command, name], cwd=tmp_path, stdout=subprocess.PIPE) for name in names]
    try:
        for node in nodes:
            assert node.stdout is not None
            assert node.stdout.readline().startswith(b"{")
        # A node is ready before it has seen the registration of the last one.
        wait_until(lambda: brokers_seen_by(first_port) == [1, 2, 3], "the nodes form one cluster")
    finally:
        for node in nodes:
            node.kill()
            node.communicate()
