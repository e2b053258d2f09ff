"""The registry refuses a JSON or Protobuf schema that cannot read the records of the version before it."""

import json

from support.schemas.memory_registry import Registry

INTEGER, NUMBER, STRING = {"type": "integer"}, {"type": "number"}, {"type": "string"}


def problems(kind, old, new):
    registry = Registry()
    registry("POST", "/subjects/a/versions", {"schemaType": kind, "schema": old})
    answer = registry("POST", "/compatibility/subjects/a/versions?verbose=true", {"schemaType": kind, "schema": new})
    return "" if answer["is_compatible"] else str(answer["messages"])


def an_object(others=False, required=(), **properties):
    return {"type": "object", "properties": properties, "additionalProperties": others, "required": required}


def an_array(*items, others=False):
    return {"type": "array", "items": items, "additionalItems": others}


def needs(**dependencies):
    return {"type": "object", "dependencies": dependencies}


# Each has a schema, a narrower one, and the problem.
NARROWED = [
    (NUMBER, INTEGER, "TYPE_NARROWED"),
    ({}, STRING, "TYPE_CHANGED"),
    (STRING, STRING | {"pattern": "a"}, "PATTERN_ADDED"),
    (STRING | {"maxLength": 3}, STRING | {"maxLength": 2}, "MAX_LENGTH_DECREASED"),
    (NUMBER | {"minimum": 1}, NUMBER | {"minimum": 2}, "MINIMUM_INCREASED"),
    (NUMBER, NUMBER | {"exclusiveMaximum": 1}, "EXCLUSIVE_MAXIMUM_ADDED"),
    (NUMBER, NUMBER | {"multipleOf": 2}, "MULTIPLE_OF_ADDED"),
    (NUMBER | {"multipleOf": 2}, NUMBER | {"multipleOf": 4}, "MULTIPLE_OF_EXPANDED"),
    ({"enum": [1, 2]}, {"enum": [1]}, "ENUM_ARRAY_NARROWED"),
    ({"not": INTEGER}, {"not": NUMBER}, "NOT_TYPE_EXTENDED"),
    (an_object(a=NUMBER), an_object(a=INTEGER), "TYPE_NARROWED"),
    (an_object(a=STRING), an_object(), "PROPERTY_REMOVED_FROM_CLOSED"),
    (an_object(INTEGER, a=NUMBER), an_object(INTEGER), "PROPERTY_REMOVED_NOT_COVERED"),
    (an_object(True), an_object(True, a=STRING), "OPTIONAL_PROPERTY_ADDED_TO_OPEN"),
    (an_object(True), an_object(True, ["a"], a=STRING), "REQUIRED_PROPERTY_ADDED_TO_OPEN"),
    (an_object(NUMBER), an_object(NUMBER, a=INTEGER), "PROPERTY_ADDED_NOT_COVERED"),
    (an_object(STRING), an_object(STRING, ["a"], a=STRING), "REQUIRED_PROPERTY_ADDED_TO_UNOPEN"),
    (an_object(a=STRING), an_object(False, ["a"], a=STRING), "REQUIRED_ATTRIBUTE_ADDED"),
    (an_object(True), an_object(), "ADDITIONAL_PROPERTIES_REMOVED"),
    (an_object(True), an_object(STRING), "ADDITIONAL_PROPERTIES_NARROWED"),
    (an_object(NUMBER), an_object(INTEGER), "TYPE_NARROWED"),
    (an_object(True), an_object(True) | {"maxProperties": 1}, "MAX_PROPERTIES_ADDED"),
    ({"type": "object"}, {"type": "object", "unevaluatedProperties": STRING}, "UNEVALUATED_PROPERTIES_NARROWED"),
    (needs(), needs(a=["b"]), "DEPENDENCY_ARRAY_ADDED"),
    (needs(a=["b"]), needs(a=["b", "c"]), "DEPENDENCY_ARRAY_EXTENDED"),
    (needs(), needs(a=an_object()), "DEPENDENCY_SCHEMA_ADDED"),
    ({"type": "array"}, {"type": "array", "items": STRING}, "SCHEMA_ADDED"),
    ({"type": "array"}, {"type": "array", "uniqueItems": True}, "UNIQUE_ITEMS_ADDED"),
    ({"type": "array"}, {"type": "array", "minItems": 1}, "MIN_ITEMS_ADDED"),
    ({"type": "array"}, {"type": "array", "unevaluatedItems": False}, "UNEVALUATED_ITEMS_REMOVED"),
    (an_array(NUMBER), an_array(INTEGER), "TYPE_NARROWED"),
    (an_array(STRING, STRING), an_array(STRING), "ITEM_REMOVED_FROM_CLOSED"),
    (an_array(STRING, others=True), an_array(STRING), "ADDITIONAL_ITEMS_REMOVED"),
    (an_array(STRING, others=True), an_array(STRING, STRING, others=True), "ITEM_ADDED_TO_OPEN"),
    (an_array(STRING, others=NUMBER), an_array(STRING, INTEGER, others=NUMBER), "ITEM_ADDED_NOT_COVERED"),
    ({"oneOf": [STRING, NUMBER]}, STRING, "TYPE_CHANGED"),
    ({"oneOf": [STRING, NUMBER]}, {"oneOf": [STRING]}, "SUM_TYPE_NARROWED"),
    ({"oneOf": [STRING, NUMBER]}, {"oneOf": [STRING, INTEGER]}, "COMBINED_TYPE_SUBSCHEMAS_CHANGED"),
    ({"anyOf": [INTEGER, NUMBER]}, {"allOf": [INTEGER, NUMBER]}, "COMBINED_TYPE_CHANGED"),
    (NUMBER, {"allOf": [NUMBER, INTEGER]}, "TYPE_CHANGED"),
    ({"allOf": [NUMBER]}, {"allOf": [NUMBER, INTEGER]}, "PRODUCT_TYPE_EXTENDED"),
]


def test_json_schema_may_become_wider_but_not_narrower():
    for wide, narrow, problem in NARROWED:
        assert problem in problems("JSON", json.dumps(wide), json.dumps(narrow)), narrow
        assert problems("JSON", json.dumps(narrow), json.dumps(wide)) == "", narrow


def test_schema_keeps_its_constant_and_its_package():
    assert "ENUM_ARRAY_CHANGED" in problems("JSON", '{"const": 1}', '{"const": 2}')
    assert "PACKAGE_CHANGED" in problems("PROTOBUF", "package a; message M {}", "package b; message M {}")


def test_protobuf_fields_keep_their_encoding_and_may_be_set_as_before():
    a, b = "int32 a = 1;", "int32 b = 2;"
    for old, new, problem in [
        (f"optional {a} optional {b}", "optional int64 other = 1; optional bytes c = 3;", ""),
        ("optional string a = 1;", "repeated bytes a = 1;", ""),
        (f"optional {a}", f"oneof c {{ {a} {b} }}", ""),
        (f"oneof c {{ {a} {b} }} map<int32, M> d = 3;", "", ""),
        (f"optional {a}", "optional sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        ("map<int32, float> a = 1;", "map<int32, double> a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        (f"optional {a}", "optional M a = 1;", "FIELD_KIND_CHANGED"),
        ("map<int32, M> a = 1;", "repeated M a = 1;", "FIELD_KIND_CHANGED"),
        (f"repeated {a}", f"optional {a}", "FIELD_NUMERIC_LABEL_CHANGED"),
        ("optional M a = 1;", "optional N a = 1; message N {}", "FIELD_NAMED_TYPE_CHANGED"),
        ("message N {}", "", "MESSAGE_REMOVED"),
        ("", f"required {a}", "REQUIRED_FIELD_ADDED"),
        (f"required {a}", "", "REQUIRED_FIELD_REMOVED"),
        (f"oneof c {{ {a} {b} }}", f"oneof c {{ {a} }}", "ONEOF_FIELD_REMOVED"),
        (f"optional {a} optional {b}", f"oneof c {{ {a} {b} }}", "MULTIPLE_FIELDS_MOVED_TO_ONEOF"),
        (f"oneof c {{ {a} }} optional {b}", f"oneof c {{ {a} {b} }}", "FIELD_MOVED_TO_EXISTING_ONEOF"),
    ]:
        found = problems("PROTOBUF", *(f'syntax = "proto2"; message M {{ {fields} }}' for fields in (old, new)))
        assert problem in found if problem else not found, (old, new, found)
