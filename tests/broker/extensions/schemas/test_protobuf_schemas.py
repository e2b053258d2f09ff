"""Protobuf schemas: the canonical text, descriptors, references and compatibility. protoc runs in other processes."""

from __future__ import annotations

import pytest

from millstream.broker.extensions.schemas.parsing import field_numbers
from millstream.broker.extensions.schemas.protobuf_compatibility import protobuf_problems
from millstream.broker.extensions.schemas.protobuf_schema import ProtobufSchema, format_proto, parse_protobuf

# In the layout of Confluent's registry.
CANONICAL = """syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";

option java_package = "org.shop";

message Order {
  reserved 6, 7 to 8;

  int64 id = 1;
  repeated string tags = 2 [deprecated = true, json_name = "labels"];
  map<string, Item> items = 3;
  optional int32 discount = 4;
  google.protobuf.Timestamp at = 5;

  oneof payment {
    string card = 10;
    bool cash = 11;
  }

  message Item {}
  enum State {
    OPEN = 0;
    PAID = 1;
  }
}

service Orders {
  rpc Watch (Order) returns (stream Order);
}
"""


def test_canonical_text_does_not_depend_on_comments_and_white_space() -> None:
    written = "// An order.\n" + CANONICAL.replace("\n", " ").replace("[deprecated", "/* old */\n[ deprecated")

    assert format_proto(written) == CANONICAL
    assert format_proto("\ufeff" + CANONICAL) == CANONICAL
    assert format_proto("option (rule) = { max: 1 };message A{int32 a=1[(rule)={max:1}];}") == (
        "option (rule) = { max: 1 };\n\nmessage A {\n  int32 a = 1 [(rule) = { max: 1 }];\n}\n"
    )


@pytest.mark.exhaustive
@pytest.mark.parametrize("value", ["1e-3", "1.5E+10", "-2e5", ".5e-1", "-inf", "nan", "0x1F", "1."])
def test_numbers_stay_in_one_piece(value: str) -> None:
    text = f'syntax = "proto2";\n\nmessage M {{\n  optional double rate = 1 [default = {value}];\n}}\n'

    assert format_proto(text) == text
    assert parse_protobuf(text, {}).file.message_type[0].field[0].HasField("default_value")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "message"),
    [
        ("google/type/money.proto", "google.type.Money"),
        ("google/type/datetime.proto", "google.type.DateTime"),
        ("google/protobuf/any.proto", "google.protobuf.Any"),
        ("confluent/type/variant.proto", "confluent.type.Variant"),
        ("confluent/type/decimal.proto", "confluent.type.Decimal"),
    ],
)
def test_well_known_files_are_imported_without_a_reference(file: str, message: str) -> None:
    text = f'syntax = "proto3";\nimport "{file}";\nmessage M {{ {message} value = 1; }}'

    assert file in parse_protobuf(text, {}).files
    user = 'syntax = "proto3";\nimport "m.proto";\nmessage N { M value = 1; }'
    assert file in parse_protobuf(user, {"m.proto": text}).files


@pytest.mark.parametrize(
    ("text", "reason"), [("\n" + "/* " * 500_000, "line 2: a comment"), ('"' + '\\"' * 500_000, "line 1: a string")]
)
def test_comment_or_string_without_an_end_is_refused_without_searching_it_again(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        format_proto(text)


def test_fields_are_found_in_schemas_with_very_long_names() -> None:
    name = "a" * 500_000

    assert field_numbers(f"message {name} {{ int32 {name} = 1; }}") == [(name, "1")]


@pytest.mark.slow
def test_descriptor_is_the_same_schema_as_its_text() -> None:
    schema = parse_protobuf(CANONICAL, {})

    assert schema.text == CANONICAL
    assert parse_protobuf(schema.serialized(), {}).file == schema.file


@pytest.mark.slow
def test_descriptor_with_an_edition_is_the_same_schema_as_its_text() -> None:
    text = """edition = "2023";
package shop;

option features.field_presence = IMPLICIT;

message Order {
  int64 id = 1;
  string note = 2 [features.field_presence = EXPLICIT];
  repeated int32 sizes = 3 [features.repeated_field_encoding = EXPANDED];
  int32 total = 4 [features.field_presence = LEGACY_REQUIRED];
  Item item = 5 [features.message_encoding = DELIMITED];

  oneof payment {
    string card = 10;
  }

  message Item {}
  enum State {
    option features.enum_type = CLOSED;
    OPEN = 1;
  }
}
"""
    schema = parse_protobuf(text, {})

    assert schema.text == text
    assert parse_protobuf(schema.serialized(), {}).file == schema.file


@pytest.mark.slow
def test_errors_of_protoc_are_reported() -> None:
    with pytest.raises(ValueError, match=r'^schema.proto:\d+:\d+: "Missing" is not defined.$'):
        parse_protobuf('syntax = "proto3"; message Order { Missing item = 1; }', {})
    with pytest.raises(ValueError, match="is not a name that a schema can import"):
        parse_protobuf('syntax = "proto3";', {"../item.proto": ""})


@pytest.mark.exhaustive
@pytest.mark.slow
def test_compatibility_follows_the_numbers_of_fields() -> None:
    item = 'syntax = "proto3"; message Item { %s name = 1; }'

    def problems(old: str, new: str, *, old_item: str = "string", new_item: str = "string") -> list[str]:
        reader, writer = (
            parse_protobuf(
                f'syntax = "proto3"; import "item.proto"; message Order {{ {fields} }}', {"item.proto": item % kind}
            )
            for fields, kind in ((new, new_item), (old, old_item))
        )
        return [f"{name} {path}" for name, path in protobuf_problems(reader, writer)]

    assert problems("int32 a = 1; string b = 2;", "int64 id = 1; bytes c = 3;") == []
    assert problems("int32 a = 1;", "sint32 a = 1;") == ["FIELD_SCALAR_KIND_CHANGED #/Order/1"]
    assert problems("Item a = 1;", "string a = 1;") == ["FIELD_KIND_CHANGED #/Order/1"]
    assert problems("int32 a = 1; int32 b = 2;", "oneof c { int32 a = 1; int32 b = 2; }") == [
        "MULTIPLE_FIELDS_MOVED_TO_ONEOF #/Order/c"
    ]
    assert problems("message Part {}", "") == ["MESSAGE_REMOVED #/Order/Part"]
    assert "FIELD_NAMED_TYPE_CHANGED #/Order/1" in problems("Item a = 1;", "Item a = 1;", new_item="int32")


@pytest.mark.exhaustive
def test_imported_messages_that_are_used_in_very_many_places_are_compared_in_limited_time() -> None:
    def schema(leaf: str) -> ProtobufSchema:
        """Each message uses the next one twice, so the leaf is in 2 ** 40 places."""
        levels = [f"message M{each} {{ M{each + 1} x = 1; M{each + 1} y = 2; }}" for each in range(40)]
        imported = "\n".join(['syntax = "proto3";', *levels, f"message M40 {{ {leaf} x = 1; }}"])
        text = 'syntax = "proto3"; import "levels.proto"; message Order { M0 first = 1; }'
        return parse_protobuf(text, {"levels.proto": imported})

    assert protobuf_problems(schema("string"), schema("bytes")) == []
    with pytest.raises(ValueError, match="too complex"):
        protobuf_problems(schema("string"), schema("double"))


@pytest.mark.slow
def test_tags_of_fields_are_kept_in_the_text_of_a_descriptor() -> None:
    """Serializers encrypt the fields with these tags."""
    meta = '[(confluent.field_meta) = { params: { key: "a", value: "b" }, tags: "PII" }]'
    text = (
        'syntax = "proto3";\n\nimport "confluent/meta.proto";\nimport "confluent/type/decimal.proto";\n\n'
        f"message User {{\n  string name = 1 {meta};\n  .confluent.type.Decimal score = 2;\n}}\n"
    )
    schema = parse_protobuf(text, {})

    assert parse_protobuf(schema.serialized(), {}).text == text
