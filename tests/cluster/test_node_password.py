"""The nodes' password changes one node at a time, as in docs/operations/cluster-security.md."""

import re
import subprocess
import sys

import pytest
from support.waiting import wait_until

import millstream
from millstream.broker.config.security_settings import STANDARD_AUTHORIZER
from millstream.broker.tools.cli.app import run


@pytest.mark.exhaustive
def test_cluster_stays_healthy_while_its_nodes_change_to_a_second_user():
    with millstream.Cluster(3, secure=True, settings={"authorizer.class.name": STANDARD_AUTHORIZER}) as cluster:
        connection = ["-b", cluster.bootstrap, "--command-config", str(cluster.command_config)]
        sent = []

        def write():
            sent.extend(new := [str(len(sent) + number).encode() for number in range(9)])
            cluster.produce("orders", [(each, each) for each in new])

        def roll(pattern, replacement):
            for node in cluster.nodes:
                path = cluster.directory / f"node-{node}" / "node.properties"
                text, count = re.subn(pattern, replacement, path.read_text())
                assert count == 1
                path.write_text(text)
                cluster.stop(node)
                write()
                cluster.start(node)
                wait_until(lambda: run(["cluster", "health", *connection]) == 0, f"healthy with node {node}")

        cluster.create_topic("orders", partitions=3)
        roll("User:node;", "User:node;User:node-2;")
        command = [sys.executable, "-m", "millstream", "users", "set", "node-2", *connection]
        subprocess.run(command, input="second", text=True, check=True)
        roll('username="node" password="[^"]*"', 'username="node-2" password="second"')
        assert run(["users", "delete", "node", *connection]) == 0
        write()

        assert run(["cluster", "health", *connection]) == 0
        assert sorted(each.value for each in cluster.records("orders")) == sorted(sent)
