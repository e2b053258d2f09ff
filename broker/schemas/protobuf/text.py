"""Writes the descriptor of a .proto file as text.

As in Confluent's registry, a map stays a repeated field of a nested message with the option `map_entry`. Producers
count that message in the indexes by which a record names its type.

Options that extensions define are left out, because their definitions are not known here. Confluent's option for tags
is kept.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pb2 import Edition, FieldDescriptorProto

from millstream.broker.schemas.protobuf.options import meta_option

_TYPE_NAMES = {
    getattr(FieldDescriptorProto, name): name.removeprefix("TYPE_").lower()
    for name in FieldDescriptorProto.Type.keys()  # noqa: SIM118 - not a dictionary
}
_REQUIRED, _REPEATED = FieldDescriptorProto.LABEL_REQUIRED, FieldDescriptorProto.LABEL_REPEATED
_GROUP, _STRING, _BYTES = (
    FieldDescriptorProto.TYPE_GROUP,
    FieldDescriptorProto.TYPE_STRING,
    FieldDescriptorProto.TYPE_BYTES,
)
# The highest field number and the highest enum value. At the end of a range, they are written as `max`.
_MESSAGE_MAX, _ENUM_MAX = 536_870_911, 2_147_483_647
# Confluent's registry writes these options first, and the others in the order of their numbers.
_FIRST_OPTIONS = (
    "java_package", "java_outer_classname", "java_multiple_files", "java_generate_equals_and_hash",
    "java_string_check_utf8", "ctype", "packed", "jstype",
)  # fmt: skip


def text_of_descriptor(file: Any) -> str:
    """A descriptor as the text of a .proto file.

    The white space is not canonical. Raises ValueError for what this function cannot write."""
    if file.syntax not in ("", "proto2", "proto3", "editions"):
        raise ValueError(f"descriptors with {file.syntax} are not supported: send the text of the schema")
    if file.syntax == "editions":
        lines = [f'edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}";']
    else:
        lines = [f'syntax = "{file.syntax}";'] if file.syntax else []
    if file.package:
        lines.append(f"package {file.package};")
    for index, name in enumerate(file.dependency):
        kind = "public" if index in file.public_dependency else "weak" if index in file.weak_dependency else ""
        lines.append(f"import {kind} {json.dumps(name)};")
    lines += _options(file.options)
    groups = _groups(file.extension, file.message_type)
    for message in file.message_type:
        if message.name not in groups:
            lines += _message(message, file.syntax)
    for enum in file.enum_type:
        lines += _enum(enum)
    lines += _extensions(file.extension, file.syntax, groups)
    for service in file.service:
        lines += [f"service {service.name} {{", *_options(service.options)]
        for method in service.method:
            streams = ["stream " if each else "" for each in (method.client_streaming, method.server_streaming)]
            rpc = f"rpc {method.name} ({streams[0]}{method.input_type}) returns ({streams[1]}{method.output_type})"
            options = list(_options(method.options))
            lines += [f"{rpc} {{", *options, "}"] if options else [f"{rpc};"]
        lines.append("}")
    return "\n".join(lines)


def _message(message: Any, syntax: str, *, name: str = "") -> Iterator[str]:
    """The lines of a message definition. For a proto2 group, `name` is the line that replaces `message NAME {`."""
    yield name or f"message {message.name} {{"
    yield from _reserved(message.reserved_range, message.reserved_name, _MESSAGE_MAX, last=-1)
    yield from _options(message.options)
    groups = _groups([*message.field, *message.extension], message.nested_type)
    members: dict[int, list[str]] = {}
    for field in message.field:
        lines = list(_field(field, syntax, groups))
        if field.HasField("oneof_index") and not field.proto3_optional:
            members.setdefault(field.oneof_index, []).extend(lines)
        else:
            yield from lines
    for index, fields in members.items():
        yield f"oneof {message.oneof_decl[index].name} {{"
        yield from _options(message.oneof_decl[index].options)
        yield from fields
        yield "}"
    for each in message.extension_range:
        yield f"extensions {_range(each.start, each.end - 1, _MESSAGE_MAX)};"
    yield from _extensions(message.extension, syntax, groups)
    for each in message.nested_type:
        if each.name not in groups:
            yield from _message(each, syntax)
    for enum in message.enum_type:
        yield from _enum(enum)
    yield "}"


def _groups(fields: Iterable[Any], messages: Iterable[Any]) -> dict[str, Any]:
    """The messages that are the bodies of groups, by name."""
    names = Counter(each.type_name.rpartition(".")[2] for each in fields if each.type == _GROUP)
    if names.total() > len(names):  # its text would multiply at each level
        raise ValueError("several fields have the same group")
    return {each.name: each for each in messages if each.name in names}


def _field(field: Any, syntax: str, groups: dict[str, Any]) -> Iterator[str]:
    options = list(_options(field.options))
    if field.HasField("default_value"):
        is_text = field.type in (_STRING, _BYTES)
        # The default of bytes is already escaped.
        text = json.dumps(field.default_value) if field.type == _STRING else f'"{field.default_value}"'
        options.append(f"option default = {text if is_text else field.default_value};")
    if field.HasField("json_name"):
        options.append(f"option json_name = {json.dumps(field.json_name)};")
    ending = _in_brackets(options)
    label = ""
    if field.label == _REPEATED:
        label = "repeated "
    elif field.label == _REQUIRED:
        label = "required "
    elif field.proto3_optional or (syntax in ("", "proto2") and not field.HasField("oneof_index")):
        label = "optional "
    if field.type == _GROUP:
        group = groups[field.type_name.rpartition(".")[2]]
        yield from _message(group, syntax, name=f"{label}group {group.name} = {field.number}{ending} {{")
    else:
        yield f"{label}{_type(field)} {field.name} = {field.number}{ending};"


def _in_brackets(options: Iterable[str]) -> str:
    """Turn `option` statements into the form ` [a = 1, b = 2]` that follows a field or an enum value."""
    texts = [line.removeprefix("option ").removesuffix(";") for line in options]
    return f" [{', '.join(texts)}]" if texts else ""


def _type(field: Any) -> str:
    name: str = field.type_name or _TYPE_NAMES[field.type]
    return name


def _enum(enum: Any) -> Iterator[str]:
    yield f"enum {enum.name} {{"
    yield from _reserved(enum.reserved_range, enum.reserved_name, _ENUM_MAX, last=0)
    yield from _options(enum.options)
    for value in enum.value:
        yield f"{value.name} = {value.number}{_in_brackets(_options(value.options))};"
    yield "}"


def _extensions(fields: Iterable[Any], syntax: str, groups: dict[str, Any]) -> Iterator[str]:
    lines: dict[str, list[str]] = {}
    for field in fields:
        lines.setdefault(field.extendee, []).extend(_field(field, syntax, groups))
    for extendee, members in lines.items():
        yield from [f"extend {extendee} {{", *members, "}"]


def _reserved(ranges: Iterable[Any], names: Iterable[str], highest: int, *, last: int) -> Iterator[str]:
    """The `reserved` statements of a message or enum.

    `last` is added to the `end` of a range to get its last number: `end` is exclusive for messages, but not for
    enums."""
    for each in ranges:
        yield f"reserved {_range(each.start, each.end + last, highest)};"
    for name in names:
        yield f"reserved {json.dumps(name)};"


def _range(first: int, last: int, highest: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last >= highest else last}"


def _options(options: Any) -> Iterator[str]:
    standard = {field.name: (field, value) for field, value in options.ListFields() if not field.is_extension}
    for name in dict.fromkeys([*[each for each in _FIRST_OPTIONS if each in standard], *standard]):
        descriptor, value = standard[name]
        if name == "features":
            yield from [line.replace("option ", "option features.", 1) for line in _options(value)]
        elif descriptor.type == FieldDescriptor.TYPE_ENUM:
            for number in [value] if isinstance(value, int) else value:
                yield f"option {name} = {descriptor.enum_type.values_by_number[number].name};"
        elif descriptor.type != FieldDescriptor.TYPE_MESSAGE:
            yield f"option {name} = {json.dumps(value)};"
    yield from meta_option(options)
