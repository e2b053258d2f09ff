"""`millstream config example`: prints a complete configuration for each node of a cluster."""

from __future__ import annotations

from typing import Annotated

import typer

from millstream.broker.text.hosts import host_and_port, parse_host

app = typer.Typer(no_args_is_help=True, help="Print a complete example configuration.")

LOCAL_HOST = "127.0.0.1"
# The files and the users are those of docs/operations/cluster-security.md.
SECURITY = """\
# TLS: one certificate for all hosts, with the name CN=node, and the authority that has signed it.
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL
ssl.keystore.location=/etc/millstream/node.pem
ssl.truststore.location=/etc/millstream/authority.pem
# Controllers know each other by that certificate.
listener.name.controller.ssl.client.auth=required
# Clients and brokers have passwords. Replace NODE_PASSWORD, and create the users node and admin before the first start.
sasl.enabled.mechanisms=SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=\\
    org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="NODE_PASSWORD";
# Other users may do only what an ACL allows.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:node;User:CN=node
# Health checks, metrics and the console, on loopback.
admin.port=9644
"""


@app.callback()
def _group() -> None:
    """An empty callback. Without one, typer would drop the name `example`, because it is the only subcommand."""


@app.command("example")
def example(
    nodes: Annotated[
        int, typer.Option("--nodes", "-n", min=1, max=99, help="Number of nodes, all on this machine.")
    ] = 3,
    hosts: Annotated[
        str | None, typer.Option("--hosts", metavar="HOST,HOST", help="Run one node on each of these hosts instead.")
    ] = None,
    port: Annotated[
        int, typer.Option("--port", min=1, max=65000, help="First port. The ports after it are used too.")
    ] = 9092,
    secure: Annotated[
        bool,
        typer.Option("--secure", help="Add TLS, passwords and ACLs. It needs --hosts, and a certificate for them."),
    ] = False,
) -> None:
    """Print a properties file for each node of a cluster.

    Save each part as the file that its first line names, and start every node with its own file.

    \b
    Examples:
      millstream config example --nodes 3
      millstream config example --hosts kafka-1.example,kafka-2.example,kafka-3.example
      millstream config example --hosts kafka-1,kafka-2,kafka-3 --secure
    """
    if secure and hosts is None:
        raise typer.BadParameter(
            "add --hosts. To try it on this machine, run `millstream cluster start --secure`", param_hint="--secure"
        )
    if hosts is None:
        texts = local_cluster(nodes, port)
    else:
        names = [parse_host(host) for host in hosts.split(",") if host.strip()]
        if not names or len(set(names)) < len(names):
            raise typer.BadParameter("name a different host for each node", param_hint="--hosts")
        texts = cluster_of(names, port, "SASL_SSL" if secure else "PLAINTEXT")
    print("\n".join(texts), end="")


def local_cluster(node_count: int, first_port: int) -> list[str]:
    """The text of each node's file. The ports of the controllers follow those of the brokers."""
    client_ports = range(first_port, first_port + node_count)
    controllers = [f"{LOCAL_HOST}:{port + node_count}" for port in client_ports]
    return [
        _properties(
            node_id,
            controllers,
            data=f"data/node-{node_id}",
            listeners=f"listeners=PLAINTEXT://{LOCAL_HOST}:{port},CONTROLLER://{controllers[node_id - 1]}",
        )
        for node_id, port in enumerate(client_ports, 1)
    ]


def cluster_of(hosts: list[str], port: int, listener: str) -> list[str]:
    """The text of each node's file, with one node on each host. Clients and brokers connect to `listener`."""
    controllers = [host_and_port(host, port + 1) for host in hosts]
    return [
        _properties(
            node_id,
            controllers,
            data="/var/lib/millstream",
            listeners=f"""\
# On all network interfaces. Clients and other brokers connect to the advertised address.
listeners={listener}://:{port},CONTROLLER://:{port + 1}
advertised.listeners={listener}://{host_and_port(host, port)}""",
            listener=listener,
        )
        for node_id, host in enumerate(hosts, 1)
    ]


def _properties(node_id: int, controllers: list[str], *, data: str, listeners: str, listener: str = "PLAINTEXT") -> str:
    voters = ",".join(f"{voter}@{address}" for voter, address in enumerate(controllers, 1))
    text = f"""\
# node-{node_id}.properties. Start this node with: millstream serve --config node-{node_id}.properties
node.id={node_id}
process.roles=broker,controller
log.dirs={data}
{listeners}
inter.broker.listener.name={listener}
controller.listener.names=CONTROLLER
# The same on all nodes.
controller.quorum.voters={voters}
"""
    if len(controllers) >= 3:
        text += """\
# Topics get 3 replicas. A record with acks=all is on 2 of them before it is acknowledged.
default.replication.factor=3
offsets.topic.replication.factor=3
min.insync.replicas=2
"""
    return text + (SECURITY if listener == "SASL_SSL" else "")
