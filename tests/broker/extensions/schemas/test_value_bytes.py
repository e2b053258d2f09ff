"""The bytes of values, where Confluent's serializers differ from the plain formats."""

import json
import warnings

import pytest

from millstream.broker.extensions.schemas.protobuf.schema import parse_protobuf
from millstream.broker.extensions.schemas.values.decoding import Decoder
from millstream.broker.extensions.schemas.values.encoding import Encoder
from millstream.broker.extensions.schemas.values.schemas import ValueSchema

ORDER = """syntax = "proto3";
    message Order { %s message Line { int32 count = 1; } message Note { string text = 2; } }"""
MAP = "map<string, string> tags = 1;"
ENTRY = "repeated TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; string value = 2; }"


def round_trip(kind, text, value):
    """The stored bytes of a value, which must be read as the same value."""
    schema = ValueSchema(1, None, kind, text, {})
    encoded = Encoder(schema).encode(value)
    assert json.loads(Decoder(schema).read(encoded.place + encoded.data).text) == value
    return encoded.place + encoded.data


@pytest.mark.parametrize(
    ("schema", "value", "stored"),
    [
        ("bytes", "hello", b"hello"),
        ("bytes", "", b""),
        ("bytes", "\x02a", b"\x02a"),
        ({"type": "bytes"}, "é" * 99, b"\xe9" * 99),
        ({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, "12.50", b"\x04\xe2"),
        (["null", "bytes"], "hello", b"\x02\x0ahello"),
        ("string", "hello", b"\x0ahello"),
    ],
    ids=range(7),
)
def test_only_a_whole_avro_value_of_bytes_has_no_length(schema, value, stored):
    assert round_trip("AVRO", json.dumps(schema), value) == stored


def order(tags):
    return ValueSchema(1, None, "PROTOBUF", parse_protobuf(ORDER % tags, {}).serialized(), {}, ORDER % tags)


@pytest.mark.parametrize(
    ("tags", "place", "doubt_count"), [(MAP, b"\4\0\4", 1), (ENTRY, b"\4\0\4", 0)], ids=["map", "entry"]
)
def test_nested_message_has_protocs_index_and_a_warning_if_java_counts_differently(tags, place, doubt_count):
    value = {"@type": "Order.Note", "text": ""}

    encoded = Encoder(order(tags)).encode(value)

    assert (encoded.place, len(encoded.doubts)) == (place, doubt_count)
    assert json.loads(Decoder(order(tags)).read(encoded.place + encoded.data).text) == {"text": ""}


@pytest.mark.parametrize(
    ("payload", "value"),
    [
        (b"\4\0\2\x08\x07", {"count": 7}),
        (b"\4\0\4\x12\1x", {"text": "x"}),
        (b"\4\0\0\x08\x07", {"count": 7}),
        (b"\4\0\2\x12\1x", {"text": "x"}),
    ],
    ids=["protoc-line", "protoc-note", "java-line", "java-note"],
)
def test_nested_message_is_read_with_either_index(payload, value):
    reading = Decoder(order(MAP)).read(payload)

    assert (json.loads(reading.text), reading.loss) == (value, None)


@pytest.mark.parametrize(
    ("tags", "note"),
    [(MAP, "are shown as Order.Line, but are Order.Note if Java's serializer wrote them"), (ENTRY, None)],
    ids=["map", "entry"],
)
def test_stored_value_that_fits_two_nested_messages_keeps_its_type(tags, note):
    reading = Decoder(order(tags)).read(b"\4\0\2")

    assert (json.loads(reading.text), reading.loss) == ({"count": 0}, note)


def test_nested_message_before_the_map_has_one_index_for_all_clients():
    text = 'syntax = "proto3"; message Order { message Line { int32 count = 1; } map<string, string> tags = 1; }'
    registered = parse_protobuf(text, {})
    schema = ValueSchema(1, None, "PROTOBUF", registered.serialized(), {}, registered.text)

    encoded = Encoder(schema).encode({"count": 7})

    assert (encoded.place, list(encoded.doubts)) == (b"\4\0\0", [])


def test_protobuf_bytes_are_read_in_the_standard_alphabet_without_a_warning():
    schema = """syntax = "proto2"; import "google/protobuf/any.proto"; import "google/protobuf/wrappers.proto";
        message M {
            optional bytes one = 1; repeated bytes many = 2; map<string, bytes> named = 3; optional string text = 4;
            optional google.protobuf.BytesValue wrapped = 5; repeated google.protobuf.Any any = 6; extensions 9;
        }
        extend M { optional bytes more = 9; }"""
    data = "+/+/aGk="
    plain = {"one": data, "many": [data], "named": {data: data}, "text": data, "wrapped": data, "[more]": data}
    inside = [{"@type": "x/M", **plain, "any": []}, {"@type": "x/google.protobuf.BytesValue", "value": data}]

    with warnings.catch_warnings():
        warnings.simplefilter("error", FutureWarning)
        round_trip("PROTOBUF", schema, {**plain, "any": inside})
