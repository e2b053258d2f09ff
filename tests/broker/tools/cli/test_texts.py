"""Parsing of command-line values, and formatting of records and tables."""

from __future__ import annotations

import io
import json
import random
import sys
from pathlib import Path

import pytest
import typer
from kafka.partitioner.default import murmur2 as murmur2_of_kafka_python
from support.record_lines import printed

from millstream.broker.client.client import parse_addresses
from millstream.broker.client.errors import ClientError
from millstream.broker.record_files.readers import read_lines
from millstream.broker.record_files.templates import Block
from millstream.broker.tools.cli.cluster.screen import PlainScreen
from millstream.broker.tools.cli.cluster.state import ClusterState
from millstream.broker.tools.cli.options import parse_partitions, parse_settings, parse_time_ms
from millstream.broker.tools.cli.output import format_cell, json_text, show_json, show_rows
from millstream.broker.tools.cli.records.record_formats import Format, formatter, parse_format
from millstream.broker.tools.terminal import literal_console
from millstream.protocol.partitioner import murmur2
from millstream.protocol.records import Record, RecordColumns


def test_key_hash_equals_that_of_other_clients() -> None:
    """Otherwise records with the same key would go to another partition than with Kafka's Java client."""
    rng = random.Random(1)
    keys = [rng.randbytes(length) for length in range(70)]
    assert [murmur2(key) & 0x7FFFFFFF for key in keys] == [murmur2_of_kafka_python(key) & 0x7FFFFFFF for key in keys]


@pytest.mark.parametrize(
    ("text", "addresses"),
    [
        ("localhost:9092", [("localhost", 9092)]),
        ("one:1, two:2", [("one", 1), ("two", 2)]),
        ("localhost", [("localhost", 9092)]),
        ("[::1]:9093", [("::1", 9093)]),
        ("[::1]", [("::1", 9092)]),
        ("one:1,,two:2,", [("one", 1), ("two", 2)]),
    ],
)
def test_address_is_parsed_with_default_port(text: str, addresses: list[tuple[str, int]]) -> None:
    assert parse_addresses(text) == addresses


@pytest.mark.parametrize("text", ["", ",", "host:port", "host:0", "host:65536"])
def test_invalid_address_is_rejected(text: str) -> None:
    with pytest.raises(ClientError, match="use host:port"):
        parse_addresses(text)


@pytest.mark.parametrize(
    ("text", "milliseconds"),
    [
        ("@1700000000123", 1700000000123),
        ("2023-11-14T22:13:20", 1700000000000),
        ("2023-11-14T22:13:20.123Z", 1700000000123),
        ("2023-11-14T23:13:20+01:00", 1700000000000),
        ("1970-01-02", 86400000),
    ],
)
def test_time_is_parsed_as_utc_by_default(text: str, milliseconds: int) -> None:
    assert parse_time_ms(text) == milliseconds


def test_invalid_time_is_rejected_with_an_example() -> None:
    with pytest.raises(ClientError, match="2026-01-31T12:00:00"):
        parse_time_ms("yesterday")


def test_partitions_and_settings_are_parsed() -> None:
    assert parse_partitions(["orders", "payments:0,2"]) == {"orders": None, "payments": [0, 2]}
    assert parse_settings(["a=b=c", "d="], option="--config") == {"a": "b=c", "d": ""}
    with pytest.raises(typer.BadParameter):
        parse_partitions(["orders:x"])
    with pytest.raises(typer.BadParameter):
        parse_settings(["=b"], option="--config")


RECORD = Record(7, 1700000000123, b"key", b"caf\xc3\xa9", [("source", b"import"), ("none", None)])
BINARY = Record(8, -1, None, b"\xff\x00", [])


@pytest.mark.parametrize(
    ("kind", "record", "line"),
    [
        (Format.VALUE, RECORD, b"caf\xc3\xa9"),
        (Format.VALUE, BINARY, b"\xff\x00"),
        (Format.KEY_VALUE, RECORD, b"key=caf\xc3\xa9"),
        (Format.KEY_VALUE, Record(9, 1, b"gone", None, []), b"gone="),
        (
            Format.FULL,
            RECORD,
            b"orders-3 @7  2023-11-14T22:13:20.123Z  key=key  source:import  none:-  caf\xc3\xa9",
        ),
        (Format.FULL, BINARY, b"orders-3 @8  no timestamp  0xff00"),
    ],
)
def test_record_is_formatted_as_a_line(kind: Format, record: Record, line: bytes) -> None:
    assert printed(formatter(kind, "="), record) == line + b"\n"


@pytest.mark.parametrize(
    ("template", "text"),
    [
        (r"%t[%p]@%o %T %k=%s\n", b"orders[3]@7 1700000000123 key=caf\xc3\xa9\n"),
        (r"%K %S %h %% \x41\t\q", b"3 5 source=import,none= % A\t\\q"),
    ],
)
def test_template_has_the_fields_of_kcat(template: str, text: bytes) -> None:
    assert printed(formatter(parse_format(template), ""), RECORD) == text


def test_unknown_formats_are_refused() -> None:
    for text in ("xml", "%q"):
        with pytest.raises(typer.BadParameter):
            formatter(parse_format(text), "")


def test_values_cannot_change_the_terminal() -> None:
    record = Record(7, 1, b"\x1b[2J", b"a\tb\n\x1b]0;title\x07\x9b\xe2\x80\xae", [])
    on_terminal = formatter(Format.KEY_VALUE, "=", for_terminal=True)
    assert printed(on_terminal, record) == b"\\x1b[2J=a\tb\n\\x1b]0;title\\x07\\x9b\\u202e\n"
    assert printed(formatter(Format.VALUE, ""), record) == record.value + b"\n"


def test_json_escapes_exactly_the_invisible_characters_of_all_alphabets() -> None:
    ranges = [(0x7F, 0x9F), (0x61C, 0x61C), (0x200B, 0x200F), (0x2028, 0x202E), (0x2060, 0x2069), (0xFEFF, 0xFEFF)]
    escapes = {code: f"\\u{code:04x}" for first, last in ranges for code in range(first, last + 1)}
    text = "".join(map(chr, [*range(0xD800), *range(0xE000, 0x1_0000), *range(0x1_F000, 0x2_3000)]))
    expected = json.dumps(text, ensure_ascii=False).translate(escapes)

    line = printed(formatter(Format.JSON, ""), Record(0, 0, None, text.encode(), [("\u202e", b"\x7f")]))

    assert line.decode().endswith(f'"value": {expected}, "headers": [{{"key": "\\u202e", "value": "\\u007f"}}]}}\n')
    assert json_text([text, "\ud800"]) == f'[{expected}, "\ud800"]'


def test_each_record_of_a_block_is_printed_with_its_own_fields() -> None:
    headers = [[("a", b"1"), ("b", None)], [], [("a", b"\n")]]
    records = RecordColumns.of(Record(offset, -1, None, b"%", own) for offset, own in enumerate(headers))

    lines = formatter(parse_format(r"%t%p %o %T %K [%h] %s\n"), "")(Block("t", 3, records, 4))

    assert lines == b"t3 0 -1 -1 [a=1,b=] %\nt3 1 -1 -1 [] %\nt3 2 -1 -1 [a=\n] %\n"


def test_json_uses_base64_when_bytes_are_not_utf_8() -> None:
    assert json.loads(printed(formatter(Format.JSON, ""), RECORD)) == {
        "topic": "orders",
        "partition": 3,
        "partition_count": 4,
        "offset": 7,
        "timestamp": 1700000000123,
        "key": "key",
        "value": "café",
        "headers": [{"key": "source", "value": "import"}, {"key": "none", "value": None}],
    }
    binary = json.loads(printed(formatter(Format.JSON, ""), BINARY))
    assert (binary["key"], binary["value_base64"]) == (None, "/wA=")


def test_read_lines_returns_the_last_line_without_a_newline(tmp_path: object) -> None:
    path = f"{tmp_path}/lines"
    with open(path, "wb") as file:
        file.write(b"one\r\n\ntwo\nthree")
    assert [line for lines in read_lines(path, None) for line in lines.texts] == [b"one", b"", b"two", b"three"]


def test_table_cells_are_formatted_as_text() -> None:
    assert [format_cell(value) for value in (None, True, False, [1, 2], "x")] == ["-", "yes", "no", "1,2", "x"]


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1", "ascii"])
def test_json_is_valid_and_equal_on_a_terminal_of_any_encoding(encoding, monkeypatch):
    value = {"group": "组 ü \u202e\x9b \U0001f600"}
    printed = io.BytesIO()
    monkeypatch.setattr("sys.stdout", io.TextIOWrapper(printed, encoding=encoding))

    show_json(value)
    sys.stdout.flush()

    assert json.loads(printed.getvalue().decode(encoding)) == value
    assert "\u202e" not in printed.getvalue().decode(encoding)


def test_error_names_the_directory_when_lines_are_read_from_one(tmp_path: Path) -> None:
    with pytest.raises(ClientError, match=f"cannot read {tmp_path}: Is a directory"):
        list(read_lines(str(tmp_path), None))


def test_state_of_a_cluster_has_a_line_for_each_node_when_stderr_is_no_terminal(
    capfd: pytest.CaptureFixture[str],
) -> None:
    """Regression: the line breaks were escaped."""
    PlainScreen().show(ClusterState({1: "running", 2: "stopped"}, controller=1))
    assert capfd.readouterr().err == "node 1: running\nnode 2: stopped\ncontroller: 1\n"


@pytest.mark.parametrize("name", ["shop:email:sender", "[bold]a[/b]", "组.", "orders." * 30])
def test_name_is_whole_and_unchanged_in_a_table_on_a_narrow_terminal(name, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)

    show_rows([{"group": name, "lag": 7}], columns={"group": "GROUP", "lag": "LAG"}, as_json=False)
    literal_console().print(name, soft_wrap=True)

    assert [line.split() for line in capsys.readouterr().out.splitlines()[1:]] == [[name, "7"], [name]]
