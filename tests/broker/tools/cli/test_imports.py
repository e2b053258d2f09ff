"""`millstream produce` with files that people have, and what it says if it stops in the middle."""

from __future__ import annotations

import codecs
import gzip
import json

import pytest
from support.boxed_text import unwrapped

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow


@pytest.fixture
def command(broker, capfd):
    """Runs a command and checks its exit code. Returns stdout, or stderr if `code` is not 0."""

    def call(*arguments, code=0):
        capfd.readouterr()
        exit_code = run([*arguments, "-b", broker.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.err if code else output.out

    return call


@pytest.fixture
def values(command):
    """The values in a topic, ordered by partition and offset."""

    def read(topic):
        records = [json.loads(line) for line in command("consume", topic, "--json").splitlines()]
        return [record["value"] for record in sorted(records, key=lambda each: (each["partition"], each["offset"]))]

    return read


@pytest.mark.parametrize(
    ("options", "line", "mistake"),
    [("--format json", '{"value": "%d"}', '{"value": 7}'), ("-K :", "key:%d", "no key"), ("-K ::", "k::%d", "{a::1")],
)
def test_file_with_a_mistake_writes_nothing_unless_that_is_skipped(command, values, tmp_path, options, line, mistake):
    topic, file = f"mistake{len(options)}", tmp_path / "records"
    lines = [line % number for number in range(500)]
    file.write_text("\n".join([*lines[:301], mistake, *lines[301:]]))
    command("topics", "create", topic, "--partitions", "3")

    error = command("produce", topic, *options.split(), "-f", str(file), code=1)
    assert error.startswith("millstream: line 302: ")
    assert error.endswith(" Nothing was written.\n")

    command("produce", topic, *options.split(), "-f", str(file), "--skip-lines", "302")
    assert sorted(map(int, values(topic))) == list(range(301, 500))


def test_layout_is_named_for_a_table_on_standard_input(command, values, tmp_path, monkeypatch):
    (file := tmp_path / "notes").write_text('read by the shell\n1\t"a\nb"\n2\tc\n')

    for options, code in (([], 1), (["--layout", "csv"], 0)):
        with file.open("rb", buffering=0) as source:
            source.readline()
            monkeypatch.setattr("sys.stdin", source)
            assert ("add --layout csv" in command("produce", "table", "-p", "0", *options, code=code)) == bool(code)

    assert values("table") == ['1\t"a\nb"', "2\tc"]
    assert "layout csv" in command("produce", "table", "-F", "json", "--layout", "csv", code=2)


def test_file_with_carriage_returns_and_a_line_without_a_key_writes_nothing(command, tmp_path):
    (file := tmp_path / "records").write_bytes(b"a:1\rb:2\rc\n")

    error = command("produce", "returns", "-K", ":", "--layout", "lines", "-f", str(file), code=1)

    assert error.endswith(" Nothing was written.\n")


def test_layout_beside_a_whole_file_is_reported_as_without_effect(broker, values, message, tmp_path):
    (file := tmp_path / "value").write_text("a\nb")

    said = message("produce", "whole-layout", "--value-file", file, "--layout", "csv", "-b", broker.bootstrap)

    assert "--layout" in said and values("whole-layout") == ["a\nb"]


def test_other_records_are_written_when_the_broker_refuses_some(command, values, tmp_path):
    file = tmp_path / "values"
    file.write_text("\n".join("x" * 3000 if number in (7, 30) else str(number) for number in range(50)) + "\n")
    command("topics", "create", "small", "--partitions", "1", "--config", "max.message.bytes=1000")

    error = command("produce", "small", "-f", str(file), code=1)

    assert "line 8 was refused" in error
    assert "beginning with 31" in error
    assert "--skip-lines 50" in error
    assert values("small") == [str(number) for number in range(50) if number not in (7, 30)]


def test_only_line_is_named_when_it_is_too_large_for_the_topic(command, values, tmp_path):
    file = tmp_path / "values"
    file.write_text("x" * 3000)
    command("topics", "create", "too-small", "-c", "max.message.bytes=1000")

    error = command("produce", "too-small", "-f", str(file), code=1)

    assert error.startswith("millstream: line 1 was refused: the batch has ")
    assert "more than max.message.bytes=1000" in error


def test_reason_of_the_broker_is_shown_with_the_line(command, values, tmp_path):
    file = tmp_path / "users"
    file.write_text('{"key": "a", "value": "1"}\n{"value": "2"}\n{"key": "b", "value": "3"}\n')
    command("topics", "create", "compacted", "-c", "cleanup.policy=compact")

    assert "line 2 was refused: " in command("produce", "compacted", "-F", "json", "-f", str(file), code=1)
    assert values("compacted") == ["1", "3"]


def test_line_without_an_end_is_refused_soon(command, tmp_path):
    file = tmp_path / "dump"
    with file.open("wb") as dump:
        dump.write(b"first\n")
        dump.truncate(200 * 1024 * 1024)

    error = command("produce", "endless", "-f", str(file), code=1)

    assert "line 2: it is longer than the topic's max.message.bytes=1048588" in error
    assert "--skip-lines 1" in error


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-8"])
def test_keys_are_the_same_in_every_encoding(command, encoding, tmp_path):
    file = tmp_path / "users.txt"
    file.write_bytes("ä:1\r\nö:2\r\n".encode(encoding))

    command("produce", f"users-{encoding}", "-K", ":", "-f", str(file))

    assert command("consume", f"users-{encoding}", "-F", "key-value", "-K", "=") == "ä=1\nö=2\n"


def test_repeated_headers_are_written_in_order(command, tmp_path):
    file = tmp_path / "value"
    file.write_text("x")

    command("produce", "tagged", "-H", "tag=a", "-H", "tag=b", "-H", "note= c=d ", "-f", str(file))

    headers = json.loads(command("consume", "tagged", "--json"))["headers"]
    assert [(each["key"], each["value"]) for each in headers] == [("tag", "a"), ("tag", "b"), ("note", " c=d ")]
    assert command("consume", "tagged") == "x\n"
    assert command("consume", "tagged", "-F", "%h") == "tag=a,tag=b,note= c=d "
    assert command("consume", "tagged", "-F", "full").endswith("tag:a  tag:b  note: c=d   x\n")


def test_repeated_options_name_more_partitions_or_are_refused(command):
    command("topics", "create", "parts", "--partitions", "3")

    assert len(json.loads(command("offsets", "parts:0", "parts:2", "parts:0", "--json"))) == 2
    reset = command("groups", "reset-offsets", "g", "-t", "parts:0", "-t", "parts:1", "--to-earliest", "--json")
    assert len(json.loads(reset)["offsets"]) == 2
    assert "given twice" in command("quotas", "set", "producer_byte_rate=1", "--user", "a", "--user", "b", code=2)
    assert command("consume", "parts", "-p", "0", "-p", "0") == ""
    assert "must not be empty" in command("produce", "parts", "--key-separator", "", code=2)
    assert "two different values" in command("topics", "create", "t", "-c", "a=1", "-c", "a=2", code=2)


def test_credentials_of_several_mechanisms_can_be_in_one_option(command):
    """The example in Kafka's documentation."""
    alice = ["--entity-type", "users", "--entity-name", "alice"]
    both = "SCRAM-SHA-256=[iterations=8192,password=alice-secret],SCRAM-SHA-512=[password=alice-secret]"

    command("users", "--alter", "--add-config", both, *alice)
    found = json.loads(command("users", "list", "alice", "--json"))
    assert [(each["mechanism"], each["iterations"]) for each in found] == [
        ("SCRAM-SHA-256", 8192),
        ("SCRAM-SHA-512", 4096),
    ]
    command("users", "--alter", "--delete-config", "SCRAM-SHA-256,SCRAM-SHA-512", *alice)
    assert "does not exist" in command("users", "list", "alice", code=1)


def test_file_of_kafkas_tools_can_have_a_byte_order_mark_but_no_repeated_key(command, tmp_path):
    file = tmp_path / "elect.json"
    command("topics", "create", "elected", "--partitions", "3")
    partitions = {"partitions": [{"topic": "elected", "partition": number} for number in (0, 2)]}
    file.write_bytes(codecs.BOM_UTF8 + json.dumps(partitions).encode())
    arguments = ["partitions", "elect-leaders", "--election-type", "preferred", "--path-to-json-file", str(file)]

    assert json.loads(command(*arguments, "--json"))["failed"] == []
    file.write_text('{"partitions": [{"topic": "elected", "partition": 0, "partition": 1}]}')
    assert '"partition" twice' in unwrapped(command(*arguments, code=2))


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["topics", "create", "caf\udce9"], "a name or value is not UTF-8 text"),
        (["topics", "create", "many", "--partitions", "99999999999"], "a number is too large"),
        (["offsets", "odd", "--at", "@1700000000"], "it is in seconds, and milliseconds are expected"),
        (["consume", "odd", "--from", "1969-12-31T23:59:59.999"], "before 1970"),
    ],
)
def test_argument_that_cannot_be_sent_is_an_error(command, arguments, reason):
    command("topics", "create", "odd", "--if-not-exists")
    assert reason in command(*arguments, code=2)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (gzip.compress(b"a\nb\n", mtime=0), "compressed with gzip"),
        (b"PK\x03\x04spreadsheet", "a spreadsheet"),
    ],
)
def test_file_without_text_is_refused(command, data, reason, tmp_path):
    file = tmp_path / "records"
    file.write_bytes(data)
    assert reason in command("produce", "no-text", "-f", str(file), code=1)


def test_group_name_cannot_change_the_terminal(command):
    name = "a\nbilling  Stable  classic\x1b[31m\u202e"
    command("topics", "create", "named")
    command("groups", "reset-offsets", name, "-t", "named", "--to-earliest", "--execute")

    shown = command("groups", "list", "--names")
    assert r"a\nbilling  Stable  classic\x1b[31m\u202e" in shown.splitlines()
    listed = command("groups", "list", "--json")
    assert "\u202e" not in listed
    assert name in [group["group"] for group in json.loads(listed)]
