"""Writes Confluent's Protobuf options, such as `confluent.field_meta`, as .proto text.

These options hold the tags by which serializers find the fields to encrypt. A descriptor has them only as unparsed
bytes.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

# The field number of Confluent's option, and its name in each class of options.
META = 1088
META_NAMES = {
    "FileOptions": "file_meta",
    "MessageOptions": "message_meta",
    "FieldOptions": "field_meta",
    "EnumOptions": "enum_meta",
    "EnumValueOptions": "enum_value_meta",
}
# The fields of Confluent's option, by field number. A string field has its name. A nested message has its name and its
# own fields.
_PARTS: Mapping[int, Any] = {
    1: "doc",
    2: ("params", {1: "key", 2: "value"}),
    3: "tags",
    4: ("rules", {1: "name", 2: "doc", 3: "expr", 4: "sql"}),
}
_LISTS = ("params", "tags", "rules")


def meta_option(options: Any) -> Iterator[str]:
    """Yield Confluent's option in `options` as an `option` statement. Yields nothing if it is not set."""
    # A descriptor can have the option in several pieces, which together are one message.
    data = b"".join([each for number, each in _fields(options.SerializeToString()) if number == META])
    name = META_NAMES.get(type(options).__name__)
    if data and name:
        yield f"option (confluent.{name}) = {_text(data, _PARTS)};"


def _text(data: bytes, parts: Mapping[int, Any]) -> str:
    values: dict[str, list[str]] = {}
    for number, value in sorted(_fields(data), key=lambda each: each[0]):
        part = parts.get(number)
        if isinstance(part, str):
            values.setdefault(part, []).append(json.dumps(value.decode()))
        elif part is not None:
            values.setdefault(part[0], []).append(_text(value, part[1]))
    if values.get("key") in (['"precision"'], ['"scale"']):  # Confluent's registry writes their value first
        values = dict(reversed(values.items()))
    texts = [
        f"{name}: [{', '.join(each)}]" if name in _LISTS else f"{name}: {each[-1]}" for name, each in values.items()
    ]
    return f"{{ {', '.join(texts)} }}"


def _fields(data: bytes) -> Iterator[tuple[int, Any]]:
    """The numbers and values in a message of unknown type."""
    return ((each.field_number, each.data) for each in UnknownFieldSet(Empty.FromString(data)))
