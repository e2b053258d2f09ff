"""The commands of an operator, on a cluster of four nodes: health, and moving partitions."""

from __future__ import annotations

import io
import json
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import deliver, producer, read_partition
from support.waiting import pause, wait_until

from millstream.broker.client.configs import describe_configs
from millstream.broker.client.reassignments import reassign, running_moves
from millstream.broker.extensions.backup.manifest import read_manifest
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
)

TIMEOUT_S = 60.0
Run = Callable[..., Any]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcess]:
    settings = {"min.insync.replicas": "2", "auto.leader.rebalance.enable": "false"}
    with ClusterProcess(tmp_path_factory.mktemp("cluster"), 4, settings) as running:
        yield running


@pytest.fixture
def millstream(cluster: ClusterProcess, capfd: pytest.CaptureFixture[str]) -> Run:
    """Runs a command and checks its exit code. Returns its JSON, or its messages if it has none."""

    def call(*arguments: str, code: int = 0) -> Any:
        capfd.readouterr()
        exit_code = run([*arguments, "-b", cluster.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output
        if arguments[:2] == ("topics", "create"):
            cluster.wait_until_applied()  # the controller has answered, and the next command may ask another node
        return json.loads(output.out) if "--json" in arguments else output.out + output.err

    return call


def health_after(millstream: Run, holds: Callable[[dict[str, Any]], object], *, code: int) -> dict[str, Any]:
    """The health of the cluster when `holds` is true for it: nodes notice a failure a little later."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            found: dict[str, Any] = millstream("cluster", "health", "--json", code=code)
        except AssertionError:
            found = {}
        if found and holds(found):
            return found
        assert time.monotonic() < deadline, found
        time.sleep(0.1)  # polls other processes


def partitions_of(health, problem):
    kind = f"partitions_{problem}"
    return [name for each in health["findings"] if each["kind"] == kind for name in each["partitions"]]


def replicas(millstream: Run, topic: str) -> list[list[int]]:
    (described,) = millstream("topics", "describe", topic, "--json")
    return [partition["replicas"] for partition in described["partitions"]]


@pytest.mark.exhaustive
def test_health_names_the_worst_problem_of_each_partition(cluster: ClusterProcess, millstream: Run) -> None:
    millstream("topics", "create", "three", "--partitions", "1")
    millstream("topics", "create", "two", "--partitions", "1", "-r", "2")
    millstream("topics", "create", "one", "--partitions", "4", "-r", "1")
    millstream("partitions", "move", "three", "two", "--to", "1,2,3", "--execute")
    millstream("partitions", "move", "two", "--to", "1,3", "--execute")
    partitions = health_after(millstream, lambda found: found["healthy"], code=0)["partition_count"]
    assert partitions >= 6
    assert f"is healthy: 4 nodes, {partitions} partitions." in millstream("cluster", "health")

    cluster.nodes[3].kill()
    found = health_after(millstream, lambda found: partitions_of(found, "offline"), code=1)

    # Other tests have created topics, too.
    problems = {
        problem: [name for name in partitions_of(found, problem) if name.startswith(("three-", "two-", "one-"))]
        for problem in ("offline", "under_min_isr", "under_replicated")
    }
    unavailable = [each["node"] for each in found["findings"] if each["kind"] == "node_unavailable"]
    assert (found["healthy"], found["nodes"], unavailable) == (False, [1, 2, 4], [3])
    assert (problems["under_replicated"], problems["under_min_isr"]) == (["three-0"], ["two-0"])
    assert len(problems["offline"]) == 1
    shown = millstream("cluster", "health", code=1)
    assert "Node 3 is not available. Start it." in shown
    assert re.search(r"so that writes with acks=all fail \(\d+ partitions?\): .*\btwo-0\b", shown)
    cluster.start_stopped_nodes()
    health_after(millstream, lambda found: found["healthy"], code=0)


@pytest.mark.exhaustive
def test_added_node_gets_its_share_while_clients_write(cluster: ClusterProcess, millstream: Run) -> None:
    cluster.nodes[4].stop()
    millstream("topics", "create", "spread", "--partitions", "8")
    cluster.start_stopped_nodes()
    client = producer(cluster.bootstrap)
    deliver(client, "spread", [{"value": bytes(100_000), "partition": index % 8} for index in range(40)])
    preview = millstream("partitions", "balance", "--json")
    assert (preview["executed"], preview["bytes"] > 1_000_000) == (False, True)
    assert not any(4 in one for one in replicas(millstream, "spread"))

    client.produce("spread", b"during the move", partition=0)
    millstream("partitions", "balance", "--execute", "--throttle", "100000000")
    assert client.flush(TIMEOUT_S) == 0

    everything = millstream("topics", "describe", "--json")
    counts = Counter(node for topic in everything for one in topic["partitions"] for node in one["replicas"])
    assert max(counts.values()) - min(counts.values()) <= 1, counts
    assert "No partition has to move" in millstream("partitions", "balance")
    assert len(read_partition(cluster.bootstrap, "spread")) == 6
    assert "throttled" not in millstream("configs", "describe", "topic", "spread")
    assert "throttled" not in millstream("configs", "describe", "broker", "4")


@pytest.mark.exhaustive
def test_drained_node_has_no_partitions(cluster: ClusterProcess, millstream: Run) -> None:
    millstream("topics", "create", "drained", "--partitions", "4")
    millstream("partitions", "drain", "2", "--execute")
    everything = millstream("topics", "describe", "--json")
    assert not [topic for topic in everything for one in topic["partitions"] if 2 in one["replicas"]]
    assert "needs 3 nodes" in millstream("partitions", "move", "drained", "--to", "1,2", code=1)
    assert "there is no node 22" in millstream("partitions", "drain", "22", code=1)


@pytest.mark.exhaustive
def test_drain_also_moves_a_topic_that_is_created_meanwhile(cluster: ClusterProcess, millstream: Run) -> None:
    millstream("topics", "create", "early", "--replica-assignment", "2")
    deliver(producer(cluster.bootstrap), "early", [{"value": bytes(500_000)} for _ in range(10)])

    def create_topic() -> None:
        assignment = CreatableReplicaAssignment(partition_index=0, broker_ids=[2])
        late = CreatableTopic(name="late", num_partitions=-1, replication_factor=-1, assignments=[assignment])
        with connected(cluster.bootstrap) as client:
            wait_until(lambda: running_moves(client))
            client.send_to_any(CreateTopicsRequest(topics=[late], timeout_ms=30_000), CreateTopicsResponse)
            reassign(client, {}, throttle=0)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(create_topic)
        result = millstream("partitions", "drain", "2", "--throttle", "1", "--execute", "--json")

    assert {"early", "late"} <= {move["topic"] for move in result["partitions"]}
    cluster.wait_until_applied()
    assert 2 not in replicas(millstream, "late")[0]


@pytest.mark.exhaustive
def test_unregister_refuses_an_only_replica_and_its_advice_keeps_the_records(
    cluster: ClusterProcess, millstream: Run
) -> None:
    millstream("partitions", "drain", "4", "--execute")
    millstream("topics", "create", "alone", "--replica-assignment", "4,1")
    millstream("topics", "create", "copied", "--replica-assignment", "4:1")
    deliver(producer(cluster.bootstrap), "alone", [{"value": b"kept", "partition": 0}])
    cluster.nodes[4].stop()
    for node in (1, 2, 3):
        with connected(cluster.nodes[node].bootstrap) as client:
            wait_until(lambda: 4 not in client.brokers())

    refused = millstream("cluster", "unregister", "4", code=1)
    said = millstream("cluster", "unregister", "4", "--accept-loss")

    cluster.nodes[4].start()
    assert "has the only replica of alone-0. " in refused
    assert "a replica is missing of copied-0. " in said
    cluster.wait_until_applied()
    millstream("partitions", "drain", "4", "--execute")
    assert [record.value() for record in read_partition(cluster.bootstrap, "alone")] == [b"kept"]


@pytest.mark.exhaustive
def test_replicas_are_added_and_a_throttled_move_is_cancelled(cluster: ClusterProcess, millstream: Run) -> None:
    millstream("topics", "create", "slow", "--partitions", "1", "-r", "1")
    records = [{"value": bytes(500_000)} for _ in range(10)]
    deliver(producer(cluster.bootstrap), "slow", records)
    (before,) = replicas(millstream, "slow")
    target = str(before[0] % 4 + 1)
    nodes = {node: {"follower.replication.throttled.rate": "1"} for node in "1234"}
    for node, settings in nodes.items():
        for key, value in settings.items():
            millstream("configs", "alter", "broker", node, "--set", f"{key}={value}")
    millstream("configs", "alter", "topic", "slow", "--set", f"follower.replication.throttled.replicas=0:{target}")
    cluster.wait_until_applied()
    start_move(cluster, "slow", [int(target)])

    assert "1 partition still moving" in millstream("partitions", "balance", code=1)
    deliver(producer(cluster.bootstrap, acks="all"), "slow", [{"value": b"not delayed by min.insync.replicas"}])
    assert millstream("partitions", "cancel", "--json") == {"cancelled": ["slow-0"]}

    assert replicas(millstream, "slow") == [before]
    assert "throttled" in millstream("configs", "describe", "broker", target), "an operator has set it"
    millstream("configs", "alter", "topic", "slow", "--delete", "follower.replication.throttled.replicas")
    for node in nodes:
        millstream("configs", "alter", "broker", node, "--delete", "follower.replication.throttled.rate")
    millstream("partitions", "move", "slow", "--replicas", "3", "--execute")
    assert [len(one) for one in replicas(millstream, "slow")] == [3]


@pytest.mark.exhaustive
def test_move_fails_when_someone_else_cancels_it(cluster: ClusterProcess, millstream: Run) -> None:
    millstream("topics", "create", "stopped", "--replica-assignment", "1")
    deliver(producer(cluster.bootstrap), "stopped", [{"value": bytes(500_000)} for _ in range(10)])

    def cancel() -> None:
        with connected(cluster.bootstrap) as client:
            wait_until(lambda: running_moves(client))
            reassign(client, {("stopped", 0): None})

    with ThreadPoolExecutor(1) as pool:
        pool.submit(cancel)
        said = millstream("partitions", "move", "stopped", "--to", "2", "--throttle", "1", "--execute", code=1)

    assert "1 of 1 partition did not move as planned" in said


def test_planned_replicas_are_applied_from_a_file(millstream: Run, tmp_path: Path) -> None:
    millstream("topics", "create", "planned", "--partitions", "4", "-r", "1")
    file = tmp_path / "plan.json"
    file.write_text(json.dumps(millstream("partitions", "plan", "planned", "--to", "1,2", "--json")))
    assert f"partitions status {file}" in millstream("partitions", "apply", str(file), "--throttle", "100000000")
    while "in progress" in (status := millstream("partitions", "status", str(file))):
        pause()  # polls until the test's timeout
    assert status.count("is completed.") == 4
    assert sorted(replicas(millstream, "planned")) == [[1], [1], [2], [2]]
    assert "throttled" not in millstream("configs", "describe", "broker", "1")
    assert "planned-9 does not exist" in millstream(
        "partitions", "apply", _edited(file, '"partition": 0', '"partition": 9'), code=1
    )


@pytest.mark.exhaustive
def test_file_of_kafkas_tool_for_the_way_back_is_applied(
    millstream: Run, cluster: ClusterProcess, tmp_path: Path
) -> None:
    """kafka-reassign-partitions names the present directories, too."""
    millstream("topics", "create", "back", "-r", "1")
    directories = [str(cluster.nodes[node].data_directory) for node in (2, 3)]
    moves = [{"topic": "back", "partition": 0, "replicas": [2, 3], "log_dirs": directories}]
    file = tmp_path / "back.json"
    file.write_text(json.dumps({"version": 1, "partitions": moves}))
    millstream("partitions", "apply", str(file))
    while "in progress" in millstream("partitions", "status", str(file)):
        pause()  # polls until the test's timeout
    assert replicas(millstream, "back") == [[2, 3]]

    refused = millstream("partitions", "apply", _edited(file, directories[0], "/other"), code=1)
    assert f"node 2 has its data in {directories[0]}, and no directory /other" in refused


def _edited(file: Path, old: str, new: str) -> str:
    file.write_text(file.read_text().replace(old, new))
    return str(file)


def start_move(cluster: ClusterProcess, topic: str, replicas: list[int]) -> None:
    """Start a reassignment without waiting for it, like a command that is interrupted."""
    with connected(cluster.bootstrap, TIMEOUT_S) as client:
        reassign(client, {(topic, 0): replicas})


@pytest.mark.exhaustive
def test_preferred_and_unclean_leaders_are_elected(
    cluster: ClusterProcess, millstream: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    millstream("topics", "create", "led", "--partitions", "1", "-r", "2")
    ((first, second),) = replicas(millstream, "led")
    cluster.nodes[first].kill()
    health_after(millstream, lambda found: "led-0" in partitions_of(found, "under_min_isr"), code=1)
    deliver(producer(cluster.bootstrap, acks=1), "led", [{"value": b"only on the second"}])
    cluster.nodes[second].kill()
    cluster.nodes[first].start()
    health_after(millstream, lambda found: "led-0" in partitions_of(found, "offline"), code=1)

    monkeypatch.setattr("sys.stdin", io.StringIO("yes\n"))
    said = millstream("partitions", "elect-leaders", "led", "--unclean", code=1)
    assert f"led-0 loses any records from offset 0 on if node {first} leads" in said
    assert "not confirmed" in said
    monkeypatch.setattr("sys.stdin", io.StringIO("lose records\n"))
    assert "New leaders: led-0" in millstream("partitions", "elect-leaders", "led:0", "--unclean")

    assert read_partition(cluster.bootstrap, "led") == []
    cluster.start_stopped_nodes()
    health_after(millstream, lambda found: found["healthy"], code=0)
    millstream("partitions", "elect-leaders")
    assert "No partition needed another leader" in millstream("partitions", "elect-leaders")


@pytest.mark.exhaustive
def test_backup_of_one_node_becomes_a_cluster_of_its_own(
    cluster: ClusterProcess, millstream: Run, tmp_path: Path
) -> None:
    millstream("topics", "create", "kept", "--partitions", "1", "-c", "retention.ms=12345")
    millstream("partitions", "move", "kept", "--to", "1,2,3", "--execute")
    millstream("topics", "create", "elsewhere", "--partitions", "1", "-r", "1")
    millstream("partitions", "move", "elsewhere", "--to", "1", "--execute")
    deliver(producer(cluster.bootstrap), "kept", [{"value": b"%d" % index} for index in range(10)])
    alone = BrokerProcess(tmp_path, {"node.id": "2"})
    assert run(["backup", str(tmp_path / "backup"), "--data", str(cluster.nodes[2].data_directory)]) == 0

    restore = ["restore", str(tmp_path / "backup"), "--data", str(alone.data_directory), "--as-new-cluster"]
    assert run([*restore, "--accept-loss"]) == 0

    with alone:
        alone.restart()
        assert [record.value() for record in read_partition(alone.bootstrap, "kept")] == [b"%d" % i for i in range(10)]
        assert read_partition(alone.bootstrap, "elsewhere") == []
        deliver(producer(alone.bootstrap), "kept", [{"value": b"new"}])
        with connected(alone.bootstrap, TIMEOUT_S) as client:
            assert client.metadata([]).cluster_id != read_manifest(str(tmp_path / "backup")).cluster_id
            (retention,) = describe_configs(client, ResourceType.TOPIC, "kept", keys=["retention.ms"])
        assert retention.value == "12345"


@pytest.mark.exhaustive
def test_vote_of_the_active_controller_is_taken_and_given_back(millstream: Run) -> None:
    (active,) = [row["node_id"] for row in millstream("quorum", "describe", "--json") if row["role"] == "leader"]
    millstream("quorum", "remove", str(active))
    roles = {row["node_id"]: row["role"] for row in millstream("quorum", "describe", "--json")}
    assert (roles[active], sorted(roles)) == ("observer", [1, 2, 3, 4])
    assert "is not a voter" in millstream("quorum", "remove", str(active), code=1)

    millstream("quorum", "add", str(active))
    roles = {row["node_id"]: row["role"] for row in millstream("quorum", "describe", "--json")}
    assert sorted(roles.values()) == ["leader", "voter", "voter", "voter"]


def test_feature_level_is_changed_only_with_execute(millstream: Run) -> None:
    def level() -> int:
        return next(
            int(one["level"])
            for one in millstream("features", "list", "--json")
            if one["feature"] == "transaction.version"
        )

    newest = level()
    millstream("features", "downgrade", "transaction.version=1")
    assert level() == newest
    millstream("features", "downgrade", "transaction.version=1", "--execute")
    assert level() == 1
    upgraded = millstream("features", "upgrade", "--execute", "--json")
    assert upgraded["features"] == [{"feature": "transaction.version", "before": 1, "after": newest}]
    assert level() == newest
    assert "only supports versions" in millstream("features", "upgrade", "metadata.version=999", code=1)
