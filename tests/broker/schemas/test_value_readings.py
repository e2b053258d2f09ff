"""A value has one reading. If its schema forbids that, the value is refused, and the message quotes little of it."""

import json

import pytest
from support.schemas.avro_json import DATE, FIXED_MONEY, MONEY, REFUSED, STORED, codec, record

from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.schemas import ValueSchema

PROTO = 'syntax = "proto3"; enum E { A = 0; } message M { int32 order_id = 1; E e = 2; map<int32, int32> m = 3; }'


def given(kind, schema):
    return ValueSchema(1, None, kind, schema if kind == "PROTOBUF" else json.dumps(schema), {})


def read_back(kind, schema, text):
    encoded = Encoder(given(kind, schema)).encode_text(text)
    return json.loads(Decoder(given(kind, schema)).read(encoded.place + encoded.data).text)


@pytest.mark.parametrize(("schema", "value", "data"), STORED)
def test_avro_json_is_stored_and_printed_as_by_apache_avro(schema, value, data):
    encoder, decoder = codec(record(n=schema))

    assert encoder.encode_text(json.dumps({"n": value})).data == data
    assert json.loads(decoder.read(data).text) == {"n": value}


@pytest.mark.parametrize(("schema", "value"), REFUSED)
def test_avro_json_is_not_tried_as_the_usual_json(schema, value):
    assert Encoder(given("AVRO", record(n=schema))).encode({"n": value}).data
    with pytest.raises(ValueError, match="field 'n"):
        codec(record(n=schema))[0].encode({"n": value})


@pytest.mark.parametrize(
    ("schema", "text", "reason"),
    [
        (MONEY, '"12.50"', "within its precision"),
        (MONEY, '"€"', "one character"),
        ("string", "word", "not valid JSON"),
        ("string", "7", "quotation marks"),
        (record(a="int"), '{"a": 1, "b": 2}', "no field 'b'"),
    ],
)
def test_avro_json_that_would_be_changed_is_refused(schema, text, reason):
    with pytest.raises(ValueError, match=reason):
        codec(schema)[0].encode_text(text)


def test_avro_json_needs_an_avro_schema():
    with pytest.raises(ValueError, match="needs an Avro schema"):
        Encoder(given("JSON", {}), avro_json=True)


@pytest.mark.parametrize(("branch", "text"), [(MONEY, '{"bytes": "09"}'), (FIXED_MONEY, '{"shop.F": " 1"}')])
def test_named_decimal_that_is_also_avro_json_is_refused(branch, text):
    with pytest.raises(ValueError, match="the format avro-json"):
        read_back("AVRO", ["null", branch], text)


@pytest.mark.parametrize(
    ("text", "read"), [('{"bytes": "12.5"}', "12.50"), ('{"bytes": 9}', "9.00"), ('{"bytes": "123456"}', "123456.00")]
)
def test_named_decimal_that_is_clearly_a_number_is_stored(text, read):
    assert read_back("AVRO", ["null", MONEY], text) == read


def test_printed_whole_decimal_beside_a_string_is_written_back():
    schema = given("AVRO", ["string", MONEY | {"scale": 0}])

    assert Encoder(schema).encode_text(Decoder(schema).read(b"\2\2\7").text).data == b"\2\2\7"


@pytest.mark.parametrize(
    ("kind", "schema", "text"),
    [
        ("AVRO", ["int", "string"], str(2**31)),
        ("AVRO", ["int", "string"], "1.5"),
        ("AVRO", [DATE, "bytes"], "1.5"),
        ("AVRO", ["float", "string"], "1e39"),
        ("AVRO", [MONEY, "string"], "1.005"),
        pytest.param("AVRO", ["long", "string"], "9" * 5000, id="long number"),
        *[
            pytest.param("JSON", schema, text, marks=pytest.mark.slow)
            for schema, text in [
                ({"maximum": 100}, "140"),
                ({"type": ["integer", "string"]}, "1.5"),
                ({"anyOf": [{"type": "string"}, {"multipleOf": 2, "type": "number"}]}, "3"),
                ({"enum": [True, "false"]}, "false"),
                ({"not": {"type": "null"}}, "null"),
                ({}, "NaN"),
            ]
        ],
    ],
)
def test_literal_that_its_schema_forbids_does_not_become_a_text(kind, schema, text):
    with pytest.raises(ValueError, match=r"does not match|digits"):
        read_back(kind, schema, text)


@pytest.mark.parametrize(
    ("kind", "schema", "text", "read"),
    [
        ("AVRO", ["null", "string"], "7", "7"),
        ("AVRO", ["null", "string"], "null", None),
        ("AVRO", ["int", "string"], "7", 7),
        ("AVRO", ["int", "string"], "true", "true"),
        ("AVRO", ["int", "string"], "007", "007"),
        pytest.param("AVRO", "string", "9" * 5000, "9" * 5000, id="long number"),
        ("JSON", {"type": ["string", "null"]}, "1.50", "1.50"),
        ("JSON", {"enum": ["1", "2"]}, "1", "1"),
        ("JSON", {"$ref": "#/definitions/a", "definitions": {"a": {"allOf": [{"type": "string"}]}}}, "7", "7"),
        ("JSON", {"oneOf": [{"const": "true"}, {"type": "integer"}]}, "true", "true"),
        ("JSON", {"maximum": 100}, "55", 55),
    ],
)
def test_literal_is_a_text_only_if_its_schema_has_no_type_for_it(kind, schema, text, read):
    assert read_back(kind, schema, text) == read


@pytest.mark.parametrize(
    ("kind", "schema", "text", "read"),
    [
        ("JSON", {}, '{"a": {"x": 1, "y": [2]}, "b": 0, "a": {"y": [2], "x": 1}}', {"a": {"x": 1, "y": [2]}, "b": 0}),
        ("AVRO", record(a="double"), '{"a": 1.50, "a": 1.50}', {"a": 1.5}),
        ("PROTOBUF", PROTO, '{"orderId": 1, "order_id": 1, "m": {"1": 2, "01": 2}}', {"order_id": 1, "m": {"1": 2}}),
    ],
)
def test_name_that_is_repeated_with_the_same_value_is_stored(kind, schema, text, read):
    assert read_back(kind, schema, text).items() >= read.items()


@pytest.mark.parametrize("other", ["true", "1.0", '"1"', "[1]", '2, "a": 1'])
def test_name_that_is_repeated_with_another_value_is_refused(other):
    with pytest.raises(ValueError, match='"a" twice'):
        read_back("JSON", {}, f'{{"a": 1, "a": {other}}}')


LONG = "secret\n" * 10_000


@pytest.mark.parametrize(
    ("kind", "schema", "text"),
    [
        ("AVRO", record(a="int"), json.dumps({"a": LONG})),
        ("AVRO", record(a="int"), json.dumps({LONG: 1})),
        ("AVRO", {"type": "map", "values": "int"}, json.dumps({LONG: LONG})),
        ("AVRO", {"type": "map", "values": record(a="int")}, json.dumps({LONG: {}})),
        ("AVRO", "int", f"{{{json.dumps(LONG)}: 1, {json.dumps(LONG)}: 2}}"),
        ("PROTOBUF", PROTO, json.dumps({"e": LONG})),
        ("PROTOBUF", PROTO, json.dumps({LONG: 1})),
        pytest.param("JSON", {"additionalProperties": False}, json.dumps({LONG: 1}), marks=pytest.mark.slow),
    ],
    ids=range(8),
)
def test_refusal_quotes_at_most_a_line_of_the_value(kind, schema, text):
    with pytest.raises(ValueError, match="secret") as refusal:
        read_back(kind, schema, text)

    assert str(refusal.value).isprintable()
    assert str(refusal.value).count("secret") <= 25
