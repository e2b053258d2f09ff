"""`millstream.Cluster` as tests of other projects use it."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Producer
from support.processes.confluent import consumer, take
from support.processes.ended import wait_until_ended
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.protocol import ErrorCode, KafkaError

pytestmark = pytest.mark.slow
PATIENCE_S = 60.0


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    """Three nodes. A test that ends one starts it again."""
    with millstream.Cluster(nodes=3) as running:
        yield running


def accepts_connections(address: str) -> bool:
    host, port = address.split(":")
    try:
        socket.create_connection((host, int(port)), PATIENCE_S).close()
    except ConnectionRefusedError:
        return False
    return True


@pytest.mark.exhaustive
def test_records_survive_when_their_leader_is_killed(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic, partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    producer.produce(topic, b"before")
    assert producer.flush(PATIENCE_S) == 0
    first = cluster.leader(topic)

    cluster.kill(first)
    second = cluster.leader(topic)
    producer.produce(topic, b"after")
    assert producer.flush(PATIENCE_S) == 0

    assert second != first
    assert [record.value for record in cluster.records(topic)] == [b"before", b"after"]
    cluster.start(first)
    cluster.wait_until_in_sync(topic)


def test_stopped_node_refuses_connections_and_keeps_its_port(cluster: millstream.Cluster) -> None:
    addresses = cluster.bootstrap.split(",")
    cluster.stop(3)
    assert [accepts_connections(address) for address in addresses] == [True, True, False]
    cluster.resume()  # the node that has ended must not count as running afterwards
    cluster.start()
    assert cluster.bootstrap.split(",") == addresses
    assert accepts_connections(addresses[2])


@pytest.mark.exhaustive
def test_other_nodes_take_over_from_a_paused_one(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic)
    paused = cluster.leader(topic)
    cluster.pause(paused)
    try:
        assert cluster.leader(topic) != paused
    finally:
        cluster.resume(paused)
    cluster.wait_until_in_sync(topic)


@pytest.mark.exhaustive
def test_waiting_for_replicas_does_not_trust_the_old_metadata_of_a_resumed_node(
    cluster: millstream.Cluster, topic: str
) -> None:
    """Node 1 answers from its old metadata in about every second run. In the others it catches up first."""
    cluster.create_topic(topic)
    _, second, _ = parse_addresses(cluster.bootstrap)
    with closing(Client(Bootstrap([second], PATIENCE_S))) as client:

        def isr() -> set[int]:
            return set(client.topics([topic])[0].partitions[0].isr_nodes)

        cluster.pause(1)
        try:
            wait_until(lambda: 1 not in isr(), "node 1 has left the ISR")
        finally:
            cluster.resume(1)
        cluster.wait_until_in_sync(topic)

        assert isr() == {1, 2, 3}


@pytest.mark.exhaustive
def test_creating_a_topic_waits_for_a_node_that_missed_its_heartbeats(cluster: millstream.Cluster, topic: str) -> None:
    """The operating system suspends the node, without a command of the test."""
    first, _, _ = parse_addresses(cluster.bootstrap)
    client = Client(Bootstrap([first], PATIENCE_S))
    pid = int((cluster.directory / "node-3/data/.lock").read_text())
    with ThreadPoolExecutor(1) as pool:
        os.kill(pid, signal.SIGSTOP)
        try:
            wait_until(lambda: 3 not in client.brokers(), "node 3 is fenced")
            creating = pool.submit(cluster.create_topic, topic, replication_factor=2)
            wait_until(lambda: topic in {each.name for each in client.topics(None)}, "the topic exists")
        finally:
            os.kill(pid, signal.SIGCONT)
        creating.result()
    client.close()
    cluster.wait_until_in_sync(topic)


def test_waits_until_a_group_has_its_members(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic, partitions=2)
    cluster.produce(topic, [b"one", (b"key", b"two")])
    client = consumer(cluster.bootstrap, group_id=topic)
    client.subscribe([topic])
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(take, client, 2)
        cluster.wait_for_group(topic, members=1)
        assert sorted(record.value() for record in reading.result()) == [b"one", b"two"]
    client.close()
    cluster.wait_for_group(topic, members=0)

    with pytest.raises(millstream.ClusterError, match=r"waited 0 s until group .* has 2 members .its state is Empty"):
        cluster.wait_for_group(topic, members=2, timeout_s=0)


def test_refused_requests_and_impossible_commands_say_why(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic, configs={"retention.ms": 1000, "preallocate": False})
    with pytest.raises(KafkaError) as refused:
        cluster.create_topic(topic)
    assert refused.value.code == ErrorCode.TOPIC_ALREADY_EXISTS
    with pytest.raises(millstream.ClusterError, match="there is no node 4: the nodes are 1, 2, 3"):
        cluster.kill(4)
    with pytest.raises(millstream.ClusterError, match="node 1 is already running"):
        cluster.start(1)
    with pytest.raises(millstream.ClusterError, match="no node of the cluster is running"):
        millstream.Cluster().silence("Fetch")


def test_values_are_produced_as_they_are_typed(cluster: millstream.Cluster, topic: str) -> None:
    cluster.create_topic(topic)

    cluster.produce(topic, b"one")
    cluster.produce(topic, "two")
    cluster.produce(topic, ["three", ("key", None)])

    found = [(record.key, record.value) for record in cluster.records(topic)]
    assert found == [(None, b"one"), (None, b"two"), (None, b"three"), (b"key", None)]
    for records in ({"a": 1}, [{"a": 1}], [1]):
        with pytest.raises(TypeError, match=r"use json\.dumps"):
            cluster.produce(topic, records)
    with pytest.raises(AttributeError, match="make the fixture `millstream` a parameter"):
        millstream.produce(topic, b"one")


def test_invalid_setting_is_named() -> None:
    with pytest.raises(millstream.ClusterError, match=r"num\.partitions=many is not valid"):
        millstream.Cluster(settings={"num.partitions": "many"}).start()


@pytest.mark.exhaustive
def test_node_that_cannot_start_says_why_in_one_line(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(millstream.ClusterError, match=r"node 1 did not start: .*is a file"):
        millstream.Cluster(settings={"log.dirs": tmp_path / "file"}).start()


@pytest.mark.exhaustive
def test_data_is_kept_only_when_the_test_fails() -> None:
    with millstream.Cluster() as passing:
        assert passing.directory.exists()
    assert not passing.directory.exists()

    with pytest.raises(ZeroDivisionError) as failure, millstream.Cluster() as failing:
        failing.produce("orders", [b"evidence"])
        _ = 1 / 0
    [note] = failure.value.__notes__
    assert note.startswith(f"Kafka's logs and data are kept in {failing.directory}. The end of the logs:\n--- node 1")
    with millstream.Cluster(directory=failing.directory) as again:
        assert [record.value for record in again.records("orders")] == [b"evidence"]
    shutil.rmtree(failing.directory)


@pytest.mark.exhaustive
def test_parallel_clusters_are_independent() -> None:
    def run(number: int) -> list[bytes | None]:
        with millstream.Cluster() as one:
            one.produce("orders", [b"%d" % number])
            return [record.value for record in one.records("orders")]

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(run, range(4))) == [[b"0"], [b"1"], [b"2"], [b"3"]]


PROGRAM = """
import json, millstream, signal
cluster = millstream.Cluster(nodes=3).start()
cluster.pause(3)
print(json.dumps(str(cluster.directory)), flush=True)
signal.pause()
"""


@pytest.mark.exhaustive
def test_nodes_end_and_data_is_deleted_when_the_test_is_killed() -> None:
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE) as program:
        assert program.stdout is not None
        directory = Path(json.loads(program.stdout.readline()))
        nodes = [int((directory / f"node-{number}/data/.lock").read_text()) for number in (1, 2, 3)]
        host = int(Path(f"/proc/{nodes[0]}/stat").read_text().split()[3])
        program.send_signal(signal.SIGKILL)
    for pid in (*nodes, host):
        wait_until_ended(pid, deadline_s=PATIENCE_S)
    assert not directory.exists()
