"""The commands of the Docker image that have names of Kafka's tools, compared with these tools of Kafka 4.3."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.faults.cluster_scenario import create_topic
from support.mirrors import connected
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import leaders
from support.processes.confluent import deliver, producer
from support.toolchains.installs import ROOT
from support.toolchains.kafka_tools import Finished, KafkaTools
from support.waiting import wait_until

from millstream.broker.client.reassignments import running_moves

pytestmark = pytest.mark.toolchain
TIMEOUT_S = 60
UNKNOWN_DIRECTORY = "AAAAAAAAAAAAAAAAAAAAAQ"
Tool = Callable[..., Finished]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcess]:
    # A throttled follower receives one fetch before its throttle applies.
    settings = {"replica.fetch.max.bytes": "20000"}
    with ClusterProcess(tmp_path_factory.mktemp("cluster"), settings=settings) as running:
        create_topic(running.bootstrap, "t", 2, partitions=1)
        yield running


@pytest.fixture
def ours(cluster: ClusterProcess, tmp_path: Path) -> Tool:
    """Runs a command of the image."""

    def run(tool: str, *arguments: str) -> Finished:
        link = tmp_path / f"{tool}.sh"
        if not link.exists():
            link.symlink_to(ROOT / "docker/image/kafka-tool")
        cluster.wait_until_applied()  # the tools ask any node
        finished = subprocess.run(
            ["bash", link, "--bootstrap-server", cluster.bootstrap, *arguments],
            env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )
        return Finished(finished.returncode, finished.stdout, finished.stderr)

    return run


@pytest.fixture
def kafkas(kafka_tools: KafkaTools, cluster: ClusterProcess) -> Tool:
    def run(tool: str, *arguments: str) -> Finished:
        cluster.wait_until_applied()
        return kafka_tools.run(tool, "--bootstrap-server", cluster.bootstrap, *arguments, succeeds=False)

    return run


def write_json(path: Path, content: object) -> str:
    path.write_text(json.dumps(content))
    return str(path)


@pytest.mark.parametrize(
    ("command", "status"),
    [
        ("kafka-metadata-quorum describe --replication", 0),
        (f"kafka-metadata-quorum remove-controller --controller-id 9 --controller-directory-id {UNKNOWN_DIRECTORY}", 1),
        ("kafka-features describe", 0),
        ("kafka-features upgrade --feature transaction.version=2", 0),
        ("kafka-features downgrade --feature transaction.version=1 --dry-run", 0),
        ("kafka-features upgrade --metadata 4.1", 1),
        ("kafka-log-dirs --describe --topic-list t", 0),
        ("kafka-leader-election --election-type preferred --all-topic-partitions", 0),
        ("kafka-leader-election --election-type unclean --topic t --partition 0", 0),
        ("kafka-leader-election --election-type preferred --topic missing --partition 0", 1),
        ("kafka-configs --alter --entity-type topics --entity-name t --add-config cleanup.policy=[compact,delete]", 0),
        ("kafka-configs --describe --entity-type topics --entity-name t", 0),
        ("kafka-configs --alter --entity-type topics --entity-name t --add-config missing.setting=1", 1),
        ("kafka-configs --alter --entity-type users --entity-name a --add-config producer_byte_rate=1000", 0),
        ("kafka-configs --alter --entity-type users --entity-name a --add-config SCRAM-SHA-256=[password=secret]", 0),
        ("kafka-transactions list", 0),
    ],
)
def test_exit_status_is_that_of_kafkas_tool(command: str, status: int, ours: Tool, kafkas: Tool) -> None:
    tool, *arguments = command.split(" ")
    expected, found = kafkas(tool, *arguments), ours(tool, *arguments)
    assert (expected.status, found.status) == (status, status), expected.errors + found.output + found.errors


def test_outputs_that_scripts_read_are_those_of_kafkas_tools(ours: Tool, kafkas: Tool) -> None:
    ours("kafka-topics", "--create", "--if-not-exists", "--topic", "listed")
    assert ours("kafka-topics", "--list").lines == kafkas("kafka-topics", "--list").lines
    # Options of kafka-cluster follow the action.
    assert ours("kafka-cluster", "cluster-id").output.startswith("Cluster ID: ")

    # The values of the others can change at any time.
    stable = ("ClusterId", "LeaderId", "CurrentVoters", "CurrentObservers")
    status = ("kafka-metadata-quorum", "describe", "--status")
    found, expected = ours(*status).lines, kafkas(*status).lines
    assert [line.partition(" ")[0] for line in found] == [line.partition(" ")[0] for line in expected]
    assert [line for line in found if line.startswith(stable)] == [line for line in expected if line.startswith(stable)]


def test_partitions_are_moved_by_either_tool_with_the_files_of_the_other(
    ours: Tool, kafkas: Tool, cluster: ClusterProcess, tmp_path: Path
) -> None:
    reassign = "kafka-reassign-partitions"
    ours("kafka-topics", "--create", "--topic", "moved", "--partitions", "2", "--replication-factor", "2")
    topics = write_json(tmp_path / "topics.json", {"version": 1, "topics": [{"topic": "moved"}]})
    for proposes, moves, verifies, nodes in ((ours, kafkas, ours, "1,2"), (kafkas, ours, kafkas, "2,3")):
        proposed = proposes(reassign, "--generate", "--topics-to-move-json-file", topics, "--broker-list", nodes)
        assert proposed.lines[0] == "Current partition replica assignment"
        assert proposed.lines[2] == "Proposed partition reassignment configuration"
        plan = tmp_path / "plan.json"
        plan.write_text(proposed.lines[3])
        file = ("--reassignment-json-file", str(plan))

        started = moves(reassign, "--execute", *file, "--throttle", "10000000")
        assert started.lines[0] == "Current partition replica assignment"
        assert started.lines[-1] == "Successfully started partition reassignments for moved-0,moved-1"
        # If a move ends during `--verify`, the tool may ask a node that still has the former replicas.
        with connected(cluster.bootstrap) as client:
            wait_until(lambda: not running_moves(client))
        verified = verifies(reassign, "--verify", *file)
        assert verified.lines[:3] == [
            "Status of partition reassignment:",
            "Reassignment of partition moved-0 is completed.",
            "Reassignment of partition moved-1 is completed.",
        ]
        assert {node for _, isr in leaders(cluster, "moved").values() for node in isr} == {
            int(n) for n in nodes.split(",")
        }
        described = ours("kafka-configs", "--describe", "--entity-type", "brokers", "--entity-name", "2")
        assert "throttled" not in described.output


def test_move_is_listed_and_cancelled(ours: Tool, kafkas: Tool, cluster: ClusterProcess, tmp_path: Path) -> None:
    reassign = "kafka-reassign-partitions"
    ours("kafka-topics", "--create", "--topic", "slow", "--partitions", "1", "--replication-factor", "2")
    deliver(producer(cluster.bootstrap, batch_size=20_000), "slow", [{"value": bytes(10_000)} for _ in range(40)])
    ((_, before),) = leaders(cluster, "slow").values()
    moves = [{"topic": "slow", "partition": 0, "replicas": [*({1, 2, 3} - before)]}]
    file = ("--reassignment-json-file", write_json(tmp_path / "plan.json", {"version": 1, "partitions": moves}))

    assert ours(reassign, "--execute", *file, "--throttle", "1").status == 0
    assert [tool(reassign, "--execute", *file).status for tool in (ours, kafkas)] == [1, 1], "needs --additional"
    assert ours(reassign, "--verify", *file).lines == kafkas(reassign, "--verify", *file).lines
    assert ours(reassign, "--list").lines == kafkas(reassign, "--list").lines != ["No partition reassignments found."]

    assert ours(reassign, "--cancel", *file).status == 0
    assert ours(reassign, "--list").lines == kafkas(reassign, "--list").lines == ["No partition reassignments found."]
    wrong = write_json(tmp_path / "wrong.json", {"partitions": [{"topic": "slow", "partition": 0, "replicas": [9]}]})
    assert [tool(reassign, "--execute", "--reassignment-json-file", wrong).status for tool in (ours, kafkas)] == [1, 1]
