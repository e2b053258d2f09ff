"""Values with a JSON schema: decimal numbers, and patterns wherever a schema can have them."""

import json

import pytest

from millstream.broker.extensions.schemas.values.encoding import Encoder
from millstream.broker.extensions.schemas.values.schemas import ValueSchema
from millstream.broker.limited_patterns import MatchingTime

DRAFT_4, DRAFT_7 = (f"http://json-schema.org/draft-0{number}/schema#" for number in (4, 7))
DRAFT_2019, DRAFT_2020 = (f"https://json-schema.org/draft/{name}/schema" for name in ("2019-09", "2020-12"))


def encoder(schema, listed=None, matching=None):
    references = {"other.json": json.dumps(listed)} if listed else {}
    return Encoder(ValueSchema(1, None, "JSON", json.dumps(schema), references), matching=matching)


def accepts(writer, text):
    try:
        writer.encode_text(text)
    except ValueError as error:
        assert "(at $" in str(error)
        return False
    return True


def test_every_price_is_a_multiple_of_a_cent():
    prices = encoder({"type": "number", "multipleOf": 0.01})

    assert all(accepts(prices, f"19.{cents:02}") for cents in range(100))


@pytest.mark.parametrize(
    ("step", "number", "is_multiple"),
    [
        (0.01, "19.995", False),
        (0.01, "-4.35", True),
        (0.01, "0", True),
        (0.01, "19.990000000000000000001", False),
        (0.01, "123456789012345678901234567890.12", True),
        (0.01, "1e999999999", True),
        (0.01, "1e-999999999", False),
        (0.03, "1e999999999", False),
        (1024, "1e10", True),
        (1024, "1e9", False),
        (2, "9007199254740993", False),
    ],
)
def test_numbers_are_divided_as_they_are_written(step, number, is_multiple):
    schema = {"$ref": "other.json"}

    assert accepts(encoder(schema, {"$schema": DRAFT_4, "type": "number", "multipleOf": step}), number) == is_multiple


def places(pattern):
    """Schemas that accept {NAME: NAME} only if the pattern matches NAME, each with the schema that it lists."""
    texts, names = {"additionalProperties": {"pattern": pattern}}, {"patternProperties": {pattern: True}}
    closed = {"unevaluatedProperties": False}
    return {
        "pattern": (texts, None),
        "not": ({"not": {"not": texts}}, None),
        "propertyNames": ({"propertyNames": {"pattern": pattern}}, None),
        "patternProperties": ({"not": {"patternProperties": {pattern: False}}}, None),
        "additionalProperties": ({"additionalProperties": False, **names}, None),
        "unevaluated 2019": ({"$schema": DRAFT_2019, **closed, "anyOf": [names]}, None),
        "unevaluated 2020": ({"$schema": DRAFT_2020, **closed, "$ref": "other.json"}, names),
        "listed draft": ({"$ref": "other.json"}, {"$schema": DRAFT_2020, **texts}),
        "inner draft": ({"allOf": [{"$schema": DRAFT_4, **texts}]}, None),
        "root again": ({"$schema": DRAFT_7, "additionalProperties": {"$ref": "#"}, "pattern": pattern}, None),
    }


@pytest.mark.parametrize("place", places(""))
def test_pattern_knows_unicode_letters(place):
    writer = encoder(*places(r"^\p{L}+$")[place])

    assert [accepts(writer, json.dumps({name: name})) for name in ("Zoë", "R2D2")] == [True, False]


@pytest.mark.parametrize("place", places(""))
def test_pattern_has_a_time_limit(place):
    writer, name = encoder(*places("^(a|aa)+$")[place], MatchingTime(0.005)), "a" * 80 + "!"

    with pytest.raises(ValueError, match="takes too long"):
        writer.encode({name: name})


def test_value_with_the_format_regex_is_not_compiled():
    assert accepts(encoder({"format": "regex"}), '"((a{1000}){1000}){1000}("')


@pytest.mark.parametrize(
    "listed",
    [
        {"$schema": DRAFT_2020, "$defs": {"a": {"$anchor": "count", "type": "integer"}}},
        {"$schema": DRAFT_4, "definitions": {"a": {"id": "#count", "type": "integer"}}},
        {"$schema": DRAFT_2020, "definitions": {"a": {"$id": "#count", "type": "integer"}}},
    ],
)
def test_part_of_a_listed_schema_is_found_by_its_name(listed):
    writer = encoder({"$ref": "other.json#count"}, listed)

    assert [accepts(writer, text) for text in ("7", "[]")] == [True, False]


@pytest.mark.parametrize(
    ("value", "is_valid"),
    [({"a": 1, "b": 1, "d": 1}, True), ({"c": 1}, True), ({"a": 1, "c": 1}, False), ({"d": 1}, False)],
)
def test_only_the_parts_that_apply_evaluate_properties(value, is_valid):
    a, b, c, d = ({"properties": {name: True}} for name in "abcd")
    schema = {"if": {**a, "required": ["a"]}, "then": b, "else": c, "dependentSchemas": {"b": d}}

    writer = encoder({"$schema": DRAFT_2020, **schema, "unevaluatedProperties": False})

    assert accepts(writer, json.dumps(value)) == is_valid
