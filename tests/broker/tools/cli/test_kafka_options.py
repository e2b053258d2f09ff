"""What the filters and other options of Kafka's tools do with a running broker."""

import json

import pytest

from millstream.broker.client.consumer import Progress, consume, fetch_once
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.topics import create_topic
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.broker.tools.cli.topics.filters import PartitionFilter
from millstream.protocol.messages.metadata import MetadataResponsePartition

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def client(broker):
    with connected(broker.bootstrap) as client:
        for name, configs in (("web-a", {}), ("web-b", {"min.insync.replicas": "2"})):
            create_topic(client, name, partitions=3, configs=configs)
        create_topic(client, "web-c")
        for name in ("web-a", "web-c"):
            write(client, name)
        commit_offsets(client, "idle", {("web-a", 0): 1})
        yield client


def write(client, topic):
    producer = Producer(client, topic)
    producer.add(None, topic.encode(), [], partition=0)
    producer.flush()


@pytest.fixture
def command(broker, client, capfd):
    def call(line):
        code = run([*line.split(), "--bootstrap-server", f"PLAINTEXT://{broker.bootstrap}"])
        output = capfd.readouterr()
        assert code == 0, output.err
        return json.loads(output.out) if "--json" in line else output.out

    return call


@pytest.mark.parametrize(
    ("option", "topics"),
    [
        ("--under-replicated-partitions", []),
        ("--unavailable-partitions", []),
        ("--under-min-isr-partitions", ["web-b"]),
        ("--at-min-isr-partitions", ["web-a", "web-c"]),
        ("--topics-with-overrides", ["web-b"]),
    ],
)
def test_describe_shows_only_what_the_filter_asks_for(command, option, topics):
    line = f"kafka-topics --describe --topic web-.* {option}"

    assert [each["topic"] for each in command(f"{line} --json")] == topics
    assert bool(command(line)) == bool(topics)


def test_partition_is_under_replicated_unless_the_missing_replica_is_being_added():
    partition = MetadataResponsePartition(leader_id=1, replica_nodes=[1, 2, 3], isr_nodes=[1, 2])

    assert PartitionFilter(under_replicated=True).shows(partition, setting=None, adding=[])
    assert not PartitionFilter(under_replicated=True).shows(partition, setting=None, adding=[3])


@pytest.mark.parametrize("only", [PartitionFilter(unavailable=True), PartitionFilter(under_min_isr=True)])
def test_partition_without_a_leader_is_shown(only):
    assert only.shows(
        MetadataResponsePartition(leader_id=-1, replica_nodes=[1], isr_nodes=[1]), setting=None, adding=[]
    )


def test_topic_is_created_with_an_assignment_and_found_by_its_id(command, client, topic):
    [node] = client.brokers()
    command(f"kafka-topics --create --topic {topic} --replica-assignment {node},{node}")

    [found] = command(f"topics describe {topic} --json")

    assert [each["replicas"] for each in found["partitions"]] == [[node], [node]]
    assert command(f"kafka-topics --describe --topic-id={found['topic_id']} --json") == [found]


@pytest.mark.parametrize("action", ["--describe", "--alter --partitions 2"])
def test_missing_topic_is_ignored_with_if_exists(command, action):
    assert command(f"kafka-topics {action} --topic missing --if-exists") == ""


@pytest.mark.parametrize(
    ("options", "partitions"),
    [
        ("--topic web-a --partitions 0,2", "a0 a2"),
        ("--topic-partitions web-a:1,web-c", "a1 c0"),
        ("--topic-partitions web-.*:1-2", "a1 b1"),
        ("--topic-partitions web-a:-1,web-b:2-", "a0 b2"),
        ("--partitions 2 --exclude-internal-topics", "a2 b2"),
    ],
)
def test_offsets_are_those_of_the_chosen_partitions(command, options, partitions):
    rows = command(f"kafka-get-offsets {options} --json")

    assert [f"{row['topic'][-1]}{row['partition']}" for row in rows] == partitions.split()


def test_groups_are_listed_by_state_and_type(command):
    assert "idle" in command("kafka-consumer-groups --list").splitlines()
    assert "Empty" in command("kafka-consumer-groups --list --state --type")
    assert "idle" in command("kafka-consumer-groups --list --state stable,empty --type Classic")
    assert "idle" not in command("kafka-consumer-groups --list --state stable")
    assert "idle" not in command("kafka-consumer-groups --list --type share")


def test_defaults_of_brokers_are_changed(command):
    command("kafka-configs --alter --broker-defaults --add-config log.retention.ms=987654321")

    assert "987654321" in command("kafka-configs --describe --entity-type brokers --entity-default")


@pytest.mark.parametrize("consumer", ["consume", "kafka-console-consumer --max-messages 2"])
def test_consumer_reads_all_topics_that_match(command, consumer):
    assert sorted(command(f"{consumer} --include web-.* --from-beginning").split()) == ["web-a", "web-c"]


@pytest.mark.parametrize("options", ["", "--group waiting --partition 0"])
def test_consumer_ends_when_no_record_arrives_in_time(command, options):
    assert command(f"kafka-console-consumer --topic web-a --from-beginning --timeout-ms 1 {options}") == "web-a\n"


def test_each_record_begins_the_wait_again(client, topic):
    create_topic(client, topic)
    progress = Progress({(topic, 0): 0}, idle_s_max=600)
    assert not list(fetch_once(client, progress, [(topic, 0)]))
    assert progress.idle_s
    write(client, topic)

    next(consume(client, progress))

    assert not progress.idle_s


def test_console_clients_take_files_of_properties_and_tuning_options(command, topic, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in {"lines": "k:v\n", "in": "parse.key=true\nkey.separator=;", "out": "print.key=true"}.items():
        (tmp_path / name).write_text(text)

    command(
        f"produce {topic} --compression-codec --batch-size 9 --reader-config in --property key.separator=: -f lines"
    )

    assert command(f"consume {topic} --formatter-config out --skip-message-on-error") == "k\tv\n"
