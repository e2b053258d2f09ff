"""Without options, `consume` and `produce` revive, misplace, expire and skip no record."""

import json
import subprocess
import sys

import pytest
from support.thread_node import NOW_MS, ThreadNode

from millstream.broker.client.offsets import committed_offsets, end_offsets
from millstream.broker.record_files.readers import CHUNK_BYTES
from millstream.broker.tools.cli.app import run

DAY_MS = 24 * 3600 * 1000
# With three partitions, the key c7 belongs into these.
OF_JAVA, OF_LIBRDKAFKA = 2, 0
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), SETTINGS) as running:
        yield running


@pytest.fixture
def command(node, topic, tmp_path, capfd, monkeypatch):
    """Runs a command line, in which T is the topic, and F a file with `lines`. Standard input has them too."""

    def call(line, lines="", code=0):
        (file := tmp_path / "lines.txt").write_text(lines)
        words = [{"T": topic, "F": str(file)}.get(word, word) for word in line.split()]
        capfd.readouterr()
        with file.open() as stdin:
            monkeypatch.setattr("sys.stdin", stdin)
            exit_code = run([*words, "-b", node.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output

    return call


def counts(node, topic):
    return list(end_offsets(node.client, [(topic, each) for each in node.client.partitions(topic)]).values())


# --- transactions ---


@pytest.mark.parametrize(
    ("line", "values"),
    [
        ("consume T", "AC"),
        ("consume T --from -2", "AC"),
        ("consume T --group T", "AC"),
        ("-C -t T", "AC"),
        ("consume T --isolation-level read_uncommitted", "ABC"),
        ("-C -t T -X isolation.level=read_uncommitted", "ABC"),
        ("kafka-console-consumer --topic T --from-beginning --max-messages 2", "AB"),
    ],
)
def test_aborted_records_are_printed_only_on_request_or_under_kafkas_name(node, command, topic, line, values):
    node.create(topic, "A")
    node.begin(topic, "B")
    node.abort(topic)
    node.write(topic, "C")

    output = command(line)

    assert output.out.split() == list(values)
    assert "open transaction" not in output.err


def test_open_transaction_is_reported_and_a_new_group_does_not_skip_it(node, command, topic):
    node.create(topic, "A")
    producer = node.begin(topic, "B")

    output = command("consume T")
    command("consume T --from end --group T")
    node.commit(topic, producer)

    assert (output.out, "open transaction hides" in output.err) == ("A\n", True)
    assert command("consume T --group T").out == "B\n"


def test_offset_beyond_all_ends_is_refused(node, command, topic):
    node.create(topic, "AB")

    assert "the highest end is 2" in command("consume T --from 3 --group T", code=1).err
    assert not committed_offsets(node.client, topic)
    assert command("consume T --from 2").out == ""


def test_misspelled_property_is_refused(command):
    assert "true or false" in command("consume T --group T --command-property enable.auto.commit=ture", code=2).err


# --- a reader that ends early ---


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "rest", "committed"),
    [(5, "| head -n 1", 0), (50_000, "| head -n 1", 0), (5, "| cat", 5), (5, "--max-messages 2 | head -n 2", 2)],
)
def test_group_commits_no_record_that_the_reader_has_discarded(node, command, topic, count, rest, committed):
    command("produce T", "0123456789\n" * count)

    line = f"{sys.executable} -m millstream consume {topic} --group {topic} -b {node.bootstrap} {rest}"
    done = subprocess.run(line, shell=True, capture_output=True, text=True, check=True)

    assert committed_offsets(node.client, topic).get((topic, 0), 0) == committed
    assert ("not committed" in done.stderr) == (not committed)


# --- partitioners ---


@pytest.fixture
def of_librdkafka(node, command, topic):
    node.create(topic, partitions=3)
    command("produce T -K: --partitioner librdkafka", "".join(f"c{number}:first\n" for number in range(20)))
    return counts(node, topic)


@pytest.mark.parametrize(
    ("line", "lines"),
    [
        ("produce T -K: --tombstones", "c7:\n"),
        ("produce T --key c7", "second\n"),
        ("produce T --format json", '{"key": "c7", "value": null}\n'),
        ("-P -t T -K: -Z", "c7:\n"),
    ],
)
def test_key_follows_the_partitioner_of_the_topic(node, command, topic, of_librdkafka, line, lines):
    command(line, lines)

    of_librdkafka[OF_LIBRDKAFKA] += 1
    assert counts(node, topic) == of_librdkafka


@pytest.mark.parametrize(
    ("line", "lines", "partition"),
    [
        ("produce T -K: --tombstones --partitioner librdkafka", "c7:\n", OF_LIBRDKAFKA),
        ("-P -t T -K: -X partitioner=consistent_random", "c7:a\n", OF_LIBRDKAFKA),
        ("produce T -F json --partitioner librdkafka", '{"key": "c7", "value": "a", "partition": 9}', OF_LIBRDKAFKA),
        ("produce T -K: --partitioner java", "c7:a\n", OF_JAVA),
        ("kafka-console-producer --topic T --property parse.key=true", "c7\ta\n", OF_JAVA),
        ("produce T -K: --partition 1", "c7:a\n", 1),
        ("produce T -F json", '{"key": "c7", "value": "a", "partition": 1}', 1),
        ("produce T", "no key\n", 0),
    ],
)
def test_record_is_written_when_its_partition_is_no_guess(node, command, topic, of_librdkafka, line, lines, partition):
    command(line, lines)

    assert counts(node, topic) == [count + (each == partition) for each, count in enumerate(of_librdkafka)]


@pytest.mark.parametrize(
    ("partitions", "options", "found"),
    [(3, "", [0, 0, 1]), (3, "--partitioner java", [0, 0, 1]), (3, "--as-written", [1, 0, 0]), (1, "", [1])],
)
def test_copy_into_other_partitions_places_keys_unless_it_is_as_written(
    node, command, topic, partitions, options, found
):
    command("produce T -K:", "c7:a\n")
    node.create(copy := f"{topic}-copy", partitions=partitions)

    command(f"produce {copy} --format json {options}", command("consume T --json").out)

    assert counts(node, copy) == found


@pytest.mark.parametrize(
    ("more", "partition"),
    [
        ({"partition_count": 3}, 0),
        ({"partition_count": 2}, OF_LIBRDKAFKA),
        ({"partition_count": 2, "partition": 1}, OF_JAVA),
        ({"partition": 7}, OF_JAVA),
    ],
)
def test_download_of_another_cluster_is_placed_again_if_it_has_other_partitions(node, command, topic, more, partition):
    node.create(topic, partitions=3)
    line = json.loads(EXPORTED) | {"topic": "elsewhere", "timestamp": NOW_MS, "key": "c7"} | more

    command("produce T --format json", json.dumps(line))

    assert counts(node, topic).index(1) == partition


def test_partitioner_class_in_the_file_of_kafkas_tool_is_refused(command):
    line = "kafka-console-producer --topic T --producer.config F"

    assert "partitioner.class" in command(line, "partitioner.class=shop.ByRegion\n", code=1).err
    command(line, "partitioner.class=org.apache.kafka.clients.producer.internals.DefaultPartitioner\n")
    command(line, "partitioner.class=\n")


# --- retention ---


def aged(days, field="timestamp", name="value"):
    return json.dumps({name: "a", field: NOW_MS - days * DAY_MS}) + "\n"


@pytest.mark.parametrize(
    ("options", "lines"),
    [
        ("", aged(8)),
        ("", aged(8, "ts", "payload")),
        ("", '{"value": "a", "timestamp": 1.5e12}\n'),
        ("--file F", aged(8) * (CHUNK_BYTES // 20)),
    ],
    ids=["input", "kcat", "float", "large file"],
)
def test_nothing_is_written_when_retention_would_delete_a_record(node, command, topic, options, lines):
    said = command(f"produce T --format json {options}", lines, code=1).err

    assert "line 1: the timestamp is older than retention.ms" in said
    assert counts(node, topic) == [0]


@pytest.mark.parametrize(
    ("configs", "options", "lines"),
    [
        ({}, "", aged(6)),
        ({}, "", json.dumps({"value": aged(8)})),
        ({}, "--accept-loss", aged(8)),
        ({}, "--skip-lines 1", aged(8) + aged(0)),
        ({"retention.ms": "-1"}, "", aged(8)),
    ],
    ids=["young", "time in the value", "accepted", "skipped", "no retention"],
)
def test_record_is_written_when_retention_keeps_it_or_its_loss_is_accepted(
    node, command, topic, configs, options, lines
):
    node.create(topic, configs=configs)

    command(f"produce T --format json --file F {options}", lines)

    assert counts(node, topic) == [1]


def test_nothing_is_written_when_the_last_line_of_a_large_export_was_cut(node, command, topic):
    lines = aged(0) * (CHUNK_BYTES // 20) + '{"value": "a'

    said = command("produce T --format json --file F", lines, code=1).err

    assert f"line {lines.count(chr(10)) + 1}: the JSON does not end" in said
    assert counts(node, topic) == [0]


def test_user_who_may_only_write_must_confirm_only_old_records(node, command, topic):
    node.create(topic, partitions=3)
    command("acls create --allow User:ANONYMOUS --producer --topic T")

    command("produce T -K:", "c7:first\n")
    command("produce T -K:", "c7:second\n")
    command("produce T --format json", aged(6))
    assert "cannot be read" in command("produce T --format json", aged(8), code=1).err
    command("produce T -K: --tombstones --partitioner java", "c7:\n")

    assert counts(node, topic) == [1, 0, 3]


# --- lines that are not meant as records ---

EXPORTED = '{"topic": "t", "partition": 0, "offset": 0, "timestamp": 1, "key": "k", "value": "a", "headers": []}\n'
INDENTED = '{\n  "id": 1\n}\n'
KAFKA_UI = {"Value": "a", "Offset": 3, "Key": "k", "Partition": 0, "Headers": {"by": "shop"}}
SAVED_BY_KAFKA_UI = json.dumps(KAFKA_UI | {"Timestamp": "2023-11-14T22:13:20.001Z"}, indent="\t") + "\n"


def test_message_that_kafka_ui_has_saved_is_a_whole_record(command):
    command("produce T --format json --accept-loss", SAVED_BY_KAFKA_UI)

    assert command("consume T --format %k,%s,%h,%T").out == "k,a,by=shop,1700000000001"


@pytest.mark.parametrize("value", [KAFKA_UI, KAFKA_UI | {"Timestamp": "2023-11-14", "Topic": "t"}])
def test_value_that_only_resembles_a_message_of_kafka_ui_is_written(command, value):
    command("produce T", json.dumps(value))

    assert json.loads(command("consume T").out) == value


@pytest.mark.parametrize("options", ["", "--file F"])
def test_indented_json_gives_the_same_records_from_a_file_and_from_standard_input(command, options):
    command(f"produce T {options}", INDENTED * 2)

    assert command("consume T").out == '{"id": 1}\n' * 2


@pytest.mark.parametrize(
    ("options", "lines"),
    [
        ("", EXPORTED),
        ("--file F", EXPORTED),
        ("", SAVED_BY_KAFKA_UI),
        ("", INDENTED.replace("id", "a" * 999) * 300 + "{\n"),
    ],
    ids=["piped export", "export", "Kafka UI", "cut JSON at the end of a large input"],
)
def test_nothing_is_written_when_lines_would_be_wrong_records(node, command, topic, options, lines):
    said = command(f"produce T {options}", lines, code=1).err
    assert ("Nothing was written" in said, counts(node, topic)) == (True, [0])

    command(f"produce T {options} --as-written", lines)
    assert counts(node, topic) == [lines.count("\n")]


@pytest.mark.parametrize(
    ("line", "lines"),
    [
        ("produce T", f"started\n{INDENTED}"),
        ("produce T --file F", f"started\n{INDENTED}"),
        ("kafka-console-producer --topic T", INDENTED),
        ("-P -t T", EXPORTED),
    ],
    ids=["piped log", "log", "Kafka's tool", "kcat"],
)
def test_each_line_of_a_log_or_of_another_tool_is_written(command, line, lines):
    command(line, lines)

    assert command("consume T").out == lines
