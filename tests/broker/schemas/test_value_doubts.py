"""A value that would be stored as something else is refused. One that only looks odd gets a warning."""

import json
import uuid
from datetime import UTC, date, datetime, time
from decimal import Decimal
from functools import cache
from random import Random

import pytest
from support.record_lines import line_parser

from millstream.broker.record_files.parsing import Encoders
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.doubts import WARNINGS_MAX, DoubtReport
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.schemas import ValueSchema
from millstream.broker.tools.testing.schema_records import as_json
from millstream.protocol.records.varint import encode_varint


def logical(kind, name, /, **more):
    return {"type": kind, "logicalType": name, **more}


def record(name="R", /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


MONEY = logical("bytes", "decimal", precision=18, scale=2)
DATE, TIME, MOMENT = logical("int", "date"), logical("int", "time-millis"), logical("long", "timestamp-millis")
LOCAL = logical("long", "local-timestamp-millis")
DURATION, RAW_UUID = logical("fixed", "duration", name="D", size=12), logical("fixed", "uuid", name="U", size=16)
ONE_DAY = {"months": 0, "days": 1, "milliseconds": 0}
STATE = {"type": "enum", "name": "State", "symbols": ["NEW"], "default": "NEW"}
TEXTS = {"type": "map", "values": "string"}
ADDRESS = record("Address", city="string", street="string", zip_code="string")
ROME = {"city": "Rome", "street": "Via Appia", "zip_code": "00179"}
UUID = "123e4567-e89b-12d3-a456-426614174000"
WELL_KNOWN = ("any", "duration", "struct", "timestamp", "wrappers")
IMPORTS = " ".join([f'import "google/protobuf/{name}.proto";' for name in WELL_KNOWN])
PROTO = f"""syntax = "proto3"; {IMPORTS} enum State {{ NEW = 0; PAID = 1; }}
    message M {{
        bytes data = 1; float size = 2; int64 order_id = 3; State state = 4; M next = 5; repeated M parts = 6;
        map<int32, bytes> files = 7; google.protobuf.Timestamp at = 8; google.protobuf.Struct extra = 9;
        google.protobuf.BytesValue wrapped = 10; google.protobuf.Any any = 11; bool ok = 12;
        google.protobuf.Duration took = 13;
    }}"""
SHOP = """syntax = "proto3";
    message Order { int32 id = 1; string customer_name = 2; int32 total = 3; }
    message Customer { int32 id = 1; string name = 2; }
    message Refund { int32 id = 1; string reason = 2; }
    message Sums { int32 totals = 1; }"""


@cache
def codec(kind, text):
    schema = ValueSchema(1, None, kind, text, {})
    return Encoder(schema), Decoder(schema)


def written(schema, text, kind="AVRO"):
    """What a consumer reads, and the warnings."""
    encoder, decoder = codec(kind, schema if kind == "PROTOBUF" else json.dumps(schema))
    warnings = []
    encoded = encoder.encode_text(text, DoubtReport("value", warnings.append))
    return json.loads(decoder.read(encoded.place + encoded.data).text), warnings


@pytest.mark.parametrize(
    ("schema", "value", "advice"),
    [
        *[(MONEY, each, '"12.50"') for each in ("12,50", "$5.00", "-£5.00", "1 000", "1,234.5", "5 EUR", "12.5%")],
        *[(MONEY, each, "@bytes") for each in ("9,99", "n/a", "", "d", "N/A\r", "\t1", "1_0", "\x04\xe2")],
        *[(MONEY, each, "leading zeros.*avro-json") for each in ("09", " 9", "9 ", "-09")],
        (["null", MONEY], "12,50", '"12.50"'),
        (["string", MONEY], {"bytes": "12,50"}, '"12.50"'),
        ({**MONEY, "type": "fixed", "name": "F", "size": 5}, "12,50", '"12.50"'),
        (MONEY, "€5", "before the point"),
        (MOMENT, "1701011200000", "quotation marks|milliseconds since"),
        (STATE, "new", "NEW"),
        ("boolean", "false", "true or false"),
        ("long", "7", "whole number"),
        (MONEY, "1.005", "scale 2"),
        ("long", 1.5, "whole number"),
        (record("Part", a="long"), {"b": 1}, "only a"),
        *[(MONEY, {"@bytes": each}, "before the point") for each in (7, "€", None)],
        (logical("bytes", "big-decimal"), "12.50", "raw bytes"),
        (DURATION, "P1Y2M3DT4H5M", '"months"'),
        (DURATION, ONE_DAY | {"days": True}, "whole numbers"),
        (RAW_UUID, UUID[:16], "write a UUID"),
        (TIME, "1200", "quotation marks"),
        (TIME, "12:00:00+02:00", "lose its time zone"),
        (MOMENT, "2026-01-31+01:00", "no T"),
        (LOCAL, "2026-01-31T12:00:00+02:00", "converted to UTC"),
        ("float", 2**24 + 1, "add .0"),
        ("double", 2**53 + 1, "add .0"),
        ("float", 1e-60, "stored as 0"),
        (["string", TEXTS], {"string": "a"}, '"@type"'),
        *[
            (["null", ADDRESS, TEXTS], each, "nearly matches the record Address")
            for each in ({"ctiy": "Rome"}, {"zipCode": "1"}, {"city": "Rome"}, ROME | {"country": "Italy"})
        ],
    ],
)
def test_wrong_avro_is_refused_with_its_field_and_form(schema, value, advice):
    with pytest.raises(ValueError, match=f"field 'n.*({advice})"):
        written(record(n=schema), json.dumps({"n": value}))


@pytest.mark.parametrize(
    ("schema", "value", "read", "warning"),
    [
        (logical("string", "uuid"), "7", "7", "write a UUID"),
        (DATE, 20260131, 20260131, "counts days"),
        (TIME, 86_400_000, 86_400_000, "outside the day"),
        (TIME, -1, -1, "outside the day"),
        (TIME, "12:00:00.0001", "12:00:00", "whole milliseconds"),
        (MOMENT, 1_700_000_000, "1970-01-20T16:13:20+00:00", "counts milliseconds"),
        (MOMENT, 20260131, "1970-01-01T05:37:40.131000+00:00", "looks like a date"),
        (MOMENT, 17 * 10**14, 17 * 10**14, "after the year 9999"),
        (logical("long", "timestamp-nanos"), 17 * 10**14, 17 * 10**14, "counts nanoseconds"),
        (MOMENT, "2026-01-31T12:00:00.0009Z", "2026-01-31T12:00:00+00:00", "whole milliseconds"),
    ],
)
def test_odd_avro_is_stored_with_a_warning(schema, value, read, warning):
    found, [said] = written(record(n=schema), json.dumps({"n": value}))

    assert found["n"] == read
    assert said.startswith("the field 'n' of the value")
    assert warning in said


@pytest.mark.parametrize(("text", "read"), [("0", "0.00"), ("0.5", "0.50"), ("-0.05", "-0.05"), ("0012.50", "12.50")])
def test_decimal_may_begin_with_a_zero_if_it_has_a_point(text, read):
    assert written(record(n=MONEY), json.dumps({"n": text})) == ({"n": read}, [])


@pytest.mark.parametrize(("schema", "text"), [(TIME, "12.30"), (MOMENT, "2026-01-31T12.30"), (DATE, "2026013112")])
def test_time_that_only_some_pythons_accept_is_refused(schema, text):
    with pytest.raises(ValueError, match=r"12:|2026-01-31"):
        written(schema, json.dumps(text))


@pytest.mark.parametrize(
    ("schema", "text", "reason"),
    [("double", "1e999", "Infinity"), ("string", r'"\ud83d"', "surrogate"), (MONEY, "null", "no decimal")],
)
def test_whole_value_is_refused(schema, text, reason):
    with pytest.raises(ValueError, match=f"the value .*{reason}"):
        written(schema, text)


@pytest.mark.parametrize(
    ("schema", "text", "read"),
    [
        *[(MONEY, each, "12.50") for each in ("12.5", '"12.50"', '" 12.5"', r'{"@bytes": "\u0004\u00e2"}')],
        (["null", MONEY], '{"bytes": {"@bytes": "12"}}', "125.94"),
        ("float", "16777217.0", 2**24),
        ("double", "1234567890123456800", 1.2345678901234568e18),
        (MONEY, '"12"', "12.00"),
        ([MONEY, "string"], '"N/A"', {"string": "N/A"}),
        ([MONEY, "string"], '"12,50"', {"string": "12,50"}),
        ([MONEY, "string"], '"12.5"', "12.50"),
        ([STATE, "string"], '"new"', "new"),
        ([record(a="string"), TEXTS], '{"b": "x"}', {"b": "x"}),
        ([DATE, "string"], '"2026-01-32"', "2026-01-32"),
        ([ADDRESS, TEXTS], json.dumps(ROME), ROME),
        ([ADDRESS, TEXTS], "{}", {}),
        ([ADDRESS, TEXTS], '{"city": "Rome", "team": "Lazio"}', {"city": "Rome", "team": "Lazio"}),
        ([ADDRESS, TEXTS], '{"@type": "map", "value": {"ctiy": "Rome"}}', {"map": {"ctiy": "Rome"}}),
        ([TEXTS, ADDRESS], '{"city": "Rome"}', {"city": "Rome"}),
        (["float", "long"], "16777217", 16777217),
        (MOMENT, '"2026-01-31 12:00:00.120000"', "2026-01-31T12:00:00.120000+00:00"),
        (MOMENT, "1700000000000", "2023-11-14T22:13:20+00:00"),
        (MOMENT, "86400000", "1970-01-02T00:00:00+00:00"),
        (MOMENT, "0", "1970-01-01T00:00:00+00:00"),
        (MOMENT, str(2**63 - 1), 2**63 - 1),
        (LOCAL, '"2026-01-31T12:00:00Z"', "2026-01-31T12:00:00"),
        (DATE, '"20260131"', "2026-01-31"),
        (TIME, "86399000", "23:59:59"),
        (logical("string", "uuid"), UUID, UUID),
        (DURATION, json.dumps(ONE_DAY), ONE_DAY),
        ("float", "0.1", pytest.approx(0.1)),
        ("double", "0e5", 0),
        ("double", '"-Infinity"', "-Infinity"),
        ("bytes", '"Köln"', "Köln"),
        ("string", "1.10", "1.10"),
        ("string", "null", "null"),
    ],
)
def test_avro_with_a_clear_meaning_gets_no_warning(schema, text, read):
    assert written(schema, text) == (read, [])


@pytest.mark.parametrize(("default", "read"), [("d", "1.00"), ("0.00", "0.00"), ("12,50", "2112951555.04")])
def test_default_of_the_schema_is_not_doubted(default, read):
    schema = {**record(), "fields": [{"name": "n", "type": [MONEY, "string"], "default": default}]}

    assert written(schema, "{}") == ({"n": read}, [])


@pytest.mark.parametrize(
    "schema",
    [
        {**MONEY, "precision": 4},
        {**MONEY, "scale": "two"},
        {**MONEY, "type": "fixed", "name": "F", "size": 3, "precision": 4},
        logical("bytes", "big-decimal"),
        RAW_UUID,
    ],
    ids=["decimal", "invalid", "fixed", "big-decimal", "uuid"],
)
def test_printed_bytes_of_a_logical_type_are_written_back(schema):
    encoder, decoder = codec("AVRO", json.dumps([schema, "string", TEXTS]))
    random, size = Random(1), schema.get("size")
    for _ in range(200):
        data = bytes(random.choices(b"1,.n", k=size or random.randrange(4)))
        stored = b"\0" + (data if size else encode_varint(len(data)) + data)

        assert encoder.encode_text(decoder.read(stored).text).data == stored


def test_warning_names_its_field_once_and_quotes_no_data():
    items = {"type": "map", "values": {"type": "array", "items": record("Item", at=TIME)}}

    _, [said] = written(record(items=items), '{"items": {"secret": [{"at": -77}, {"at": -88}]}}')

    assert "'items.at'" in said
    assert not any(each in said for each in ("secret", "77"))


def test_warnings_have_a_limit():
    names = [f"n{number}" for number in range(WARNINGS_MAX + 1)]

    assert len(written(record(**dict.fromkeys(names, TIME)), json.dumps(dict.fromkeys(names, -1)))[1]) == WARNINGS_MAX


def test_copied_value_keeps_its_version_when_the_latest_would_misread_it():
    former = ValueSchema(1, None, "AVRO", '"string"', {})
    encoder = Encoder(ValueSchema(2, None, "AVRO", json.dumps(MONEY), {}), {1: former}.get)

    assert encoder.encode("12,50", read_with=1).schema is former


@pytest.mark.parametrize(
    ("value", "field"),
    [
        ({"data": "12.50"}, "data"),
        ({"data": "aGk=aGk="}, "data"),
        ({"parts": [{"files": {"1": "a@b.c"}}]}, "files"),
        ({"wrapped": "hi!"}, "wrapped"),
        ({"any": {"@type": "x/M", "data": "hi!"}}, "data"),
        ({"state": 1.5}, "state"),
        ({"state": "paid"}, "state"),
        ({"order": 1}, "order"),
        ({"ok": "false"}, "ok"),
        ({"data": "some text"}, "data"),
        ({"next": {"data": "hi"}}, "next.data"),
        ({"size": True}, "size"),
        ({"size": 2**24 + 1}, "size"),
        ({"size": "1e39"}, "size"),
        ({"orderId": "9007199254740993.0"}, "order_id"),
        ({"orderId": 1, "order_id": 2}, "order_id"),
        ({"files": {"1": "", "01": "aGk="}}, "files"),
        ({"next": []}, "next"),
        ({"at": ""}, "'at'"),
        ({"extra": {"ids": [2**53 + 1]}}, "extra"),
        ({"any": {"@type": "x/google.protobuf.Int32Value", "value": 1, "unit": "m"}}, "'any'"),
    ],
)
@pytest.mark.filterwarnings("ignore:Bool value:FutureWarning")
def test_wrong_protobuf_is_refused_with_its_field(value, field):
    with pytest.raises(ValueError, match=field):
        written(PROTO, json.dumps(value), "PROTOBUF")


@pytest.mark.parametrize(
    ("value", "field", "warning"),
    [
        ({"at": {"seconds": 1_700_000_000_000}}, "at", "counts seconds"),
        ({"at": {"seconds": 1, "nanos": 10**9}}, "at", "out of range"),
        ({"at": {"nanos": "-1"}}, "at", "out of range"),
        ({"took": {"seconds": -1, "nanos": 1}}, "took", "out of range"),
    ],
)
def test_odd_protobuf_is_stored_with_a_warning(value, field, warning):
    _, [said] = written(PROTO, json.dumps(value), "PROTOBUF")

    assert f"'{field}'" in said
    assert warning in said


@pytest.mark.parametrize(
    ("field", "value", "read"),
    [
        *[("data", each, "+/8=") for each in ("+/8=", "-_8", "+/8=\n")],
        ("size", 1e18, 1e18),
        ("order_id", "9007199254740993", "9007199254740993"),
        ("data", "test", "test"),
        ("state", 7, 7),
        ("at", {"nanos": 10**9 - 1}, "1970-01-01T00:00:00.999999999Z"),
        ("took", {"seconds": -1, "nanos": -5 * 10**8}, "-1.500s"),
        ("at", {"seconds": 1}, "1970-01-01T00:00:01Z"),
        ("extra", {"a": [True, 0.1, None, ""]}, {"a": [True, 0.1, None, ""]}),
        ("any", {"type_url": "x/Other", "value": "aGk="}, {"type_url": "x/Other", "value": "aGk="}),
        ("next", None, None),
    ],
)
def test_protobuf_with_a_clear_meaning_gets_no_warning(field, value, read):
    found, warnings = written(PROTO, json.dumps({field: value}), "PROTOBUF")

    assert (found.get(field), warnings) == (read, [])


@pytest.mark.parametrize(("value", "chosen"), [({"id": 1, "name": "Ada"}, "Customer"), ({"totals": 7}, "Sums")])
def test_object_that_nearly_matches_the_first_message_needs_its_type(value, chosen):
    with pytest.raises(ValueError, match=f"stored as the message {chosen}, although its fields nearly match Order"):
        written(SHOP, json.dumps(value), "PROTOBUF")

    assert written(SHOP, json.dumps({"@type": chosen, **value}), "PROTOBUF") == ({"@type": chosen, **value}, [])


@pytest.mark.parametrize(
    "value", [{}, {"id": 1, "customerName": "Ada"}, {"id": 1, "reason": "late"}, {"@type": "Customer", "name": "Ada"}]
)
def test_clear_choice_of_a_message_gets_no_warning(value):
    assert written(SHOP, json.dumps(value), "PROTOBUF")[1] == []


@pytest.mark.parametrize(
    ("kind", "schema", "payload", "plain"),
    [
        ("PROTOBUF", SHOP, b"\2\2\x08\1\x12\3Ada", {"id": 1, "name": "Ada"}),
        ("AVRO", json.dumps([ADDRESS, TEXTS]), b"\2\2\x08ctiy\x08Rome\0", {"ctiy": "Rome"}),
        ("AVRO", json.dumps(["string", TEXTS]), b"\2\2\x0cstring\2a\0", {"string": "a"}),
    ],
    ids=["protobuf", "avro", "key"],
)
def test_printed_value_and_exported_line_keep_a_type_that_would_be_refused(kind, schema, payload, plain):
    encoder, decoder = codec(kind, schema)
    parse = line_parser("json", Encoders(None, encoder))

    for line in ({"value": json.loads(decoder.read(payload).text)}, {"value": plain, "value_schema": 1}):
        assert parse(json.dumps(line).encode()).value[5:] == payload


@pytest.mark.parametrize(
    ("union", "value", "index"),
    [
        (["null", "string", MOMENT], datetime(2026, 1, 31, tzinfo=UTC), 2),
        (["string", LOCAL], datetime.fromisoformat("2026-01-31T12:00"), 1),
        (["string", MOMENT, DATE], date(2026, 1, 31), 2),
        (["string", TIME], time(12), 1),
        (["double", MONEY], Decimal("12.10"), 1),
        (["string", RAW_UUID], uuid.UUID(UUID), 1),
        (["null", "string"], date(2026, 1, 31), 1),
        (["null", "double"], Decimal("12.10"), 1),
        (["string", MOMENT], "2026-01-31T12:00:00Z", 0),
        (["double", MONEY], 12.1, 0),
    ],
)
def test_python_object_takes_the_branch_of_its_logical_type_if_there_is_one(union, value, index):
    encoded = codec("AVRO", json.dumps(record(n=union)))[0].encode(as_json({"n": value}))

    assert (encoded.data[0] // 2, list(encoded.doubts)) == (index, [])


def test_python_decimal_with_too_many_digits_does_not_become_a_double():
    with pytest.raises(ValueError, match="scale 2"):
        codec("AVRO", json.dumps(["double", MONEY]))[0].encode(as_json(Decimal("12.105")))


def test_python_objects_are_plain_text_and_numbers_for_other_formats():
    value = as_json({"at": datetime(1970, 1, 1, 0, 0, 1, tzinfo=UTC), "size": Decimal("0.50")})

    assert codec("PROTOBUF", PROTO)[0].encode(value).data == b"\x15\0\0\0\x3f\x42\2\x08\1"
    assert codec("JSON", "{}")[0].encode(value).data == b'{"at":"1970-01-01T00:00:01+00:00","size":0.50}'


@pytest.mark.parametrize(
    ("schema", "text", "read", "warnings"),
    [
        ({"required": ["id"]}, "'{id: 7}'", "'{id: 7}'", 1),
        ({"required": ["id"]}, '{"id": 7, "other": 1}', {"id": 7, "other": 1}, 0),
        ({"$ref": "#/definitions/a", "definitions": {"a": {"allOf": [{"required": ["id"]}]}}}, "7", 7, 1),
        ({"$id": "urn:order", "$ref": "#/definitions/a", "definitions": {"a": {"properties": {}}}}, "7", 7, 1),
        ({"required": ["id"], "allOf": [{"type": ["object", "integer"]}]}, "7", 7, 0),
        ({}, "id=7", "id=7", 0),
        pytest.param({"type": "string", "format": "date"}, "7", "7", 0, marks=pytest.mark.slow),
    ],
)
def test_json_is_stored_as_typed_with_a_warning_if_an_object_was_expected(schema, text, read, warnings):
    found, said = written(schema, text, "JSON")

    assert (found, len(said)) == (read, warnings)


def test_json_gets_the_warning_if_its_root_is_in_another_subject():
    schema = ValueSchema(1, None, "JSON", '{"$ref": "order.json"}', {"order.json": '{"required": ["id"]}'})

    assert [len(Encoder(schema).encode(each).doubts) for each in ([], {"id": 7})] == [1, 0]


@pytest.mark.slow
@pytest.mark.parametrize("schema", [{"$ref": "#"}, {"$ref": "a.json"}, {"$ref": 1}, {"allOf": 1}])
def test_json_schema_without_a_usable_root_refuses_the_value(schema):
    with pytest.raises(ValueError, match="cannot be used"):
        written(schema, "{}", "JSON")
