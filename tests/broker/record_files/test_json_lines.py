"""The fast paths for lines of JSON give the same results as the general ones."""

import base64
import json

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from support.record_lines import block_of

from millstream.broker.record_files.json_export import json_lines, plain_field
from millstream.broker.record_files.json_import import JsonParser
from millstream.broker.record_files.json_usual import exported_records, usual_records
from millstream.broker.record_files.lines import InvalidLine
from millstream.broker.record_files.parsing import NO_SCHEMAS, Reporter
from millstream.broker.record_files.templates import Block, no_schema
from millstream.broker.text.exact_json import (
    compact_object,
    parse_json,
    read_exactly,
    read_number,
    rewrite_exactly,
    write_exactly,
)
from millstream.protocol.records import Record, RecordColumns

TEXTS = st.text('a:"\\%é\n\x7f\u2028😀', max_size=4)
DATA = st.none() | st.binary(max_size=4) | TEXTS.map(str.encode)
RECORDS = st.builds(
    Record, st.integers(0, 2**40), st.integers(-1, 2**62), DATA, DATA, st.lists(st.tuples(TEXTS, DATA), max_size=2)
)
STRINGS = st.builds(json.dumps, TEXTS, ensure_ascii=st.booleans()) | st.sampled_from(['"\\u003a"', '"\\ud800"', "null"])
BASE64 = st.binary(max_size=4).map(lambda data: f'"{base64.b64encode(data).decode()}"') | STRINGS
NUMBERS = st.sampled_from(["0", "3", "-1", "3.0", "1700000000", "1700000000000", str(2**63), "true", "null"])


def objects(**fields):
    """Any of these members, also twice."""
    members = st.one_of([values.map(f'"{name}": '.__add__) for name, values in fields.items()])
    return st.lists(members, max_size=4).map(lambda some: "{" + ", ".join(some) + "}")


HEADERS = st.lists(objects(key=STRINGS, value=STRINGS, value_base64=BASE64), max_size=2).map(", ".join)
LINES = objects(
    key=STRINGS,
    key_base64=BASE64,
    value=STRINGS,
    value_base64=BASE64,
    headers=HEADERS.map("[{}]".format),
    partition=NUMBERS,
    timestamp=NUMBERS,
    offset=NUMBERS,
)


def rows_of(records):
    return [row._replace(headers=list(row.headers)) for row in records.rows()]


def general_rows(lines):
    """A blank line has no record, and keeps the block from the fast path."""
    return rows_of(JsonParser(Reporter(), NO_SCHEMAS)(block_of(*lines, b"")))


@given(st.lists(LINES | LINES.map(lambda line: '{"value": "v", ' + line[1:]), min_size=1, max_size=2))
def test_fast_path_declines_a_block_or_gives_the_same_records(texts):
    lines = [each.encode() for each in texts]

    records = usual_records(block_of(*lines))

    assert records is None or rows_of(records) == general_rows(lines)


EXPORTED = (
    '{{"topic": "t", "partition": {}, "partition_count": 3, "offset": {}, "timestamp": {}, "key": {}, "value": {}, '
    '"headers": [{}]}}'
)
VALID_FIELDS = ("1", "0", "-1", '"k"', '"v, \\"headers\\": []"', "")
# Each could move the end of a field, of its list, or of a line.
PIECES = st.sampled_from(
    ['"a", "b"', '"a", "key": "b"', '"a', 'a"', "1],[2", "],[", "]", " ", "07", '"a", "headers": []']
)
CHANGES = st.dictionaries(st.integers(0, 5), PIECES | STRINGS | NUMBERS | HEADERS, max_size=2)


@given(st.lists(CHANGES, max_size=3))
@example([{4: '"a'}, {4: 'a"'}, {4: '"a", "b"'}])
@example([{4: '"a", "value": "b"'}])
@example([{1: "07"}])
def test_path_for_exports_declines_a_block_or_gives_the_same_records(changes):
    lines = [EXPORTED.format(*(dict(enumerate(VALID_FIELDS)) | each).values()).encode() for each in changes]

    records = exported_records(block_of(*lines))

    assert records is None or rows_of(records) == general_rows(lines)


def test_export_with_any_text_takes_the_path_for_exports():
    records = [Record(0, -1, None, 'Zoë, "\n🙂'.encode(), []), Record(10, 5, b"", None, [])]
    lines = json_lines(Block("a.b-c_1", 2, RecordColumns.of(records), 3), no_schema).splitlines()

    assert [row[1:] for row in rows_of(exported_records(block_of(*lines)))] == [
        (each.key, each.value, each.headers, 2, each.timestamp) for each in records
    ]


@pytest.mark.parametrize(
    "line",
    [
        b'{"value": "a", "value": "b"}',
        b'{"value": "\\u003a", "key": "a", "key": "b"}',
        b'{"value": "a", "headers": [{"key": "a", "key": "b"}]}',
    ],
)
def test_name_that_is_given_twice_is_refused(line):
    with pytest.raises(InvalidLine, match="twice") as refusal:
        JsonParser(Reporter(), NO_SCHEMAS)(block_of(b'{"value": "a:b"}', line))

    assert refusal.value.number == 2


@given(st.lists(RECORDS, min_size=1, max_size=3))
def test_export_is_that_of_pythons_json_and_takes_the_fast_path_back(records):
    lines = json_lines(Block("t", 2, RecordColumns.of(records), 3), no_schema).split(b"\n")[:-1]

    for line, record in zip(lines, records, strict=True):
        place = {"topic": "t", "partition": 2, "partition_count": 3, "offset": record.offset}
        contents = plain_field("key", record.key) | plain_field("value", record.value)
        headers = [{"key": name, **plain_field("value", value)} for name, value in record.headers]
        fields = {**place, "timestamp": record.timestamp, **contents, "headers": headers}
        assert line == json.dumps(fields, ensure_ascii=False).encode()
    assert [row[1:] for row in rows_of(usual_records(block_of(*lines)))] == [
        (each.key, each.value, each.headers, 2, each.timestamp) for each in records
    ]


SCALARS = STRINGS | st.sampled_from(["1.50", "1E5", "1e999", "-0", "-0.0", "0.1", "9" * 30, "NaN", "true"])
VALUES = st.recursive(SCALARS, lambda inner: objects(a=inner, b=inner) | inner.map("[ {} ,1]".format), max_leaves=6)


@given(VALUES)
def test_json_is_rewritten_with_all_digits(text):
    assert rewrite_exactly(text) == write_exactly(read_exactly(text)).encode()


@given(objects(a=VALUES, b=VALUES, c=VALUES) | VALUES)
@example('{"a": 1, "a": 2}')
def test_compact_object_declines_a_text_or_gives_the_same_bytes(text):
    if (data := compact_object(text)) is not None:
        value = parse_json(text, read_number)
        assert (type(value), data) == (dict, write_exactly(value, (",", ":")).encode())


def test_usual_object_is_compacted():
    assert compact_object('{"price": 1.50, "at": "12:30"}') == b'{"price":1.50,"at":"12:30"}'
