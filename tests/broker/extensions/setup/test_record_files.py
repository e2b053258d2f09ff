"""Files of records mean the same for a set-up, `millstream produce` and `millstream bench`."""

import bz2
import gzip
import json
import lzma
import tracemalloc
from collections import defaultdict

import pytest

from millstream.broker.client.line_files import read_lines
from millstream.broker.extensions.schemas.record_lines import NO_SCHEMAS, InputFormat
from millstream.broker.extensions.setup.description import Place, RecordsFile, SetupError
from millstream.broker.extensions.setup.record_files import PackedRecords, read_records
from millstream.broker.tools.bench import payload
from millstream.broker.tools.bench.cluster import BenchError

ORDERS = [{"id": 1}, {"id": 2}]
LINES = '{"id": 1}\n{"id": 2}\n'


@pytest.fixture
def saved(tmp_path):
    def save(content, name="r.json", kind=InputFormat.VALUE):
        (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return RecordsFile(Place("s.yaml"), str(tmp_path / name), kind)

    return save


def values(file):
    found = defaultdict(PackedRecords)
    read_records(file, NO_SCHEMAS, 1, {}, found)
    return [record.value for record in found[0]]


@pytest.mark.parametrize(
    "content",
    [
        LINES + "\n \n",
        LINES + "\x1a",
        "\n" + LINES.replace("\n", "\r\n\r\n"),
        LINES.replace("{", "\ufeff{"),
        LINES.encode("utf-16"),
        LINES.encode("utf-32"),
    ],
    ids=["blank end", "ctrl-z", "blank between", "concatenated", "utf-16", "utf-32"],
)
def test_lines_of_json_are_read_however_they_were_saved(saved, content):
    file = saved(content)

    assert values(file) == payload.read_lines(file.path) == LINES.encode().splitlines()


@pytest.mark.parametrize(
    "text", ["a\n\nb", "[INFO] a\n  b", "[1]\n[2]", '{"id":\n' + LINES * 2, "{\n" + LINES, "int f()\n{\n  g();\n}"]
)
def test_lines_that_only_resemble_indented_json_are_records(saved, text):
    assert values(saved(text)) == text.encode().splitlines()


@pytest.mark.parametrize("text", ["[    0.25] a\n\n[    0.50] b", "// a\n\nb"])
def test_text_that_only_begins_like_json_keeps_its_blank_lines(saved, text):
    assert values(saved(text)) == text.encode().splitlines()


REFUSED = {
    "list": (json.dumps(ORDERS, indent=2), "line 1: each record needs a line"),
    "long list": (json.dumps(ORDERS * 20_000, indent=0), "line 1: each record needs a line"),
    "wrapped": ('[{"id": 1},\n {"id": 2}]', "line 1: each record needs a line"),
    "comment": ('\n{\n  // the first\n  "id": 1\n}\n', "line 2: each record needs a line"),
    "heading": ("// orders\n" + json.dumps(ORDERS, indent=2), "line 2: each record needs a line"),
    "later": (LINES + json.dumps(ORDERS[0], indent=2), "line 3: each record needs a line"),
    "gzip": (gzip.compress(b"a"), "gzip"),
    "bzip2": (bz2.compress(b"a"), "bzip2"),
    "xz": (lzma.compress(b"a", preset=0), "with xz"),
    "no mark": (LINES.encode("utf-16-be"), "UTF-16"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_file_whose_lines_are_no_records_is_refused(saved, name):
    content, reason = REFUSED[name]
    file = saved(content)

    with pytest.raises(SetupError, match=rf"r\.json, .*{reason}"):
        values(file)
    with pytest.raises(BenchError, match=rf"r\.json, .*{reason}"):
        payload.read_lines(file.path)


def test_list_in_one_line_is_a_first_record_only_in_a_file_of_lines(saved):
    assert values(saved(json.dumps(ORDERS), "r.jsonl")) == [json.dumps(ORDERS).encode()]
    with pytest.raises(SetupError, match="line 1: each record needs a line"):
        values(saved(json.dumps(ORDERS)))


def test_blank_last_line_stays_for_tombstones(saved):
    assert [lines for lines, _ in read_lines(saved("{}\n\n").path, keeps_blank=True)] == [[b"{}", b""]]


@pytest.mark.parametrize(
    ("settings", "is_deleted"),
    [
        ({}, True),
        ({"cleanup.policy": "compact,delete"}, True),
        ({"cleanup.policy": "compact"}, False),
        ({"retention.ms": "-1"}, False),
        ({"message.timestamp.type": "LogAppendTime"}, False),
    ],
)
def test_old_record_gets_a_warning_if_retention_deletes_it(saved, settings, is_deleted):
    file = saved('{"value": "new"}\n{"value": "old", "timestamp": 1600000000000}', kind=InputFormat.JSON)

    summary = read_records(file, NO_SCHEMAS, 1, {"retention.ms": "604800000", **settings})

    assert summary.warning.partition(": ")[0] == (f"{file.path}, line 2" if is_deleted else "")


def test_summary_of_a_file_does_not_hold_its_records(saved):
    file = saved((b"x" * 9999 + b"\n") * 1000)
    tracemalloc.start()
    try:
        assert read_records(file, NO_SCHEMAS, 3, {}).count == 1000
        assert tracemalloc.get_traced_memory()[1] < 3_000_000
    finally:
        tracemalloc.stop()
