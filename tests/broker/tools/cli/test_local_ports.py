"""The ports of the HTTP servers of a local cluster, and what it says if it cannot have them."""

import socket
import subprocess
import sys

import pytest
from support.network.own_network import limit_ephemeral_ports
from support.processes.ports import free_run_of_ports

from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError
from millstream.broker.text.properties import read_properties_file
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.broker.tools.cli.cluster.local_ports import usual_registry_ports

REGISTRY = {"schema.registry.enable": "true"}
KEYS = ["schema.registry.port", "admin.port", "test.control.port"]


def three_nodes(directory, settings, **options):
    return LocalCluster(directory, node_count=3, first_port=0, settings={**REGISTRY, **settings}, **options)


def setting_of_nodes(directory, key):
    return [read_properties_file(str(directory / f"node-{node}" / "node.properties"))[key] for node in (1, 2, 3)]


@pytest.mark.parametrize("key", KEYS)
def test_nodes_use_the_chosen_port_and_those_after_it(key, tmp_path):
    first = free_run_of_ports(3)
    three_nodes(tmp_path, {key: str(first)}).close()
    assert setting_of_nodes(tmp_path, key) == [str(first + index) for index in range(3)]


@pytest.mark.own_network
def test_chosen_ports_are_not_used_where_any_free_port_would_do(tmp_path):
    limit_ephemeral_ports(50_000, 50_015)
    chosen = dict(zip(KEYS, ["50000", "50003", "50006"], strict=True))

    cluster = three_nodes(tmp_path, chosen)
    cluster.close()

    assert all(min(node.client_port, node.controller_port) > 50008 for node in cluster.plan)


def test_addresses_are_known_when_any_free_port_is_chosen(tmp_path):
    cluster = three_nodes(tmp_path, {"schema.registry.enable": "TRUE", "schema.registry.port": "0", "admin.port": "0"})
    cluster.close()
    assert cluster.consoles == [f"http://127.0.0.1:{port}" for port in setting_of_nodes(tmp_path, "admin.port")]
    assert len(set(cluster.schema_registry.split(","))) == 3


def test_only_the_registry_that_would_take_the_port_of_kafka_connect_moves():
    assert usual_registry_ports(8081, 2) == [8081, 8082]
    assert usual_registry_ports(8081, 3) == [8081, 8082, 8084]
    assert usual_registry_ports(8081, 5) == [8081, 8082, 8086, 8084, 8085]


@pytest.mark.parametrize("key", KEYS)
def test_port_in_use_is_refused_with_its_setting_before_any_file_is_written(key, tmp_path):
    first = free_run_of_ports(3)
    with (
        socket.create_server(("127.0.0.1", first + 2)),
        pytest.raises(ClientError, match=f"port {first + 2} is in use.* another {key}"),
    ):
        three_nodes(tmp_path, {key: str(first)}, is_secure=True)
    assert list(tmp_path.iterdir()) == []


def test_ports_that_overlap_or_do_not_exist_are_refused(tmp_path):
    first = free_run_of_ports(4)
    with pytest.raises(ClientError, match=f"would use port {first + 1} twice"):
        three_nodes(tmp_path, {"admin.port": str(first), "schema.registry.port": str(first + 1)})
    with pytest.raises(ConfigError, match="too high"):
        three_nodes(tmp_path, {"admin.port": "65535"})
    with pytest.raises(ConfigError, match=r"admin\.port"):
        three_nodes(tmp_path, {"admin.port": "any"})


def test_backslash_in_a_setting_reaches_the_nodes(tmp_path):
    three_nodes(tmp_path, {"broker.rack": r"row\1"}).close()
    assert setting_of_nodes(tmp_path, "broker.rack") == [r"row\1"] * 3


@pytest.mark.exhaustive
def test_node_that_refuses_its_start_is_reported_in_one_sentence(tmp_path):
    (tmp_path / "file").touch()
    command = [sys.executable, "-m", "millstream", "cluster", "start", "--data", str(tmp_path / "cluster")]
    command += ["--port", str(free_run_of_ports(6)), "--set", f"log.dirs={tmp_path / 'file'}", "--set", "admin.port=0"]

    outcome = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    assert outcome.returncode == 1
    assert "did not start: " in outcome.stderr
    assert "is a file" in outcome.stderr
    assert "Traceback" not in outcome.stderr
    assert "\\n" not in outcome.stderr
