"""Avro schemas: what is refused, the canonical text, and compatibility. tests/toolchains compares them with Java."""

from __future__ import annotations

import json
from typing import Any

import pytest

from millstream.broker.schemas.avro.compatibility import avro_problems
from millstream.broker.schemas.avro.schema import AvroSchema, parse_avro


def parse(schema: Any, *references: Any, normalize: bool = False) -> AvroSchema:
    return parse_avro(json.dumps(schema), map(json.dumps, references), is_new=True, normalize=normalize)


def record(*fields: dict[str, Any], name: str = "Order", **rest: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields), **rest}


def field(name: str, kind: Any, **rest: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, **rest}


COLOURS = {"type": "enum", "name": "Colour", "symbols": ["RED", "BLUE"]}


def test_canonical_text_is_that_of_java() -> None:
    written = (
        '{ "name": "shop.Order", "type": "record", "doc": "é\\u001f", "owner": {"b": 1, "a": 2}, "aliases": ["Old"],'
        '  "fields": [ {"type": {"type": "double"}, "name": "price", "default": 1e10, "order": "ascending"},'
        '              {"name": "colour", "type": {"symbols": ["RED"], "name": "Colour", "type": "enum"}},'
        '              {"name": "next", "type": ["null", "shop.Order"], "default": null, "order": "ignore"},'
        '              {"name": "hash", "type": {"type": "fixed", "name": "other.Hash", "size": 4}} ] }'
    )
    canonical = (
        '{"type":"record","name":"Order","namespace":"shop","doc":"é\\u001F","fields":['
        '{"name":"price","type":"double","default":1.0E10},'
        '{"name":"colour","type":{"type":"enum","name":"Colour","symbols":["RED"]}},'
        '{"name":"next","type":["null","Order"],"default":null,"order":"ignore"},'
        '{"name":"hash","type":{"type":"fixed","name":"Hash","namespace":"other","size":4}}'
        '],"owner":{"b":1,"a":2},"aliases":["Old"]}'
    )
    assert parse_avro(written, [], is_new=True, normalize=False).text == canonical
    normalized = parse_avro(written, [], is_new=True, normalize=True).text
    assert normalized == canonical.replace('{"b":1,"a":2}', '{"a":2,"b":1}')


def test_comments_are_ignored_as_in_java() -> None:
    written = """// An order
    {"type": "fixed", /* no
    "size": 3, */ "size": 4, "name": "Hash", "doc": "http://a \\" // b /* c */"} // the end"""

    parsed = parse_avro(written, [written.replace("Hash", "Other")], is_new=True, normalize=False)

    assert parsed.text == '{"type":"fixed","name":"Hash","doc":"http://a \\" // b /* c */","size":4}'


@pytest.mark.parametrize("text", ["/* " * 300_000, "/" * 900_000, '"' + '\\"' * 400_000 + "/"])
def test_comment_or_string_without_an_end_is_refused_without_searching_it_again(text: str) -> None:
    with pytest.raises(ValueError, match=r"Expecting value|Unterminated string"):
        parse_avro(text, [], is_new=True, normalize=False)


def test_referenced_types_are_written_by_name() -> None:
    schema = parse(record(field("colour", "Colour")), COLOURS)

    assert schema.text == '{"type":"record","name":"Order","fields":[{"name":"colour","type":"Colour"}]}'
    assert schema.resolved_text == parse(record(field("colour", COLOURS))).text


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        (record(field("id", "int"), field("id", "long")), "two fields named id"),
        (record(field("id", "int", default="1")), "invalid default for field id"),
        (record(field("a-b", "int")), "illegal name"),
        (record(name="1st"), "illegal name"),
        (record(field("id", "Unknown")), "undefined name: Unknown"),
        (record(field("a", COLOURS), field("b", {**COLOURS, "symbols": []})), "Colour is defined twice"),
        ({"type": "record", "name": "Order"}, "no fields"),
        (["int", "int"], "duplicate in union: int"),
        (["int", ["string"]], "another union"),
        ({**COLOURS, "symbols": ["RED", "RED"]}, "duplicate symbol"),
        ({**COLOURS, "default": "GREEN"}, "not one of its symbols"),
        ({"type": "array"}, "array without items"),
        ({"type": "fixed", "name": "Hash", "size": -1}, "size of 0 or more"),
        (17, "not a schema"),
    ],
)
def test_invalid_schemas_are_refused_with_the_reason(schema: Any, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse(schema)


def test_old_schemas_may_have_invalid_defaults() -> None:
    text = json.dumps(record(field("id", "int", default="1")))
    assert parse_avro(text, [], is_new=False, normalize=False)


READABLE = [
    ("int", "long"),
    ("long", "double"),
    ("string", "bytes"),
    ("int", ["null", "int"]),
    (["int"], "int"),
    (record(field("id", "int"), field("note", "string")), record(field("id", "long"))),
    (record(field("id", "int")), record(field("id", "int"), field("note", "string", default=""))),
    (record(field("old", "int")), record(field("new", "int", aliases=["old"]))),
    (record(name="shop.Order"), record(name="store.Order")),
    (record(name="Old"), record(name="New", aliases=["Old"])),
    ({**COLOURS, "symbols": ["RED", "PINK"]}, {**COLOURS, "default": "RED"}),
]
UNREADABLE = [
    ("long", "int", "TYPE_MISMATCH /"),
    (["null", "int"], "int", "TYPE_MISMATCH /0"),
    (["null", "int"], ["int", "string"], "MISSING_UNION_BRANCH /0"),
    ("int", ["null", "string"], "MISSING_UNION_BRANCH /"),
    (record(), record(field("id", "int")), "READER_FIELD_MISSING_DEFAULT_VALUE /fields/0"),
    (record(field("id", "string")), record(field("id", "int")), "TYPE_MISMATCH /fields/0/type"),
    (record(name="Old"), record(name="New"), "NAME_MISMATCH /name"),
    ({**COLOURS, "symbols": ["RED", "PINK"]}, COLOURS, "MISSING_ENUM_SYMBOLS /symbols"),
    (
        {"type": "fixed", "name": "Hash", "size": 4},
        {"type": "fixed", "name": "Hash", "size": 8},
        "FIXED_SIZE_MISMATCH /size",
    ),
    ({"type": "map", "values": "long"}, {"type": "map", "values": "int"}, "TYPE_MISMATCH /values"),
]


@pytest.mark.parametrize(("writer", "reader"), READABLE)
def test_reader_reads_what_can_be_converted(writer: Any, reader: Any) -> None:
    assert avro_problems(parse(reader).root, parse(writer).root) == []


@pytest.mark.parametrize(("writer", "reader", "problem"), UNREADABLE)
def test_reader_does_not_read_other_data(writer: Any, reader: Any, problem: str) -> None:
    (found,) = avro_problems(parse(reader).root, parse(writer).root)
    assert f"{found.kind} {found.location}" == problem


def test_recursive_schemas_can_be_compared() -> None:
    old, new = (parse(record(field("id", kind), field("next", ["null", "Order"]))) for kind in ("int", "long"))
    assert avro_problems(new.root, old.root) == []
    assert avro_problems(old.root, new.root)
