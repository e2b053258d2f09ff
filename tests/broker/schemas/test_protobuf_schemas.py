"""Protobuf schemas: the canonical text, descriptors, references and compatibility."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import grpc_tools
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc
from support.schemas.memory_registry import read_table

from millstream.broker.schemas.protobuf.compatibility import protobuf_problems
from millstream.broker.schemas.protobuf.schema import ProtobufSchema, parse_protobuf
from millstream.broker.schemas.protobuf.tree import json_name
from millstream.broker.schemas.protobuf.values import ProtobufValues

GOOGLE_FILES = Path(grpc_tools.__file__).parent / "_proto"


def format_proto(text: str) -> str:
    return parse_protobuf(text, {}).text


# In the layout of Confluent's registry.
CANONICAL = """syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";

option java_package = "org.shop";

message Order {
  reserved 6, 7 to 8;

  int64 id = 1;
  repeated string tags = 2 [
    deprecated = true,
    json_name = "labels"
  ];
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
    written = "// An order.\n" + CANONICAL.replace("\n", " ").replace("deprecated", "/* old */\ndeprecated")

    assert format_proto(written) == CANONICAL
    assert format_proto("\ufeff" + CANONICAL) == CANONICAL
    assert format_proto("option (rule) = { max: 1 };message A{optional int32 a=1[(rule)={max:1}];}") == (
        "\noption (rule) = {\n  max: 1\n};\n\nmessage A {\n  optional int32 a = 1 [(rule) = {\n    max: 1\n  }];\n}\n"
    )


@pytest.mark.parametrize("value", ["1e-3", "1.5E+10", "-2e5", ".5e-1", "-inf", "nan", "0x1F", "1."])
def test_numbers_stay_in_one_piece(value: str) -> None:
    text = f'syntax = "proto2";\n\nmessage M {{\n  optional double rate = 1 [default = {value}];\n}}\n'

    assert format_proto(text) == text
    assert parse_protobuf(text, {}).file.message_type[0].field[0].HasField("default_value")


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
    text = f'syntax = "proto3"; message {name} {{ int32 {name} = 1; }}'

    assert parse_protobuf(text, {}).may_be_in(text)


@pytest.mark.usefixtures("little_memory")
def test_long_name_that_is_used_very_often_is_refused_before_it_fills_the_memory() -> None:
    fields = "".join([f"N n{number} = {number};" for number in range(1000)])
    schema = parse_protobuf(f'syntax = "proto3"; message {"a" * 500_000} {{ message N {{}} {fields} }}', {})

    with pytest.raises(ValueError, match="names are too long"):
        schema.check(is_strict=False)


def test_very_many_ranges_cannot_share_options() -> None:
    ranges = ", ".join(map(str, range(1, 1000)))

    assert len(parse_protobuf(f"message M {{ extensions {ranges}; }}", {}).file.message_type[0].extension_range) == 999
    with pytest.raises(ValueError, match="ranges can share their options"):
        parse_protobuf(f"message M {{ extensions {ranges} [verification = UNVERIFIED]; }}", {})


def test_messages_may_be_nested_deeper_than_protoc_allows_but_not_without_end() -> None:
    def nested(depth: int) -> str:
        return 'syntax = "proto3";' + "message M { M m = 1; " * depth + "}" * depth

    parse_protobuf(nested(90), {}).check(is_strict=False)
    with pytest.raises(ValueError, match="nested more than 100 levels"):
        parse_protobuf(nested(10_000), {})


def test_descriptor_is_the_same_schema_as_its_text() -> None:
    schema = parse_protobuf(CANONICAL, {})

    assert schema.text == CANONICAL
    assert parse_protobuf(schema.serialized(), {}).file == schema.file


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


def test_errors_name_the_line_or_the_type() -> None:
    with pytest.raises(ValueError, match=r"^line 3: expected ';', but found '}'$"):
        parse_protobuf('syntax = "proto3";\nmessage Order { int32 id = 1\n}', {})
    with pytest.raises(ValueError, match="the type Missing is not defined"):
        parse_protobuf('syntax = "proto3"; message Order { Missing item = 1; }', {}).check(is_strict=False)


def compiled_by_protoc(text: str, directory: Path) -> Any:
    """The descriptor, without the JSON names that protoc fills in. None if protoc refuses the text."""
    (directory / "schema.proto").write_text(text, encoding="utf-8")
    output = directory / "descriptors"
    options = [f"-I{directory}", f"-I{GOOGLE_FILES}", "--retain_options", f"--descriptor_set_out={output}"]
    if protoc.main(["protoc", *options, "schema.proto"]):
        return None
    return without_usual_json_names(FileDescriptorSet.FromString(output.read_bytes()).file[0])


def without_usual_json_names(part: Any) -> Any:
    for field in [*getattr(part, "field", ()), *part.extension]:
        if field.json_name == json_name(field.name):
            field.ClearField("json_name")
    for message in getattr(part, "message_type", None) or getattr(part, "nested_type", ()):
        without_usual_json_names(message)
    return part


def test_descriptors_are_those_of_protoc(tmp_path: Path) -> None:
    # These have the same meaning in other bytes: a number's digits, an empty list of options, an unpacked list.
    others = ("custom options", "service", "defaults", "small default", "exponent with a plus")
    rows = [row for row in read_table("confluent_answers")["schemas"] if row["name"].startswith("PROTOBUF")]
    texts = [row["schema"] for row in rows if row["name"].removeprefix("PROTOBUF ") not in others]
    texts += [(GOOGLE_FILES / f"google/protobuf/{name}.proto").read_text() for name in ("api", "struct", "type")]
    compiled = {text: file for text in texts if (file := compiled_by_protoc(text, tmp_path)) is not None}

    assert len(compiled) > 20
    for text, file in compiled.items():
        assert without_usual_json_names(parse_protobuf(text, {}).file) == file, text


@pytest.mark.parametrize("members", ["{nested} {map}", "{map} {nested}"])
def test_nested_message_keeps_its_index_beside_a_map(members: str, tmp_path: Path) -> None:
    """Serializers take the index from the descriptor that protoc has generated for them."""
    members = members.format(nested="message Item { string name = 1; }", map="map<string, Item> items = 1;")
    text = f'syntax = "proto3"; message Order {{ {members} }}'
    generated = compiled_by_protoc(text, tmp_path)

    for sent in (text, base64.b64encode(generated.SerializeToString()).decode()):
        served = parse_protobuf(parse_protobuf(sent, {}).text, {}).file
        assert served.message_type[0].nested_type == generated.message_type[0].nested_type


def test_values_are_read_with_a_map_as_java_writes_it_and_a_type_that_is_not_imported() -> None:
    entry = "message AtEntry { option map_entry = true; string key = 1; google.protobuf.Duration value = 2; }"
    text = f'syntax = "proto3"; message Order {{ repeated .Order.AtEntry at = 1; {entry} }}'
    values = ProtobufValues(parse_protobuf(text, {}).serialized(), {})

    assert values.read(b"".join(values.write({"at": {"a": "1s"}}))) == ({"at": {"a": "1s"}}, {})


def test_option_in_several_statements_is_the_same_as_in_one_value() -> None:
    """People write the first form, and Java's serializer the second."""

    def schema(options: str, *, normalize: bool = False) -> ProtobufSchema:
        rules = "message Rule { Rule text = 1; int32 min = 2; int32 max = 3; repeated Rule all = 4; }"
        extension = "extend google.protobuf.FieldOptions { Rule rule = 5000; }"
        text = f'syntax = "proto3"; {rules} {extension} message M {{ string a = 1 [{options}]; }}'
        return parse_protobuf(text, {}, normalize=normalize)

    several = "(rule).text.min = 1, (rule).text.max = 5"
    one = schema("(rule) = { text: { min: 1, max: 5 } }")

    assert one.likeness(schema(several))
    assert one.likeness(parse_protobuf(schema(several, normalize=True).text, {}))
    assert not one.likeness(schema("(rule).text.min = 1, (rule).text.max = 6"))
    assert not schema("(rule) = { all: { min: 1, max: 5 } }").likeness(schema("(rule) = { all: [{min: 1}, {max: 5}] }"))


def test_damaged_descriptor_is_refused() -> None:
    file = FileDescriptorProto(message_type=[{"name": "M", "field": [{"name": "a", "number": 1, "oneof_index": 3}]}])

    with pytest.raises(ValueError, match="damaged descriptor"):
        parse_protobuf(base64.b64encode(file.SerializeToString()).decode(), {})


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


def test_tags_of_fields_are_kept_in_the_text_of_a_descriptor() -> None:
    """Serializers encrypt the fields with these tags."""
    meta = '[(confluent.field_meta) = { params: [{ key: "a", value: "b" }], tags: ["PII"] }]'
    text = (
        'syntax = "proto3";\n\nimport "confluent/meta.proto";\nimport "confluent/type/decimal.proto";\n\n'
        f"message User {{\n  string name = 1 {meta};\n  .confluent.type.Decimal score = 2;\n}}\n"
    )
    schema = parse_protobuf(text, {})

    assert "PII" in schema.text
    assert parse_protobuf(schema.serialized(), {}).text == schema.text


def test_no_descriptor_is_served_without_the_tags_of_its_text() -> None:
    schema = parse_protobuf('syntax = "proto3"; message M { string a = 1 [(confluent.field_meta).tags = 5]; }', {})

    with pytest.raises(ValueError, match=r"the option confluent\.field_meta cannot be read"):
        schema.serialized()


@pytest.mark.parametrize("end", ["", "\n"])
@pytest.mark.parametrize("line_end", ["\r", "\r\n"])
def test_comments_end_with_any_kind_of_line(line_end, end):
    assert format_proto(f"// An order.\n{CANONICAL}".replace("\n", line_end) + end) == CANONICAL
    with pytest.raises(ValueError, match="line 3"):
        format_proto(line_end.join(["// one", "// two", "three"]) + end)


def test_mixed_line_ends_do_not_make_a_schema_empty():
    assert format_proto("// A licence.\n" + f"// An order.\n{CANONICAL}".replace("\n", "\r")) == CANONICAL


def test_stray_carriage_return_ends_no_comment():
    assert format_proto("// No\rorder.\n// Nothing.\n") == format_proto("// Nothing.\n")
    assert format_proto(f"// An\rorder.\n{CANONICAL}") == CANONICAL


@pytest.mark.parametrize(
    "option",
    [
        "(checks.field).text.(is_code) = true",
        "(checks.field).text.(shop.is_code) = true",
        "(checks.field) = { text: { min_len: 2, [shop.is_code]: true } }",
        "(checks.field).example = { [type.googleapis.com/shop.Order] { id: 'a' } }",
    ],
)
def test_option_keeps_the_extensions_that_other_files_add_to_it(option, tmp_path):
    """The predefined rules of protovalidate have this form."""
    checks = """syntax = "proto2"; package checks;
        import "google/protobuf/descriptor.proto"; import "google/protobuf/any.proto";
        message Text { optional int32 min_len = 1; extensions 1000 to max; }
        message Rules { optional Text text = 1; optional google.protobuf.Any example = 2; }
        extend google.protobuf.FieldOptions { optional Rules field = 1159; }"""
    text = f"""syntax = "proto2"; package shop; import "checks.proto";
        extend checks.Text {{ optional bool is_code = 1001; }}
        message Order {{ optional string id = 1 [{option}]; }}"""
    (tmp_path / "checks.proto").write_text(checks)

    assert parse_protobuf(format_proto(text), {"checks.proto": checks}).file == compiled_by_protoc(text, tmp_path)
