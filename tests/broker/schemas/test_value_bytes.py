"""The bytes of values, where Confluent's serializers differ from the plain formats."""

import json
import re
import warnings

import pytest

from millstream.broker.schemas.protobuf.schema import parse_protobuf
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.schemas import ValueSchema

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


@pytest.mark.parametrize(("tags", "for_java"), [(MAP, "0, 1"), (ENTRY, "0, 2")], ids=["map", "entry"])
@pytest.mark.parametrize("read_with", [None, 1], ids=["typed", "exported"])
def test_nested_message_after_a_map_is_refused_without_its_indexes(tags, for_java, read_with):
    choices = f"[0, 2] for Python or Go; [0, 1] for JavaScript; [{for_java}] for Java"

    with pytest.raises(ValueError, match=re.escape(choices)):
        Encoder(order(tags)).encode({"@type": "Order.Note", "text": "x"}, read_with)


@pytest.mark.parametrize("indexes", [[0, 0], [0], [], "0,1", [0, True], [[0]], None])
def test_indexes_of_another_message_are_refused(indexes):
    with pytest.raises(ValueError, match="other indexes"):
        Encoder(order(MAP)).encode({"@type": "Order.Note", "@indexes": indexes, "text": "x"})


@pytest.mark.parametrize(
    ("payload", "indexes", "value"),
    [
        (b"\4\0\2\x08\x07", [0, 1], {"count": 7}),
        (b"\4\0\4\x12\1x", [0, 2], {"text": "x"}),
        (b"\4\0\0\x08\x07", [0, 0], {"count": 7}),
        (b"\4\0\2\x12\1x", [0, 1], {"text": "x"}),
    ],
    ids=["protoc-line", "protoc-note", "java-line", "java-note"],
)
def test_nested_message_is_read_and_written_back_with_either_index(payload, indexes, value):
    reading = Decoder(order(MAP)).read(payload)
    encoded = Encoder(order(MAP)).encode_text(reading.text)

    assert (json.loads(reading.text), json.loads(reading.unnamed)) == ({"@indexes": indexes, **value}, value)
    assert encoded.place + encoded.data == payload


@pytest.mark.parametrize("tags", [MAP, ENTRY], ids=["map", "entry"])
def test_value_that_fits_two_nested_messages_is_not_read_as_one_of_them(tags):
    with pytest.raises(ValueError, match=r"can be Order\.Line or Order\.Note"):
        Decoder(order(tags)).read(b"\4\0\2")


def test_value_that_is_the_same_in_two_nested_messages_is_read_without_a_type():
    text = f'syntax = "proto3"; message O {{ {MAP} message A {{ int32 n = 1; }} message B {{ int32 n = 1; }} }}'

    assert round_trip("PROTOBUF", text, {"@indexes": [0, 1], "n": 7}) == b"\4\0\2\x08\x07"


def test_value_with_fields_that_the_schema_lacks_is_not_written_back_without_them():
    schema = ValueSchema(1, None, "PROTOBUF", 'syntax = "proto3"; message A { int32 id = 1; }', {})

    with pytest.raises(ValueError, match='remove "@incomplete"'):
        Encoder(schema).encode(json.loads(Decoder(schema).read(b"\0\x08\x07\x10\x01").text), read_with=1)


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
