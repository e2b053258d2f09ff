"""Variants of a Millstream cluster: with security and metrics, with slow disks, or with more nodes."""

from __future__ import annotations

import http.client
import os
import subprocess
from contextlib import closing
from pathlib import Path

import trustme

from laboratory.cluster_servers import ClusterServers
from millstream.broker.client.acls import acls_for, create_acls
from millstream.broker.security import AclEffect, Operation, PatternType, Resource
from millstream.broker.tools.bench.cluster import TIMEOUT_S, BenchError, new_client

SYNC_DELAY_MS = 10
_DELAYING_LIBRARY = Path(__file__).resolve().parents[2] / "tests" / "support" / "faults" / "sick_host.c"


class SecureCluster(ClusterServers):
    """The load and replication use TLS with client certificates. The load's user has ACLs, and requests are counted.

    The suite itself is a super user on the listener without TLS."""

    def prepare(self) -> None:
        super().prepare()
        authority, trusted = trustme.CA(), self.directory / "authority.pem"
        authority.cert_pem.write_to_path(trusted)
        for name in ("node", "client"):
            issued = authority.issue_cert("127.0.0.1", common_name=name)
            issued.private_key_and_cert_chain_pem.write_to_path(self.directory / f"{name}.pem")
        (self.directory / "client.properties").write_text(
            f"security.protocol=SSL\nssl.truststore.location={trusted}\n"
            f"ssl.keystore.location={self.directory / 'client.pem'}\n"
        )
        for node in self.nodes:
            ports = {"PLAINTEXT": node.port, "SSL": node.place.tls_port, "CONTROLLER": node.place.controller_port}
            node.settings = node.settings | {
                "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL",
                "inter.broker.listener.name": "SSL",
                "ssl.keystore.location": str(self.directory / "node.pem"),
                "ssl.truststore.location": str(trusted),
                "ssl.client.auth": "required",
                "ssl.principal.mapping.rules": "RULE:^.*CN=([a-z]+).*$/$1/",
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:node;User:ANONYMOUS",
                "admin.port": str(node.place.admin_port),
            }

    def start(self) -> float:
        seconds = super().start()
        user, operations = (AclEffect.ALLOW, "User:client", "*"), (Operation.CREATE, Operation.WRITE, Operation.READ)
        with closing(new_client(self.bootstrap)) as client:
            create_acls(client, acls_for([user], [(Resource.TOPIC, "*")], operations, PatternType.LITERAL))
        for node in self.nodes:  # a node counts requests from its first scrape on
            with closing(http.client.HTTPConnection("127.0.0.1", node.place.admin_port, TIMEOUT_S)) as connection:
                connection.request("GET", "/metrics")
                if (status := connection.getresponse().status) != http.client.OK:
                    raise BenchError(f"/metrics was answered with status {status}")
        return seconds

    @property
    def load_options(self) -> dict[str, str]:
        return {
            "bootstrap_servers": ",".join(f"127.0.0.1:{node.place.tls_port}" for node in self.nodes),
            "command_config": str(self.directory / "client.properties"),
        }


class SlowSyncCluster(ClusterServers):
    """Every sync takes SYNC_DELAY_MS longer. The delays of concurrent syncs overlap. Needs a C compiler."""

    def prepare(self) -> None:
        super().prepare()
        library = self.directory / "sick_host.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, _DELAYING_LIBRARY, "-ldl"], check=True)
        (self.directory / "syncs").write_bytes(bytes(SYNC_DELAY_MS))
        for node in self.nodes:
            node.environment = {**os.environ, "LD_PRELOAD": str(library), "SICK_HOST": str(self.directory)}


class NineNodes(ClusterServers):
    size = 9


class ThirtyNodes(ClusterServers):
    size = 30
