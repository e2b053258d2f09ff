"""Messages as files."""

from __future__ import annotations

import csv
import io
import json
from pathlib import Path

import pytest
from confluent_kafka import Producer
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.text.spreadsheets import harmless, original
from millstream.broker.tools.cli.app import run

TIMEOUT_S = 60.0


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"admin.port": str(free_ports(1)[0])}) as running:
        yield running


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.mark.parametrize(
    ("text", "cell"),
    [
        ("=1+1", "'=1+1"),
        ("@SUM(A1)", "'@SUM(A1)"),
        (" \t-cmd|' /c calc'!A0", "' \t-cmd|' /c calc'!A0"),
        ("＝1+1", "'＝1+1"),
        # A spreadsheet with the semicolon as separator begins a new cell there.
        ('a;"=1+1', "a;'\"=1+1"),
        ("a\n=1+1", "a\n'=1+1"),
        ("-12.5", "-12.5"),
        ("+4930123", "+4930123"),
        ("a=b", "a=b"),
        ('{"total": -1}', '{"total": -1}'),
    ],
)
def test_cell_is_not_executed(text: str, cell: str) -> None:
    assert harmless(text) == cell
    assert original(cell) == text


def test_json_lines_are_those_of_consume_and_are_imported_again(
    node: ThreadNode, console: ConsoleClient, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    topics = ("saved", "saved-by-console", "saved-by-command")
    for topic in topics:
        node.create(topic, partitions=1)
    producer = Producer({"bootstrap.servers": node.bootstrap})
    contents = [b"\xff\0", None, b"", b'{"id": 12345678901234567890.10,\r\n "a": "\\n"}', "ü\u2028\x01".encode()]
    for data in contents:
        producer.produce("saved", key=data, value=data, headers=[("a", data), ("a", b"ff 00")])
    assert producer.flush(TIMEOUT_S) == 0
    server = ["--bootstrap-server", node.bootstrap]

    def consumed(topic: str) -> list[object]:
        capfd.readouterr()
        assert run(["consume", topic, "--json", *server]) == 0
        return [{**json.loads(line), "topic": "saved"} for line in capfd.readouterr().out.splitlines()]

    text = console.page("/topics/saved/download?type=json")
    file = tmp_path / "saved.jsonl"
    file.write_bytes(text.encode())
    console.change("/topics/saved-by-console/lines", lines=text, format="json")
    assert run(["produce", "saved-by-command", "--format", "json", "--file", str(file), *server]) == 0

    lines = [json.loads(line) for line in text.split("\n")[:-1]]
    assert len(lines) == len(contents)
    assert lines[0]["headers"] == [{"key": "a", "value_base64": "/wA="}, {"key": "a", "value": "ff 00"}]
    assert [consumed(topic) for topic in topics] == [lines] * 3


def test_found_messages_are_downloaded(node: ThreadNode, console: ConsoleClient) -> None:
    node.create("exported")
    producer = Producer({"bootstrap.servers": node.bootstrap})
    long_value = "x" * 10_000
    # Longer than what the page of a single message shows.
    numbers = list(range(300_000, 430_000))
    for value in ("=1+1 wanted", "other", f"wanted {long_value}"):
        producer.produce("exported", value=value)
    assert producer.flush(TIMEOUT_S) == 0

    address = "/topics/exported/download?find=wanted"
    lines = [json.loads(line) for line in console.page(address).splitlines()]
    rows = list(csv.DictReader(io.StringIO(console.page(f"{address}&type=csv").removeprefix("\ufeff"))))

    assert [line["value"] for line in lines] == ["=1+1 wanted", f"wanted {long_value}"]
    assert [row["value"] for row in rows] == ["'=1+1 wanted", f"wanted {long_value}"]

    producer.produce("exported", value=json.dumps({"wanted": numbers}, separators=(",", ":")))
    assert producer.flush(TIMEOUT_S) == 0
    newest = json.loads(console.page(f"{address}&count=1"))
    assert json.loads(newest["value"]) == {"wanted": numbers}
    assert "type must be one of" in console.refusal("/topics/exported/download?type=xls")[1]
    assert "/topics/exported/download?type=csv" in console.page("/topics/exported")
