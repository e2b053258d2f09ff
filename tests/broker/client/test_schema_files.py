"""A file has a schema, or a registry's wrapper around one."""

import json

import pytest

from millstream.broker.client.schema_files import schema_request

SCHEMA = '{"type": "object"}'
REFERENCES = [{"name": "a.json", "subject": "a", "version": 1}]


@pytest.mark.parametrize(
    ("wrapper", "kind", "more"),
    [
        ({"schemaType": "JSON", "schema": SCHEMA}, None, {}),
        ({"schema": SCHEMA}, "json", {}),
        ({"schemaType": "JSON", "schema": json.loads(SCHEMA), "references": []}, "json", {}),
        ({"subject": "a", "version": 2, "id": 7, "guid": "x", "schemaType": "JSON", "schema": SCHEMA}, None, {}),
        ({"type": "JSON", "schema": SCHEMA, "references": REFERENCES}, None, {"references": REFERENCES}),
        ({"schemaType": "JSON", "schema": SCHEMA, "ruleSet": {"a": 1}}, None, {"ruleSet": {"a": 1}}),
    ],
)
def test_wrapper_gives_its_schema_but_not_its_place(wrapper, kind, more):
    assert schema_request(json.dumps(wrapper), "a.json", kind) == {"schema": SCHEMA, "schemaType": "JSON", **more}


@pytest.mark.parametrize(
    "schema",
    [
        {"type": "object", "schema": "v1"},
        {"type": ["object", "null"], "schema": "v1"},
        {"properties": {"schema": {"type": "string"}}, "schema": "v1"},
        {"schema": 2},
        {},
        True,
    ],
)
def test_schema_that_only_resembles_a_wrapper_is_kept(schema):
    assert schema_request(json.dumps(schema), "a.json", "json")["schema"] == json.dumps(schema)


def test_wrapper_outranks_the_suffix_but_not_a_given_type():
    text = json.dumps({"schemaType": "JSON", "schema": SCHEMA})

    assert schema_request(text, "a.avsc")["schemaType"] == "JSON"
    with pytest.raises(ValueError, match="of the type json, not avro"):
        schema_request(text, "a.json", "avro")


@pytest.mark.parametrize(
    ("schema", "kind"),
    [
        ({"$schema": "https://example.org/meta", "type": "string"}, "JSON"),
        ({"type": "object"}, "JSON"),
        ({"type": "record", "name": "A", "fields": []}, "AVRO"),
        ({"schema": '{"type": "enum", "name": "A", "symbols": []}'}, "AVRO"),
        ({"type": "string"}, None),
        ({"type": ["null", "string"]}, None),
        (["null", "string"], None),
    ],
)
def test_content_tells_the_type_unless_both_languages_have_it(schema, kind):
    assert schema_request(json.dumps(schema), "a.json").get("schemaType") == kind


def test_syntax_error_is_named_instead_of_the_missing_type():
    with pytest.raises(ValueError, match=r"not valid JSON: .* line 2, column 8"):
        schema_request('{"$schema": "x",\n"type" "object"}', "a.json")
