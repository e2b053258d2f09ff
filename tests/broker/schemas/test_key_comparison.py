"""Whether the key of a record is a typed one: yes, no, or unclear. An erasure may never get a wrong yes or no."""

import json
import struct

import pytest

from millstream.broker.client.errors import UnclearKey
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.key_comparison import SCHEMAS_MAX, TypedKeys
from millstream.broker.schemas.values.schemas import ValueSchema
from millstream.broker.text.number_types import NumberType

YES, NO, UNCLEAR = True, False, None
ID, REGION = {"name": "id", "type": "long"}, {"name": "region", "type": "string", "default": "eu"}
TEXTS = {
    1: ("AVRO", json.dumps({"type": "record", "name": "Key", "fields": [ID]})),
    2: ("AVRO", json.dumps({"type": "record", "name": "Key", "fields": [ID, REGION]})),
    3: ("AVRO", '"string"'),
    4: ("AVRO", json.dumps({"type": "record", "name": "Key", "fields": [ID | {"name": "number"}]})),
    5: ("JSON", '{"type": "object"}'),
    6: ("PROTOBUF", 'syntax = "proto3"; message Key { int64 id = 1; int32 shop = 2; }'),
}
SCHEMAS = {number: ValueSchema(number, None, kind, text, {}) for number, (kind, text) in TEXTS.items()}


def written(schema_id, text):
    return Encoder(SCHEMAS[schema_id]).encode_text(text).with_prefix()


def answer(typed, key, number_type=None, find=(SCHEMAS | {None: SCHEMAS[2]}).get):
    try:
        return TypedKeys([typed], number_type, find).include(key, [])
    except UnclearKey:
        return UNCLEAR


@pytest.mark.parametrize(
    ("typed", "schema_id", "stored", "expected"),
    [
        ('{"id": 7}', 1, '{"id": 7}', YES),
        ('{"id": 7}', 1, '{"id": 8}', NO),
        ('{"id": 7}', 2, '{"id": 7, "region": "eu"}', YES),
        ('{"id": 7}', 2, '{"id": 7, "region": "us"}', UNCLEAR),
        ('{"id": 7, "region": "eu"}', 1, '{"id": 7}', YES),
        ('{"id": 7, "region": "eu"}', 1, '{"id": 8}', NO),
        ('{"id": 7, "region": "us"}', 1, '{"id": 7}', UNCLEAR),
        ('{"id": 7, "region": "us"}', 2, '{"id": 7, "region": "eu"}', NO),
        ('{"id": 7}', 4, '{"number": 7}', UNCLEAR),
        ('{"id": 7}', 4, '{"number": 8}', NO),
        ("7", 1, '{"id": 7}', UNCLEAR),
        ("7", 3, "7", YES),
        ("7", 3, "8", NO),
        ('{"id": 7}', 3, json.dumps('{"id": 7}'), UNCLEAR),
        ('{"a": 1, "b": 2}', 5, '{"b": 2, "a": 1}', YES),
        ('{"a": 1, "b": 2}', 5, '{"a": 2, "b": 1}', NO),
        ('{"id": 7}', 6, '{"id": 7}', YES),
        ('{"id": 7}', 6, '{"id": 7, "shop": 1}', UNCLEAR),
        ('{"id": 7, "shop": 0}', 6, '{"id": 7, "shop": 1}', NO),
    ],
)
def test_key_with_a_schema(typed, schema_id, stored, expected):
    assert answer(typed, written(schema_id, stored)) is expected


@pytest.mark.parametrize(("typed", "expected"), [("2", NO), ('{"id": 25}', YES)])
def test_key_whose_header_names_its_schema_is_no_text(typed, expected):
    assert TypedKeys([typed], None, SCHEMAS.get).include(b"2", [("__key_schema_id", b"\0\0\0\0\1")]) is expected


def test_keys_can_name_only_a_limited_number_of_schemas():
    keys = TypedKeys(["7"], None, lambda name: SCHEMAS[3])
    # The topic's latest schema counts, too.
    *allowed, too_many = (b"\0" + number.to_bytes(4) + b"\x028" for number in range(1, SCHEMAS_MAX + 1))

    assert not any(keys.include(key, []) for key in allowed)
    with pytest.raises(UnclearKey, match=f"more than {SCHEMAS_MAX} schemas"):
        keys.include(too_many, [])


def test_protobuf_key_is_found_in_any_order_of_its_fields():
    assert answer('{"id": 7, "shop": 1}', b"\0\0\0\0\6\0" + b"\x10\x01\x08\x07") is YES


@pytest.mark.parametrize("key", [b"\0\0\0\0\x09\x0e", b"\0\0\0\0\1\x0e\x0e"], ids=["unknown schema", "too long"])
def test_key_that_cannot_be_decoded_is_unclear(key):
    assert answer('{"id": 8}', key) is UNCLEAR


@pytest.mark.parametrize(
    ("typed", "key", "expected"),
    [
        ("ada", b"ada", YES),
        ("ada", b"adam", NO),
        ("ada", b'"ada"', UNCLEAR),
        ("ada", b'"adam"', NO),
        ("ada", b"{}", NO),
        ('{"id": 7}', b'{"id":7}', UNCLEAR),
        ('{"id": 7}', b'{"id":8}', NO),
        ('{"id": 7}', b"7", UNCLEAR),
        ("7", struct.pack(">q", 7), UNCLEAR),
        ("7", struct.pack(">q", 8), NO),
        ("55", b"7", NO),
    ],
)
def test_key_without_a_schema(typed, key, expected):
    assert answer(typed, key) is expected


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        (struct.pack(">q", 17), YES),
        (struct.pack(">i", 17), YES),
        (b"17", YES),
        (written(3, "17"), YES),
        (written(3, "18"), NO),
        (struct.pack(">q", 2**40), NO),
    ],
)
def test_key_beside_numbers_of_a_chosen_type(key, expected):
    assert answer("17", key, NumberType.INT64) is expected


def test_number_that_looks_like_the_typed_text_is_unclear():
    assert answer("17", struct.pack(">h", 12599), NumberType.INT16) is UNCLEAR


@pytest.mark.parametrize(("number_type", "expected"), [(None, UNCLEAR), (NumberType.INT64, NO)])
def test_large_number_needs_its_type_if_there_is_no_registry(number_type, expected):
    def refuse(name):
        raise UnclearKey("no registry")

    assert answer("17", struct.pack(">q", 2**24), number_type, refuse) is expected
