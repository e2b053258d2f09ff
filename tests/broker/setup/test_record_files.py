"""Files of records mean the same for a set-up, `millstream produce` and `millstream bench`."""

import bz2
import csv
import gzip
import io
import json
import lzma
import random
import re
import tracemalloc
from collections import defaultdict
from dataclasses import replace

import pytest

from millstream.broker.record_files import json_documents
from millstream.broker.record_files.csv_rows import ROW_BYTES_MAX
from millstream.broker.record_files.formats import InputFormat
from millstream.broker.record_files.lines import Layout, Lines, ReadOptions
from millstream.broker.record_files.parsing import NO_SCHEMAS
from millstream.broker.record_files.readers import CHUNK_BYTES, read_lines
from millstream.broker.setup.description import Place, RecordsFile
from millstream.broker.setup.record_files import PackedRecords, read_records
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
    "text",
    [
        "a\n\nb",
        "[1] a\n  b",
        "[{}, {}]",
        "{}\n{",
        "Obj\x01a",
        "[INFO] a\n  b",
        "[1]\n[2]",
        '{"id":\n' + LINES * 2,
        "{",
        '{"id": 1\n' + LINES,
        'a\nb\norder = {\n  "id": 1}',
        LINES + json.dumps([1, 2], indent=2),
        '1,"a\n2,b',
        "int f()\n{\n  g();\n}",
    ],
)
def test_lines_that_only_resemble_indented_json_are_records(saved, text):
    assert values(saved(text, "r.txt")) == text.encode().splitlines()
    assert not refusal(saved(text, "r.txt"))


@pytest.mark.parametrize("text", ["[    0.25] a\n\n[    0.50] b", "// a\n\nb"])
def test_text_that_only_begins_like_json_keeps_its_blank_lines(saved, text):
    assert values(saved(text, "r.log")) == text.encode().splitlines()


INDENTED = {
    "list": (json.dumps(ORDERS, indent=2), 1),
    "long list": (json.dumps(ORDERS * 12_000, indent=0), 12_000),
    "wrapped": ('[{"id": 1},\n {"id": 2}]', 1),
    "later": ('{"id": 1}\n' + json.dumps(ORDERS[1], indent=2), 1),
    "windows": (f"\n{json.dumps(ORDERS, indent=2)}\n\x1a".replace("\n", "\r\n").encode("utf-16"), 1),
    "concatenated": (f"\ufeff{json.dumps(ORDERS, indent=2)}\n" * 2, 2),
    "empty": ("[\n]", 0),
    "list on one line": (json.dumps(ORDERS), 1),
    "no separator": (LINES.replace("\n", "") * 2, 2),
    "commas": (LINES.replace("\n", ",\n"), 1),
}


@pytest.mark.parametrize("name", INDENTED)
def test_each_value_of_indented_json_is_one_record(saved, name):
    content, repeats = INDENTED[name]

    assert values(saved(content)) == LINES.encode().splitlines() * repeats


@pytest.mark.parametrize(
    "comment", ["/* 1 */\n", "/* 1 */ ", "\n/**\n * {\n\n */\r\n\r\n", "// a\n", "# ö\n", "-- 2\n"]
)
def test_comments_around_documents_are_no_records(saved, comment):
    text = "".join(f"{comment}{json.dumps(each, indent=4)}\n" for each in ORDERS)

    assert values(saved(text)) == LINES.encode().splitlines()


@pytest.mark.parametrize("text", ["# a\n[part]\n  b=1", "/*.log\nb", "# a\n" + LINES])
def test_comments_without_indented_json_are_records(saved, text):
    assert values(saved(text, "r.txt")) == text.encode().splitlines()
    assert not warnings(saved(text, "r.txt"))


def test_indented_values_keep_their_bytes_and_each_has_its_own_line_number(saved):
    file = saved(b'[\n 1.10, "\xe9\xc3\xa0", {\n "a":\n 1e999\n },\n 4\n]')

    blocks = list(read_lines(file.path, ReadOptions("")))

    assert [text for each in blocks for text in each.texts] == [b"1.10", b'"\xe9\xc3\xa0"', b'{"a":1e999}', b"4"]
    assert [number for each in blocks for number in each.numbers] == [2, 3, 4, 6]


@pytest.mark.parametrize("indent", [2, None])
def test_list_in_the_format_json_stands_for_its_records(saved, indent):
    assert values(saved(json.dumps([{"value": "a"}, {"value": None}], indent=indent), kind=InputFormat.JSON)) == [
        b"a",
        None,
    ]


def test_indented_json_that_is_too_large_for_the_memory_is_refused(saved, monkeypatch):
    monkeypatch.setattr(json_documents, "DOCUMENT_BYTES_MAX", 1024 * 1024)

    assert "line 1: above 1 MiB" in refusal(saved(json.dumps(["a" * 1000] * 2000, indent=1)))
    assert not refusal(saved((json.dumps(["a" * 1000] * 200, indent=1) + "\n") * 10))


def test_large_indented_list_is_not_parsed_again_after_each_block():
    item = [b" {", b'  "a": "%b"' % (b"x" * 100_000), b" }"]
    texts = [[b"[", *item], *[[b" ,", *item]] * 99, [b"]"]]

    blocks = list(json_documents.JsonDocuments(ReadOptions("")).read(Lines.after(0, each, 0) for each in texts))

    assert sum(len(each.texts) for each in blocks) == 100
    assert len(blocks) < 20  # each parse yields one


REFUSED = {
    "list": (json.dumps(ORDERS, indent=2).replace("2", "two"), "line 1: the JSON is not valid.*line 6, column 11"),
    "wrapped": ('[{"id": 1},\n {"id": 2}', "line 1: the JSON does not end"),
    "comment": ('\n{\n  // the first\n  "id": 1\n}\n', "line 2: the JSON is not valid.*line 3"),
    "later": (LINES + json.dumps(ORDERS[0], indent=2)[:-1], "line 3: the JSON does not end"),
    "gzip": (gzip.compress(b"a"), "gzip"),
    "bzip2": (bz2.compress(b"a"), "bzip2"),
    "xz": (lzma.compress(b"a", preset=0), "with xz"),
    "no mark": (LINES.encode("utf-16-be"), "UTF-16"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_file_whose_lines_are_no_records_is_refused(saved, name):
    content, reason = REFUSED[name]
    file = saved(content)

    assert re.search(reason, refusal(file))
    with pytest.raises(BenchError, match=rf"r\.json, .*{reason}"):
        payload.read_lines(file.path)


@pytest.mark.parametrize("name", ["list", "wrapped", "bzip2", "no mark"])
def test_refused_file_is_read_when_it_is_meant_as_written(saved, name):
    content, _ = REFUSED[name]
    file = replace(saved(content), is_as_written=True)
    lines = (content.encode() if isinstance(content, str) else content).removesuffix(b"\n").split(b"\n")

    assert values(file) == payload.read_lines(file.path, True) == lines


@pytest.mark.parametrize(("separator", "value"), [("\\t", b"4"), ("\\x5ct", b"3\t4")])
def test_key_separator_can_have_escapes(saved, separator, value):
    assert values(replace(saved("tea\\t3\t4"), key_separator=separator)) == [value]


def test_blank_lines_are_records_when_the_file_is_meant_as_written(saved):
    assert values(replace(saved("{}\n\n{}\n\n"), is_as_written=True)) == [b"{}", b""] * 2


def test_csv_of_windows_keeps_its_quoted_cells_and_its_inches(saved):
    assert values(saved('\ufeff1,"a, b"\r\nnail,5"\r\nbolt,7"\r\n', "r.csv")) == [b'1,"a, b"', b'nail,5"', b'bolt,7"']


def warnings(file):
    return [each.removeprefix(f"{file.path}, ") for each in read_records(file, NO_SCHEMAS, 1, {}).warnings]


@pytest.mark.parametrize(
    ("text", "found", "skipped"),
    [
        ("{}\n\n \n\ufeff{}\n\n", [b"{}", b"{}"], ["line 2: skipped 3 blank lines"]),
        ("a\n\nb\n \n", [b"a", b"", b"b"], ["line 4: skipped 1 blank line"]),
        ("1%\r9%\r\ndone\r\n", [b"1%\r9%", b"done"], []),
    ],
)
def test_one_warning_names_the_blank_lines_that_a_text_file_loses(saved, text, found, skipped):
    file = saved(text, "r.txt")

    assert (values(file), refusal(file)) == (found, "")
    assert [each.partition(".")[0] for each in warnings(file)] == skipped


@pytest.mark.parametrize(
    ("name", "rows"),
    [
        ("r.CSV", ["a", '1,"b\nc"', '2,"d\r\ne"']),
        ("r.csv", ['1, "a\nb" , c', "2, d"]),
        ("r.csv", ['5" nail,"a\nb",7"', "2,c,d"]),
        ("r.csv", ['1,"Monitor 27\\"",199', "2,Cable,5", '3,"Pen, blue",1']),
        ("r.csv", ['1,"She said \\"tomorrow\\" twice\nand left"', '2,"27\\", black\nor red"']),
        ("r.csv", ['1,"C:\\a\\"', '2,"C:\\b\\"', "4,C:\\", '5,"a\nb"']),
        ("r.csv", ['1,"Big" nail', '2,{"a":"b,"}', "3,c"]),
        ("r.csv", [f'1,"{"a" * 200_000}\nb"', "2,c"]),
        ("r.tsv", ['1\t"a\nb"\tc', "2\td\te"]),
        ("r.tsv", ["a\tb\tc", '1\t"x\n\t\ny"\tz']),
        ("r.tsv", ['1\t"big', '2\tnail 5"']),
        ("r.tsv", ["1\ta\tb", "2\tc\td\\\ne", "3\tf\\\ng\\\n\t\\N", "4\th\tC:\\\\"]),
        ("r.tsv", ["1\ta\\\nb\tc", "2\td\\\te\tf"]),
        ("r.tsv", ["1\ta\\\nb"]),
        ("r.tsv", ["1\tC:\\", "2\tD:\\", "3\tE:\\"]),
        ("r.tsv", ["1\tC:\\", "2\tD:", "3\tE:\\", "4\tF:\\", "5\tG:"]),
        ("r.csv", ["C:\\", "D:\\"]),
        ("r.csv", ["id,from,to", "1,C:\\a\\,D:\\b\\", "2,C:\\New\\,D:\\New\\"]),
        ("r.tsv", ["from\tto", "C:\\a\\\tD:\\b\\", "C:\\c\tD:\\d"]),
        ("r.tsv", ["1\ta\tb", "2\t\\N\tC:\\\\a\\0\\\nb"]),
        ("r.tsv", ['1\t"big', '2\t5" nail']),
        ("r.tsv", ['1\t"big', "2\tnail", '3\tHe said, "no']),
    ],
    ids=lambda each: str(each)[:30],
)
def test_each_row_is_one_record_with_its_bytes(saved, name, rows):
    file = saved("\r\n".join(rows) + "\r\n", name)

    assert values(file) == [each.encode() for each in rows]
    assert (warnings(file), refusal(file)) == ([], "")


def refusal(file):
    """Seed data is refused only while its records are missing."""
    return str(read_records(file, NO_SCHEMAS, 1, {}).refusal or "").removeprefix(f"{file.path}, ")


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("r.json", "Result:\n" + json.dumps(ORDERS, indent=2), "line 1: the JSON is not valid"),
        ("r.jsonl", '{"id": 0}\n{"id": 1\n{"id": 2}', "line 2: the JSON is not valid: Expecting ','"),
        ("r.ndjson", '{"id": 0}\n{"id": "a', "line 2: the JSON does not end"),
        ("r.json", '{}{}{"a": b}', "line 1: the JSON is not valid: Expecting value at line 1, column 11"),
        ("r.json", "{}\n/* open\n{}", "line 2: the JSON is not valid"),
        ("r.json", "2026-01-31\n", "line 1: the JSON is not valid"),
        ("r.json", "[" * 100_000, "line 1: the JSON is nested too deeply"),
        ("r.txt", '{\n  _id: ObjectId("7")\n}\n', "line 1: the JSON is not valid"),
        ("r.csv", '1,"a\n2,b\n', "line 1: a quoted cell is not closed"),
        ("r.csv", '1,"a\n2,"b\n', "line 1: a quoted cell is not closed"),
        ("r.csv", '1,a\n2,"b', "line 2: a quoted cell is not closed"),
        ("r.tsv", '1\t"a\nb', "line 1: a quoted cell is not closed"),
        ("r.txt", "a\n\ud800b\n".encode("utf-16", "surrogatepass"), "line 2: it has damaged characters"),
        ("r.txt", "\ufeffa\n\udc00b\n".encode("utf-32-be", "surrogatepass"), "line 2: it has damaged characters"),
        ("r.txt", "a\nbc".encode("utf-16")[:-1], "line 2: it has damaged characters"),
    ],
    ids=lambda each: str(each)[:30],
)
def test_lines_that_would_be_wrong_records_are_refused(saved, name, text, reason):
    file = saved(text, name)

    assert refusal(file).startswith(reason)
    with pytest.raises(BenchError, match=reason):
        payload.read_lines(file.path)
    assert not refusal(replace(file, is_as_written=True))


@pytest.mark.parametrize(
    ("text", "separator", "expected"),
    [
        ('{"a": 1}{"a": 2}', None, [b'{"a": 1}', b'{"a": 2}']),
        ('{"a": 1}\n{"a": 2} {"a":\n 3}\n', None, [b'{"a": 1}', b'{"a": 2}', b'{"a":3}']),
        ('{}\n{"a": {}\n}\n', None, [b"{}", b'{"a": {}}']),
        ('{}\n{"a":\n{}}\n', None, [b"{}", b'{"a":{}}']),
        ("{}\n{}{}", None, [b"{}"] * 3),
        ("\ufeff{}\r\n\ufeff{}\r\n", None, [b"{}"] * 2),
        ('k:{}\nk:{"a": {}\n,"b": {}}\n', ":", [b"{}", b'{"a": {},"b": {}}']),
        ('{"a": 1}\r{"a": 2}\r', None, [b'{"a": 1}', b'{"a": 2}']),
        ('{\r"a": 1}', None, [b'{\r"a": 1}']),
        ('k:{"a": "}",\n "b": 2}\n\nk:\n{"id": 1}:{\n}\n', ":", [b'{"a": "}","b": 2}', b"", b"{}"]),
    ],
)
def test_file_of_objects_needs_no_suffix(saved, text, separator, expected):
    assert values(replace(saved(text, "firehose"), key_separator=separator)) == expected


@pytest.mark.parametrize(
    "text",
    [
        '{"a": 1}{"a": 2}\ndone',
        '{"a": 1}{"a": 2}\n-- done',
        "{}[]",
        ",,\n,",
        '12:00:00,1 INFO said "a\n12:00:00,2 INFO b"',
        '12:00:00,1 INFO a, "b\nc"\n12:00:00,2 INFO d',
        '"a\nb"\nc',
        "cc -O2 \\\n  a.c\nld a.o",
        '1\t"a"\n2\t"b"',
    ],
)
def test_file_that_is_neither_all_objects_nor_a_table_stays_lines(saved, text):
    file = saved(text, "app.log")

    assert (values(file), refusal(file)) == (text.encode().splitlines(), "")


@pytest.mark.parametrize(
    ("rows", "end", "encoding", "line_count"),
    [
        (["1\tlamp", '2\t"a, b\nc"'], "\r\n", "utf-16", 3),
        (["1;lamp"] * 200 + ['2;"a\nb"'], "\n", "utf-8", 202),
        (["1\tlamp", "2\ta\\\nb"], "\n", "utf-8", 3),
        (["tea\t2.50", "cake\t4.00"], "\r", "utf-8", 2),
        (['"a\nb",c', "1,2"], "\r", "utf-8", 2),
    ],
    ids=["Unicode text", "late", "MySQL", "CR", "CR and LF"],
)
def test_table_whose_rows_are_not_its_lines_needs_a_layout(saved, rows, end, encoding, line_count):
    text = end.join([*rows, ""])
    file = saved(text.encode(encoding), "r.txt")

    assert re.search(r"add `layout: csv`.* add `layout: lines`", refusal(file))
    assert values(replace(file, layout=Layout.CSV)) == values(saved(text, "r.csv")) == list(map(str.encode, rows))
    assert len(values(replace(file, layout=Layout.LINES))) == line_count


def test_layout_overrules_the_suffix(saved):
    assert values(replace(saved("[1,\n2]"), layout=Layout.LINES)) == [b"[1,", b"2]"]
    assert values(replace(saved("[1, 2]", "r.csv"), layout=Layout.JSON, is_as_written=True)) == [b"1", b"2"]


def test_replacement_character_is_no_damage(saved):
    assert not refusal(saved('"\ufffd"'.encode("utf-16")))


@pytest.mark.parametrize(
    ("name", "text"),
    [
        *[("r.csv", each) for each in ('1,5" nail\n2,7"\n', '{"a":"\\"x,"}\n', '"a","b ""c"""\n', json.dumps(ORDERS))],
        *[("r.jsonl", each) for each in (json.dumps(ORDERS), ' {"a": NaN} \n {} ', '"a"\n1\nnull', '"\\ud800"')],
        ("r.json", "[1]\n[2]"),
    ],
)
def test_unusual_lines_get_no_warning(saved, name, text):
    assert values(saved(text, name)) == text.encode().splitlines()
    assert (warnings(saved(text, name)), refusal(saved(text, name))) == ([], "")


@pytest.mark.parametrize("delimiter", ",;\t")
def test_each_row_that_a_csv_writer_saves_is_one_record(saved, delimiter):
    rng, text = random.Random(1), io.StringIO()
    parts = ['"', "\n", ",", ";", "\t", " ", "word" * 40]
    rows = [["".join(rng.choices(parts, k=rng.randrange(6))) for _ in range(3)] + ["z"] for _ in range(2000)]
    csv.writer(text, delimiter=delimiter).writerows(rows)
    assert len(text.getvalue()) > CHUNK_BYTES

    found = values(saved(text.getvalue(), "r.csv"))

    assert [next(csv.reader([value.decode()], delimiter=delimiter)) for value in found] == rows


def test_quotation_marks_far_apart_are_no_cell(saved):
    assert "not closed" in refusal(saved('1,"a\n' + ("b" * (ROW_BYTES_MAX // 2) + "\n") * 3 + 'c"\n', "r.csv"))


def test_blank_last_line_stays_for_tombstones(saved):
    layout = ReadOptions("", keeps_blank=True)

    assert [text for each in read_lines(saved("{}\n\n").path, layout) for text in each.texts] == [b"{}", b""]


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
def test_old_record_is_refused_if_retention_deletes_it(saved, settings, is_deleted):
    new, old = '"key": "a", "partition": 0', '"key": "b", "partition": 1, "timestamp": 1600000000000'
    file = saved(f'{{{new}, "value": "new"}}\n{{{old}, "value": "old"}}', kind=InputFormat.JSON)

    found = defaultdict(PackedRecords)

    summary = read_records(file, NO_SCHEMAS, 2, {"retention.ms": "604800000", **settings}, found)

    assert ("line 2: the timestamp is older" in str(summary.refusal), summary.is_expired) == (is_deleted, is_deleted)
    assert [each.timestamp for each in found[1]] == [1600000000000]


def test_summary_of_a_file_does_not_hold_its_records(saved):
    file = saved((b"x" * 9999 + b"\n") * 1000, "r.txt")
    tracemalloc.start()
    try:
        assert read_records(file, NO_SCHEMAS, 3, {}).count == 1000
        assert tracemalloc.get_traced_memory()[1] < 3_000_000
    finally:
        tracemalloc.stop()
