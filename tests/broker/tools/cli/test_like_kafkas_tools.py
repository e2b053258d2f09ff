"""Under their own names, Kafka's tools print, exit and wait like those of Kafka 4.4."""

import json
import os
import signal
import sys
from contextlib import ExitStack, closing

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.tool_transcript import recorded_steps, replayed_steps

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import create_topic, delete_topic
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.broker.tools.cli.records import subscription
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.subscription import Subscription, Wanted

pytestmark = pytest.mark.slow

# The broker has its own words for these errors.
OWN_REASONS = ("--replication-factor 3", "--config no.such=1", "user.events --partitions 2")


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("broker"), {"group.initial.rebalance.delay.ms": "0"}) as running:
        yield running


@pytest.fixture
def client(broker):
    with connected(broker.bootstrap) as client:
        yield client


@pytest.fixture
def tool(capfd, tmp_path, monkeypatch):
    """Runs a command with its standard input. Returns its exit code and standard output."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}

    def call(words, typed=""):
        (tmp_path / "typed").write_text(typed)
        with (tmp_path / "typed").open() as file, monkeypatch.context() as patch:
            patch.setattr(sys, "stdin", file)
            return run(words.split() if isinstance(words, str) else words), capfd.readouterr().out

    yield call
    for number, handler in handlers.items():
        signal.signal(number, handler)


def write(client, topic, value):
    producer = Producer(client, topic)
    producer.add(None, value, [], partition=0)
    producer.flush()


def comparable(step):
    lines = [line for line in step.split("\n") if " is deprecated and " not in line]
    return [line.partition(" : ")[0] for line in lines] if lines[0].endswith(OWN_REASONS) else lines


@pytest.mark.exhaustive
def test_output_and_exit_codes_are_the_recorded_ones_of_kafka(tool, tmp_path):
    with BrokerProcess(tmp_path, {"group.initial.rebalance.delay.ms": "0"}) as fresh:
        found = [comparable(step) for step in replayed_steps(tool, fresh.bootstrap, tmp_path)]

    pairs = zip(map(comparable, recorded_steps()), found, strict=True)
    different = ["\n".join(["Kafka:", *kafkas, "Millstream:", *ours]) for kafkas, ours in pairs if kafkas != ours]
    assert not different, "\n\n".join(different)


def test_json_and_our_own_names_keep_their_output(tool, broker, client, topic):
    write(client, topic, b"a")
    commit_offsets(client, topic, {(topic, 0): 0})
    server = f"-b {broker.bootstrap}"

    assert json.loads(tool(f"kafka-consumer-groups --describe --group {topic} --json {server}")[1])[0]["lag"] == 1
    assert tool(f"kafka-consumer-groups --describe --group missing --json {server}") == (1, "")
    assert tool(f"kafka-topics describe {topic} {server}") == tool(f"kafka-topics --describe --topic {topic} {server}")
    assert tool(f"groups --describe --group {topic} {server}")[1].startswith(f"{topic}  Empty")


def test_tool_runs_under_the_name_of_its_class(tool, broker, client, topic):
    write(client, topic, b"a")

    line = f"kafka-run-class.sh kafka.tools.GetOffsetShell --broker-list {broker.bootstrap} --topic {topic}"
    assert tool(line) == (0, f"{topic}:0:1\n")


def test_client_waits_for_a_broker_that_starts_after_the_first_attempt(tmp_path):
    [port] = free_ports(1)
    with ExitStack() as stack:
        late = BrokerProcess(tmp_path, port=port)
        waiting = Bootstrap(
            [("127.0.0.1", port)], 60, start_wait_s=60, on_start_wait=lambda _: stack.enter_context(late)
        )

        assert stack.enter_context(closing(Client(waiting))).brokers() == [1]


@pytest.mark.parametrize(
    ("line", "waits"),
    [
        ("kafka-topics --list --timeout 0.1", True),
        ("kafka-consumer-groups --describe --group g --timeout 1000", True),
        ("kafka-consumer-groups --list --timeout 0.1", True),
        ("kafka-console-producer --topic t --max-block-ms 1", True),
        ("kafka-console-consumer --topic t --group g --timeout-ms 1", True),
        ("kafka-broker-api-versions", False),
        ("topics --list", False),
    ],
)
def test_command_fails_when_no_broker_starts_in_time(line, waits, capfd, tool):
    assert run([*line.split(), "-b", f"127.0.0.1:{free_ports(1)[0]}"]) == 1

    errors = capfd.readouterr().err
    assert "cannot connect" in errors
    assert ("Waiting" in errors) == waits


def test_consumer_applies_the_settings_of_a_pipe(tool, broker, client, topic):
    write(client, topic, b"a")

    def consume(settings):
        reading, writing = os.pipe()
        with open(writing, "w") as pipe:
            pipe.write(f"group.id={topic}\nauto.offset.reset=earliest\n{settings}")
        with open(reading):
            options = f"--max-messages 1 --consumer.config /dev/fd/{reading} -b {broker.bootstrap}"
            return tool(f"kafka-console-consumer --topic {topic} {options}")

    assert consume("security.protocol=SSL") == (1, "")
    assert consume("auto.offset.reset=none") == (1, "")
    assert consume("no.such=1") == (0, "a\n")
    assert committed_offsets(client, topic) == {(topic, 0): 1}


@pytest.mark.parametrize("name", ["produce", "kafka-console-producer"])
def test_last_property_for_the_brokers_counts(tool, broker, topic, name):
    option = "--producer-property bootstrap.servers"

    assert tool(f"{name} --topic {topic} {option}=127.0.0.1:no-port {option}={broker.bootstrap}", "a\n")[0] == 0
    assert tool(f"consume {topic} -b {broker.bootstrap}") == (0, "a\n")


both_consumers = pytest.mark.parametrize("name", ["consume", "kafka-console-consumer"])


@both_consumers
@pytest.mark.parametrize(
    ("options", "printed"),
    [
        ("-n 2 --property null.literal=-", "ab\n-\n"),
        ("-n 2 --property null.literal=- --format %s;", "ab;-;"),
        ("-n 1 --value-deserializer org.x.ShortDeserializer", "24930\n"),
        ("-n 1 --property print.offset=TRUE --property key.separator=% --property line.separator=;", "Offset:0%ab;"),
        ("-n 1 --property print.value=false --property print.partition=true", "Partition:0\n"),
        ("-n 1 --format key-value --property key.separator=:", ":ab\n"),
        ("-e -Z --max-messages -1", "ab\nNULL\n"),
        ("--max-messages 0", ""),
    ],
)
def test_consumer_prints_the_same_under_both_names(tool, broker, client, topic, name, options, printed):
    write(client, topic, b"ab")
    write(client, topic, None)

    assert tool(f"{name} --topic {topic} --from-beginning {options} -b {broker.bootstrap}") == (0, printed)


@pytest.mark.parametrize(
    ("name", "printed"),
    [("consume", "h=1\tk\t\n\t\tv\n"), ("kafka-console-consumer", "h:1\tk\tnull\nNO_HEADERS\tnull\tv\n")],
)
@pytest.mark.parametrize("producer", ["produce", "kafka-console-producer"])
def test_headers_and_nulls_are_read_alike_and_printed_by_name(tool, broker, topic, producer, name, printed):
    common = f"--topic {topic} -b {broker.bootstrap}"
    parsing = "--property parse.headers=true --property parse.key=true --property null.marker=-"
    assert tool(f"{producer} {common} {parsing}", "h:1\tk\t-\n-\t-\tv\n")[0] == 0

    assert tool(f"{name} {common} -o 0 -n 2 --property print.headers=true --property print.key=true") == (0, printed)


@pytest.mark.parametrize(("name", "printed"), [("consume", "Offset:0\ta\n"), ("kafka-console-consumer", "Offset:0a\n")])
def test_empty_separator_joins_further_columns_only_under_kafkas_name(tool, broker, client, topic, name, printed):
    write(client, topic, b"a")
    options = "--property print.offset=true --property key.separator="

    assert tool(f"{name} --topic {topic} -o 0 -n 1 {options} -b {broker.bootstrap}") == (0, printed)


@both_consumers
def test_consumer_applies_the_settings_for_commits_under_both_names(tool, broker, client, topic, name):
    write(client, topic, b"a")
    line = f"{name} --topic {topic} --group {topic} -n 1 -b {broker.bootstrap}"
    line += " --command-property enable.auto.commit=false --command-property auto.offset.reset=none"
    assert tool(line) == (1, "")

    commit_offsets(client, topic, {(topic, 0): 0})

    assert tool(line) == (0, "a\n")
    assert committed_offsets(client, topic) == {(topic, 0): 0}


def test_kafkas_consumer_obeys_its_settings_when_it_stops_at_the_end(tool, broker, client, topic):
    write(client, topic, b"a")
    options = f"-g {topic} --command-property enable.auto.commit=false -b {broker.bootstrap}"

    assert tool(f"kafka-console-consumer -Ceq -t {topic} {options}") == (0, "a\n")
    assert committed_offsets(client, topic) == {}


@both_consumers
def test_group_reads_all_matching_topics_under_both_names(tool, broker, client, topic, name):
    for suffix in "ab":
        write(client, f"{topic}-{suffix}", b"v")

    assert tool(f"{name} --include {topic}-.* --group {topic} -o 0 -n 2 -b {broker.bootstrap}") == (0, "v\nv\n")
    assert committed_offsets(client, topic) == {(f"{topic}-a", 0): 1, (f"{topic}-b", 0): 1}


@pytest.fixture(params=["alone", "in a group"])
def subscribe(request, broker, topic, monkeypatch):
    monkeypatch.setattr(subscription, "PARTITIONS_CHECK_S", 0)
    group = None if request.param == "alone" else topic
    with connected(broker.bootstrap) as own, ExitStack() as members:

        def begin(name, start):
            wanted = Wanted(name, "*" in name, None, start, group, False)
            reader = Subscription(own, wanted, Properties({}), None, commits=True)
            if reader.member is not None:
                members.callback(reader.member.abandon)
            return reader

        yield begin


def poll_in_vain(reader):
    reader.progress.idle_s_max = 0
    assert list(reader.batches()) == []
    reader.progress.idle_s_max = 60


def next_value(batches):
    _, [record] = next(batches)
    return record.value


def test_consumer_gets_the_first_record_of_a_topic_that_appears_later(subscribe, client, topic):
    reader = subscribe(topic, "end")
    poll_in_vain(reader)

    write(client, topic, b"first")

    assert next_value(reader.batches()) == b"first"


def test_consumer_follows_the_topics_that_match(subscribe, client, topic):
    write(client, f"{topic}-a", b"old")
    reader = subscribe(f"{topic}-.*", "end")
    poll_in_vain(reader)
    batches = reader.batches()

    write(client, f"{topic}-b", b"new")
    assert next_value(batches) == b"new"

    write(client, f"{topic}-a", b"last")
    assert next_value(batches) == b"last"


def test_consumer_continues_when_its_records_or_its_topic_are_deleted(subscribe, client, topic):
    write(client, topic, b"a")
    batches = subscribe(topic, "beginning").batches()
    assert next_value(batches) == b"a"

    write(client, topic, b"b")
    write(client, topic, b"c")
    delete_records(client, {(topic, 0): 2})
    assert next_value(batches) == b"c"

    delete_topic(client, topic)
    create_topic(client, topic)
    write(client, topic, b"d")
    assert next_value(batches) == b"d"
