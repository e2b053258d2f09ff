"""JSON schemas: what is refused, the canonical text, and compatibility."""

from __future__ import annotations

import json
from itertools import permutations
from typing import Any

import pytest

from millstream.broker.schemas.json_schema.compatibility import json_problems
from millstream.broker.schemas.json_schema.schema import JsonSchema, parse_json_schema


def parse(schema: Any, **references: Any) -> JsonSchema:
    texts = {name.replace("_", "."): json.dumps(each) for name, each in references.items()}
    parsed = parse_json_schema(json.dumps(schema), texts, normalize=False)
    parsed.check(is_strict=False)
    return parsed


def closed(**properties: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties, "additionalProperties": False}


def test_canonical_text_keeps_the_order_of_keys_unless_normalized() -> None:
    text = '{ "type": "number", "maximum": 1.50, "$comment": "é" }'

    assert parse_json_schema(text, {}, normalize=False).text == ('{"type":"number","maximum":1.50,"$comment":"é"}')
    assert parse_json_schema(text, {}, normalize=True).text == ('{"$comment":"é","maximum":1.50,"type":"number"}')


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        ({"type": "text"}, "'text' is not valid"),
        ({"properties": {"id": {"$ref": "#/definitions/id"}}}, "#/definitions/id' cannot be resolved"),
        ({"properties": {"id": {"$ref": "other.json"}}}, "other.json' cannot be resolved"),
        ({"$ref": "#"}, "refers to itself"),
        ([], "an object, true or false"),
    ],
)
def test_invalid_schemas_are_refused_with_the_reason(schema: Any, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        json_problems(parse(schema), parse(True))


INTEGER, STRING = {"type": "integer"}, {"type": "string"}
COMPATIBLE = [
    (INTEGER, {"type": "number"}),
    (STRING, {"type": ["string", "null"]}),
    (STRING, {"oneOf": [STRING, INTEGER]}),
    ({"type": "string", "maxLength": 3}, {"type": "string", "maxLength": 4}),
    ({"enum": ["a"]}, {"enum": ["b", "a"]}),
    ({"type": "number", "multipleOf": 4}, {"type": "number", "multipleOf": 2}),
    (closed(a=STRING), closed(a=STRING, b=STRING)),
    ({"type": "object", "properties": {"a": STRING}}, {"type": "object"}),
    (closed(a=STRING), {"type": "object", "properties": {"a": STRING}}),
    ({"type": "array", "items": INTEGER}, {"type": "array", "items": {"type": "number"}}),
    ({"allOf": [STRING, {"maxLength": 3}]}, {"allOf": [STRING]}),
    ({"not": {"type": ["string", "null"]}}, {"not": STRING}),
    (False, STRING),
]
INCOMPATIBLE = [
    (STRING, INTEGER, "TYPE_CHANGED"),
    ({"type": "number"}, INTEGER, "TYPE_NARROWED"),
    (STRING, {"type": "string", "pattern": "a"}, "PATTERN_ADDED pattern"),
    ({"type": "string", "maxLength": 3}, {"type": "string", "maxLength": 2}, "MAX_LENGTH_DECREASED maxLength"),
    ({"enum": ["a", "b"]}, {"enum": ["a"]}, "ENUM_ARRAY_NARROWED enum"),
    (closed(a=STRING, b=STRING), closed(a=STRING), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL properties/b"),
    (
        {"type": "object"},
        {"type": "object", "properties": {"a": STRING}},
        "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL properties/a",
    ),
    (closed(a=STRING), {**closed(a=STRING), "required": ["a"]}, "REQUIRED_ATTRIBUTE_ADDED required/a"),
    ({"type": "object"}, closed(), "ADDITIONAL_PROPERTIES_REMOVED additionalProperties"),
    ({"type": "array"}, {"type": "array", "items": STRING}, "SCHEMA_ADDED items"),
    ({"oneOf": [STRING, INTEGER]}, {"oneOf": [STRING]}, "SUM_TYPE_NARROWED"),
    (closed(a=closed(b=STRING)), closed(a=closed(b=INTEGER)), "TYPE_CHANGED properties/a/properties/b"),
]


@pytest.mark.parametrize(("old", "new"), COMPATIBLE)
def test_wider_schema_is_compatible(old: Any, new: Any) -> None:
    assert json_problems(parse(new), parse(old)) == []


@pytest.mark.parametrize(("old", "new", "problem"), INCOMPATIBLE)
def test_narrower_schema_is_not_compatible(old: Any, new: Any, problem: str) -> None:
    assert problem in [f"{name} {path}".strip() for name, path in json_problems(parse(new), parse(old))]


def test_references_to_other_schemas_and_to_itself_are_followed() -> None:
    def order(amount: Any) -> JsonSchema:
        tree = {"type": "object", "properties": {"amount": {"$ref": "amount.json"}, "parts": {"items": {"$ref": "#"}}}}
        return parse(tree, amount_json=amount)

    assert json_problems(order({"type": "number"}), order(INTEGER)) == []
    assert json_problems(order(INTEGER), order({"type": "number"})) == [("TYPE_NARROWED", "properties/amount")]


ADDRESS = {"$defs": {"city": STRING}, "definitions": {"zip": {"$ref": "zip.json"}}, "type": "object"}
HERE = "https://example.com/s/customer.json"


@pytest.mark.parametrize(
    ("own_id", "name", "reference"),
    [
        (HERE, "address.json", "address.json"),
        (HERE, "address.json", "./address.json#/definitions/zip"),
        (HERE, "address.json", "https://example.com/s/address.json"),
        (HERE, "https://example.com/s/address.json", "address.json"),
        (HERE, "https://example.com/address.json", "../address.json#/$defs/city"),
        (HERE, "./address.json", "/s/address.json"),
        (HERE, "com.example.Address", "com.example.Address#/$defs/zip"),
        ("schemas/customer.json", "address.json", "address.json"),
        ("urn:example:customer", "urn:example:address", "urn:example:address"),
        (None, "address.json", "./address.json"),
        (None, "../address.json", "../address.json"),
        (None, "a b/ü", "a b/ü"),
    ],
)
def test_reference_and_name_of_a_listed_schema_are_relative_to_the_id(own_id: str, name: str, reference: str) -> None:
    listed = {"zip.json": json.dumps(STRING), name: json.dumps(ADDRESS)}

    def parsed(**customer: Any) -> JsonSchema:
        text = json.dumps({**customer, "$id": own_id} if own_id else customer)
        return parse_json_schema(text, listed, normalize=False)

    for customer in (parsed(properties={"a": {"$ref": reference}}), parsed(**{"$ref": reference})):
        assert json_problems(customer, customer) == []


@pytest.mark.parametrize("reference", ["b.json", "b.json#/definitions/b", "https://example.com/t/b.json"])
def test_listed_schema_resolves_its_own_references(reference: str) -> None:
    listed = {
        "https://example.com/t/c.json": json.dumps(STRING),
        "b.json": json.dumps(
            {"$id": "https://example.com/t/b.json", "$ref": "#/definitions/b", "definitions": {"b": {"$ref": "c.json"}}}
        ),
    }
    text = json.dumps({"$id": HERE, "properties": {"a": {"$ref": reference}}})

    parsed = parse_json_schema(text, listed, normalize=False)

    assert json_problems(parsed, parse({"properties": {"a": INTEGER}})) == [("TYPE_CHANGED", "properties/a")]


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("draft", ["draft-04", "draft-06", "draft-07", "draft/2019-09", "draft/2020-12"])
def test_schema_can_refer_to_the_drafts_of_json_schema(scheme: str, draft: str) -> None:
    address = f"{scheme}://json-schema.org/{draft}/schema#"
    form = parse({"$schema": address, "properties": {"schema": {"$ref": address}}})

    assert json_problems(form, form) == []


@pytest.mark.parametrize(
    "schema",
    [
        {"$ref": "missing.json"},
        {"properties": {"a": {"$id": "a.json", "$ref": "missing.json"}}},
        {"properties": {"default": {"$ref": "missing.json"}}},
        {"$ref": "#/definitions/a", "definitions": {"a": {"items": {"$ref": "missing.json"}}}},
        {"anyOf": [{"$id": "https://example.com/t/", "items": [{"$ref": "missing.json"}]}]},
        {"$ref": "http://[missing.json"},
        {"title": "missing.json", "$ref": "#/title/missing.json"},
    ],
)
def test_reference_to_nothing_is_refused_wherever_it_is(schema: Any) -> None:
    for own_id in ({}, {"$id": HERE}):
        with pytest.raises(ValueError, match=r"missing\.json' cannot be resolved"):
            parse({**schema, **own_id})


def test_accepted_schema_can_be_compared() -> None:
    """Definitions that nothing uses may refer to nothing, as in Confluent's registry."""
    unused = parse({"definitions": {"old": {"$ref": "missing.json"}}, "type": "object"})

    assert json_problems(unused, unused) == []


def test_part_with_an_id_is_compared_with_its_own_references() -> None:
    def order(amount: Any) -> JsonSchema:
        parts = {"$id": "parts/", "items": {"$ref": "amount.json"}}
        return parse_json_schema(
            json.dumps({"$id": HERE, "properties": {"parts": parts}}),
            {"parts/amount.json": json.dumps(amount)},
            normalize=False,
        )

    assert json_problems(order(INTEGER), order({"type": "number"})) == [("TYPE_NARROWED", "properties/parts/items")]


@pytest.mark.exhaustive
def test_very_complex_combinations_are_refused() -> None:
    def nested(depth: int, seed: int) -> Any:
        if not depth:
            return {"type": "string", "maxLength": seed}
        return {"oneOf": [nested(depth - 1, seed * 7 + each) for each in range(7)]}

    with pytest.raises(ValueError, match="too complex"):
        json_problems(parse(nested(4, 1)), parse(nested(4, 2)))


@pytest.mark.slow
@pytest.mark.parametrize("pattern", [r"^(a|aa)+\1$", "((a{1000}){1000}){1000}", "("])
def test_pattern_that_cannot_be_matched_is_not_guessed(pattern) -> None:
    old = {"type": "object", "properties": {"a" * 60 + "!": INTEGER}}
    new = {"type": "object", "patternProperties": {pattern: INTEGER}}

    with pytest.raises(ValueError, match=r"limit for backtracking|cannot be used"):
        json_problems(parse(old), parse(new))


@pytest.mark.exhaustive
def test_matches_of_one_comparison_share_one_limit() -> None:
    old = {"patternProperties": {f"^x{each}$": INTEGER for each in range(3000)}}
    new = {"properties": {f"name{each}": INTEGER for each in range(3000)}}

    with pytest.raises(ValueError, match="takes too long"):
        json_problems(parse(new), parse(old))


@pytest.mark.usefixtures("little_memory")
def test_small_schemas_with_very_many_differences_are_refused() -> None:
    def nested(leaf: Any) -> Any:
        """Each level uses the next one twice, so the leaf is in 2 ** 40 places."""
        levels = {
            f"{each}": {"properties": {key: {"$ref": f"#/levels/{each + 1}"} for key in "xy"}} for each in range(40)
        }
        return {"levels": {**levels, "40": leaf}, "$ref": "#/levels/0"}

    with pytest.raises(ValueError, match="too many differences"):
        json_problems(parse(nested(INTEGER)), parse(nested({"type": "number"})))


@pytest.mark.parametrize("reference", ["parts/item.json", "https://example.com/s/parts/item.json"])
def test_folder_in_the_id_of_a_part_counts_once(reference: str) -> None:
    def order(amount: Any) -> JsonSchema:
        item = {"$id": "parts/item.json", "properties": {"amount": {"$ref": "amount.json"}}}
        definitions = {"item": item, "amount": {"$id": "parts/amount.json", **amount}}
        return parse({"$id": HERE, "properties": {"first": {"$ref": reference}}, "definitions": definitions})

    assert json_problems(order(INTEGER), order({"type": "number"})) == [
        ("TYPE_NARROWED", "properties/first/properties/amount")
    ]


def test_references_that_only_lead_to_each_other_are_accepted_but_cannot_be_compared() -> None:
    definitions = {"a": {"$ref": "#/definitions/b"}, "b": {"$ref": "#/definitions/a"}}

    schema = parse({"definitions": definitions, "properties": {"x": {"$ref": "#/definitions/a"}}})

    with pytest.raises(ValueError, match="refers to itself"):
        json_problems(schema, schema)


ONLY_IN_DRAFT = {
    "http://json-schema.org/draft-04/schema#": {"minimum": 0, "exclusiveMinimum": True},
    "http://json-schema.org/draft-07/schema#": {"exclusiveMinimum": 0, "items": [{}]},
    "https://json-schema.org/draft/2020-12/schema": {"exclusiveMinimum": 0, "dependencies": 1},
}


@pytest.mark.parametrize("pointer", ["", "#/properties/a"])
@pytest.mark.parametrize(("own", "listed"), list(permutations(ONLY_IN_DRAFT, 2)))
def test_each_document_is_checked_by_its_own_draft(own, listed, pointer):
    schema = {"$schema": own, "properties": {"a": ONLY_IN_DRAFT[own], "b": {"$ref": f"other.json{pointer}"}}}

    assert parse(schema, other_json={"$schema": listed, "properties": {"a": ONLY_IN_DRAFT[listed]}})
    assert parse(schema, other_json={"properties": {"a": ONLY_IN_DRAFT[own]}})
    with pytest.raises(ValueError, match="is not valid as the value of"):
        parse(schema, other_json={"$schema": listed, "properties": {"a": ONLY_IN_DRAFT[own]}})
