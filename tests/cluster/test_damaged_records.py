"""`millstream partitions check`, and what real clients and operators see of damaged records."""

import json
import re
import time
import urllib.request

import pytest
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_until_all_in_sync
from support.processes.share_consumers import configure_group

from millstream.broker.tools.cli.app import run

TIMEOUT_S = 60.0
VALUES = [b"payment %04d" % number + bytes(1000) for number in range(1500)]


@pytest.fixture
def cluster(tmp_path):
    with ClusterProcess(tmp_path, settings={"admin.port": "0"}) as running:
        admin = AdminClient({"bootstrap.servers": running.bootstrap})
        admin.create_topics([NewTopic("payments", 1, 3, config={"segment.bytes": "1048576"})])["payments"].result(60)
        # A leader that does not know the topic yet refuses the first batch. Its retry would come after later ones.
        running.wait_until_applied()
        producer = Producer({"bootstrap.servers": running.bootstrap, "batch.num.messages": 50})
        for value in VALUES:
            producer.produce("payments", value, b"key", headers={"header": b"1"})
        assert producer.flush(TIMEOUT_S) == 0
        wait_until_all_in_sync(running, "payments")
        yield running


def flip(directory, text):
    """In all replicas below `directory`."""
    for path in directory.rglob("payments-0/*.log"):
        if text in (data := path.read_bytes()):
            with open(path, "r+b") as file:
                file.seek(data.index(text))
                file.write(b"P")


def command(cluster, capfd, *words):
    capfd.readouterr()
    code = run([*words, "-b", cluster.bootstrap])
    return code, *capfd.readouterr()


def read_to_the_end(cluster):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader"})
    consumer.assign([TopicPartition("payments", 0, 0)])
    values, deadline = [], time.monotonic() + TIMEOUT_S
    while values[-1:] != VALUES[-1:] and time.monotonic() < deadline:
        values += [message.value() for message in consumer.consume(len(VALUES), 0.1)]
    consumer.close()
    return values


def test_command_repairs_what_a_replica_has_and_reports_the_rest_until_it_is_given_up(cluster, tmp_path, capfd):
    assert "No damage was found" in command(cluster, capfd, "partitions", "check")[2]
    for index, directory in enumerate(sorted({path.parent for path in tmp_path.rglob("payments-0")})):
        flip(directory, b"payment %04d" % (100 + 600 * index))

    code, output, _ = command(cluster, capfd, "partitions", "check", "payments", "--json")

    assert code == 0
    assert [(found["node"], found["problem"]) for found in json.loads(output)["damage"]] == [
        (node, None) for node in cluster.nodes
    ]
    assert len(list(tmp_path.rglob("*.log.damaged"))) == 3
    assert read_to_the_end(cluster) == VALUES

    flip(directory, b"payment 0300")
    code, _, errors = command(cluster, capfd, "partitions", "check", "payments", "--give-up", "--dry-run")

    assert (code, "has repaired 1 place" in errors, "gives up" in errors) == (0, True, False)

    flip(tmp_path, b"payment 0500")
    code, output, _ = command(cluster, capfd, "partitions", "check", "--node", "2", "--json")

    [found] = json.loads(output)["damage"]
    first, last = found["first_offset"], found["last_offset"]
    assert (code, found["problem"]) == (1, "node 1 is damaged there, too, node 3 is damaged there, too")
    assert first <= 500 <= last < first + 50
    address = re.findall(r"health and metrics are at (\S+)", cluster.nodes[1].log_text())[-1]
    with urllib.request.urlopen(address, timeout=TIMEOUT_S) as response:
        console = response.read().decode()
    for text in (command(cluster, capfd, "cluster", "health")[1], console, cluster.nodes[2].log_text()):
        assert "payments-0" in text
        assert f"offsets {first} to {last}" in text
        assert "--give-up" in text

    assert command(cluster, capfd, "partitions", "check", "payments:0", "--give-up", "--yes")[0] == 0

    assert read_to_the_end(cluster) == VALUES[:first] + VALUES[last + 1 :]
    assert "damaged" not in command(cluster, capfd, "cluster", "health")[1]

    cluster.nodes[3].kill()
    code, _, errors = command(cluster, capfd, "partitions", "check", "payments")

    assert code == 1
    assert "Could not check node 3" in errors


@pytest.mark.exhaustive
def test_share_group_gets_all_records_from_a_damaged_leader_without_a_command(cluster, tmp_path):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    leader = admin.list_topics("payments", TIMEOUT_S).topics["payments"].partitions[0].leader
    directories = dict(zip(cluster.nodes, sorted(path.parent for path in tmp_path.rglob("payments-0")), strict=True))
    flip(directories[leader], b"payment 0500")
    configure_group(cluster.bootstrap, "workers", share_auto_offset_reset="earliest")
    worker = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "workers"})
    worker.subscribe(["payments"])

    values, deadline = [], time.monotonic() + TIMEOUT_S
    while len(values) < len(VALUES) and time.monotonic() < deadline:
        values += [message.value() for message in worker.poll(0.1) if not message.error()]
    worker.close()

    assert sorted(values) == VALUES
