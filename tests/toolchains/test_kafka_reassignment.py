"""The tool kafka-reassign-partitions of Kafka 4.3 with three nodes and replication throttles."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import leaders
from support.toolchains.kafka_tools import Finished, KafkaTools
from support.waiting import wait_until

pytestmark = pytest.mark.toolchain
Tool = Callable[..., Finished]
TIMEOUT_S = 60.0
RATE = 200_000
RECORD_BYTES = 10_000
RECORDS = 40
FETCH_BYTES_MAX = 20_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcess]:
    settings = {"replica.fetch.max.bytes": str(FETCH_BYTES_MAX)}
    with ClusterProcess(tmp_path_factory.mktemp("cluster"), settings=settings) as running:
        yield running


def run(kafka_tools: KafkaTools, cluster: ClusterProcess, tool: str, *arguments: str, **how: Any) -> Finished:
    cluster.wait_until_applied()  # the tools ask any node
    return kafka_tools.run(tool, "--bootstrap-server", cluster.bootstrap, *arguments, **how)


@pytest.fixture
def reassign(kafka_tools: KafkaTools, cluster: ClusterProcess) -> Tool:
    return partial(run, kafka_tools, cluster, "kafka-reassign-partitions")


@pytest.fixture
def configs(kafka_tools: KafkaTools, cluster: ClusterProcess) -> Tool:
    return partial(run, kafka_tools, cluster, "kafka-configs")


@pytest.fixture
def filled(cluster: ClusterProcess, topic: str) -> str:
    """A topic with one partition on broker 1. It contains more bytes than the throttle allows in one second."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(topic, num_partitions=1, replica_assignment=[[1]])])[topic].result(TIMEOUT_S)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.size": 20_000})
    for _ in range(RECORDS):
        producer.produce(topic, bytes(RECORD_BYTES))
    assert producer.flush(TIMEOUT_S) == 0
    return topic


def plan(directory: Path, topic: str, replicas: list[int]) -> str:
    path = directory / "plan.json"
    moves = [{"topic": topic, "partition": 0, "replicas": replicas}]
    path.write_text(json.dumps({"version": 1, "partitions": moves}))
    return str(path)


def test_throttled_reassignment_completes_and_its_throttle_is_removed(
    reassign: Tool, configs: Tool, cluster: ClusterProcess, filled: str, tmp_path: Path
) -> None:
    moves = plan(tmp_path, filled, [2, 3])
    began_s = time.monotonic()
    started = reassign("--execute", "--reassignment-json-file", moves, "--throttle", str(RATE))
    assert "Successfully started partition reassignment" in started.output
    assert f"The inter-broker throttle limit was set to {RATE} B/s" in started.output

    of_topic = configs("--describe", "--entity-type", "topics", "--entity-name", filled).output
    assert "leader.replication.throttled.replicas=0:1" in of_topic
    assert "follower.replication.throttled.replicas=0:2,0:3" in of_topic
    of_broker = configs("--describe", "--entity-type", "brokers", "--entity-name", "2").output
    assert f"leader.replication.throttled.rate={RATE}" in of_broker
    assert f"follower.replication.throttled.rate={RATE}" in of_broker

    wait_until(lambda: set(leaders(cluster, filled)[0][1]) == {2, 3})
    # RATE limits the total bytes that broker 1 sends to both followers. Each follower may have started one more fetch
    # below the limit. So the reassignment cannot be faster than this on any computer.
    sent_bytes = 2 * RECORDS * RECORD_BYTES
    assert time.monotonic() - began_s >= (sent_bytes - 2 * FETCH_BYTES_MAX) / RATE

    verified = reassign("--verify", "--reassignment-json-file", moves)
    assert f"Reassignment of partition {filled}-0 is completed." in verified.output
    assert (
        "replication.throttled" not in configs("--describe", "--entity-type", "topics", "--entity-name", filled).output
    )
    assert "replication.throttled" not in configs("--describe", "--entity-type", "brokers", "--entity-name", "2").output


def test_throttle_is_removed_when_a_reassignment_is_cancelled(
    reassign: Tool, configs: Tool, filled: str, tmp_path: Path
) -> None:
    moves = plan(tmp_path, filled, [2])
    reassign("--execute", "--reassignment-json-file", moves, "--throttle", "1")
    unfinished = reassign("--verify", "--reassignment-json-file", moves)
    assert f"Reassignment of partition {filled}-0 is still in progress." in unfinished.output
    assert filled in reassign("--list").output
    # The throttle can be raised during the reassignment.
    raised = reassign("--execute", "--additional", "--reassignment-json-file", moves, "--throttle", "2")
    assert "The inter-broker throttle limit was set to 2 B/s" in raised.output
    reassign("--cancel", "--reassignment-json-file", moves)
    assert "No partition reassignments found." in reassign("--list").output
    assert (
        "replication.throttled" not in configs("--describe", "--entity-type", "topics", "--entity-name", filled).output
    )


def test_printed_file_takes_the_replicas_back(
    reassign: Tool, cluster: ClusterProcess, filled: str, tmp_path: Path
) -> None:
    """The file names the directory of each replica, and the tool asks the brokers to move them there."""

    def execute(file: str) -> str:
        output = reassign("--execute", "--reassignment-json-file", file).output
        while "in progress" in reassign("--verify", "--reassignment-json-file", file).output:
            pass  # polls until the test's timeout
        return output

    [back] = [line for line in execute(plan(tmp_path, filled, [2, 3])).splitlines() if line.startswith("{")]
    assert str(cluster.nodes[1].data_directory) in back
    file = tmp_path / "back.json"
    file.write_text(back)
    execute(str(file))

    assert set(leaders(cluster, filled)[0][1]) == {1}


def test_log_dir_throttle_can_be_set_and_deleted(configs: Tool) -> None:
    """`--verify` deletes this config, together with the other throttles, on every broker of the reassignment."""
    key = "replica.alter.log.dirs.io.max.bytes.per.second"
    broker = ("--alter", "--entity-type", "brokers", "--entity-name", "1")
    configs(*broker, "--add-config", f"{key}=1000")
    assert f"{key}=1000" in configs("--describe", *broker[1:]).output
    configs(*broker, "--delete-config", key)


@pytest.mark.parametrize("replicas", ["1", "0:1;1:2", "*,0:1"])
def test_throttled_replicas_are_rejected_when_their_format_is_invalid(
    configs: Tool, filled: str, replicas: str
) -> None:
    wanted = f"leader.replication.throttled.replicas=[{replicas}]"
    refused = configs(
        "--alter", "--entity-type", "topics", "--entity-name", filled, "--add-config", wanted, succeeds=False
    )
    assert "must be * for all replicas, or a list of partition:broker" in refused.output + refused.errors
