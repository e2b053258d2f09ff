"""Kerberos between nodes and in the command line. test_security.py has the clients."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.secure_broker import SERVICE, kerberos_login
from support.toolchains.kerberos import REALM, KerberosServer

pytestmark = pytest.mark.toolchain


@pytest.fixture(scope="module")
def kerberos(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KerberosServer]:
    with KerberosServer(tmp_path_factory.mktemp("kerberos")) as server:
        yield server


class KerberosCluster(ClusterProcess):
    """All listeners need a login with Kerberos, also those of the controllers."""

    def __init__(self, directory: Path, kerberos: KerberosServer) -> None:
        login = kerberos_login(kerberos, SERVICE)
        super().__init__(
            directory,
            count=2,
            settings={
                "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
                "inter.broker.listener.name": "PLAINTEXT",
                "listener.name.plaintext.gssapi.sasl.jaas.config": login,
                "listener.name.controller.gssapi.sasl.jaas.config": login,
                "sasl.kerberos.service.name": "kafka",
            },
        )
        for node in self.nodes.values():
            node.environment = kerberos.environment

    def wait_until_joined(self) -> None:
        """Does nothing, because it would need a login. The test's client waits for the nodes."""


def test_nodes_and_commands_log_in_with_kerberos(kerberos: KerberosServer, tmp_path: Path) -> None:
    """GSSAPI is the default mechanism everywhere, as in Kafka."""
    config = tmp_path / "client.properties"
    config.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.jaas.config={kerberos_login(kerberos, 'alice')}\n")

    with KerberosCluster(tmp_path / "cluster", kerberos) as cluster:

        def millstream(*arguments: str) -> subprocess.CompletedProcess[str]:
            server = ["--bootstrap-server", cluster.bootstrap, "--command-config", str(config)]
            command = [sys.executable, "-m", "millstream", *arguments, *server]
            return subprocess.run(command, capture_output=True, text=True, env=kerberos.environment)

        created = millstream("topics", "create", "orders", "--replication-factor", "2")
        assert created.returncode == 0, created.stderr
        assert "2" in millstream("topics", "describe", "orders").stdout
        config.write_text(config.read_text().replace(f"alice@{REALM}", f"nobody@{REALM}"))
        refused = millstream("topics", "list")
        assert refused.returncode != 0
        assert f"nobody@{REALM} from " in refused.stderr


def test_broker_without_the_key_of_its_principal_does_not_start(kerberos: KerberosServer, tmp_path: Path) -> None:
    login = kerberos_login(kerberos, SERVICE).replace(SERVICE + "@", "kafka/elsewhere@")
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "inter.broker.listener.name": "SASL_PLAINTEXT"}
    broker = BrokerProcess(tmp_path, settings | {"listener.name.sasl_plaintext.gssapi.sasl.jaas.config": login})
    broker.environment = kerberos.environment
    with pytest.raises(AssertionError, match="No key table entry found for kafka/elsewhere"):
        broker.start()
