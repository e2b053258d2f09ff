"""`millstream bench` as people run it: what it measures by default, what it prints, and what it leaves behind."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
from contextlib import closing

import pytest
from support.mirrors.proxy import proxied_node
from support.waiting import wait_until

import millstream
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.topics import create_topic, delete_topics
from millstream.broker.tools.bench.cluster import new_client, wait_for_leaders
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import run_benchmark
from millstream.broker.tools.bench.target import NO_LIMIT, UNKNOWN_DURABILITY, _settings, durability_of
from millstream.broker.tools.bench.topic import TopicWishes, topic_for_run
from millstream.protocol import ApiKey
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse

pytestmark = pytest.mark.slow

DELAY = ["file.delete.delay.ms"]
SHORT = ["-n", "60", "-c", "3"]
ENDLESS = ["-d", "10m", "-w", "0s", "-c", "1", "-p", "1"]


@pytest.fixture(scope="module")
def three_nodes():
    with millstream.Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def client(three_nodes):
    with closing(new_client(three_nodes.bootstrap)) as client:
        yield client
        if left := topics_of(client):
            delete_topics(client, left)


@pytest.fixture
def command(three_nodes):
    return [sys.executable, "-u", "-m", "millstream", "bench", "-b", three_nodes.bootstrap]


def topics_of(client):
    """As the controller knows them: another broker may not have seen the last change yet."""
    request = MetadataRequest(topics=None)
    return [each.name for each in client.controller().send(request, MetadataResponse).topics if not each.is_internal]


def run(command, *arguments, status=0):
    done = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=100)
    assert done.returncode == status, done.stderr
    return done


@pytest.mark.exhaustive
def test_result_begins_with_what_was_measured_on_all_brokers(command, client):
    lines = run(command, *SHORT, "-q", "--acks", "all").stdout.splitlines()

    rows = dict(re.split(r"  +", line.strip(), maxsplit=1) for line in lines if "  " in line.strip())
    assert list(rows)[:6] == ["Version", "Brokers", "Topic", "Acks", "Durability", "Records"]
    assert millstream.__version__ in rows["Version"]
    assert re.fullmatch(r"3 \(Millstream, metadata.version \d+\)", rows["Brokers"])
    assert rows["Topic"] == "3 partitions, 3 replicas (temporary)"
    assert rows["Acks"].startswith("acks=all") and "flush=os" in rows["Durability"]
    assert rows["Records"] == "1,024 B, random, not compressed, 1 per request"
    assert re.fullmatch(r"[\d.]+ (µs|ms|s)", rows["Latency p99"])
    assert rows["Completed"] == "60 records" and rows["Rate"].endswith(" records/s")
    assert topics_of(client) == []


@pytest.mark.parametrize(("wanted", "delay"), [({}, "0"), ({"file.delete.delay.ms": "5"}, "5")])
def test_files_of_the_temporary_topic_go_at_once_unless_the_user_sets_a_delay(three_nodes, client, wanted, delay):
    options = BenchOptions(bootstrap_servers=three_nodes.bootstrap, topic_configs=wanted)

    with topic_for_run(client, options, TopicWishes(), pytest.fail) as chosen:
        settings = wait_until(lambda: _settings(client, ResourceType.TOPIC, chosen.options.topic, DELAY))

    assert settings == dict.fromkeys(DELAY, delay)


def test_json_is_all_of_stdout_and_equals_the_file(command, client, tmp_path):
    files = ["--json-output", str(tmp_path / "result.json"), "--report", str(tmp_path / "report")]

    result = json.loads(run(command, *SHORT, "--json", "--verbose", "--partitions-per-request", "2", *files).stdout)

    assert result == json.loads((tmp_path / "result.json").read_text())
    assert [result["target"][name] for name in ("brokers", "leaders", "partitions", "replicas")] == [3, 3, 6, 3]
    assert (result["options"]["partitions"], result["options"]["replication_factor"]) == (6, 3)
    assert result["total_messages"] == result["verification"]["read_back"] == 60
    assert "6 partitions, 3 replicas" in (tmp_path / "report" / "index.html").read_text()


@pytest.mark.exhaustive
@pytest.mark.parametrize(("name", "arguments"), [("millstream-bench", []), ("orders", ["--topic", "orders"])])
def test_existing_topic_is_kept_and_described_as_it_is(command, client, name, arguments):
    create_topic(client, name, partitions=1, replication_factor=1)

    printed = run(command, *SHORT, *arguments).stdout

    assert f"1 partition, 1 replica ({name})" in printed and "with leaders on only 1" in printed
    assert f"warning: topic {name} existed" in printed
    assert end_offsets(client, [(name, 0)]) == {(name, 0): 60}


@pytest.mark.exhaustive
def test_named_topic_is_kept_for_a_later_run_until_its_deletion_is_asked_for(command, client):
    run(command, *SHORT, "--topic", "filled", "--acks", "all", "-p", "1", "-r", "2")

    read = json.loads(run(command, "--mode", "consume", "-n", "60", "--topic", "filled", "--json").stdout)
    assert (read["total_messages"], read["target"]["replicas"]) == (60, 2)

    run(command, *SHORT, "--topic", "filled", "--delete-topic-after")
    assert topics_of(client) == []


@pytest.mark.exhaustive
def test_consume_mode_writes_its_own_records_when_no_topic_is_named(command, client):
    result = json.loads(run(command, "--mode", "consume", "-n", "300", "--json").stdout)

    assert result["total_messages"] >= 300  # whole batches
    assert topics_of(client) == []


@pytest.mark.exhaustive
def test_topic_is_removed_when_the_run_fails(command, client):
    failed = run(command, *SHORT, "-p", "3", "--partitions-per-request", "2", status=1)

    assert "a broker leads only 1 partitions" in failed.stderr
    assert topics_of(client) == []


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("arguments", "number", "status"),
    [
        (["--rate-limit", "50"], signal.SIGINT, 130),
        (["--rate-limit", "50"], signal.SIGTERM, 130),
        (["--mode", "metadata", "--metadata-step", "create"], signal.SIGTERM, 130),
    ],
)
def test_topics_are_removed_when_the_run_is_interrupted(command, client, arguments, number, status):
    with subprocess.Popen([*command, *ENDLESS, *arguments], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "Running.\n"
            assert topics_of(client)
        finally:
            process.send_signal(number)
        process.communicate()

    assert process.returncode == status
    assert topics_of(client) == []


@pytest.mark.exhaustive
def test_ctrl_c_shows_the_result_so_far_and_ends_with_130(command, client):
    arguments = [*ENDLESS, "--rate-limit", "50", "--report-interval-secs", "1"]
    with subprocess.Popen([*command, *arguments], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("Rate:" in line for line in process.stdout)
        finally:
            process.send_signal(signal.SIGINT)
        printed = process.stdout.read()

    assert process.returncode == 130
    assert "every acknowledged record" in printed
    assert topics_of(client) == []


def test_topic_is_used_and_removed_when_the_response_to_its_creation_is_lost(tmp_path):
    def lose_response(_, ask):
        node.changes.clear()
        ask()
        raise ConnectionResetError

    with proxied_node(tmp_path) as node, closing(new_client(node.bootstrap)) as client:
        node.changes[ApiKey.CREATE_TOPICS] = lose_response

        with topic_for_run(client, BenchOptions(bootstrap_servers=node.bootstrap), TopicWishes(), pytest.fail) as topic:
            assert (node.changes, topics_of(client)) == ({}, [topic.options.topic])

        assert topics_of(client) == []


@pytest.mark.exhaustive
def test_broker_that_was_down_keeps_no_copy_of_the_removed_topic():
    warnings = []
    with millstream.Cluster(3) as cluster, closing(new_client(cluster.bootstrap)) as client:
        options = BenchOptions(bootstrap_servers=cluster.bootstrap)
        with topic_for_run(client, options, TopicWishes(), warnings.append) as topic:
            first = f"*/{topic.options.topic}-0"
            wait_until(lambda: len(list(cluster.directory.rglob(first))) == 3)
            cluster.stop(2)

        cluster.start(2)

        kept = f"{topic.options.topic}-*"
        wait_until(lambda: all(each.name.endswith("-delete") for each in cluster.directory.rglob(kept)))
    assert warnings == []


@pytest.mark.exhaustive
def test_records_that_wait_for_a_follower_are_not_lost(monkeypatch):
    monkeypatch.setattr("millstream.broker.tools.bench.verify.MISSING_WAIT_S", 0.0)

    class PausesFollower(SilentObserver):
        def on_start(self):
            cluster.pause(partition.replica_nodes[1])

    with millstream.Cluster(3) as cluster, closing(new_client(cluster.bootstrap)) as client:
        create_topic(client, "orders", partitions=1, replication_factor=3)
        [(host, port)] = wait_for_leaders(client, "orders").values()
        [partition] = client.topics(["orders"])[0].partitions
        options = BenchOptions(bootstrap_servers=f"{host}:{port}", topic="orders", message_count=10, concurrency=1)

        verification = run_benchmark(options, PausesFollower()).verification
        cluster.resume(partition.replica_nodes[1])

    assert (verification.read_back, verification.lost) == (10, 0)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("broker", "topic", "text"),
    [
        ({"flush": "commit"}, {}, "synced to disk before the acknowledgement (flush=commit)"),
        ({"num.partitions": "1"}, {"flush.messages": "1"}, "(flush.messages=1)"),
        ({"num.partitions": "1"}, {"flush.messages": NO_LIMIT, "flush.ms": "500"}, "at intervals (flush.ms=500)"),
        ({"num.partitions": "1"}, {"flush.messages": NO_LIMIT, "flush.ms": NO_LIMIT}, "no sync is set"),
        # It may be Millstream, which syncs whatever the topic says.
        ({}, {"flush.messages": NO_LIMIT}, UNKNOWN_DURABILITY),
    ],
)
def test_durability_says_only_what_the_settings_show(broker, topic, text):
    assert text in durability_of(broker, topic)
