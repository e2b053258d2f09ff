"""The commands that a test runs reach its own cluster, whatever the shell names."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.application_tests import run_application_tests

import millstream
from millstream.broker.client.registry import RegistryClient
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.variables_for_tests import environment_of_test

CLUSTER_RUN = [sys.executable, "-m", "millstream", "cluster", "run"]
SCRIPT = """
set -e
millstream topics delete orders --if-exists
millstream schemas create orders-value order.avsc
millstream apply setup.yaml
echo '"tea"' | millstream produce orders
millstream consume orders
millstream health
millstream cluster kill 1
! millstream health
"""
TESTS = """
import os, subprocess, sys
import pytest

def command(*words):
    subprocess.run([sys.executable, "-m", "millstream", *words], check=True)

@pytest.fixture(scope="session")
def millstream_settings():
    return {"schema.registry.enable": True}

@pytest.fixture(scope="session")
def cleaned_up(millstream):
    yield
    command("topics", "delete", "orders", "--if-exists")

def test_shared_node(millstream, cleaned_up):
    command("apply", "setup.yaml")
    command("health")
    assert "prices" in millstream.topics()

@pytest.mark.millstream_cluster(nodes=1, shared_settings=False)
def test_own_cluster(monkeypatch, millstream_cluster):
    command("topics", "create", "own")
    assert millstream_cluster.topics() == ["own"]
    assert "SCHEMA_REGISTRY_URL" not in os.environ
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", "of-this-test:1")

def test_shared_node_again(kafka_bootstrap):
    assert os.environ["KAFKA_BOOTSTRAP_SERVERS"] == kafka_bootstrap
"""


@pytest.fixture
def real(tmp_path, monkeypatch):
    """A cluster that the shell names in every way. It must be unchanged after the test."""
    (tmp_path / "order.avsc").write_text('"string"')
    (tmp_path / "setup.yaml").write_text("topics: {prices: }\nschemas: {prices-value: order.avsc}")
    (tmp_path / "client.properties").write_text("security.protocol=SSL")
    with millstream.Cluster(settings={"schema.registry.enable": True}) as cluster:
        cluster.produce("orders", "one coffee")
        for name, value in {
            "MILLSTREAM_BOOTSTRAP_SERVERS": cluster.bootstrap,
            "KAFKA_BOOTSTRAP_SERVERS": cluster.bootstrap,
            "MILLSTREAM_SCHEMA_REGISTRY": cluster.schema_registry,
            "SCHEMA_REGISTRY_URL": cluster.schema_registry,
            "MILLSTREAM_CONTROL": cluster.control_address,
            "KAFKA_ADMIN_PORT": cluster.control_address.partition(":")[2],
            "MILLSTREAM_COMMAND_CONFIG": tmp_path / "client.properties",
            "TMPDIR": tmp_path,
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        }.items():
            monkeypatch.setenv(name, str(value))
        yield cluster
        assert set(cluster.topics()) <= {"orders", "_schemas"}
        assert [each.value for each in cluster.records("orders")] == [b"one coffee"]
        assert RegistryClient(cluster.schema_registry, timeout_s=60, tls=None).get("/subjects") == []


@pytest.mark.exhaustive
def test_commands_inside_cluster_run_reach_its_cluster_and_registry(real, tmp_path):
    command = [*CLUSTER_RUN, "--set", "schema.registry.enable=true", "--", "sh", "-c", SCRIPT]

    output = subprocess.check_output(command, cwd=tmp_path, text=True)

    assert "create schema prices-value" in output
    assert '"tea"\nThe node at 127.0.0.1:' in output and " serves clients.\nnode 1 was killed" in output


@pytest.mark.exhaustive
@pytest.mark.parametrize("around", [[], [*CLUSTER_RUN, "--"]], ids=["pytest", "cluster run"])
def test_commands_of_tests_and_fixtures_reach_the_cluster_of_the_fixture(real, around, tmp_path):
    (tmp_path / "test_application.py").write_text(TESTS)
    output = run_application_tests(tmp_path, around=around)
    assert "3 passed in" in output, output


CONFTEST = """
import os
import pytest

os.environ["SCHEMA_REGISTRY_URL"] = "mock://of-conftest"

@pytest.fixture(scope="session", autouse=True)
def own_variables():
    os.environ.update(KAFKA_TOPIC="of-fixture")
"""
TEST_OF_VARIABLES = """
import os

def test_variables(millstream):
    names = "SCHEMA_REGISTRY_URL", "KAFKA_TOPIC", "MILLSTREAM_COMMAND_CONFIG"
    assert [os.environ.get(name) for name in names] == ["mock://of-conftest", "of-fixture", ""]
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize("workers", [1, 0])
def test_variables_of_the_suite_stay_and_those_of_the_shell_are_removed(workers, tmp_path, monkeypatch):
    for name in ("SCHEMA_REGISTRY_URL", "MILLSTREAM_COMMAND_CONFIG"):
        monkeypatch.setenv(name, "of-the-shell")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_application.py").write_text(TEST_OF_VARIABLES)
    output = run_application_tests(tmp_path, f"--numprocesses={workers}")
    assert "1 passed in" in output, output


TEST_WITH_DOTENV = """
import os, pathlib, subprocess, sys

def load_dotenv():
    for line in pathlib.Path(".env").read_text().splitlines():
        os.environ.setdefault(*line.split("=", 1))

def command(*words):
    return subprocess.run([sys.executable, "-m", "millstream", *words], capture_output=True, text=True)

if not os.environ.get("LOADS_LATE"):
    load_dotenv()

def test_commands(millstream):
    load_dotenv()
    assert "the test's cluster has no schema registry" in command("schemas", "create", "a", "order.avsc").stderr
    assert command("topics", "create", "own").returncode == 0
    assert millstream.topics() == ["own"]
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("around", "loads_late"), [([], ""), ([], "yes"), ([*CLUSTER_RUN, "--"], "")], ids=["early", "late", "cluster run"]
)
def test_commands_ignore_the_real_cluster_of_a_dotenv_file(real, around, loads_late, tmp_path, monkeypatch):
    names = [
        "MILLSTREAM_BOOTSTRAP_SERVERS",
        "MILLSTREAM_SCHEMA_REGISTRY",
        "SCHEMA_REGISTRY_URL",
        "MILLSTREAM_COMMAND_CONFIG",
    ]
    (tmp_path / ".env").write_text("".join(f"{name}={os.environ[name]}\n" for name in names))
    for name in names:
        monkeypatch.delenv(name)
    monkeypatch.setenv("LOADS_LATE", loads_late)
    (tmp_path / "test_application.py").write_text(TEST_WITH_DOTENV)

    output = run_application_tests(tmp_path, around=around)

    assert "1 passed in" in output, output


@pytest.mark.slow
def test_schemas_uses_no_other_registry_when_the_cluster_of_the_test_has_none(broker, monkeypatch, capfd):
    monkeypatch.setenv("MILLSTREAM_TEST_CLUSTER", broker.bootstrap)
    assert run(["schemas", "list", "-b", broker.bootstrap]) == 2
    assert "the test's cluster has no schema registry" in capfd.readouterr().err


def changed(outer, **cluster):
    given = {"bootstrap": "test:1", "registry": "", "command_config": "", "directory": None}
    return environment_of_test(outer, **given | cluster)


EMPTY = {"MILLSTREAM_BOOTSTRAP_SERVERS": "", "MILLSTREAM_SCHEMA_REGISTRY": ""}


def test_registry_and_login_of_the_shell_are_removed_when_the_cluster_has_none():
    outer = {"SCHEMA_REGISTRY_URL": "real", "MILLSTREAM_SCHEMA_REGISTRY": "real", "MILLSTREAM_COMMAND_CONFIG": "real"}
    assert changed(outer) == {"KAFKA_BOOTSTRAP_SERVERS": "test:1", **EMPTY}


def test_produce_encodes_nothing_unasked_and_a_login_that_only_the_user_knows_stays():
    outer = {"MILLSTREAM_COMMAND_CONFIG": "own", "HOME": "/home"}
    registries = dict.fromkeys(["SCHEMA_REGISTRY_URL", "MILLSTREAM_TEST_REGISTRY"], "http://test:2")
    expected = {**outer, **EMPTY, **registries, "KAFKA_BOOTSTRAP_SERVERS": "test:1"}
    assert changed(outer, registry="http://test:2", command_config=None) == expected
