"""A search by fields finds the records that DuckDB finds, and says what it could not search."""

from __future__ import annotations

import json
import random
import subprocess
import sys
from pathlib import Path

import pytest

from millstream.broker.schemas.values.conditions import parse_condition
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.doubts import DoubtReport
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.field_search import Decoding, Tally, matching_rows
from millstream.broker.schemas.values.framing import SchemaUse
from millstream.broker.schemas.values.schemas import ValueSchema
from millstream.broker.text.number_types import NumberType
from millstream.protocol.records import Record, RecordColumns

RECORD_COUNT, CONDITION_COUNT = 60, 150
NUMBERS = [-5, 0, 7, 50, 99, 1769860800000]
FRACTIONS = [-0.25, 0.1, 49.99, 50.5]
TIMES = [
    *["2026-01-31T12:00:00Z", "2026-01-31T13:00:00+01:00", "2026-01-31T12:30:00+01:00", "2026-01-31T07:30:00-05:00"],
    *["2026-01-31T12:00:00.250Z", "2026-01-31T00:00:00Z", "1969-12-31T23:59:59Z"],
]
OTHER_TIMES = ["2026-01-31", "2026-01-31 12:00:00", "2026-01-31T13:00:00+0100", "2026-02-30"]
WORDS = ["paid", "Paid", "n/a", "Zoë", "東京", "true", "a b"]
NUMBER_TEXTS = ["0099", "50", "50.0", "5e1", "+7", " 7 ", "-.25"]
TEXTS = [*WORDS, *NUMBER_TEXTS, *TIMES, *OTHER_TIMES, "", "null", 'say "a && b"']
ANY_VALUE = [*NUMBERS, *FRACTIONS, *TEXTS, None, True, False, [7, "paid"], {"a": 1}]
SIGNS = ["=", "!=", "<", "<=", ">", ">="]

# The fields that a schema can have, with the values that they get.
TYPED = {"n": NUMBERS, "x": FRACTIONS, "price": ["-0.25", "50.00", "50.50"], "s": TEXTS, "ok": [True, False]}
AVRO_TYPES = {
    "n": ["null", "long"],
    "x": "double",
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    "s": "string",
    "ok": "boolean",
    "at": {"type": "long", "logicalType": "timestamp-micros"},
    "log": {"type": "map", "values": "string"},
    "items": {
        "type": "array",
        "items": {"type": "record", "name": "Item", "fields": [{"name": "s", "type": "string"}]},
    },
}
PROTOBUF = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
message Row { int64 n = 1; double x = 2; string price = 3; string s = 4; bool ok = 5; google.protobuf.Timestamp at = 6;
  map<string, string> log = 7; repeated Item items = 8; message Item { string s = 1; } }"""


def avro(types):
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    return ValueSchema(7, None, "AVRO", json.dumps({"type": "record", "name": "Row", "fields": fields}), {})


SCHEMAS = {"JSON": None, "Avro": avro(AVRO_TYPES), "Protobuf": ValueSchema(7, None, "PROTOBUF", PROTOBUF, {})}
# What each path means for DuckDB, in a document with the key, the headers and the value.
PATHS = {
    **{name: [f"value.{name}"] for name in (*TYPED, "at", "missing")},
    "$.s": ["value.s"],
    "$s": ['value."$s"'],
    "log.level": ["value.log.level", 'value."log.level"'],
    '"log.level"': ['value."log.level"'],
    "log.app.org/name": ['value.log."app.org/name"'],
    'log["level"]': ["value.log.level"],
    "items[1].s": ["value.items[1].s"],
    "items[].s": ["value.items[*].s"],
    "@key": ["key"],
    "@headers.mirror.site": ["sites[*]"],
}


def drawn_value(rng, kind):
    def some(values_by_name):
        return {name: rng.choice(values) for name, values in values_by_name.items() if rng.random() < 0.8}

    if kind == "JSON":
        value = some(dict.fromkeys([*TYPED, "at", "$s", "log.level"], ANY_VALUE))
        value |= some({"log": [some({"level": ANY_VALUE, "app.org/name": TEXTS}), None, "paid", [7]]})
        return value | {"items": [rng.choice([some({"s": ANY_VALUE}), 7]) for _ in range(rng.randrange(3))]}
    value = {name: rng.choice(values) for name, values in TYPED.items()}
    value |= {"at": rng.choice(TIMES), "log": some({"level": TEXTS, "app.org/name": TEXTS})}
    value["items"] = [{"s": rng.choice(TEXTS)} for _ in range(rng.randrange(3))]
    return value | some({"n": [None, 50]}) if kind == "Avro" and rng.random() < 0.3 else value


def sql_text(text):
    return "'" + text.replace("'", "''") + "'"


def drawn_comparison(rng, kind):
    """The same comparison for Millstream, and in SQL."""
    path, sign = rng.choice(list(PATHS)), rng.choice(SIGNS)
    # A time of a schema is printed in its own form, so it is only compared with times.
    bound_kind = "time" if path == "at" and kind != "JSON" else rng.choice(["number", "time", "text", "other"])
    extract = "json_extract_string"
    if bound_kind == "number":
        bound = rng.choice([*map(str, NUMBERS + FRACTIONS), "5e1", "0099"])
        test = f"TRY_CAST(v AS DOUBLE) {sign} {bound}"
    elif bound_kind == "time":
        bound = rng.choice(TIMES + OTHER_TIMES[:-1])
        test = f"TRY_CAST(v AS TIMESTAMPTZ) {sign} TIMESTAMPTZ '{bound}'"
    elif bound_kind == "text":
        text = rng.choice([*WORDS, *NUMBER_TEXTS, "", "null", 'say "a && b"'])
        bound, test = text if text in WORDS else json.dumps(text), f"v {sign} {sql_text(text)}"
    else:
        sign, bound, test, extract = rng.choice(
            [
                ("", "", "v IS NOT NULL", "json_type"),
                ("=", "null", "v = 'NULL'", "json_type"),
                ("!=", "null", "v != 'NULL'", "json_type"),
                ("~", "^(p|5)", "regexp_matches(v, '^(p|5)')", extract),
            ]
        )
    calls = [f"{extract}(j, '$.{inner}')" for inner in PATHS[path]]
    values = " || ".join([call if "*" in call else f"[{call}]" for call in calls])
    text = rng.choice([f"{path}{sign}{bound}", f"{path} {sign} {bound}"])
    return text if sign else f"({path})", f"(len(list_filter({values}, lambda v: {test})) > 0)"


def drawn_condition(rng, kind, depth=0):
    text = sql = ""
    for index in range(rng.choice([1, 1, 2, 3])):
        if index:
            joint, sql_joint = rng.choice([("&&", "AND"), (" AND ", "AND"), (" || ", "OR"), (" OR ", "OR")])
            text, sql = text + joint, f"{sql} {sql_joint} "
        if depth < 2 and rng.random() < 0.15:
            part, sql_part = [f"({inner})" for inner in drawn_condition(rng, kind, depth + 1)]
        else:
            part, sql_part = drawn_comparison(rng, kind)
        text, sql = text + part, sql + sql_part
    return text, sql


def found_by_duckdb(documents, conditions):
    rows = ", ".join([f"({index}, {sql_text(json.dumps(document))})" for index, document in enumerate(documents)])
    script = f"SET TimeZone = 'UTC'; SET threads = 1; CREATE TABLE t AS FROM (VALUES {rows}) AS t(i, j);\n"
    script += "".join(f"SELECT coalesce(list(i ORDER BY i), []) FROM t WHERE {sql};\n" for sql in conditions)
    command = [Path(sys.executable).with_name("duckdb"), "-noheader", "-list", "-bail"]
    done = subprocess.run(command, input=script, capture_output=True, encoding="utf-8", timeout=120, check=False)
    assert not done.returncode, done.stderr
    return list(map(json.loads, done.stdout.splitlines()))


def encoded(schema, values):
    if schema is None:
        return [json.dumps(value, ensure_ascii=index % 2).encode() for index, value in enumerate(values)]
    encoder, report = Encoder(schema), DoubtReport("value", lambda sentence: None, pytest.fail)
    return [encoder.encode_text(json.dumps(value), report).with_prefix() for value in values]


def search(condition, records, schema=None, key_type=None):
    """The indexes of the found records, and the notes. A record can be given as its value."""
    records = [record if isinstance(record, Record) else Record(0, 0, None, record, []) for record in records]
    decoders = {SchemaUse(side, 7): schema and Decoder(schema) for side in ("key", "value")}
    decoding, tally = Decoding(decoders.get, {"key": key_type, "value": None}), Tally()
    rows = matching_rows(parse_condition(condition), RecordColumns.of(records), decoding, tally)
    return rows, tally.notes_about_unsearched() + tally.notes_about_fields()


@pytest.mark.slow
@pytest.mark.parametrize("kind", SCHEMAS)
@pytest.mark.parametrize("seed", [0])
def test_search_finds_the_same_records_as_duckdb(kind, seed):
    rng = random.Random(seed)
    documents = [
        {
            "key": rng.choice([*TEXTS, None]),
            "sites": rng.sample([*TEXTS, None], rng.randrange(3)),
            "value": drawn_value(rng, kind),
        }
        for _ in range(RECORD_COUNT)
    ]
    records = []
    for document, value in zip(documents, encoded(SCHEMAS[kind], [row["value"] for row in documents]), strict=True):
        key, *sites = [None if text is None else text.encode() for text in (document["key"], *document["sites"])]
        records.append(Record(0, 0, key, value, [("mirror.site", site) for site in sites]))
    texts, in_sql = zip(*[drawn_condition(rng, kind) for _ in range(CONDITION_COUNT)], strict=True)

    expected = dict(zip(texts, found_by_duckdb(documents, in_sql), strict=True))

    assert {text: search(text, records, SCHEMAS[kind])[0] for text in texts} == expected
    assert sum(0 < len(rows) < RECORD_COUNT for rows in expected.values()) > CONDITION_COUNT // 3


@pytest.mark.parametrize(("logical_type", "digits"), [("millis", 3), ("micros", 6), ("nanos", 9)])
@pytest.mark.parametrize("bound", ["2026-01-31T13:00:00+01:00", '"2026-01-31 12:00"', "{noon}"])
def test_timestamp_of_avro_is_compared_with_a_time_and_with_its_number(logical_type, digits, bound):
    noon = 1769860800 * 10**digits
    schema = avro({"at": ["null", {"type": "long", "logicalType": f"timestamp-{logical_type}"}]})
    values = encoded(schema, [{"at": at} for at in (noon - 1, noon, noon + 1, None)])

    assert search(f"at>{bound.format(noon=noon)}", values, schema) == ([2], [])


@pytest.mark.parametrize(
    ("condition", "rows"),
    [("x=0.1", [1]), ("x=0.10000000149011612", [1]), ("x<=0.1", [0, 1]), ("x>0.1", [2]), ("x<1e999", [0, 1, 2])],
)
def test_float_of_avro_equals_the_number_that_was_written(condition, rows):
    schema = avro({"x": ["null", "float"]})
    values = encoded(schema, [{"x": x} for x in (0.09999999, 0.1, 0.10000001, None)])

    assert search(condition, values, schema) == (rows, [])


@pytest.mark.parametrize("kind", ["double", "float"])
def test_list_of_avro_equals_the_numbers_that_were_written(kind):
    schema = avro({"x": {"type": "array", "items": kind}})
    values = encoded(schema, [{"x": [0.1]}, {"x": [0.2]}, {"x": [0.1, 0.1]}])

    assert (search("x=[0.1]", values, schema)[0], search("x!=[0.1]", values, schema)[0]) == ([0], [1, 2])


def test_boolean_in_a_list_is_no_number():
    schema = avro({"x": {"type": "array", "items": "boolean"}})
    values = encoded(schema, [{"x": [True]}])

    assert (search("x=[1]", values, schema)[0], search("x=[true]", values, schema)[0]) == ([], [0])


def test_times_are_exact_to_the_nanosecond():
    values = encoded(SCHEMAS["Protobuf"], [{"at": f"2026-01-31T12:00:00.00000000{digit}Z"} for digit in "012"])

    assert search("at>2026-01-31T13:00:00.000000001+01:00", values, SCHEMAS["Protobuf"]) == ([2], [])


@pytest.mark.parametrize("condition", ["event.id=1", "event.Refund.id=1", "event!=[] && event.id<2"])
def test_path_may_name_the_branch_of_a_union(condition):
    branches = [
        {"type": "record", "name": name, "fields": [{"name": "id", "type": "int"}]} for name in ("Pay", "Refund")
    ]
    schema = avro({"event": branches})
    values = encoded(schema, [{"event": {"Refund": {"id": 1}}}, {"event": {"Pay": {"id": 2}}}])

    assert search(condition, values, schema) == ([0], [])


def test_key_can_have_fields_a_schema_or_a_binary_number():
    schema = avro({"id": "int"})
    keys = [b'{"id": 42}', *encoded(schema, [{"id": 42}, {"id": 7}]), None]
    numbers = [Record(0, 0, number.to_bytes(8), b"no JSON", []) for number in (7, 2**24)]

    assert search("@key.id=42", [Record(0, 0, key, None, []) for key in keys], schema) == ([0, 1], [])
    assert search("@key>7", numbers, key_type=NumberType.INT64) == ([1], [])
    assert search("$.@key=1", [b'{"@key": 1}']) == ([0], [])


@pytest.mark.parametrize("condition", ["a=1 or b=2", "a=1 or (b = 2 and c<1)", "b=2 and a>1 or a=1", "(a=1)||(b~^(2))"])
def test_words_join_comparisons_too(condition):
    assert search(condition, [b'{"a": 1}', b'{"a": 2, "b": 2, "c": 0}', b'{"a": 3}'])[0] == [0, 1]


def test_result_counts_the_values_that_cannot_be_searched():
    readable = [
        b'\xef\xbb\xbf{"town": "Bonn"}',
        b'{"town": "Bonn", "to": "K\xf6ln"}',
        '{"town": "Bonn"}'.encode("utf-16"),
    ]
    others = [None, b"[]", b'{"town": "K\xf6ln"}', b"Bonn", b"\0\0\0\0\1\2", b"\0\0\0\0\7"]

    assert search("town=Bonn", readable + others, avro({"town": "string"})) == (
        [0, 1, 2],
        [
            "2 values could not be searched, because the data is not valid JSON in UTF-8.",
            "1 value could not be searched, because the data seems to name a schema that is not available.",
            "1 value could not be searched, because the data cannot be decoded with its schema.",
        ],
    )


@pytest.mark.parametrize(
    ("condition", "notes"),
    [
        ("at=1 && totl>5", ["No searched record has the field totl."]),
        ("at>2026-01-31", ["No searched record has a time in the field at."]),
        ("key=7", ["No searched record has the field key. The key of a record is @key."]),
        ("@headers.site=north", ["No searched record has the field @headers.site."]),
        ("at=1 && rare>5", []),
    ],
)
def test_result_names_a_field_only_if_no_record_has_it_for_the_comparison(condition, notes):
    assert search(condition, [b'{"at": 1769860800000, "rare": "n/a"}', b'{"rare": 1}']) == ([], notes)
