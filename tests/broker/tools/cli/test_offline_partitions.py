"""Commands about many partitions, while one of them has no leader."""

from __future__ import annotations

import json
import re

import pytest
from support.processes.console_client import ConsoleClient, console_url
from support.waiting import pause, wait_until

import millstream
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.exhaustive


def test_other_partitions_are_shown_when_one_has_no_leader(capfd: pytest.CaptureFixture[str]) -> None:
    with millstream.Cluster(nodes=3) as cluster:
        address = ["-b", cluster.bootstrap]
        run(["topics", "create", "orders", "--partitions", "3", "--replication-factor", "1", *address])
        with connected(cluster.bootstrap) as client:
            commit_offsets(client, "billing", {("orders", index): 0 for index in range(3)})
        cluster.kill(cluster.leader("orders", 1))
        with connected(cluster.bootstrap) as client:  # to the node that the commands ask, too
            while all(partition.leader_id >= 0 for partition in client.topics(["orders"])[0].partitions):
                pause()  # the test's timeout ends it
        capfd.readouterr()

        assert run(["groups", "describe", "billing", "--json", *address]) == 0
        [described] = json.loads(capfd.readouterr().out)
        assert [(each["committed"], each["end"], each["lag"]) for each in described["offsets"]] == [
            (0, 0, 0),
            (0, None, None),
            (0, 0, 0),
        ]
        assert [each["kind"] for each in described["causes"]] == ["no_leader"]
        assert described["lag"] is None

        assert run(["transactions", "find-hanging", "orders", *address]) == 0
        assert "Left out 1 partition without a leader" in capfd.readouterr().err

        assert run(["groups", "reset-offsets", "--all-groups", "--all-topics", "--beyond-end", *address]) == 1
        assert "without a leader were left out: orders-1" in capfd.readouterr().err


def test_lists_warn_and_the_overview_names_the_cause_when_a_coordinator_is_dead(capfd):
    single = {"offsets.topic.replication.factor": 1, "transaction.state.log.replication.factor": 1}
    with millstream.Cluster(nodes=3, settings={"admin.port": 0, **single}) as cluster:
        address = ["-b", cluster.bootstrap]
        for topic in ("__consumer_offsets", "__transaction_state"):
            assert run(["topics", "create", topic, "--replica-assignment", "1,3", *address]) == 0
        cluster.create_topic("orders", replication_factor=3)
        with connected(cluster.bootstrap) as client:
            for group in "ab":  # one on each coordinator
                commit_offsets(client, group, {("orders", 0): 0})
        assert run(["groups", "list", *address]) == 0
        assert "may be missing" not in capfd.readouterr().err
        cluster.kill(3)
        console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
        wait_until(lambda: "Without a leader" in console.page("/"))
        address = ["-b", console.view("/")["nodes"][0]["address"]]

        for command in ("groups", "transactions"):
            assert run([command, "list", *address]) == 1
            assert "may be missing" in capfd.readouterr().err
        for command in (["reset-offsets", "--all-topics", "--to-earliest", "--execute"], ["delete"]):
            assert run(["groups", *command, "--all-groups", *address]) == 1
            assert "groups without a coordinator were left out" in capfd.readouterr().err
        [red] = re.findall('<ul class="problem">(.*?)</ul>', console.page("/"))
        assert red.startswith("<li>Node 3 is not available")
        assert "Without a leader" not in red
